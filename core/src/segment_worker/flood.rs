//! The flood breaker: when too many sequences of a segment fail at once, the sequences are not the cause, and setting
//! all of them aside would only fill the limits. The segment is paused instead (P6 names this exception).
//!
//! A program that is lost fails all its unanswered events at once, and that is one failure. So the run in which the
//! most sequences failed counts as one sequence: a flood has to show in other runs, too.

use alloc::collections::BTreeSet;
use core::{mem::take, time::Duration};

use crate::common::Moment;

/// The time in which sequences are counted. A segment is flooded if more than a tenth of them fail and do not recover.
pub const FLOOD_WINDOW: Duration = Duration::from_secs(60);
/// The minimum number of failed sequences of a flooded segment.
pub const FLOOD_SEQUENCES_MIN: usize = 20;
/// How long a flooded segment is paused.
pub const FLOOD_REST: Duration = Duration::from_secs(30);

/// The sequences that were seen and that failed since a moment.
#[derive(Clone, Debug, Default)]
pub(super) struct Flood {
    since: Moment,
    seen: BTreeSet<u64>,
    /// The least number of sequences that failures are compared with: as many as were seen before counting began again.
    seen_min: usize,
    failed: BTreeSet<u64>,
    /// The sequences of `failed` that failed in the last run, ...
    last_run: BTreeSet<u64>,
    /// ... and in the earlier run with the most failures.
    worst_run: BTreeSet<u64>,
}

impl Flood {
    /// The maximum number that is counted: the proportion is clear by then.
    const SEQUENCES_MAX: usize = 4_096;

    pub(super) fn new(since: Moment) -> Self {
        Self { since, ..Self::default() }
    }

    /// Begins to count the failures of another run.
    pub(super) fn next_run(&mut self) {
        let last_run = take(&mut self.last_run);
        if last_run.len() > self.worst_run.len() {
            self.worst_run = last_run;
        }
    }

    /// Counts a sequence with an event for the handler.
    pub(super) fn saw(&mut self, now: Moment, hash: u64) {
        self.turn(now);
        // Both counts begin again: otherwise further failures would be compared with too few sequences.
        if self.seen.len() >= Self::SEQUENCES_MAX {
            *self = Self { seen_min: Self::SEQUENCES_MAX, ..Self::new(now) };
        }
        self.seen.insert(hash);
    }

    /// Counts a sequence for which the handler failed.
    pub(super) fn failed(&mut self, now: Moment, hash: u64) {
        self.turn(now);
        if self.failed.len() < Self::SEQUENCES_MAX && self.failed.insert(hash) {
            self.last_run.insert(hash);
        }
    }

    /// Counts a failed sequence no longer: its event was handled in a later try.
    pub(super) fn recovered(&mut self, hash: u64) {
        self.failed.remove(&hash);
        self.last_run.remove(&hash);
        self.worst_run.remove(&hash);
    }

    fn turn(&mut self, now: Moment) {
        if now.since(self.since) > FLOOD_WINDOW {
            *self = Self::new(now);
        }
    }

    pub(super) fn is_one(&self) -> bool {
        let together = self.last_run.len().max(self.worst_run.len());
        let failed = self.failed.len() - together.saturating_sub(1);
        failed >= FLOOD_SEQUENCES_MIN && failed * 10 > self.seen.len().max(self.seen_min)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p6_after_many_healthy_sequences_a_burst_is_no_flood_and_an_outage_is() {
        let mut flood = Flood::new(Moment(0));
        (0..4_100).for_each(|hash| flood.saw(Moment(0), hash));
        let failures = (4_100..10_000).position(|hash| {
            flood.saw(Moment(0), hash);
            flood.next_run();
            flood.failed(Moment(0), hash);
            flood.is_one()
        });
        assert_eq!(failures, Some(Flood::SEQUENCES_MAX / 10));
    }

    #[test]
    fn p6_the_share_of_failures_decides_however_many_sequences_there_are() {
        for (every, is_flood) in [(5, true), (12, false), (100, false)] {
            let mut flood = Flood::new(Moment(0));
            let found = (0..100_000).any(|hash| {
                flood.saw(Moment(0), hash);
                if hash % every == 0 {
                    flood.next_run();
                    flood.failed(Moment(0), hash);
                }
                flood.is_one()
            });
            assert_eq!(found, is_flood, "one of {every} fails");
        }
    }
}
