//! An application whose context drops its stubs during the faults, so that the log of all others is compacted too.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use evener_cluster::{Cluster, Error};
use evener_core::{
    command::Change,
    common::{ContextId, Position, Revision},
    erasure::{
        StorageChange,
        compaction::{CompactionChange, Step},
    },
    events::{Event, append::Request, context},
};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::{
    backups::Backups,
    client::{RunContext, read_log},
    fault_kind::Recovery,
    operators,
    sim_cluster::SimCluster,
    sim_rng::SimRng,
};
use crate::oracle::{LogEvent, Violation};

const CLICKS: &str = "clicks";
const RETENTION_MS: u64 = 1_500;
/// The time after which a request is repeated at another node.
const ANSWER_WAIT: Duration = Duration::from_secs(2);

/// The application. Clones refer to the same one.
#[derive(Clone)]
pub(super) struct Clicks {
    run: RunContext,
    cluster: SimCluster,
    backups: Backups,
    seed: u64,
    known: Arc<Mutex<Known>>,
}

#[derive(Default)]
struct Known {
    acknowledged: BTreeMap<Position, Uuid>,
    /// The revision with which each event was first read.
    revisions: BTreeMap<Position, Option<Revision>>,
}

impl Clicks {
    pub(super) fn new(run: &RunContext, cluster: &SimCluster, seed: u64) -> Self {
        let seed = SimRng::new(seed).derive(CLICKS).number();
        Self {
            run: run.clone(),
            cluster: cluster.clone(),
            backups: Backups::new(run, seed),
            seed,
            known: Arc::default(),
        }
    }

    /// Works until the run stops. The last events stay, so that there is something to compare.
    pub(super) async fn run(self) {
        let rng = &mut SimRng::new(self.seed);
        operators::propose(&self.run, rng, Change::CreateContext(CLICKS.into()), u64::MAX).await;
        self.retain(rng, Some(RETENTION_MS)).await;
        while !self.run.stop.is_cancelled() {
            let events = (0..rng.pick(&[1, 1, 5])).map(|_| click(rng)).collect();
            let request = &Request { context: context::of(CLICKS), events, ..Request::default() };
            let first = self.ask(rng, move |node| async move { node.append(request).await }).await.first;
            self.known.lock().acknowledged.extend((first.0..).map(Position).zip(request.events.iter().map(|it| it.id)));
            let node = self.ask(rng, async |node| Ok(node)).await;
            if let Ok(log) = read_log(&node, context::of(CLICKS)) {
                self.cluster.monitor.report(self.check_log(&node, &log));
            }
            self.run.load.pause(rng, Duration::from_millis(30)).await;
        }
        self.retain(rng, None).await;
        let step = async |node: Cluster| node.barrier().await.map(|_| node.state().safeguards.compaction.step);
        while self.ask(rng, step).await != Step::Idle {
            sleep(Duration::from_millis(200)).await;
        }
    }

    async fn retain(&self, rng: &mut SimRng, period: Option<u64>) {
        let drops = CompactionChange::DropStubs(context::of(CLICKS), period.is_some());
        for change in &[StorageChange::Retain(context::of(CLICKS), period), StorageChange::Compaction(drops)] {
            self.ask(rng, move |node| async move { node.change_storage(change.clone()).await }).await;
        }
    }

    /// Sends a request to random nodes until one answers.
    async fn ask<T, F: Future<Output = Result<T, Error>>>(&self, rng: &mut SimRng, send: impl Fn(Cluster) -> F) -> T {
        loop {
            if let Some(process) = rng.pick(&self.run.machines).process()
                && let Some(Ok(Ok(answer))) =
                    process.killed.run_until_cancelled(timeout(ANSWER_WAIT, send(process.cluster))).await
            {
                return answer;
            }
            sleep(Duration::from_millis(50)).await;
        }
    }

    /// Checks that a node has all events from its first position on, with consecutive revisions that never change.
    fn check_log(&self, node: &Cluster, log: &[LogEvent]) -> Option<Violation> {
        let (mut known, mut streams, id) = (self.known.lock(), BTreeMap::new(), context::of(CLICKS));
        if !log.iter().map(|it| it.position.0).eq(node.events().first(id).0..node.events().head(id).0) {
            return Some(violation(format!("{} lacks clicks after its first position", node.name())));
        }
        let wrong = log.iter().find(|LogEvent { position, revision, event }| {
            known.acknowledged.get(position).is_some_and(|id| *id != event.id)
                || known.revisions.entry(*position).or_insert(*revision) != revision
                || streams.insert(event.stream.clone(), *revision).is_some_and(|it| it.map(Revision::next) != *revision)
        });
        wrong.map(|wrong| violation(format!("{} has a wrong click: {wrong:?}", node.name())))
    }

    /// Checks the nodes of a cluster that has settled, and one that is restored from a backup.
    pub(super) async fn check(&self) -> Vec<Violation> {
        let mut nodes: Vec<_> = self.cluster.members().into_iter().map(|(_, process)| process.cluster).collect();
        self.cluster.recoveries.lock().add(Recovery::Dropped, nodes[0].events().first(context::of(CLICKS)).0);
        let (_, machine, restored) = match self.backups.last().await {
            Ok(last) => last,
            Err(why) => return vec![violation(why)],
        };
        let is_whole = read_log(&restored, ContextId::DEFAULT) == read_log(&nodes[0], ContextId::DEFAULT);
        let mut found = Vec::from_iter((!is_whole).then(|| violation("the restored events differ".into())));
        nodes.push(restored);
        found.extend(nodes.iter().filter_map(|node| match read_log(node, context::of(CLICKS)) {
            Ok(log) => self.check_log(node, &log),
            Err(why) => Some(violation(why)),
        }));
        machine.kill();
        found
    }
}

/// Returns an event of a stream that is always active, or of one that is sometimes dropped as a whole.
fn click(rng: &mut SimRng) -> Event {
    let (id, streams) = (rng.uuid(), rng.pick(&[2, 60]));
    let stream = Some(format!("s{}", rng.between(0, streams)));
    Event { id, kind: "clicked".into(), stream, tags: vec![id.to_string()], ..Event::default() }
}

const fn violation(what: String) -> Violation {
    Violation { promise: "P1", what }
}
