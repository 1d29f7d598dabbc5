//! Every node measures the ages of the entries that it has applied, in memory. While events wait for their expiry, the
//! leader also records the ages in the log, so that they outlast restarts.

use std::time::Duration;

use evener_core::{
    common::LogIndex,
    erasure::{
        StorageChange,
        retention::{Mark, RetentionChange, measure_interval},
    },
    membership::clocks::AGREEMENT_MS_MAX,
};
use tokio::time::{Instant, sleep_until};

use crate::cluster::Cluster;

/// The time between two readings of the monotonic clock.
const STEP: Duration = Duration::from_millis(500);

/// The most time that one step counts. Even a monotonic clock may jump, as in a virtual machine that is resumed.
const STEP_MAX: Duration = Duration::from_secs(5);

/// The marks in one command.
const MARKS_MAX: usize = 1_024;

/// Runs until the node stops.
pub(crate) async fn run(node: Cluster) {
    let mut watch = Stopwatch { read: Instant::now(), total: Duration::ZERO, measured: None };
    loop {
        watch.step(&node);
        if let Some(change) = watch.due(&node) {
            node.report(StorageChange::Retention(change)).await;
            watch.step(&node);
        }
        sleep_until(node.next_tick(STEP)).await;
    }
}

struct Stopwatch {
    /// When the clock was read last.
    read: Instant,
    /// The time that was counted since the node started.
    total: Duration,
    /// The last measurement in the log, and the total when this node first saw it.
    measured: Option<(LogIndex, Duration)>,
}

impl Stopwatch {
    fn step(&mut self, node: &Cluster) {
        // The state is read before the clock, so that no entry counts as older than it is.
        let (measured, last) = node.with_state(|state, last| (state.safeguards.retention.measured, last));
        let (now, before) = (Instant::now(), self.total);
        // A clock that no majority agrees with may run at a wrong rate.
        if node.agreed_offset().is_some_and(|offset| offset.unsigned_abs() <= AGREEMENT_MS_MAX) {
            self.total += (now - self.read).min(STEP_MAX);
        }
        self.read = now;
        let passed_ms = (self.total.as_millis() - before.as_millis()) as u64;
        node.clock.ages.lock().advance(passed_ms, [Mark { before: last.next(), age_ms: 0 }]);
        self.measured = self.measured.filter(|(known, _)| *known == measured).or(Some((measured, self.total)));
    }

    /// Returns the measurement to record now.
    fn due(&self, node: &Cluster) -> Option<RetentionChange> {
        if !node.leads() || !node.is_current() {
            return None;
        }
        let ((since, seen), state) = (self.measured?, node.state());
        let (passed, interval) = (self.total.saturating_sub(seen), measure_interval(state.running_period()?));
        let (own, known) = (node.clock.ages.lock(), &state.safeguards.retention.ages);
        let marks: Vec<_> = own.beyond(known, passed + interval + STEP).take(MARKS_MAX).collect();
        // More often after a start, so that time also passes for a node that keeps restarting.
        let is_due = passed > interval.min(self.total / 2) || !marks.is_empty();
        is_due.then_some(RetentionChange::Measure { since, passed_ms: passed.as_millis() as u64, marks })
    }
}
