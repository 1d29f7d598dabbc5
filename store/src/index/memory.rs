//! A part of the index in memory: the newest events, until they are written to a file.

use std::{collections::BTreeMap, hash::BuildHasher, io, sync::Arc};

use evener_core::{
    common::{ContextId, LogIndex, Position, Timestamp},
    events::{Event, EventContent, causation},
};
use hashbrown::DefaultHashBuilder;
use parking_lot::Mutex;
use smallvec::SmallVec;

use super::{
    name::{Name, NameKind},
    part::Part,
    tables::{
        checksums::BlockChecksum,
        id_key::{WantedId, key_of},
        locations::{EventLocation, EventLocations},
        name_table::{KnownName, NAMES_AT_ONCE, NameTable, Posting},
        postings::{Ordinal, PostingsList, ordinal, rank},
        prefetch::prefetched,
        slots::Slots,
    },
};
use crate::state::baseline::Revisions;

/// The names that an event is expected to have: its type, its stream and a few tags.
const NAMES_PER_EVENT: usize = 6;

/// An append to add to the index.
#[derive(Debug)]
pub(super) struct IndexedAppend<'e, E> {
    /// The position of its first event.
    pub first: Position,
    /// The number of its command in the entry.
    pub command: u32,
    /// Its events.
    pub events: &'e [E],
}

/// The names and ids of the events of an entry, looked up in the context to which they are added.
#[derive(Debug, Default)]
pub(super) struct Additions<'e> {
    postings: SmallVec<Posting<'e>, 8>,
    id_keys: SmallVec<u64, 2>,
    has_underived_ids: bool,
}

/// The events of consecutive entries of the log.
#[derive(Debug, Default)]
pub(super) struct MemoryPart {
    /// The first entry.
    pub first: LogIndex,
    /// The entry after the last one with an event.
    pub next: LogIndex,
    /// The number of events in all contexts.
    pub events: usize,
    /// The contexts of these events.
    pub contexts: BTreeMap<ContextId, MemoryContext>,
    /// The checksums of its long entries, in order.
    pub checksums: Vec<BlockChecksum>,
    /// The revisions in the baseline, if this part or an earlier one was built from a compacted log.
    pub revisions: Mutex<Arc<Revisions>>,
}

/// The events of one context.
#[derive(Debug, Default)]
pub(super) struct MemoryContext {
    first: Position,
    /// The first position of the context when these events were appended.
    pub floor: Position,
    pub locations: EventLocations,
    pub names: NameTable,
    /// The key of each event's id.
    pub id_keys: Vec<u64>,
    /// The events by these keys.
    ids: Slots,
    /// Random for each part, so that a client cannot choose many ids with similar hashes.
    hasher: DefaultHashBuilder,
    /// Whether an id exists that cannot be derived from a source and a given id.
    has_underived_ids: bool,
}

impl MemoryPart {
    /// Creates an empty part for the entries from `first`.
    pub(super) fn starting_at(first: LogIndex) -> Self {
        Self { first, next: first, ..Self::default() }
    }

    /// Returns the number of its streams, tags and types.
    pub(super) fn names(&self) -> usize {
        self.contexts.values().map(|context| context.names.len()).sum()
    }

    /// Makes sure that it has a context, which then begins at this position.
    pub(super) fn begin_context(&mut self, context: ContextId, first: Position, floor: Position) {
        self.contexts.entry(context).or_insert_with(|| MemoryContext { first, floor, ..MemoryContext::default() });
    }

    /// Adds the appends of one entry, which were [prepared](MemoryContext::prepare) since the last change.
    pub(super) fn add(
        &mut self,
        index: LogIndex,
        recorded: Timestamp,
        context: ContextId,
        appends: &[IndexedAppend<'_, impl EventContent>],
        additions: &Additions<'_>,
    ) {
        let known = self.contexts.get_mut(&context).expect("the appends were prepared in it");
        let start = known.first.0;
        known.locations.add(index, recorded, appends.iter().map(|added| (added.first.0 - start, added.command)));
        known.add(additions);
        self.next = index.next();
        self.events += additions.id_keys.len();
    }
}

impl MemoryContext {
    /// Does the part of adding the appends of one entry that changes nothing. The first one starts at its head.
    pub(super) fn prepare<'e>(&self, appends: &[IndexedAppend<'e, impl EventContent>]) -> Additions<'e> {
        let (events, names) = (appends.iter().map(|added| added.events.len()).sum(), &self.names);
        let (mut additions, mut looked_up) = (Additions::default(), 0);
        let Additions { postings, id_keys, has_underived_ids } = &mut additions;
        postings.reserve_exact(NAMES_PER_EVENT * events);
        id_keys.reserve_exact(events);
        for added in appends {
            assert_eq!(added.first.0, self.head().0 + id_keys.len() as u64, "positions have no gaps");
            for event in added.events {
                let at = ordinal((self.id_keys.len() + id_keys.len()) as u64);
                postings.push(names.posting(NameKind::Type, event.kind(), at));
                if let Some(stream) = event.stream() {
                    postings.push(names.posting(NameKind::Stream, stream, at));
                }
                event.tags().for_each(|tag| postings.push(names.posting(NameKind::Tag, tag, at)));
                postings.extend(causation::keys(event).map(|cause| names.posting(NameKind::Cause, cause, at)));
                if postings.len() >= looked_up + NAMES_AT_ONCE {
                    names.look_up(&mut postings[looked_up..]);
                    looked_up = postings.len();
                }
                *has_underived_ids |= !Event::may_be_derived(event.id());
                let key = key_of(event.id());
                self.ids.prefetch(hash(&self.hasher, key));
                id_keys.push(key);
            }
        }
        names.look_up(&mut postings[looked_up..]);
        additions
    }

    fn add(&mut self, additions: &Additions<'_>) {
        self.names.add(&additions.postings);
        self.has_underived_ids |= additions.has_underived_ids;
        for key in &additions.id_keys {
            self.ids.insert(hash(&self.hasher, *key), ordinal(self.id_keys.len() as u64));
            self.id_keys.push(*key);
        }
    }

    #[inline]
    fn prefetched_ids<'i>(&self, ids: &'i [WantedId]) -> impl Iterator<Item = &'i WantedId> {
        prefetched(ids, |id| self.ids.prefetch(hash(&self.hasher, id.key)))
    }

    /// Returns the kind and the text of the name with this number, and its last event.
    pub(super) fn name(&self, number: usize) -> (NameKind, &[u8], Position) {
        let known = self.names.name(number);
        let ((kind, text), last) = (self.names.text_of(known), known.postings[known.postings.len() - 1]);
        (kind, text, Position(self.first.0 + u64::from(last)))
    }

    /// Returns the number of events of a stream before these, its events in this part, if the baseline tells it.
    pub(super) fn earlier_in_baseline(
        &self,
        baseline: &Revisions,
        context: ContextId,
        events: &[Ordinal],
    ) -> Option<u64> {
        if baseline.is_empty() {
            return None;
        }
        let revision = |at: &Ordinal| baseline.get(&(context, Position(self.first.0 + u64::from(*at))));
        (0..).zip(events).find_map(|(nth, at)| revision(at)?.checked_sub(nth))
    }

    /// Returns the number of events of a stream before `bound` in this part, and the stream; `None` if there are none.
    pub(super) fn stream_events(&self, stream: &str, bound: Position) -> Option<(u64, &KnownName)> {
        let known = self.names.get(NameKind::Stream, stream)?;
        let events = rank(&known.postings, bound.0.saturating_sub(self.first.0)) as u64;
        (events > 0).then_some((events, known))
    }
}

#[inline]
fn hash(hasher: &DefaultHashBuilder, id_key: u64) -> u32 {
    (hasher.hash_one(id_key) >> 32) as u32
}

impl Part for MemoryContext {
    fn first(&self) -> Position {
        self.first
    }

    fn head(&self) -> Position {
        Position(self.first.0 + self.id_keys.len() as u64)
    }

    fn postings(&self, name: &Name<'_>) -> io::Result<PostingsList<'_>> {
        Ok(PostingsList::Memory(self.names.get(name.kind, name.text).map_or(&[], |known| &known.postings)))
    }

    fn postings_of_other_form(&self, tag: &Name<'_>) -> Option<PostingsList<'_>> {
        Some(PostingsList::Memory(&self.names.other_form(tag)?.postings))
    }

    fn locations(&self, ordinals: &mut dyn Iterator<Item = Ordinal>) -> io::Result<Vec<EventLocation>> {
        Ok(self.locations.of(ordinals).map(|(at, append)| append.event(self.first, at)).collect())
    }

    fn has_underived_ids(&self) -> bool {
        self.has_underived_ids
    }

    fn flag_ids(&self, ids: &[WantedId], flags: &mut [bool]) {
        for (id, flag) in self.prefetched_ids(ids).zip(flags) {
            *flag |= self.ids.find(hash(&self.hasher, id.key)).next().is_some();
        }
    }

    fn with_ids(&self, ids: &[WantedId], found: &mut Vec<(usize, Position)>) -> io::Result<()> {
        for (nth, &WantedId { key, .. }) in self.prefetched_ids(ids).enumerate() {
            for at in self.ids.find(hash(&self.hasher, key)).filter(|at| self.id_keys[*at as usize] == key) {
                found.push((nth, Position(self.first.0 + u64::from(at))));
            }
        }
        Ok(())
    }
}
