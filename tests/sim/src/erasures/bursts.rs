//! Many erasures at once, through the engines. Each gets one audit event, and no repetition takes a later event.

use std::time::Duration;

use evener::{
    engine::{Ask, Erase},
    internal::audit_erasures,
};
use evener_cluster::Cluster;
use evener_core::{common::ContextId, erasure::Stage};
use futures::future::join_all;
use tokio::time::{sleep, timeout};

use super::{Erasures, personal};
use crate::{
    client::read_log,
    oracle::{Violation, erased::violation},
    sim_cluster::poll,
    sim_rng::SimRng,
};

/// The context of their events.
pub(super) const CROWD: &str = "crowd";

/// The streams that they share.
pub(super) const STREAMS: usize = 8;

const PAUSE: Duration = Duration::from_millis(250);

impl Erasures {
    /// Appends the audit events on every node. After each start that is delayed by `lag`, as by a long backlog.
    pub(super) fn start_audit(&self, lag: Duration) {
        for machine in self.run.machines.clone() {
            tokio::spawn(async move {
                loop {
                    let process = poll(PAUSE, || machine.process()).await;
                    sleep(lag).await;
                    process.killed.run_until_cancelled(audit_erasures(process.engine)).await;
                    process.killed.cancelled().await;
                }
            });
        }
    }

    /// Erases all streams with this many requests, fills them again, and repeats some of the requests.
    pub(super) async fn burst(&self, rng: &mut SimRng, count: usize) {
        self.fill_streams(rng).await;
        let request = |nth: usize| {
            let mut request = Erase::stream(format!("c{}", nth % STREAMS)).in_context(CROWD).because("a burst");
            request.operation = Some(rng.uuid());
            request
        };
        let requests: Vec<_> = (0..count).map(request).collect();
        self.send_all(rng, &requests).await;
        self.requested.lock().extend(requests.iter().filter_map(|request| request.operation));
        self.logs.lock().entry(CROWD).or_default().iter_mut().for_each(|expected| expected.is_erased = true);
        self.fill_streams(rng).await;
        // Only complete erasures can leave the list.
        let is_complete = |node: Cluster| {
            node.state()
                .storage
                .erasures
                .iter()
                .all(|it| it.request.context != CROWD || matches!(it.stage, Stage::Complete(_)))
        };
        while count > STREAMS && !is_complete(self.ask(rng, async |node| node.barrier().await.map(|_| node)).await) {
            sleep(PAUSE).await;
        }
        self.send_all(rng, &requests[..STREAMS]).await;
        self.check_now(rng, CROWD).await;
    }

    async fn fill_streams(&self, rng: &mut SimRng) {
        let events = (0..STREAMS).map(|nth| personal(rng, format!("c{nth}"), "t=0".into())).collect();
        self.append_new(rng, CROWD, events).await;
    }

    async fn send_all(&self, rng: &mut SimRng, requests: &[Erase]) {
        join_all(requests.iter().map(|request| self.send(SimRng::new(rng.number()), request))).await;
        self.run.trace.record(format_args!("{} erasures are answered", requests.len()));
    }

    async fn send(&self, mut rng: SimRng, request: &Erase) {
        loop {
            if let Some(process) = rng.pick(&self.run.machines).process() {
                let answer = timeout(super::ANSWER_WAIT, request.clone().send(&process.engine));
                if let Some(Ok(Ok(_))) = process.killed.run_until_cancelled(answer).await {
                    return;
                }
            }
            sleep(PAUSE).await;
        }
    }

    /// Waits until the log has all audit events.
    pub(super) async fn until_audited(&self, rng: &mut SimRng) {
        loop {
            let node = self.ask(rng, async |node| node.barrier().await.map(|_| node)).await;
            if !node.with_state(|it, _| it.storage.erasures.iter().any(|one| it.safeguards.requests.awaits_audit(one)))
            {
                return;
            }
            sleep(PAUSE).await;
        }
    }

    pub(super) fn check_audit(&self, node: &Cluster) -> Option<Violation> {
        let log = read_log(node, ContextId::SYSTEM).unwrap_or_default();
        let tags = log.iter().flat_map(|logged| &logged.event.tags);
        let mut audited: Vec<uuid::Uuid> = tags.filter_map(|tag| tag.strip_prefix("erasure=")?.parse().ok()).collect();
        audited.sort_unstable();
        let requested = self.requested.lock();
        let differs = || violation(format!("{} erasures have {} audit events", requested.len(), audited.len()));
        requested.iter().ne(&audited).then(differs)
    }
}
