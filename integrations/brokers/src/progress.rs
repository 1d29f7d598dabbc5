//! How far a bridge is behind and what it waits for, and its reports of that to the cluster.

use std::{collections::VecDeque, time::Duration};

use evener::{Node, engine::ReportBridge};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

/// How often a bridge asks its broker for the backlog, and reports to the cluster.
pub(crate) const REPORT_INTERVAL: Duration = Duration::from_secs(2);
/// The most measurements that are kept. Beyond them, the lag is too high until those are reached.
const TARGETS_MAX: usize = 4_096;

#[derive(Default)]
pub(crate) struct Progress(Mutex<State>);

#[derive(Default)]
struct State {
    /// When the first failure since the last success occurred.
    failing: Option<Instant>,
    waits_for: Option<String>,
    /// A wait of a part of the source, which neither a connection nor the messages of other parts end.
    blocked: Option<(Instant, String)>,
    connected: Option<Instant>,
    done: u64,
    /// The value of `done` at which the backlog of the last measurement is gone, if the broker tells it.
    end: Option<u64>,
    /// The same for each measurement whose backlog is not gone yet. So the lag needs no producer's clock.
    targets: VecDeque<(Instant, u64)>,
}

impl Progress {
    pub(crate) fn wait(&self, why: &str) {
        let mut state = self.0.lock();
        state.failing.get_or_insert_with(Instant::now);
        state.waits_for = Some(why.into());
    }

    /// Ends a wait. If another follows before any message has moved, it counts as the same.
    pub(crate) fn resume(&self) {
        if self.0.lock().waits_for.take().is_some() {
            tracing::info!("the bridge continues");
        }
    }

    /// Records why a part of the source cannot be read, or that all of it can.
    pub(crate) fn block(&self, why: Option<String>) {
        let mut state = self.0.lock();
        if let Some(why) = why.as_ref().filter(|_| state.blocked.is_none()) {
            tracing::warn!(why, "the bridge waits, and tries again");
        }
        let since = state.blocked.as_ref().map_or_else(Instant::now, |(since, _)| *since);
        state.blocked = why.map(|why| (since, why));
    }

    pub(crate) fn connected(&self) {
        self.0.lock().connected.get_or_insert_with(Instant::now);
    }

    /// Returns whether there is something to report. A process that fails at every start must not look like one that runs.
    fn is_known(&self) -> bool {
        let state = self.0.lock();
        state.failing.is_some() || state.done > 0 || state.connected.is_some_and(|at| at.elapsed() > REPORT_INTERVAL)
    }

    pub(crate) fn waits_for(&self) -> Option<String> {
        self.0.lock().waits_for.clone()
    }

    /// Records that messages were stored or confirmed.
    pub(crate) fn moved(&self, messages: u64) {
        self.resume();
        let state = &mut *self.0.lock();
        (state.failing, state.done) = (None, state.done + messages);
        state.targets.retain(|(_, target)| *target > state.done);
    }

    /// Records how many messages are left.
    pub(crate) fn measure(&self, backlog: u64) {
        let mut state = self.0.lock();
        let end = state.done.saturating_add(backlog);
        state.end = Some(end);
        state.aim_at(end);
    }

    /// Records whether messages are left, for a broker that does not tell how many.
    pub(crate) fn estimate(&self, is_behind: bool) {
        let mut state = self.0.lock();
        let end = if is_behind { u64::MAX } else { state.done };
        state.aim_at(end);
    }

    /// Reports to the cluster until it is dropped. The bridge does not depend on that.
    pub(crate) async fn report<T>(&self, node: &Node, mut report: ReportBridge) -> T {
        report.instance = Uuid::new_v4().as_fields().0;
        while !self.is_known() {
            sleep(REPORT_INTERVAL / 20).await;
        }
        loop {
            self.describe(&mut report);
            if let Err(error) = node.get(report.clone()).await {
                tracing::debug!(%error, "failed to report to the cluster");
            }
            sleep(REPORT_INTERVAL).await;
        }
    }

    fn describe(&self, report: &mut ReportBridge) {
        let (state, millis) = (self.0.lock(), |since: Instant| since.elapsed().as_millis() as u64);
        report.lag_messages = state.end.map(|end| end.saturating_sub(state.done));
        report.lag_ms = state.targets.front().map_or(0, |(measured, _)| millis(*measured));
        let wait = state.failing.zip(state.waits_for.clone());
        let since = wait.iter().chain(&state.blocked).map(|(since, _)| *since).min();
        report.waits_for = wait.or(state.blocked.clone()).map(|(_, why)| why);
        report.waiting_ms = since.map_or(0, millis);
    }
}

impl State {
    fn aim_at(&mut self, end: u64) {
        // Messages may have expired, or gone to another consumer.
        self.targets.iter_mut().for_each(|(_, target)| *target = end.min(*target));
        if end <= self.done {
            self.targets.clear();
        } else if self.targets.len() < TARGETS_MAX && self.targets.back().is_none_or(|(_, last)| *last < end) {
            self.targets.push_back((Instant::now(), end));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn described(progress: &Progress) -> ReportBridge {
        let mut report = ReportBridge::default();
        progress.describe(&mut report);
        report
    }

    #[tokio::test(start_paused = true)]
    async fn the_lag_is_the_age_of_the_oldest_backlog_that_is_not_gone() {
        let progress = Progress::default();
        let lag = || (described(&progress).lag_messages, described(&progress).lag_ms);
        for backlog in [10, 30] {
            progress.measure(backlog);
            sleep(Duration::from_secs(1)).await;
        }
        assert_eq!(lag(), (Some(30), 2_000));
        progress.moved(10);
        assert_eq!(lag(), (Some(20), 1_000));
        progress.measure(0);
        assert_eq!(lag(), (Some(0), 0));
        (0..2 * TARGETS_MAX as u64).for_each(|backlog| progress.measure(backlog));
        assert_eq!(progress.0.lock().targets.len(), TARGETS_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn the_messages_of_other_partitions_do_not_end_the_wait_of_one() {
        let progress = Progress::default();
        for _ in 0..3 {
            progress.block(Some("no leader".into()));
            sleep(Duration::from_secs(1)).await;
            progress.moved(1);
        }
        assert_eq!(described(&progress).waiting_ms, 3_000);
        progress.block(None);
        assert_eq!(described(&progress).waits_for, None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_process_is_not_reported_while_it_may_still_fail_to_start() {
        let progress = Progress::default();
        sleep(REPORT_INTERVAL * 2).await;
        progress.connected();
        progress.measure(5);
        assert!(!progress.is_known());
        sleep(REPORT_INTERVAL * 2).await;
        assert!(progress.is_known());
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_that_moves_nothing_does_not_restart_a_wait() {
        let progress = Progress::default();
        for (moves, waited) in [(false, 1_000), (false, 2_000), (true, 0)] {
            progress.wait("down");
            sleep(Duration::from_secs(1)).await;
            if moves {
                progress.moved(1)
            } else {
                progress.resume()
            }
            progress.wait("down");
            assert_eq!(described(&progress).waiting_ms, waited);
        }
    }
}
