//! Reading the log for the segments of a coordinator, and feeding them from blocks that several of them share.

use alloc::vec::Vec;

use super::{Bounds, Coordinator, Effect, ProcessorView, owned_segment::OwnedSegment};
use crate::{
    common::{Moment, Position},
    processor::dead_letter::truncate,
    segment::{Segment, SegmentSet},
    segment_worker::{EventNames, Work},
};

/// The least number of events that are read if the rate of the processor is limited.
const READ_LEAST: usize = 64;
/// The number of positions from which on segments are so far apart that reads serve them by turns. Otherwise those at
/// the head would wait for one that was blocked for long.
const APART: u64 = 100_000;
/// The segments among which one block is divided. With more, a read covers several blocks: to run a segment worker
/// costs as much as to handle about ten events.
const SEGMENTS_PER_BLOCK: u64 = 32;
/// The most blocks of one read.
const READ_BLOCKS_MAX: u64 = 32;

impl Coordinator {
    /// Reads for segments that have room and are behind: the lowest position first, and by turns if they are far apart.
    pub(super) fn read<T>(&mut self, now: Moment, effects: &mut Vec<Effect<T>>) {
        let Some(view) = self.view.as_ref().filter(|view| !self.reading && !view.paused) else { return };
        let bounds = self.bounds_at(view.rate);
        let places = || {
            let behind = self.segments.values().filter(|owned| owned.from < self.head && owned.has_room(bounds));
            behind.map(|owned| owned.from).filter(|from| !self.fetching.contains(from))
        };
        let next_turn = self.read_from.0.saturating_add(APART);
        let Some(from) = places().filter(|from| from.0 > next_turn).min().or_else(|| places().min()) else { return };
        let allowed = match view.rate.map(|rate| self.throttle.events(now, rate)) {
            None => usize::MAX,
            Some(Err(at)) => return effects.push(Effect::WakeAt(at)),
            // Some of the events that are read may not be handled.
            Some(Ok(events)) => events.saturating_mul(2).max(READ_LEAST),
        };
        (self.reading, self.read_from) = (true, from);
        let mut segments = Vec::new();
        for owned in self.segments.values_mut() {
            owned.is_read = owned.has_room(bounds);
            if owned.is_read {
                segments.push(owned.segment);
            }
        }
        // The log may continue beyond the events that the processor may have yet.
        let events_max = usize::try_from(self.head.0 - from.0).unwrap_or(usize::MAX);
        let parts = segments.iter().map(|segment| 1 << segment.mask.count_ones()).min().unwrap_or(1_u64);
        let blocks = (parts / SEGMENTS_PER_BLOCK).clamp(1, READ_BLOCKS_MAX) as usize;
        let events_max = events_max.min(blocks * self.bounds.block_events_max).min(allowed);
        let segments = segments.into_iter().collect();
        effects.push(Effect::Read { from, events_max, segments });
    }

    /// Blocks the segments that have an event without a name next: as if its handler could not be called, the log moves
    /// them to other nodes, or says why they wait.
    pub(super) fn unnamed(&mut self, now: Moment, position: Position, cause: &str) {
        self.reading = false;
        let Some(view) = self.view.as_ref().filter(|view| !view.paused) else { return };
        let cause = truncate(cause, view.cause_bytes_max);
        for (id, owned) in &mut self.segments {
            let stalled = view.segments.get(id).and_then(|segment| segment.stalled);
            if owned.from < self.head {
                owned.stall(now, position, stalled, &cause);
            }
        }
    }

    /// Feeds a block to the segments for which it was read and whose position is in it.
    pub(super) fn block<T: EventNames>(
        &mut self,
        now: Moment,
        from: Position,
        to: Position,
        works: Vec<Work<T>>,
        effects: &mut Vec<Effect<T>>,
    ) {
        self.reading = false;
        let Some(view) = &self.view else { return };
        if view.paused || to <= from {
            return;
        }
        let allowed = view.rate.map_or(usize::MAX, |rate| self.throttle.events(now, rate).unwrap_or(0));
        let bounds = self.bounds_at(view.rate);
        let is_fed = |owned: &OwnedSegment| owned.is_read && owned.has_room(bounds);
        let fed = self.segments.values_mut().filter(|owned| is_fed(owned) && (from..to).contains(&owned.from));
        let mut feeds: Vec<Feed<'_, T>> = fed.map(|owned| Feed::new(owned, bounds)).collect();
        let set: SegmentSet = feeds.iter().map(Feed::segment).collect();
        feeds.sort_unstable_by_key(Feed::segment);
        let mut left = allowed;
        for work in works {
            if let Some(found) = set.find(work.hash) {
                feeds[found].offer(work, view, &mut left);
            }
        }
        self.throttle.handled(allowed - left);
        for feed in feeds {
            let (owned, fed) = feed.finish(to);
            if fed.is_empty() {
                continue;
            }
            let worker = owned.worker.unwrap_or_else(|| {
                self.workers_started += 1;
                owned.start(now, self.workers_started, view, self.bounds, effects)
            });
            effects.push(Effect::Feed(worker, fed));
        }
    }
}

impl Coordinator {
    /// Returns the bounds of what a segment may be fed. If the rate is limited, all segments together have room for the
    /// events of one second: otherwise all that wait would be handled at once when a handler continues that was stuck.
    /// Each has a part of that room, so that a blocked one leaves the others theirs.
    fn bounds_at(&self, rate: Option<u64>) -> Bounds {
        let Some(rate) = rate else { return self.bounds };
        let part = usize::try_from(rate / 1_000).unwrap_or(usize::MAX) / self.segments.len().max(1);
        Bounds { batch_events_max: part.clamp(1, self.bounds.batch_events_max), ..self.bounds }
    }
}

/// The events that one segment takes from a block.
pub(super) struct Feed<'s, T> {
    owned: &'s mut OwnedSegment,
    /// The room that is left, in events and in bytes.
    room: (usize, usize),
    taken: Vec<Work<T>>,
    /// The first event of the segment for which there was no room.
    left: Option<Position>,
}

impl<'s, T: EventNames> Feed<'s, T> {
    pub(super) fn new(owned: &'s mut OwnedSegment, bounds: Bounds) -> Self {
        let room = owned.room(bounds);
        Self { owned, room, taken: Vec::new(), left: None }
    }

    pub(super) fn segment(&self) -> Segment {
        self.owned.segment
    }

    /// Takes an event of the segment, if it still has to be handled, there is room, and `allowed` events are left.
    /// Events are offered in order.
    pub(super) fn offer(&mut self, work: Work<T>, view: &ProcessorView, allowed: &mut usize) {
        if self.left.is_some() {
            return;
        }
        let Some(replaying) = self.owned.wants(&work, view) else { return };
        let (events, bytes) = self.room;
        let size = work.event.bytes();
        // An event that is larger than the room always fits an empty batch.
        if events == 0 || *allowed == 0 || (size > bytes && !self.taken.is_empty()) {
            self.left = Some(work.position);
            return;
        }
        *allowed -= 1;
        self.room = (events - 1, bytes.saturating_sub(size));
        self.taken.push(Work { replaying, ..work });
    }

    /// Ends the block, whose end is `to`. Returns the segment and the events that it takes.
    pub(super) fn finish(self, to: Position) -> (&'s mut OwnedSegment, Vec<Work<T>>) {
        let Self { owned, taken, left, .. } = self;
        owned.fed(&taken, left.unwrap_or(to));
        (owned, taken)
    }
}
