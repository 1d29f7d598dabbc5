//! The clock that stamps entries: the wall clock, or, if that is behind the log's time, the log's last time advanced at
//! the normal rate.
//!
//! A jump of the wall clock is not trusted at once, because a wrong timestamp stays in the log. Until the other voters'
//! clocks have been compared, the clock continues at the rate of the machine's steady clock; while they disagree with
//! the wall clock, it follows theirs.
//!
//! Only an operator sets the log's time back. If a leader's clock is an hour ahead for a moment, the log stays so. If
//! entries were stamped with the wall clock alone, the log's time would not advance for that hour, nor would any
//! deadline in log time pass: a released segment, for example, would have no owner until then.

use std::{sync::Arc, time::Duration};

use evener_core::{
    common::{LogIndex, Term, Timestamp},
    erasure::retention::Ages,
    membership::clocks::{self, CLOCK_OFF_MAX, LOG_AHEAD_MAX},
};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::view::StateView;
use crate::net::transport::Clock;

/// A step forward by more than this is a leap, which is more often a wrong clock than a corrected one.
const LEAP: Duration = Duration::from_secs(6 * 3_600);

/// How long a leap must last before it is trusted, even if all clocks have made it.
const LEAP_WAIT: Duration = Duration::from_secs(10);

/// How long a leader that has started with a leap waits for the other voters' clocks.
const COMPARISON_WAIT: Duration = Duration::from_secs(1);

/// See the [module](self).
pub(crate) struct LogClock {
    wall: Arc<dyn Clock>,
    pub(crate) view: Arc<StateView>,
    /// The last time recorded in the log, when this node first saw it, and the last reset before it.
    seen: Mutex<(Timestamp, Instant, Option<LogIndex>)>,
    steady: Mutex<Steady>,
    comparison: Mutex<Comparison>,
    /// The ages of entries, as this process has measured them.
    pub(crate) ages: Mutex<Ages>,
}

/// Whether the wall clock was compared with the other voters' since the node started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Comparison {
    Missing,
    AwaitedSince(Instant),
    Done,
}

/// The expected value of the wall clock.
#[derive(Clone, Copy, Debug)]
struct Steady {
    /// The value that the wall clock showed or should have shown at the time `boot` since the start of the machine.
    wall: Timestamp,
    boot: Duration,
    /// When the wall clock was seen to differ, until it is compared with the other voters' clocks.
    jumped: Option<Instant>,
}

impl LogClock {
    pub(crate) fn new(wall: Arc<dyn Clock>, view: Arc<StateView>) -> Self {
        let seen = Mutex::new((view.state().recorded, Instant::now(), None));
        let steady = Mutex::new(Steady { wall: wall.wall(), boot: wall.boot(), jumped: None });
        Self { wall, view, seen, steady, comparison: Mutex::new(Comparison::Missing), ages: Mutex::default() }
    }

    /// Returns whether the leader should not stamp an entry yet: its clock has leapt while it was down, and other
    /// voters are about to show whether that is right.
    pub(crate) fn awaits_comparison(&self, voters: impl FnOnce() -> usize) -> bool {
        if *self.comparison.lock() == Comparison::Done {
            return false;
        }
        let recorded = self.view.state().recorded;
        if self.steady().since(recorded) <= LEAP || voters() <= 1 {
            return false;
        }
        let mut comparison = self.comparison.lock();
        if *comparison == Comparison::Missing {
            *comparison = Comparison::AwaitedSince(Instant::now());
        }
        matches!(*comparison, Comparison::AwaitedSince(since) if since.elapsed() < COMPARISON_WAIT)
    }

    /// Returns whether the leader of this term should not stamp an entry yet: the log's time is ahead, and an entry
    /// of an earlier term that it has yet to apply may have reset it.
    pub(crate) fn may_undo_reset(&self, term: Term) -> bool {
        let applied = self.view.applied().borrow().term;
        applied < term && self.log_ahead() > LOG_AHEAD_MAX
    }

    /// Takes the offset of a voter that disagrees, when no third clock decides. A node that has started a leap ahead of
    /// that voter follows it, unless the log shows that the voter is behind.
    pub(crate) fn prefer_earlier(&self, offset_ms: i64) {
        let (own, recorded) = (self.wall.wall(), self.view.state().recorded);
        let other = Timestamp(own.0.saturating_add_signed(offset_ms));
        let is_first = *self.comparison.lock() != Comparison::Done;
        if is_first && own.since(other) > LEAP && recorded.since(other) <= LOG_AHEAD_MAX {
            self.set_ahead(offset_ms.saturating_neg());
        }
    }

    /// Returns when the wall clock was seen to jump. Offsets measured before do not apply.
    pub(crate) fn jumped(&self) -> Option<Instant> {
        let _ = self.steady();
        self.steady.lock().jumped
    }

    /// Sets how many milliseconds the wall clock is ahead of the other voters' clocks.
    pub(crate) fn set_ahead(&self, ahead_ms: i64) {
        let (actual, boot) = (self.wall.wall(), self.wall.boot());
        let right = match clocks::is_off(ahead_ms) {
            true => Timestamp(actual.0.saturating_add_signed(ahead_ms.saturating_neg())),
            false => actual,
        };
        let is_leap = right.since(self.steady()) > LEAP;
        if is_leap && self.jumped().is_some_and(|jumped| jumped.elapsed() < LEAP_WAIT) {
            return;
        }
        let jumped = self.steady.lock().jumped.filter(|_| clocks::is_off(ahead_ms));
        *self.steady.lock() = Steady { wall: right, boot, jumped };
        *self.comparison.lock() = Comparison::Done;
    }

    /// Returns the wall clock's value, or its expected value if it differs from that by too much.
    pub(crate) fn steady(&self) -> Timestamp {
        let (actual, boot) = (self.wall.wall(), self.wall.boot());
        let mut steady = self.steady.lock();
        let expected = steady.wall.after(boot.saturating_sub(steady.boot));
        if actual.since(expected).max(expected.since(actual)) > CLOCK_OFF_MAX {
            steady.jumped.get_or_insert_with(Instant::now);
            return expected;
        }
        *steady = Steady { wall: actual, boot, jumped: None };
        actual
    }

    /// Sets the log's time forward, for tests.
    pub(crate) fn advance(&self, by: Duration) {
        // Rounded up, or it would fall behind the timers by a fraction of a millisecond each time.
        let time = self.wall().after(by + Duration::from_millis(1));
        let mut seen = self.seen.lock();
        *seen = (time, Instant::now(), seen.2);
    }

    /// Returns how far the log's time is ahead of a correct wall clock.
    pub(crate) fn log_ahead(&self) -> Duration {
        self.wall().since(self.steady())
    }
}

impl Clock for LogClock {
    fn boot(&self) -> Duration {
        self.wall.boot()
    }

    fn wall(&self) -> Timestamp {
        let (recorded, reset, is_resetting) = self.view.with_state(|state, _| {
            let retention = &state.safeguards.retention;
            (state.recorded, retention.resets.last(), retention.resetting.is_some())
        });
        if is_resetting {
            return self.steady();
        }
        let now = Instant::now();
        let mut seen = self.seen.lock();
        let (last, at, known_reset) = *seen;
        let mut advanced = last.after(now.saturating_duration_since(at));
        if (reset, recorded) > (known_reset, advanced) {
            (*seen, advanced) = ((recorded, now, reset), recorded);
        }
        self.steady().max(advanced)
    }
}

#[cfg(test)]
mod tests {
    use evener_core::{command::Entry, common::ContextId};

    use super::*;
    use crate::net::sim_wire::SimClock;

    #[tokio::test(start_paused = true)]
    async fn the_time_of_a_log_that_is_ahead_advances_at_the_normal_rate() {
        let (wall, view) = (SimClock::new(Timestamp(1_000_000)), Arc::new(StateView::default()));
        let clock = LogClock::new(Arc::new(wall.clone()), view.clone());
        assert_eq!(clock.wall(), Timestamp(1_000_000), "an empty log has no time");
        let ahead: Entry = Entry { proposed: Timestamp(4_600_000), context: ContextId::DEFAULT, commands: Vec::new() };
        view.apply(Term(1), LogIndex(1), &ahead);
        assert_eq!(clock.wall(), Timestamp(4_600_000));
        tokio::time::advance(Duration::from_secs(10)).await;
        assert_eq!(clock.wall(), Timestamp(4_610_000), "the log's time advances while it is ahead of the wall clock");
        wall.set_offset(9_000_000);
        assert_eq!(clock.wall(), Timestamp(4_610_000), "a jump of the wall clock is not trusted at once");
        clock.set_ahead(0);
        assert_eq!(clock.wall(), Timestamp(10_010_000), "a jump is trusted if the other clocks agree");
        assert_eq!(clock.log_ahead(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn a_wrong_wall_clock_is_replaced_by_the_majoritys_time() {
        let (wall, view) = (SimClock::new(Timestamp(100_000_000)), Arc::new(StateView::default()));
        let clock = LogClock::new(Arc::new(wall.clone()), view);
        wall.set_offset(3_600_000);
        assert_eq!(clock.wall(), Timestamp(100_000_000));
        assert!(clock.jumped().is_some());
        clock.set_ahead(3_600_000);
        tokio::time::advance(Duration::from_secs(10)).await;
        assert_eq!(clock.wall(), Timestamp(100_010_000));
        wall.set_offset(-3_600_000);
        clock.set_ahead(-3_600_000);
        assert_eq!(clock.wall(), Timestamp(100_010_000));
        wall.set_offset(1_500);
        assert_eq!(clock.wall(), Timestamp(100_011_500), "a small step is trusted");
        assert_eq!(clock.jumped(), None);
    }
}
