//! A part of the index in memory: the newest events, until they are written to a file.

use std::{collections::BTreeMap, hash::BuildHasher, io};

use evener_core::{
    event::{Event, EventContent},
    id::{ContextId, LogIndex, Position},
    time::Timestamp,
};
use hashbrown::DefaultHashBuilder;
use smallvec::SmallVec;

use super::{
    checksums::BlockChecksum,
    id_key::{WantedId, key_of},
    locations::{EventLocation, EventLocations},
    name::{Name, NameKind},
    name_table::{KnownName, NAMES_AT_ONCE, NameTable},
    part::Part,
    postings::{Ordinal, PostingsList, ordinal, rank},
    slots::Slots,
};

/// The ids that are loaded into the cache of the processor together.
const IDS_AT_ONCE: usize = 256;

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
}

/// The events of one context.
#[derive(Debug, Default)]
pub(super) struct MemoryContext {
    first: Position,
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

    /// Adds the appends of one entry. The first one starts at the head of the context.
    pub(super) fn add(
        &mut self,
        index: LogIndex,
        recorded: Timestamp,
        context: ContextId,
        appends: &[IndexedAppend<'_, impl EventContent>],
    ) {
        let Some(IndexedAppend { first, .. }) = appends.first() else { return };
        let known = self.contexts.entry(context).or_insert_with(|| MemoryContext::starting_at(*first));
        known.add(index, recorded, appends);
        self.next = index.next();
        self.events += appends.iter().map(|append| append.events.len()).sum::<usize>();
    }
}

impl MemoryContext {
    fn starting_at(first: Position) -> Self {
        Self { first, ..Self::default() }
    }

    fn add(&mut self, index: LogIndex, recorded: Timestamp, appends: &[IndexedAppend<'_, impl EventContent>]) {
        let (start, first) = (self.first.0, self.id_keys.len());
        self.locations.add(index, recorded, appends.iter().map(|added| (added.first.0 - start, added.command)));
        let mut postings = SmallVec::<[_; NAMES_AT_ONCE + 16]>::new();
        for added in appends {
            assert_eq!(added.first, self.head(), "positions have no gaps");
            for event in added.events {
                let (names, at) = (&self.names, ordinal(self.id_keys.len() as u64));
                postings.push(names.posting(NameKind::Type, event.kind(), at));
                if let Some(stream) = event.stream() {
                    postings.push(names.posting(NameKind::Stream, stream, at));
                }
                event.tags().for_each(|tag| postings.push(names.posting(NameKind::Tag, tag, at)));
                while postings.len() >= NAMES_AT_ONCE {
                    self.names.add(&postings[..NAMES_AT_ONCE]);
                    postings.drain(..NAMES_AT_ONCE);
                }
                self.has_underived_ids |= !Event::may_be_derived(event.id());
                self.id_keys.push(key_of(event.id()));
            }
        }
        self.names.add(&postings);
        let Self { id_keys, ids, hasher, .. } = self;
        let mut at = ordinal(first as u64);
        for keys in id_keys[first..].chunks(IDS_AT_ONCE) {
            ids.preload(keys.iter().map(|key| hash(hasher, *key)));
            for key in keys {
                ids.insert(hash(hasher, *key), at);
                at += 1;
            }
        }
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

    fn locations(&self, ordinals: &mut dyn Iterator<Item = Ordinal>) -> io::Result<Vec<EventLocation>> {
        Ok(self.locations.of(ordinals).map(|(at, append)| append.event(self.first, at)).collect())
    }

    fn has_underived_ids(&self) -> bool {
        self.has_underived_ids
    }

    fn flag_ids(&self, ids: &[WantedId], flags: &mut [bool]) {
        self.ids.preload(ids.iter().map(|id| hash(&self.hasher, id.key)));
        for (id, flag) in ids.iter().zip(flags) {
            *flag |= self.ids.find(hash(&self.hasher, id.key)).next().is_some();
        }
    }

    fn with_ids(&self, ids: &[WantedId], found: &mut Vec<(usize, Position)>) -> io::Result<()> {
        self.ids.preload(ids.iter().map(|id| hash(&self.hasher, id.key)));
        for (nth, &WantedId { key, .. }) in ids.iter().enumerate() {
            for at in self.ids.find(hash(&self.hasher, key)).filter(|at| self.id_keys[*at as usize] == key) {
                found.push((nth, Position(self.first.0 + u64::from(at))));
            }
        }
        Ok(())
    }
}
