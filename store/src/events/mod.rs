//! Reading events: the index locates them, the journal holds them, and this module decodes them.
//!
//! A read returns the matching events of a range, from either end, page by page. Each page has the position to
//! continue from and a *marker*: the position up to which the reader has seen all matching events, to be used in the
//! condition of an append. Only frames with matching events are read, adjacent ones together, and of a long frame only
//! the parts that have them.
//!
//! Processors read all events, as [`Block`]s, which are shared by all processors of a node. Their events are decoded
//! when a handler needs them.

mod archived;
mod blocks;
mod cached;
mod concealed;
mod dropped;
pub mod effects;
mod fetch;
pub mod history;
mod last_entries;
mod log_event;
mod long_entry;
mod packed;
mod prefetch;
pub mod process;
mod records;
pub mod timer;
mod walk;

use std::{io, sync::Arc};

use bytes::Bytes;
use evener_core::{
    common::{ContextId, LogIndex, Position, Revision, Timestamp},
    events::{Criteria, Event, Matcher},
};

use self::{
    blocks::{BlockCache, BlockEvents},
    last_entries::LastEntries,
    packed::Packer,
};
use crate::{
    encoding::codec::DecodeError,
    index::{EventLocation, Index, IndexView, Names, PROBES_MAX, Wanted},
    journal::Journal,
};

pub use self::{
    blocks::{BLOCK_BYTES_MAX, BLOCK_EVENTS_MAX, BLOCKS_BYTES_MAX, Block, BlockEvent},
    cached::MEMORY_EVENTS_MAX,
    log_event::LogEvent,
    packed::PackedEvents,
};
pub use crate::encoding::codec::EventParts;

/// Events in one page.
pub const PAGE_EVENTS_MAX: usize = 8_192;
/// Bytes of the events in one page: what one request may hold in memory. One event always fits.
pub const PAGE_BYTES_MAX: usize = 4 << 20;
/// A longer event begins a page, so that no page is much longer than its longest event: clients limit messages.
pub const LARGE_EVENT_BYTES: usize = 1 << 20;
/// Probes of postings for one page: tens of milliseconds. A page ends after this many, perhaps without an event, and
/// the next one continues from there, so that other requests can run in between.
pub const PAGE_PROBES_MAX: usize = 16 * PROBES_MAX;
/// Locations selected at a time.
const SELECT_EVENTS_MAX: usize = 512;
/// Events of a merged context that are fetched for one page.
const MERGED_EVENTS_MAX: usize = 16_384;
/// Events of a merged context fetched at a time when it is read backwards.
const MERGED_BACKWARD_EVENTS: usize = 32;
/// Bytes of adjacent frames fetched at a time for a page.
const FETCH_BYTES_MAX: usize = 1 << 20;
/// Unwanted frames between two wanted ones that are fetched too, to save a second fetch.
const FETCH_GAP_MAX: u64 = 4;

/// Which events to read.
#[derive(Clone, Copy, Debug)]
pub struct Query<'q> {
    /// The context.
    pub context: ContextId,
    /// The first position (inclusive).
    pub from: Position,
    /// The end position (exclusive); `None` means the head.
    pub to: Option<Position>,
    /// The maximum number of events. A page never has more than [`PAGE_EVENTS_MAX`].
    pub limit: usize,
    /// The criteria that events must match.
    pub criteria: &'q Criteria,
    /// The stream to read, or `None` for all events.
    pub stream: Option<&'q str>,
    /// Whether the last event comes first. The range is the same.
    pub backwards: bool,
}

impl Query<'_> {
    /// Returns the query for all events of a context, one at a time.
    #[must_use]
    pub const fn all(context: ContextId) -> Self {
        static ANY: Criteria = Criteria::ANY;
        Self { context, from: Position(0), to: None, limit: 1, criteria: &ANY, stream: None, backwards: false }
    }
}

/// An event in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored<E = Event> {
    /// Its position in its context.
    pub position: Position,
    /// Its number within its stream, if it has one.
    pub revision: Option<Revision>,
    /// When the log recorded it.
    pub recorded: Timestamp,
    /// The event.
    pub event: E,
}

/// The result of a read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page<E = Vec<Stored>> {
    /// The events in the requested order.
    pub events: E,
    /// Where to continue: the next `from`, or the next `to` when reading backwards.
    pub next: Position,
    /// The marker for conditions: a reader that has read the range from its start to here (backwards: from its end to
    /// here) has seen all matching events of the range before this position.
    pub marker: Position,
    /// The head of the context at the time of the read.
    pub head: Position,
    /// Whether the range continues beyond `next`.
    pub more: bool,
}

/// Why events could not be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The index of events cannot be read.
    #[error("failed to read the index of events")]
    Index(#[from] io::Error),
    /// The disk failed.
    #[error("failed to read the events of entry {index}")]
    Io {
        /// The index of the entry.
        index: LogIndex,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// An event cannot be decoded.
    #[error("failed to read a page of events")]
    Event(#[from] DecodeError),
    /// The journal has no such entry.
    #[error(
        "failed to read the event at position {position}: entry {index} should hold it and is not in the journal; \
         restart this node: it checks its log and rebuilds its index when it starts"
    )]
    Missing {
        /// The position of the event.
        position: Position,
        /// The entry that should hold it.
        index: LogIndex,
    },
    /// The entry cannot be decoded or differs from the index.
    #[error("failed to read the event at position {position} from entry {index}")]
    Decode {
        /// The position of the event.
        position: Position,
        /// The entry that should hold it.
        index: LogIndex,
        /// The cause.
        #[source]
        source: DecodeError,
    },
}

/// Reads events. Clones share the cached blocks.
#[derive(Clone)]
pub struct EventReader {
    pub(crate) journal: Journal,
    pub(crate) index: Index,
    blocks: Arc<BlockCache>,
    last_entries: Arc<LastEntries>,
    /// The probes after which a page ends.
    probes_max: usize,
    names: Names,
}

impl EventReader {
    /// Creates a reader of the events in `journal` that `index` locates.
    #[must_use]
    pub fn new(journal: Journal, index: Index) -> Self {
        let (blocks, last_entries) = Default::default();
        Self { journal, index, blocks, last_entries, probes_max: PAGE_PROBES_MAX, names: Names::Concealed }
    }

    /// Returns a reader for threads that must not wait long: it fails where this one would repair a file of the index.
    #[must_use]
    pub fn without_repairs(&self) -> Self {
        Self { index: self.index.without_repairs(), ..self.clone() }
    }

    /// Returns a reader whose pages end after about a millisecond of searching.
    #[must_use]
    pub fn with_short_searches(&self) -> Self {
        Self { probes_max: 2 * PROBES_MAX, ..self.clone() }
    }

    /// Returns the current state of the index for one context: see [`Index::view_of`].
    #[must_use]
    pub fn view_of(&self, context: ContextId) -> IndexView<'_> {
        self.index.view_of(context)
    }

    /// Returns the head of a context: the position of its next event.
    #[must_use]
    pub fn head(&self, context: ContextId) -> Position {
        self.index.head(context)
    }

    /// Returns the current state of the index.
    #[must_use]
    pub fn view(&self) -> IndexView<'_> {
        self.index.view()
    }

    /// Reads one page. It may be empty although more events follow: see [`PAGE_PROBES_MAX`].
    ///
    /// # Errors
    ///
    /// The disk fails, or the entry of an event is missing or cannot be decoded.
    pub fn read(&self, query: &Query<'_>) -> Result<Page, ReadError> {
        self.read_within(query, PAGE_BYTES_MAX)
    }

    /// Reads one page as [`read`](Self::read) does, with a lower limit of bytes.
    ///
    /// # Errors
    ///
    /// The disk fails, or the entry of an event is missing or cannot be decoded.
    pub fn read_within(&self, query: &Query<'_>, bytes_max: usize) -> Result<Page, ReadError> {
        let Page { events, next, marker, head, more } = self.read_packed(query, bytes_max)?;
        Ok(Page { events: events.unpack()?, next, marker, head, more })
    }

    /// Reads one page as [`read_within`](Self::read_within) does, without decoding its events.
    ///
    /// # Errors
    ///
    /// The disk fails, or the entry of an event is missing or cannot be decoded.
    pub fn read_packed(&self, query: &Query<'_>, bytes_max: usize) -> Result<Page<PackedEvents>, ReadError> {
        let bytes_max = bytes_max.min(PAGE_BYTES_MAX);
        if self.index.is_merged(query.context) {
            return self.read_merged(query, bytes_max);
        }
        let head = self.head(query.context);
        let (from, to) = (query.from, query.to.unwrap_or(head).min(head));
        let limit = query.limit.min(PAGE_EVENTS_MAX);
        let wanted = Wanted {
            context: query.context,
            criteria: query.criteria,
            stream: query.stream,
            backwards: query.backwards,
        };
        let (mut low, mut high) = (from.max(self.index.start(query.context).min(to)), to);
        let (mut page, mut probes) = (Packer::default(), 0);
        while low < high && page.len() < limit && page.event_bytes() < bytes_max && probes < self.probes_max {
            let max = (limit - page.len()).min(SELECT_EVENTS_MAX);
            let found = self.select_window(&wanted, low..high, max)?;
            probes += found.probes;
            if page.len() == 0 && found.locations.len() == SELECT_EVENTS_MAX {
                page.reserve(limit, bytes_max.min(FETCH_BYTES_MAX));
            }
            self.prefetch(query.context, &found.locations, bytes_max - page.event_bytes());
            let (rest, left_out) = self.pack(&found.locations, &mut page, bytes_max)?;
            if let Some(position) = left_out {
                (low, high) = if query.backwards { (low, position.next()) } else { (position, high) };
                break;
            }
            let reached = match (rest, found.locations.iter().nth_back(rest)) {
                (0, _) | (_, None) => found.reached,
                (_, Some(last)) if query.backwards => last.position,
                (_, Some(last)) => last.position.next(),
            };
            if query.backwards {
                high = reached;
            } else {
                low = reached;
            }
        }
        page.assign_revisions(&self.index, query.context, query.stream.is_some() && query.criteria.is_any())?;
        let (next, marker) = if query.backwards { (high, to) } else { (low, low.min(head)) };
        Ok(Page { events: page.finish(), next, marker, head, more: low < high })
    }

    /// Reads one page of a merged context, for which the index has no postings: every event is fetched.
    fn read_merged(&self, query: &Query<'_>, bytes_max: usize) -> Result<Page<PackedEvents>, ReadError> {
        let head = self.head(query.context);
        let (from, to) = (query.from, query.to.unwrap_or(head).min(head));
        let (limit, matcher) = (query.limit.min(PAGE_EVENTS_MAX), Matcher::new(query.criteria));
        let is_wanted = |event: &Event| {
            let is_of_stream = query.stream.is_none_or(|stream| event.stream.as_deref() == Some(stream));
            is_of_stream && matcher.matches(&event.kind, &event.tags)
        };
        // Backwards, a step is fetched as a whole.
        let step_max = if query.backwards { MERGED_BACKWARD_EVENTS } else { SELECT_EVENTS_MAX } as u64;
        let (mut low, mut high, mut fetched) = (from, to, 0);
        let mut page = PageBuilder::default();
        let is_full = |page: &PageBuilder| page.events.len() >= limit || page.bytes >= bytes_max;
        while low < high && !is_full(&page) && fetched < MERGED_EVENTS_MAX {
            let count = (high.0 - low.0).min(step_max);
            let first = if query.backwards { Position(high.0 - count) } else { low };
            let locations = self.index.run(query.context, first, usize::try_from(count).unwrap_or(usize::MAX))?;
            let mut step = PageBuilder::default();
            self.fetch(&locations, &mut step, if query.backwards { usize::MAX } else { PAGE_BYTES_MAX })?;
            if step.events.is_empty() {
                break;
            }
            fetched += step.events.len();
            if query.backwards {
                step.events.reverse();
            }
            for stored in step.events {
                if !page.events.is_empty() && stored.event.size() > LARGE_EVENT_BYTES {
                    page.bytes = bytes_max;
                }
                if is_full(&page) {
                    break;
                }
                if query.backwards {
                    high = stored.position;
                } else {
                    low = stored.position.next();
                }
                if is_wanted(&stored.event) {
                    page.bytes += stored.event.size();
                    page.events.push(stored);
                }
            }
        }
        let (next, marker) = if query.backwards { (high, to) } else { (low, low.min(head)) };
        Ok(Page { events: page.events.into(), next, marker, head, more: low < high })
    }

    /// Returns the event at a position, or `None` if the context has none there.
    ///
    /// # Errors
    ///
    /// The disk fails, or the entry of an event is missing or cannot be decoded.
    pub fn get(&self, context: ContextId, position: Position) -> Result<Option<Stored>, ReadError> {
        if position < self.index.start(context) {
            return Ok(None);
        }
        let locations = self.index.run(context, position, 1)?;
        if position < self.first(context) {
            return Ok(None);
        }
        let mut page = Packer::default();
        self.pack(&locations, &mut page, PAGE_BYTES_MAX)?;
        page.assign_revisions(&self.index, context, false)?;
        Ok(page.finish().unpack()?.pop())
    }

    /// Returns consecutive events from position `from`: none at the head, otherwise at least one and at most
    /// `events_max` in `bytes_max`. They are fetched once for all readers. If `from` is dropped, the block is empty and
    /// ends at the first position.
    ///
    /// # Errors
    ///
    /// The disk fails, or the entry of an event is missing or cannot be decoded.
    pub fn block(
        &self,
        context: ContextId,
        from: Position,
        events_max: usize,
        bytes_max: usize,
    ) -> Result<Block, ReadError> {
        if let Some(empty) = self.dropped_block(context, from) {
            return Ok(empty);
        }
        let fetch = |max| self.fetch_block(context, from, events_max, max);
        let shared = self.blocks.get_or_fetch((context, self.index.version(context)), from, fetch)?;
        Ok(Block::new(shared, from, events_max, bytes_max))
    }

    /// Does what [`block`](Self::block) does, for a thread that may wait for the archive: other readers of the same
    /// position do not wait with it.
    ///
    /// # Errors
    ///
    /// Those of [`block`](Self::block).
    pub fn archived_block(
        &self,
        context: ContextId,
        from: Position,
        events_max: usize,
        bytes_max: usize,
    ) -> Result<Block, ReadError> {
        let version = self.index.version(context);
        let fetched = self.fetch_block(context, from, events_max, events_max.clamp(1, BLOCK_EVENTS_MAX));
        let shared = self.blocks.get_or_fetch((context, version), from, |_| fetched)?;
        Ok(Block::new(shared, from, events_max, bytes_max))
    }

    /// Fetches at most `max` events from `from`, at most a block. Those after the `wanted` ones are for later readers,
    /// which is not worth a download.
    fn fetch_block(
        &self,
        context: ContextId,
        from: Position,
        wanted: usize,
        max: usize,
    ) -> Result<BlockEvents, ReadError> {
        let mut locations = self.index.run(context, from, max)?;
        let spare = locations.get(wanted.max(1)..).unwrap_or_default();
        if spare.first().into_iter().chain(spare.last()).any(|event| self.journal.is_archived(event.index)) {
            locations.truncate(wanted.max(1));
        }
        // The events are copied. A slice would keep the whole buffer in which its entry arrived, which the cache does
        // not count.
        let (mut found, mut copied) = (Vec::with_capacity(locations.len()), Vec::new());
        self.for_routing().fetch_each(&locations, BLOCK_BYTES_MAX, |location, own, bytes| {
            found.push((own, location.index, location.recorded, bytes.len()));
            copied.extend_from_slice(bytes);
            Ok(copied.len() >= BLOCK_BYTES_MAX)
        })?;
        let mut copied = Bytes::from(copied.into_boxed_slice());
        let event = |(own, index, recorded, len)| BlockEvent::new(own, index, recorded, copied.split_to(len));
        let events = found.into_iter().map(event).collect();
        Ok(BlockEvents::new(from, events, (self.index.clone(), context)))
    }

    /// Fetches the events at `locations` until the page has `bytes_max`. Returns how many are left, and the position of
    /// a large event before which the page ends.
    fn pack(
        &self,
        locations: &[EventLocation],
        page: &mut Packer,
        bytes_max: usize,
    ) -> Result<(usize, Option<Position>), ReadError> {
        let (room, mut left_out) = (bytes_max.saturating_sub(page.event_bytes()), None);
        let rest = self.fetch_each(
            locations,
            room.min(FETCH_BYTES_MAX),
            |&EventLocation { position, recorded, .. }, _, event| {
                if event.len() > LARGE_EVENT_BYTES && page.len() > 0 {
                    left_out = Some(position);
                    return Ok(true);
                }
                page.push(&Stored { position, revision: None, recorded, event });
                Ok(page.event_bytes() >= bytes_max)
            },
        );
        Ok((rest?, left_out))
    }
}

/// A page of a merged context that is being filled.
#[derive(Debug, Default)]
struct PageBuilder {
    events: Vec<Stored>,
    bytes: usize,
}

#[cfg(test)]
mod tests;
