//! One run: a cluster is bootstrapped, runs under load and faults, recovers, and is checked.

use std::time::Duration;

use evener_core::{
    command::{Change, Operate},
    common::ContextId,
};
use tokio::{
    runtime::{Builder, RngSeed, Runtime},
    task::JoinHandle,
    time::timeout,
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{
    application::Application,
    client::{self, RunContext, Writer},
    compaction::Clicks,
    coverage, culprits,
    erasures::{self, Erasures},
    fault_injector::FaultInjector,
    fault_kind::FaultKind,
    final_check,
    freezer::Freezer,
    handlers, lost_object, operators,
    plan::Plan,
    report::Report,
    restores::Restores,
    retention,
    settle::Settling,
    sim_cluster::SimCluster,
    sim_rng::SimRng,
    skews,
    timers::Timers,
    tokens,
    trace::Trace,
    turnover, verdicts,
    workers::Workers,
};
use crate::oracle::Violation;

/// The time within which a cluster without faults is bootstrapped.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(30);
/// The time by which the last fault may outlast the plan: staged faults wait for the cluster to make progress.
const FAULT_OVERRUN_MAX: Duration = Duration::from_secs(60);

/// Runs a plan in its own runtime. `print` shows the trace on stderr.
#[must_use]
pub fn run(plan: Plan, print: bool) -> Report {
    runtime(plan.seed).block_on(async { Run::new(plan, print).execute().await })
}

/// Returns a runtime with one thread and virtual time, whose random choices follow from a seed.
#[must_use]
pub fn runtime(seed: u64) -> Runtime {
    let seed = SimRng::new(seed).derive("runtime").number();
    Freezer::install(&mut Builder::new_current_thread())
        .enable_time()
        .start_paused(true)
        .rng_seed(RngSeed::from_bytes(&seed.to_le_bytes()))
        .build()
        .expect("a runtime without threads or sockets")
}

struct Run {
    plan: Plan,
    cluster: SimCluster,
    injector: FaultInjector,
    context: RunContext,
    workers: Workers,
    is_beyond_promises: bool,
}

impl Run {
    fn new(plan: Plan, print: bool) -> Self {
        let trace = Trace::new(print);
        trace.record(format_args!("{plan:?}"));
        let cluster = SimCluster::new(&plan, &trace);
        let (machines, history) = (cluster.machines.clone(), cluster.handler_context.history.clone());
        let context = RunContext {
            machines,
            history,
            trace,
            load: cluster.load.clone(),
            is_automatic: plan.is_automatic,
            skews: plan.skews(),
            stop: CancellationToken::new(),
        };
        let workers = Workers {
            run: context.clone(),
            handlers: cluster.handler_context.clone(),
            effective_faults: Default::default(),
        };
        Self {
            workers,
            is_beyond_promises: false,
            injector: FaultInjector::new(&cluster, plan.seed),
            plan,
            cluster,
            context,
        }
    }

    async fn execute(mut self) -> Report {
        let monitor = self.cluster.monitor.clone();
        tokio::select! {
            biased;
            () = monitor.broken() => {}
            result = Box::pin(self.phases()) => monitor.report(result.err().map(Violation::liveness)),
        }
        self.report()
    }

    /// Runs all phases; the error says which one did not end.
    async fn phases(&mut self) -> Result<(), &'static str> {
        timeout(BOOTSTRAP_TIMEOUT, self.bootstrap()).await.map_err(|_| "the cluster was not bootstrapped")?;
        let application = self
            .plan
            .application
            .then(|| Application::new(&self.context, &self.cluster.handler_context, self.plan.seed));
        let observer = tokio::spawn(futures::future::join(
            verdicts::observe(self.cluster.clone()),
            crate::accounts::observe(self.cluster.clone()),
        ));
        let _coverage = self
            .plan
            .is_automatic
            .then(|| AbortOnDropHandle::new(tokio::spawn(coverage::observe(self.cluster.clone()))));
        let _steady = self.plan.is_busy.then(|| self.cluster.load.burst());
        let mut load = self.start_load();
        load.extend(application.clone().map(|application| tokio::spawn(application.run())));
        let erasures = self.plan.erases.then(|| Erasures::new(&self.context, &self.cluster, self.plan.seed));
        load.extend(erasures.clone().map(|erasures| tokio::spawn(erasures.run(self.plan.scenario))));
        let restores = Restores::of(&self.plan, &self.context, &self.cluster);
        load.extend(restores.clone().map(|restores| tokio::spawn(restores.run())));
        load.extend(self.plan.has_workers.then(|| tokio::spawn(self.workers.clone().start(self.plan.seed))));
        let compacts = self.plan.scenario.is_none() && SimRng::new(self.plan.seed).derive("compacts").once_in(3);
        let clicks = compacts.then(|| Clicks::new(&self.context, &self.cluster, self.plan.seed));
        load.extend(clicks.clone().map(|clicks| tokio::spawn(clicks.run())));
        let timers = Timers::are_in(&self.plan).then(|| Timers::new(&self.context, &self.cluster, self.plan.seed));
        load.extend(timers.clone().map(|timers| tokio::spawn(timers.run())));
        let faults = timeout(self.plan.safety + FAULT_OVERRUN_MAX, self.injector.run(&self.plan));
        faults.await.map_err(|_| "the cluster made no progress during a staged fault")?;
        if self.injector.effective_faults.kinds().any(|kind| kind.is_fatal()) {
            return Ok(());
        }
        self.context.stop.cancel();
        // This ends the long pauses of the clients.
        let _last = self.cluster.load.burst();
        let Self { plan, cluster, context, injector, .. } = self;
        let unsettled = Box::pin(Settling { plan, cluster, context }.check(load)).await;
        if !unsettled.is_empty() && cluster.awaits_lost_voter() {
            self.is_beyond_promises = true;
            return Ok(());
        }
        cluster.monitor.report(unsettled);
        final_check::check(plan, cluster);
        if let Some(erasures) = erasures.filter(|_| cluster.monitor.violations().is_empty()) {
            cluster.monitor.report(Box::pin(erasures.check()).await);
        }
        if let Some(timers) = timers.filter(|_| cluster.monitor.violations().is_empty()) {
            cluster.monitor.report(Box::pin(timers.check()).await);
        }
        if let Some(restores) = restores.filter(|_| cluster.monitor.violations().is_empty()) {
            cluster.monitor.report(Box::pin(restores.check()).await);
        }
        if let Some(clicks) = clicks.filter(|_| cluster.monitor.violations().is_empty()) {
            cluster.monitor.report(Box::pin(clicks.check()).await);
        }
        if let Some(application) = application.filter(|_| cluster.monitor.violations().is_empty()) {
            let members: Vec<_> = cluster.members().into_iter().map(|(_, process)| process.cluster).collect();
            cluster.monitor.report(Box::pin(application.check(&members)).await);
        }
        let mut rng = SimRng::new(plan.seed).derive("stuck");
        if let Some(kind) = plan.culprit().filter(|_| cluster.monitor.violations().is_empty()) {
            observer.abort();
            injector.effective_faults.add(kind, 1);
            cluster.monitor.report(Box::pin(culprits::run(cluster, context, kind, rng.derive("culprit"))).await);
        } else if plan.scenario.is_none() && cluster.monitor.violations().is_empty() && rng.once_in(2) {
            verdicts::get_stuck(cluster, plan.is_automatic, rng).await;
        } else if cluster.monitor.violations().is_empty() {
            observer.abort();
            cluster.monitor.report(Box::pin(lost_object::run(cluster, rng)).await);
        }
        observer.abort();
        Ok(())
    }

    /// Bootstraps the cluster, and creates the permanent processors.
    async fn bootstrap(&self) {
        let node = self.cluster.bootstrap(self.plan.founders).await;
        let mut rng = SimRng::new(self.plan.seed).derive("processors");
        for definition in handlers::definitions() {
            let change = Change::Create(Box::new(definition));
            let operate = Operate { operation: rng.uuid(), principal: None, reason: None, change };
            let outcome = operators::submit(&node, operate, self.plan.is_automatic).await;
            self.cluster.trace.record(format_args!("a processor is created: {outcome:?}"));
        }
    }

    /// Starts the clients, the operators and the change of the members.
    fn start_load(&self) -> Vec<JoinHandle<()>> {
        let (rng, context) = (SimRng::new(self.plan.seed), &self.context);
        let mut load: Vec<_> = (1..=self.plan.clients)
            .map(|number| {
                tokio::spawn(Writer::new(context, number, &rng).with_large_events(self.plan.large_events()).run())
            })
            .collect();
        load.push(tokio::spawn(client::read(context.clone(), rng.derive("reader"))));
        load.push(tokio::spawn(turnover::run(self.cluster.clone(), self.plan.clone())));
        if self.plan.local_chunks.is_some() {
            let bucket = self.cluster.monitor.bucket.clone();
            load.push(tokio::spawn(erasures::break_bucket(context.clone(), bucket, rng.derive("bucket"))));
        }
        if self.plan.kinds.contains(&FaultKind::WrongYear) {
            let monitor = self.cluster.monitor.clone();
            load.push(tokio::spawn(retention::run(context.clone(), monitor, rng.derive("retention"))));
        }
        if !context.skews.is_empty() {
            let (handlers, counts) = (self.cluster.handler_context.clone(), self.workers.effective_faults.clone());
            load.push(tokio::spawn(skews::run(context.clone(), handlers, counts, rng.derive("skews"))));
        }
        if self.plan.is_automatic && !self.plan.levels.is_empty() {
            load.push(tokio::spawn(operators::switch_to_automatic(context.clone(), rng.derive("switch"))));
        }
        if self.plan.meddled {
            load.push(tokio::spawn(operators::run(context.clone(), rng.derive("people"))));
            load.push(tokio::spawn(tokens::run(context.clone(), rng.derive("tokens"))));
        }
        load
    }

    fn report(self) -> Report {
        let Self { plan, cluster, mut injector, context, workers, is_beyond_promises } = self;
        injector.effective_faults.merge(workers.effective_faults.lock().clone());
        cluster.trace.record(format_args!("what passed over the wire: {:016x}", cluster.net.trace()));
        let (history, recoveries) = (context.history.lock(), cluster.recoveries.lock().clone());
        let heads = cluster.members().into_iter().map(|(_, process)| process.cluster.events().head(ContextId::DEFAULT));
        Report {
            plan,
            violations: cluster.monitor.violations(),
            acknowledged: history.acknowledged() as u64,
            events: heads.max().unwrap_or_default().0,
            handled: history.handlings.iter().filter(|handling| handling.done).count() as u64,
            effective_faults: injector.effective_faults,
            recoveries,
            is_beyond_promises,
            virtual_time: cluster.trace.now(),
            trace: cluster.trace.digest(),
        }
    }
}
