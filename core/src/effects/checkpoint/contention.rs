//! Lock conflicts between the transactions of a processor. They are not the fault of an event, so they use no attempt.
//! Smaller batches hold fewer locks, so the batches of all its segments on a node shrink, and grow again slowly.

use core::time::Duration;

use crate::common::Moment;

/// How long a segment repeats a transaction that has only conflicts, before it shows as stalled.
pub const CONFLICTS_TIME_MAX: Duration = Duration::from_secs(10);
/// A conflict that takes this long is a deadlock or a timeout, and too costly to find the right size by halving.
const COSTLY: Duration = Duration::from_millis(500);
/// Batches double after this many times the duration of the last conflict, within these bounds.
const CALM: (u32, Duration, Duration) = (20, Duration::from_secs(1), Duration::from_secs(30));
/// How long single events share no transaction after a conflict, and after a costly one.
const UNSHARED: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(600));
/// Contention lasts while there are this many conflicts with no longer gap between them than this.
const LASTING: (u32, Duration) = (3, Duration::from_secs(45));

/// The messages of PostgreSQL and SQLite, by which the conflicts of clients that do not mark them are recognized.
const MESSAGES: [&str; 4] = [
    "deadlock detected",
    "could not serialize access",
    "canceling statement due to lock timeout",
    "database is locked",
];

/// Returns whether the cause of a failed transaction is a lock conflict.
#[must_use]
pub fn is_conflict(cause: &str) -> bool {
    cause.lines().next().is_some_and(|line| MESSAGES.iter().any(|message| line.contains(message)))
}

/// Returns the wait before a transaction is repeated after so many conflicts in a row: at most 256 ms.
#[must_use]
pub fn conflict_wait(conflicts: u32, random: u16) -> Duration {
    Duration::from_millis(1 + u64::from(random) % (2 << conflicts.min(7)))
}

/// The recent conflicts of a processor on one node.
#[derive(Clone, Copy, Debug, Default)]
pub struct Contention {
    conflicts: u32,
    latest: Moment,
    /// The largest batch after the latest conflict, and the time after which it doubles.
    limit: Option<(usize, Duration)>,
    shares_from: Moment,
}

impl Contention {
    /// Records that a transaction with so many events has ended in a conflict after this time.
    pub fn add(&mut self, now: Moment, events: usize, took: Duration) {
        let events_max = if took >= COSTLY { 1 } else { (events / 2).clamp(1, self.batch_events_max(now)) };
        self.shares_from = self.shares_from.max(now.after(if took >= COSTLY { UNSHARED.1 } else { UNSHARED.0 }));
        self.conflicts = if now.since(self.latest) > LASTING.1 { 1 } else { self.conflicts.saturating_add(1) };
        (self.latest, self.limit) = (now, Some((events_max, (took * CALM.0).clamp(CALM.1, CALM.2))));
    }

    /// Returns how many events a transaction may have now.
    #[must_use]
    pub fn batch_events_max(&self, now: Moment) -> usize {
        let Some((events_max, calm)) = self.limit else { return usize::MAX };
        events_max << (now.since(self.latest).as_millis() / calm.as_millis()).min(16)
    }

    /// Returns whether the events of a handler without batches may share transactions.
    #[must_use]
    pub fn allows_sharing(&self, now: Moment) -> bool {
        now >= self.shares_from
    }

    /// Returns whether conflicts keep occurring.
    #[must_use]
    pub fn lasts(&self, now: Moment) -> bool {
        self.conflicts >= LASTING.0 && now.since(self.latest) <= LASTING.1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_shrink_with_conflicts_and_grow_without_them() {
        let mut contention = Contention::default();
        contention.add(Moment(0), 256, Duration::from_millis(3));
        assert_eq!([999, 1_000].map(|ms| contention.batch_events_max(Moment(ms))), [128, 256]);
        contention.add(Moment(0), 128, Duration::from_secs(1));
        assert_eq!([0, 20_000, 160_000].map(|ms| contention.batch_events_max(Moment(ms))), [1, 2, 256]);
        assert!(!contention.lasts(Moment(0)));
        contention.add(Moment(0), 256, Duration::ZERO);
        assert_eq!(contention.batch_events_max(Moment(0)), 1, "a batch that began earlier does not raise the limit");
        assert_eq!([45_000, 45_001].map(|ms| contention.lasts(Moment(ms))), [true, false]);
    }

    #[test]
    fn only_the_message_of_a_cause_shows_a_conflict() {
        assert!(is_conflict("DeadlockDetected: deadlock detected\nDETAIL: Process 7 waits"));
        assert!(!is_conflict("KeyError: 'id'\n  if 'deadlock detected' in row['id']:"));
    }
}
