//! A part of the index in memory: the newest events, until they are written to a file.

use std::{collections::BTreeMap, io, sync::OnceLock};

use evener_core::{
    event::{Event, EventContent},
    id::{ContextId, LogIndex, Position},
    time::Timestamp,
};
use smallvec::SmallVec;
use uuid::Uuid;

use super::{
    id_key::WantedId,
    locations::{EventLocation, EventLocations},
    name::{Name, NameKind},
    part::Part,
    postings::{Ordinal, Postings, PostingsList, ordinal, rank},
    sharded_map::ShardedMap,
};

/// The events whose items are loaded into the cache of the processor together.
const EVENTS_AT_ONCE: usize = 32;

/// A name. A short one is in its map, which saves an allocation, and a load from memory for each lookup.
type Text = SmallVec<[u8; 24]>;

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
}

/// The events of one context.
#[derive(Debug, Default)]
pub(super) struct MemoryContext {
    first: Position,
    events: u64,
    locations: EventLocations,
    streams: ShardedMap<Text, StreamPostings>,
    tags: ShardedMap<Text, Postings>,
    types: ShardedMap<Text, Postings>,
    ids: ShardedMap<IdBytes, Ordinal>,
    /// Whether an id exists that cannot be derived from a source and a given id.
    has_underived_ids: bool,
}

/// The events of a stream.
#[derive(Debug)]
pub(super) struct StreamPostings {
    postings: Postings,
    /// The number of its events in earlier parts, once it is known.
    earlier: OnceLock<u64>,
}

/// A UUID as bytes, without padding in the map.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct IdBytes([u8; 16]);

impl AsRef<[u8]> for IdBytes {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl From<&Self> for IdBytes {
    fn from(id: &Self) -> Self {
        *id
    }
}

impl MemoryPart {
    /// Creates an empty part for the entries from `first`.
    pub(super) fn starting_at(first: LogIndex) -> Self {
        Self { first, next: first, ..Self::default() }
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
        let start = self.first.0;
        self.locations.add(index, recorded, appends.iter().map(|added| (added.first.0 - start, added.command)));
        let first = ordinal(self.events);
        for added in appends {
            assert_eq!(added.first, self.head(), "positions have no gaps");
            self.events += added.events.len() as u64;
        }
        let events: Vec<_> = (first..ordinal(self.events)).zip(appends.iter().flat_map(|added| added.events)).collect();
        events.chunks(EVENTS_AT_ONCE).for_each(|events| self.add_events(events));
    }

    /// Adds events with their numbers.
    fn add_events(&mut self, events: &[(Ordinal, &impl EventContent)]) {
        let numbered = events.iter().copied();
        self.streams.preload(events.iter().filter_map(|(_, event)| event.stream()), |known| known.postings.last());
        self.tags.preload(events.iter().flat_map(|(_, event)| event.tags()), Postings::last);
        self.ids.preload(events.iter().map(|(_, event)| event.id()), |at| *at);
        for (at, stream) in numbered.clone().filter_map(|(at, event)| Some((at, event.stream()?))) {
            let new = || (StreamPostings { postings: Postings::new(at), earlier: OnceLock::new() }, ());
            self.streams.upsert(stream.as_bytes(), |known| known.postings.push(at), new);
        }
        for (at, event) in numbered.clone() {
            let new = || (Postings::new(at), ());
            for tag in event.tags() {
                self.tags.upsert(tag.as_bytes(), |postings| postings.push(at), new);
            }
            self.types.upsert(event.kind().as_bytes(), |postings| postings.push(at), new);
        }
        for (at, event) in numbered {
            self.has_underived_ids |= !Event::may_be_derived(event.id());
            let id = IdBytes(event.id().into_bytes());
            self.ids.upsert(&id, |_| debug_assert!(false, "ids are unique (P3)"), || (at, ()));
        }
    }

    /// Returns the number of events of a stream before `bound` in this part, and in earlier parts if it is known;
    /// `None` if the part has none.
    pub(super) fn stream_events(&self, stream: &str, bound: Position) -> Option<(u64, &OnceLock<u64>)> {
        let known = self.streams.get(stream.as_bytes())?;
        let events = rank(known.postings.as_slice(), bound.0.saturating_sub(self.first.0)) as u64;
        (events > 0).then_some((events, &known.earlier))
    }

    /// Returns where its events are.
    pub(super) const fn event_locations(&self) -> &EventLocations {
        &self.locations
    }

    /// Returns its names of a kind with their events, in no particular order.
    pub(super) fn names(&self, kind: NameKind) -> Box<dyn Iterator<Item = (&[u8], &[Ordinal])> + '_> {
        let names = match kind {
            NameKind::Stream => {
                return Box::new(self.streams.iter().map(|(name, known)| (&**name, known.postings.as_slice())));
            }
            NameKind::Tag => &self.tags,
            NameKind::Type => &self.types,
        };
        Box::new(names.iter().map(|(name, postings)| (&**name, postings.as_slice())))
    }

    /// Returns the ids of its events, in no particular order.
    pub(super) fn ids(&self) -> impl Iterator<Item = (Uuid, Ordinal)> {
        self.ids.iter().map(|(id, at)| (Uuid::from_bytes(id.0), *at))
    }
}

impl Part for MemoryContext {
    fn first(&self) -> Position {
        self.first
    }

    fn head(&self) -> Position {
        Position(self.first.0 + self.events)
    }

    fn postings(&self, name: &Name<'_>) -> io::Result<PostingsList<'_>> {
        let found = match name.kind {
            NameKind::Stream => self.streams.get(name.text.as_bytes()).map(|known| &known.postings),
            NameKind::Tag => self.tags.get(name.text.as_bytes()),
            NameKind::Type => self.types.get(name.text.as_bytes()),
        };
        Ok(PostingsList::Memory(found.map_or(&[], Postings::as_slice)))
    }

    fn locations(&self, ordinals: &mut dyn Iterator<Item = Ordinal>) -> io::Result<Vec<EventLocation>> {
        Ok(self.locations.of(ordinals).map(|(at, append)| append.event(self.first, at)).collect())
    }

    fn has_underived_ids(&self) -> bool {
        self.has_underived_ids
    }

    fn with_ids(&self, ids: &[WantedId], found: &mut Vec<(usize, Position)>) -> io::Result<()> {
        for (nth, WantedId { id, .. }) in ids.iter().enumerate() {
            let at = self.ids.get(&IdBytes(id.into_bytes()));
            found.extend(at.map(|at| (nth, Position(self.first.0 + u64::from(*at)))));
        }
        Ok(())
    }
}
