//! An application next to the processors of a run. Its clients append to two contexts, which a third one merges; its
//! processors emit events and write to a database; its operators change these processors and take backups.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use evener_cluster::Cluster;
use evener_core::{
    command::{Change, DeadLetterChange, Selection},
    common::{ContextId, Position},
    events::context,
    processor::Sequencing,
};
use futures::future::join_all;
use tokio::time::sleep;

use super::{
    backups::{Acknowledged, Backups},
    client::{self, RunContext, Writer},
    exactly_once::{self, BILLING, LEDGER, MERGED, SOURCES},
    failovers,
    handlers::HandlerContext,
    operators,
    sim_rng::SimRng,
    skews,
};
use crate::oracle::{self, Call, LogEvent, Violation, emitted};

/// The application of a run. Clones refer to the same one.
#[derive(Clone)]
pub struct Application {
    /// The context of the run, with the history of the default context.
    run: RunContext,
    /// The same with a history of its own for each of [`SOURCES`].
    sources: [RunContext; 2],
    handlers: HandlerContext,
    backups: Backups,
    seed: u64,
}

impl Application {
    /// Creates the application of a run.
    #[must_use]
    pub fn new(run: &RunContext, handlers: &HandlerContext, seed: u64) -> Self {
        let sources = SOURCES.map(|_| RunContext { history: Arc::default(), ..run.clone() });
        let seed = SimRng::new(seed).derive("application").number();
        Self { run: run.clone(), sources, handlers: handlers.clone(), backups: Backups::new(run, seed), seed }
    }

    /// Creates its contexts and processors, and then works until the run stops.
    pub async fn run(self) {
        let rng = SimRng::new(self.seed);
        self.create(rng.derive("creation")).await;
        let clients = self.sources.iter().zip(SOURCES).map(async |(run, name)| {
            // Both writers draw the same numbers, so they begin with the same ids and streams in their contexts.
            let writer = Writer::new(run, 1, &rng).in_context(context::of(name));
            tokio::join!(writer.run(), client::read_in(run.clone(), context::of(name), rng.derive(name)));
        });
        let failovers = async {
            if self.has_failovers() {
                failovers::run(&self.sources[0], &self.handlers.database, rng.derive("failovers")).await;
            }
        };
        tokio::join!(
            join_all(clients),
            failovers,
            Box::pin(skews::append(&self.sources[0], context::of(SOURCES[0]), rng.derive("skews"))),
            self.operate(rng.derive("operators")),
            self.back_up(rng.derive("backups"))
        );
    }

    const fn has_failovers(&self) -> bool {
        self.seed.is_multiple_of(2)
    }

    async fn create(&self, mut rng: SimRng) {
        let contexts = SOURCES.map(|name| Change::CreateContext(name.into()));
        let merge = Change::MergeContexts(MERGED.into(), SOURCES.map(String::from).into());
        let processors = exactly_once::processors(self.seed, &self.handlers.database);
        let processors = processors.map(|(definition, _)| Change::Create(Box::new(definition)));
        for change in contexts.into_iter().chain([merge]).chain(processors) {
            operators::propose(&self.run, &mut rng, change, u64::MAX).await;
        }
    }

    /// Changes the processors at random until the run stops, and then lets them catch up.
    async fn operate(&self, mut rng: SimRng) {
        // The resets of these processors are recorded apart from those that the oracles of the run check.
        let run = &self.sources[0];
        while !run.stop.is_cancelled() {
            sleep(rng.time(Duration::from_millis(200), Duration::from_secs(2))).await;
            let name = rng.pick(&[BILLING, LEDGER]);
            // A repair moves the tokens back, after which a reset to an earlier token would skip events.
            operators::operate_on_existing(run, &mut rng, name, name != LEDGER || !self.has_failovers()).await;
        }
        self.handlers.database.end_faults();
        for name in [BILLING, LEDGER] {
            // Faults of the database may have used up the attempts of an event.
            let retry = Change::DeadLetters(name.into(), Selection::All, DeadLetterChange::Retry);
            for change in [Change::Pause(name.into(), false), Change::Throttle(name.into(), None), retry] {
                operators::propose(run, &mut rng, change, u64::MAX).await;
            }
        }
    }

    async fn back_up(&self, mut rng: SimRng) {
        while !self.run.stop.is_cancelled() {
            sleep(rng.time(Duration::from_millis(500), Duration::from_secs(3))).await;
            self.backups.take(self.acknowledged()).await;
        }
    }

    /// Returns the end of the acknowledged appends in each context that clients append to.
    fn acknowledged(&self) -> Acknowledged {
        let end = |run: &RunContext| {
            let history = run.history.lock();
            history.calls.iter().filter_map(Call::stored).map(|stored| stored.next).max().unwrap_or(Position(0))
        };
        let sources = SOURCES.map(context::of).into_iter().zip(&self.sources);
        sources.chain([(ContextId::DEFAULT, &self.run)]).map(|(id, run)| (id, end(run))).collect()
    }

    /// Checks its promises on the members of a cluster that has settled, and on restored backups.
    pub async fn check(&self, members: &[Cluster]) -> Vec<Violation> {
        let contexts = [SOURCES[0], SOURCES[1], MERGED, "default"].map(context::of);
        let read = |node: &Cluster| contexts.iter().map(|id| Ok((*id, client::read_log(node, *id)?))).collect();
        let replicas: Vec<BTreeMap<_, _>> = match members.iter().map(read).collect() {
            Ok(replicas) => replicas,
            Err(what) => return vec![Violation { promise: "P8", what }],
        };
        let Some(logs) = replicas.first() else { return Vec::new() };
        let differing = members.iter().zip(&replicas).filter(|(_, replica)| *replica != logs);
        let differs = |node: &Cluster| format!("{} has other events than {}", node.name(), members[0].name());
        let mut violations: Vec<_> =
            differing.map(|(node, _)| Violation { promise: "P2", what: differs(node) }).collect();

        let [orders, payments, merged, _] = contexts.map(|id| &logs[&id][..]);
        for (run, log) in self.sources.iter().zip([orders, payments]) {
            violations.extend(check_context(run, log));
        }
        violations.extend(oracle::merged::check(merged, [orders, payments]));
        violations.extend(emitted::check(orders));
        let commits = self.handlers.database.commits();
        violations.extend(oracle::effects::check(&commits, merged, &Sequencing::KeyElseStream));
        // The rebuild after a failover delivers the lost events as replays.
        if !self.has_failovers() || !commits.iter().any(|commit| matches!(commit, oracle::effects::Commit::Replay(_))) {
            violations.extend(oracle::effects::check_new(&commits, merged));
        }
        violations.extend(self.backups.check(self.acknowledged(), logs).await);
        let (events, commits) = (merged.len(), commits.len());
        self.run.trace.record(format_args!("the application has {events} events, and its database {commits} commits"));
        violations
    }
}

/// Checks P1, P2 and P3 in one context.
fn check_context(run: &RunContext, log: &[LogEvent]) -> Vec<Violation> {
    let history = run.history.lock();
    let appended: Vec<_> = log.iter().filter(|logged| logged.event.kind != emitted::KIND).cloned().collect();
    let mut violations = oracle::durable::check(&history, log);
    violations.extend(oracle::ordered::check(&history, log));
    violations.extend(oracle::idempotent::check(&history, &appended));
    violations
}
