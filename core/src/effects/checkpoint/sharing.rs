//! Events that succeed or fail together, although their handler takes one at a time: they share a transaction, or one
//! acknowledgement. After a failure they are handled alone, so that only the event at fault uses an attempt.

use alloc::collections::BTreeMap;
use core::{ops::RangeInclusive, time::Duration};

use crate::common::{Position, SegmentId};

/// The most events that share a transaction. PostgreSQL slows down beyond this many savepoints in one.
pub const SHARED_EVENTS_MAX: usize = 64;
/// How long such a transaction should take at most, including its wait for a worker and a connection.
const SHARED_TIME_MAX: Duration = Duration::from_millis(500);
/// It should also take at most one part in this many of the deadline of one event.
const DEADLINE_PARTS: u32 = 8;
/// The most positions after a failed transaction whose events are handled alone.
const UNSHARED_POSITIONS_MAX: u64 = 4_096;

/// Returns how many events the next transaction may have, after one with so many has taken this time.
#[must_use]
pub fn next_shared(events: usize, took: Duration, deadline: Option<Duration>) -> usize {
    let time_max = deadline.map_or(SHARED_TIME_MAX, |deadline| SHARED_TIME_MAX.min(deadline / DEADLINE_PARTS));
    let in_time = time_max.as_micros() * events as u128 / took.as_micros().max(1);
    in_time.clamp(1, (4 * events).min(SHARED_EVENTS_MAX) as u128) as usize
}

/// The transactions of a processor whose commits have taken longer than their handlers, less the others.
#[derive(Clone, Copy, Debug, Default)]
pub struct CommitBound(u8);

impl CommitBound {
    /// The count stays between zero and this, so that only recent transactions matter.
    const COUNT_MAX: u8 = 16;

    /// Counts a transaction.
    pub fn add(&mut self, is_commit_bound: bool) {
        self.0 = if is_commit_bound { Self::COUNT_MAX.min(self.0 + 1) } else { self.0.saturating_sub(1) };
    }

    /// Returns whether shared transactions would make the processor much faster.
    #[must_use]
    pub const fn holds(self) -> bool {
        self.0 > Self::COUNT_MAX / 2
    }
}

/// The events of each segment that have last failed together.
#[derive(Clone, Debug, Default)]
pub struct Suspects(BTreeMap<SegmentId, RangeInclusive<Position>>);

impl Suspects {
    /// Records that one of these events has failed. If they closely follow the last suspects, twice as many positions
    /// after them are suspect too: some handlers fail whenever they share a transaction.
    pub fn add(&mut self, segment: SegmentId, events: RangeInclusive<Position>) {
        let span = |events: &RangeInclusive<Position>| events.end().0.saturating_sub(events.start().0);
        let is_close = |last: &&RangeInclusive<Position>| {
            (1..=span(&events)).contains(&events.start().0.saturating_sub(last.end().0))
        };
        let more = self.0.get(&segment).filter(is_close).map_or(0, |last| UNSHARED_POSITIONS_MAX.min(2 * span(last)));
        self.0.insert(segment, *events.start()..=Position(events.end().0 + more));
    }

    /// Returns whether an event has to be handled alone.
    #[must_use]
    pub fn contains(&self, segment: SegmentId, event: Position) -> bool {
        self.0.get(&segment).is_some_and(|events| events.contains(&event))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{common::Moment, effects::checkpoint::Contention};

    #[test]
    fn only_the_recent_transactions_show_whether_commits_take_the_time() {
        let mut bound = CommitBound::default();
        for (count, is_commit_bound, holds) in
            [(8, true, false), (300, true, true), (7, false, true), (1, false, false)]
        {
            (0..count).for_each(|_| bound.add(is_commit_bound));
            assert_eq!(bound.holds(), holds);
        }
    }

    #[test]
    fn a_transaction_is_bounded_in_events_and_in_time() {
        let next = |(events, ms)| next_shared(events, Duration::from_millis(ms), None);
        assert_eq!([(1, 0), (64, 1), (10, 1_000), (1, 9_000)].map(next), [4, SHARED_EVENTS_MAX, 5, 1]);
        assert_eq!(next_shared(10, Duration::from_millis(50), Some(Duration::from_millis(80))), 2);
    }

    #[test]
    fn sharing_that_always_fails_is_tried_less_and_less_often() {
        let (mut suspects, mut tried) = (Suspects::default(), alloc::vec::Vec::new());
        for at in 0..20_000 {
            if !suspects.contains(SegmentId(0), Position(at)) {
                suspects.add(SegmentId(0), Position(at)..=Position(at + 3));
                tried.push(at);
            }
        }
        assert_eq!((&tried[..4], tried[12] - tried[11]), (&[0, 4, 14, 36][..], 4 + UNSHARED_POSITIONS_MAX));
        suspects.add(SegmentId(0), Position(30_000)..=Position(30_003));
        assert!(!suspects.contains(SegmentId(0), Position(30_004)));
    }

    #[test]
    fn a_conflict_ends_sharing_for_a_time_that_follows_its_cost() {
        let at = |seconds| Moment(0).after(Duration::from_secs(seconds));
        for (ms, pause) in [(1, 10), (1_000, 600), (9_000, 600)] {
            let mut contention = Contention::default();
            assert!(contention.allows_sharing(at(0)));
            [ms, 1].into_iter().for_each(|ms| contention.add(at(0), 2, Duration::from_millis(ms)));
            assert_eq!([pause - 1, pause].map(|seconds| contention.allows_sharing(at(seconds))), [false, true]);
        }
    }
}
