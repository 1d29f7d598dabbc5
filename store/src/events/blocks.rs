//! Blocks of consecutive events, fetched once per node however many processors read them.
//!
//! Processors that follow the head read the same positions within moments. The most recently used blocks are cached,
//! within a bound of bytes. A read that starts inside a cached block returns the rest of that block.

use std::{
    collections::BTreeMap,
    fmt,
    ops::Deref,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use evener_core::common::{ContextId, LogIndex, Position, Timestamp};
use parking_lot::{Condvar, Mutex};

use super::{LogEvent, ReadError};
use crate::{
    encoding::codec::{
        DecodeError, EncodedEvent, EventNames, EventParts, borrow_event, event_names, event_parts, is_stub, tags_of,
    },
    index::Index,
};

/// Events in a block: one batch of a worker.
pub const BLOCK_EVENTS_MAX: usize = 1_024;
/// Bytes of the events in a block.
pub const BLOCK_BYTES_MAX: usize = 256 << 10;
/// Bytes of all cached blocks: some dozens of full blocks, for the head and a few processors that catch up.
pub const BLOCKS_BYTES_MAX: usize = 32 << 20;

/// Consecutive events, shared between readers. A clone refers to the same block.
#[derive(Clone)]
pub struct Block {
    shared: Arc<BlockEvents>,
    start: usize,
    end: usize,
}

impl Block {
    /// Returns the part of `shared` that starts at `from`, within these bounds; one event always fits.
    pub(crate) fn new(shared: Arc<BlockEvents>, from: Position, events_max: usize, bytes_max: usize) -> Self {
        let skip = usize::try_from(from.0 - shared.first.0).unwrap_or(usize::MAX);
        let start = skip.min(shared.events.len());
        let mut bytes = 0;
        let fitting = shared.events[start..].iter().enumerate().take_while(|(nth, event)| {
            bytes += event.bytes.len();
            *nth == 0 || (*nth < events_max && bytes <= bytes_max)
        });
        let end = start + fitting.count();
        Self { shared, start, end }
    }

    /// Returns the position after the last event: where to read next.
    #[must_use]
    pub fn next(&self) -> Position {
        Position(self.shared.first.0 + self.end as u64)
    }

    /// Returns the n-th of its events, which can be kept without the others. All readers share it.
    ///
    /// # Errors
    ///
    /// The event cannot be decoded.
    pub fn event(&self, nth: usize) -> Result<Arc<LogEvent>, ReadError> {
        let event = &self[nth];
        if let Some(known) = event.shared.get() {
            return Ok(Arc::clone(known));
        }
        let position = Position(self.shared.first.0 + (self.start + nth) as u64);
        let index = Some(self.shared.index.clone());
        let new = LogEvent::new(position, event.recorded, &event.bytes, index)
            .map(|new| new.in_entry(event.context, event.index));
        let new = new.map_err(|source| event.unreadable(position, source))?;
        let new = Arc::new(new.is_erased().then(|| new.stub()).flatten().unwrap_or(new));
        Ok(Arc::clone(event.shared.get_or_init(|| new)))
    }
}

impl Deref for Block {
    type Target = [BlockEvent];

    fn deref(&self) -> &[BlockEvent] {
        &self.shared.events[self.start..self.end]
    }
}

impl fmt::Debug for Block {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Block").field("next", &self.next()).field("len", &self.len()).finish_non_exhaustive()
    }
}

/// An event of a block, encoded. A stub has its tags and its key here, for routing, but not in [`Block::event`].
#[derive(Debug)]
pub struct BlockEvent {
    /// The context of its entry.
    context: ContextId,
    index: LogIndex,
    recorded: Timestamp,
    /// A part of the buffer of its block.
    pub(super) bytes: Bytes,
    /// The event for handlers, once one needs it.
    shared: OnceLock<Arc<LogEvent>>,
}

impl BlockEvent {
    pub(super) const fn new(context: ContextId, index: LogIndex, recorded: Timestamp, bytes: Bytes) -> Self {
        Self { context, index, recorded, bytes, shared: OnceLock::new() }
    }

    /// Returns the error of a read that needs this event, which cannot be decoded.
    #[must_use]
    pub const fn unreadable(&self, position: Position, source: DecodeError) -> ReadError {
        ReadError::Decode { position, index: self.index, source }
    }

    /// Returns the parts by which it is routed.
    ///
    /// # Errors
    ///
    /// The event cannot be decoded.
    pub fn parts(&self) -> Result<EventParts<'_>, DecodeError> {
        event_parts(&self.bytes)
    }

    /// Returns its type, its stream and its key, without checking the rest.
    ///
    /// # Errors
    ///
    /// They cannot be decoded.
    #[inline]
    pub fn names(&self) -> Result<EventNames<'_>, DecodeError> {
        event_names(&self.bytes)
    }

    /// Returns all its fields, without copying them.
    ///
    /// # Errors
    ///
    /// The event cannot be decoded.
    pub fn content(&self) -> Result<EncodedEvent<'_>, DecodeError> {
        borrow_event(&self.bytes)
    }

    /// Returns whether it is the stub of an erased event.
    #[must_use]
    #[inline]
    pub fn is_erased(&self) -> bool {
        is_stub(&self.bytes)
    }

    /// Returns its tags.
    ///
    /// # Errors
    ///
    /// The event cannot be decoded.
    pub fn tags(&self) -> Result<Vec<&str>, DecodeError> {
        tags_of(&self.bytes)
    }
}

/// The events of a cached block.
#[derive(Debug)]
pub(crate) struct BlockEvents {
    first: Position,
    events: Vec<BlockEvent>,
    /// The index of their context, for their revisions.
    index: (Index, ContextId),
    bytes: usize,
}

impl BlockEvents {
    pub(crate) fn new(first: Position, events: Vec<BlockEvent>, index: (Index, ContextId)) -> Self {
        // Events that handlers need take as much again, and again if they are decoded.
        let held = events.iter().map(|event| size_of::<BlockEvent>() + 3 * event.bytes.len());
        let bytes = size_of::<Self>() + held.sum::<usize>();
        Self { first, events, index, bytes }
    }

    fn contains(&self, position: Position) -> bool {
        self.first <= position && position.0 - self.first.0 < self.events.len() as u64
    }
}

/// A context, its [version](Index::version), and the first position.
type Key = (ContextId, u64, Position);

/// The cached blocks.
#[derive(Debug, Default)]
pub(crate) struct BlockCache {
    state: Mutex<CacheState>,
    /// Notified when a block was fetched, or fetching it failed.
    fetched: Condvar,
}

#[derive(Debug, Default)]
struct CacheState {
    blocks: BTreeMap<Key, Slot>,
    /// The blocks by the time of their last use; the first is evicted first.
    uses: BTreeMap<u64, Key>,
    clock: u64,
    bytes: usize,
}

/// A block, or a mark that a reader is fetching it.
#[derive(Debug)]
enum Slot {
    Fetched(Arc<BlockEvents>, u64),
    Fetching,
}

impl BlockCache {
    /// Returns the block that contains `from`. If there is none, calls `fetch` with the maximum number of events and
    /// caches the result, unless it is empty. Other readers of the same position wait meanwhile; readers of other
    /// positions do not.
    pub(crate) fn get_or_fetch<E>(
        &self,
        (context, version): (ContextId, u64),
        from: Position,
        fetch: impl FnOnce(usize) -> Result<BlockEvents, E>,
    ) -> Result<Arc<BlockEvents>, E> {
        let key = (context, version, from);
        let mut state = self.state.lock();
        loop {
            if let Some(found) = state.find(key) {
                return Ok(found);
            }
            if !state.blocks.contains_key(&key) {
                break;
            }
            self.fetched.wait(&mut state);
        }
        // The events after this block may be cached already: end it where the next block begins.
        let following =
            state.blocks.range(key..).next().filter(|((other, of, _), _)| (*other, *of) == (context, version));
        let room = following.map_or(u64::MAX, |((.., next), _)| next.0 - from.0);
        state.blocks.insert(key, Slot::Fetching);
        drop(state);
        let guard = FetchGuard { blocks: self, key };
        let max = BLOCK_EVENTS_MAX.min(usize::try_from(room).unwrap_or(usize::MAX));
        let shared = Arc::new(fetch(max)?);
        if !shared.events.is_empty() {
            self.state.lock().insert(key, &shared);
        }
        drop(guard);
        Ok(shared)
    }
}

#[cfg(test)]
impl BlockCache {
    /// Returns the bytes of all cached blocks.
    pub(crate) fn bytes(&self) -> usize {
        self.state.lock().bytes
    }
}

/// Wakes waiting readers when fetching ends, even if it fails or panics.
struct FetchGuard<'b> {
    blocks: &'b BlockCache,
    key: Key,
}

impl Drop for FetchGuard<'_> {
    fn drop(&mut self) {
        let mut state = self.blocks.state.lock();
        if matches!(state.blocks.get(&self.key), Some(Slot::Fetching)) {
            state.blocks.remove(&self.key);
        }
        self.blocks.fetched.notify_all();
    }
}

impl CacheState {
    /// Returns the block that contains a position, and marks it as the most recently used.
    fn find(&mut self, (context, version, from): Key) -> Option<Arc<BlockEvents>> {
        let before = self.blocks.range_mut((context, version, Position(0))..=(context, version, from));
        let (key, shared, used) = before.rev().find_map(|(key, kind)| match kind {
            Slot::Fetched(shared, used) => Some((*key, shared, used)),
            Slot::Fetching => None,
        })?;
        if !shared.contains(from) {
            return None;
        }
        self.clock += 1;
        self.uses.remove(used);
        self.uses.insert(self.clock, key);
        *used = self.clock;
        Some(Arc::clone(shared))
    }

    fn insert(&mut self, key: Key, shared: &Arc<BlockEvents>) {
        // Each expiry raises the version, and blocks of earlier ones are never read again.
        let earlier = (key.0, 0, Position(0))..(key.0, key.1, Position(0));
        for (_, slot) in self.blocks.extract_if(earlier, |_, slot| matches!(slot, Slot::Fetched(..))) {
            if let Slot::Fetched(stale, used) = slot {
                self.bytes -= stale.bytes;
                self.uses.remove(&used);
            }
        }
        self.clock += 1;
        self.bytes += shared.bytes;
        self.blocks.insert(key, Slot::Fetched(Arc::clone(shared), self.clock));
        self.uses.insert(self.clock, key);
        while self.bytes > BLOCKS_BYTES_MAX {
            let Some((_, oldest)) = self.uses.pop_first() else { break };
            if let Some(Slot::Fetched(evicted, _)) = self.blocks.remove(&oldest) {
                self.bytes -= evicted.bytes;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::mpsc, thread};

    use super::*;

    fn shared(first: u64, count: u64) -> BlockEvents {
        let event = |_| BlockEvent::new(ContextId::DEFAULT, LogIndex(1), Timestamp(0), Bytes::new());
        let index = (Index::default(), ContextId(0));
        BlockEvents::new(Position(first), (first..first + count).map(event).collect(), index)
    }

    #[test]
    fn a_reader_of_a_block_being_fetched_waits_and_others_do_not() {
        let blocks = BlockCache::default();
        let get =
            |from, count| blocks.get_or_fetch::<()>((ContextId(0), 0), Position(from), |_| Ok(shared(from, count)));
        let (started, wait_started) = mpsc::channel();
        let (release, wait_released) = mpsc::channel::<()>();
        thread::scope(|scope| {
            let first = scope.spawn(|| {
                blocks.get_or_fetch::<()>((ContextId(0), 0), Position(0), move |_| {
                    started.send(()).unwrap();
                    wait_released.recv().unwrap();
                    Ok(shared(0, 10))
                })
            });
            wait_started.recv().unwrap();
            assert_eq!(get(50, 5).unwrap().events.len(), 5, "a read of another position does not wait");
            let second =
                scope.spawn(|| blocks.get_or_fetch::<()>((ContextId(0), 0), Position(0), |_| panic!("fetched twice")));
            release.send(()).unwrap();
            let (first, second) = (first.join().unwrap().unwrap(), second.join().unwrap().unwrap());
            assert!(Arc::ptr_eq(&first, &second));
        });
    }

    #[test]
    fn failed_and_empty_blocks_are_not_cached() {
        let blocks = BlockCache::default();
        let at =
            |decode: Result<BlockEvents, &'static str>| blocks.get_or_fetch((ContextId(0), 0), Position(7), |_| decode);
        assert_eq!(at(Err("no disk")).unwrap_err(), "no disk");
        assert!(at(Ok(shared(7, 0))).unwrap().events.is_empty());
        assert_eq!(at(Ok(shared(7, 2))).unwrap().events.len(), 2);
        assert_eq!(at(Err("not called")).unwrap().events.len(), 2);
    }
}
