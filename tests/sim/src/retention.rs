//! Two contexts whose events nobody erases: one with a short retention period, and one with a period that outlasts the
//! run. Whatever the clocks show, an event may lose its payload only once it is truly older than its period (P9).

use std::time::Duration;

use evener_cluster::{Cluster, Error};
use evener_core::{
    command::Change,
    common::Position,
    erasure::{
        StorageChange,
        retention::{Confirmation, RetentionChange},
    },
    events::{DataKind, Event, append::Request, context},
    membership::clocks::LOG_AHEAD_MAX,
};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::{client::RunContext, machine::EPOCH, monitor::Monitor, operators, sim_cluster::until, sim_rng::SimRng};
use crate::oracle::Violation;

/// The time after which a request is repeated at another node.
const ANSWER_WAIT: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(50);

struct Retained {
    name: &'static str,
    period: Duration,
    /// When each event was first sent.
    sent: Mutex<Vec<Instant>>,
    /// The number of events that were seen as stubs.
    expired: Mutex<usize>,
}

/// Appends until the run stops, and then waits until all events with the short period have expired.
pub(super) async fn run(run: RunContext, monitor: Monitor, mut rng: SimRng) {
    let (run, rng) = (&run, &mut rng);
    let all @ [short, long] = &[("seconds", 6), ("months", 90 * 86_400)].map(|(name, seconds)| Retained {
        name,
        period: Duration::from_secs(seconds),
        sent: Mutex::default(),
        expired: Mutex::default(),
    });
    let working = async {
        for retained in all {
            operators::propose(run, rng, Change::CreateContext(retained.name.into()), u64::MAX).await;
            retained.append(run, rng).await;
            retained.retain(run, rng, Some(retained.period)).await;
        }
        while !run.stop.is_cancelled() {
            rng.pick(&[short, long]).append(run, rng).await;
            sleep(rng.time(POLL, Duration::from_millis(600))).await;
            if rng.once_in(4) {
                ask(run, rng, |node| long.operate(run, node)).await;
            }
        }
        until(|| *short.expired.lock() == short.sent.lock().len()).await;
        // Otherwise the log would keep measuring, and not be idle.
        long.retain(run, rng, None).await;
    };
    let checking = async {
        loop {
            for process in run.machines.iter().filter_map(|machine| machine.process()) {
                monitor.report(all.iter().find_map(|retained| retained.check(&process.cluster)));
            }
            sleep(POLL).await;
        }
    };
    tokio::select! {
        biased;
        () = checking => {}
        () = working => {}
    }
}

impl Retained {
    async fn retain(&self, run: &RunContext, rng: &mut SimRng, period: Option<Duration>) {
        let change = &StorageChange::Retain(context::of(self.name), period.map(|it| it.as_millis() as u64));
        ask(run, rng, move |node| async move { node.change_storage(change.clone()).await }).await;
    }

    async fn append(&self, run: &RunContext, rng: &mut SimRng) {
        let (id, context) = (rng.uuid(), context::of(self.name));
        let event = Event { id, kind: "aging".into(), data_kind: DataKind::Json, data: "1".into(), ..Event::default() };
        let request = &Request { context, request: id, events: vec![event], ..Request::default() };
        self.sent.lock().push(Instant::now());
        let append = move |node: Cluster| async move {
            node.barrier().await?;
            node.append(request).await.map(drop)
        };
        ask(run, rng, append).await;
    }

    /// Does what an operator may do while the clocks are right: resets the log's time, and confirms the expiry.
    async fn operate(&self, run: &RunContext, node: Cluster) -> Result<(), Error> {
        let (before, right) = (node.barrier().await?.next(), EPOCH.after(run.trace.now()));
        let time = node.agreed_time().filter(|time| time.since(right).max(right.since(*time)) < LOG_AHEAD_MAX);
        let Some(time) = time else { return Ok(()) };
        if node.log_time_ahead() > LOG_AHEAD_MAX {
            run.trace.record("the log's time is reset");
            node.reset_time(time).await?;
        }
        let confirm = RetentionChange::Confirm(vec![context::of(self.name)], Confirmation { before, time });
        node.change_storage(StorageChange::Retention(confirm)).await
    }

    /// Checks the events that have become stubs on a node.
    fn check(&self, node: &Cluster) -> Option<Violation> {
        let (Self { name, period, .. }, mut next) = (self, self.expired.lock());
        while node.events().get(context::of(name), Position(*next as u64)).ok()??.event.is_erased() {
            let age = self.sent.lock()[*next].elapsed();
            if age <= *period {
                let what = format!("event {next} of {name} has expired after {age:?}, and its period is {period:?}");
                return Some(Violation { promise: "P9", what });
            }
            *next += 1;
        }
        None
    }
}

/// Sends a request to random nodes until it succeeds.
async fn ask<F: Future<Output = Result<(), Error>>>(run: &RunContext, rng: &mut SimRng, send: impl Fn(Cluster) -> F) {
    loop {
        if let Some(process) = rng.pick(&run.machines).process()
            && let Some(Ok(Ok(()))) =
                process.killed.run_until_cancelled(timeout(ANSWER_WAIT, send(process.cluster))).await
        {
            return;
        }
        sleep(POLL).await;
    }
}
