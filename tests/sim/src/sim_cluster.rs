//! The machines of a run and their network, with the operator who restarts a node that exits for a known reason.

use std::{sync::Arc, time::Duration};

use evener_cluster::{
    Cluster, Config, Status,
    sim_wire::{Settings, SimNet},
};
use evener_core::membership::session::IN_ZONE;
use evener_store::{Damage, Disk, OpenError, metadata::lost_tail::LostTail, recovery::examine};
use parking_lot::Mutex;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{
    counts::Counts,
    exactly_once,
    fault_kind::Recovery,
    handlers::{self, HandlerContext},
    load::Load,
    machine::{DataLoss, Machine, Process},
    monitor::Monitor,
    plan::{Plan, Turnover},
    sim_rng::SimRng,
    trace::Trace,
};
use crate::oracle::Violation;

/// The time after which a node that has exited is started again.
const RESTART_DELAY: Duration = Duration::from_millis(500);
/// The error of a broken disk.
const DISK_ERROR: &str = "the disk failed";
/// The error of a node that needs archived entries to start, such as a baseline, while the bucket is unavailable.
const BASELINE_ERROR: &str = "the archive cannot be read now";

/// The machines of a run and their network. Clones share them.
#[derive(Clone)]
pub struct SimCluster {
    /// The machines; the first is the founder.
    pub machines: Vec<Arc<Machine>>,
    /// Their network.
    pub net: SimNet,
    /// The trace of the run.
    pub trace: Trace,
    /// The oracles that are checked during the run.
    pub monitor: Monitor,
    /// The configuration of every process.
    pub config: Config,
    /// The state that all handlers share.
    pub handler_context: HandlerContext,
    /// The pace of the clients.
    pub load: Load,
    /// The recoveries that were observed.
    pub recoveries: Arc<Mutex<Counts<Recovery>>>,
    /// Held during a change of the members, and from a staged fault until the cluster has recovered from it.
    pub exclusive: Arc<tokio::sync::Mutex<()>>,
    seed: u64,
}

impl SimCluster {
    /// Creates the machines of a plan, with empty disks and without processes.
    #[must_use]
    pub fn new(plan: &Plan, trace: &Trace) -> Self {
        let (rng, monitor) = (SimRng::new(plan.seed), Monitor::new(trace));
        let net = SimNet::new(Settings::seeded(rng.derive("wire").number()));
        let count = plan.founders + usize::from(plan.turnover == Turnover::Joins);
        let hosts: Vec<_> = (1..=count).map(|n| format!("n{n}")).collect();
        let machines: Vec<_> =
            hosts.iter().map(|host| Machine::new(host, &hosts, &net, trace, &monitor, &rng)).collect();
        machines.iter().zip(&plan.levels).for_each(|(machine, level)| machine.set_level(*level));
        let mut config = Config::new("", "");
        config.journal.chunk_bytes = plan.chunk_bytes;
        config.journal.recent_bytes_max = plan.recent_bytes_max;
        // Small enough that a run has checkpoints and index files.
        config.checkpoint.entries = (plan.chunk_bytes >> 9).max(128) / if plan.is_busy { 1 } else { 2 };
        config.checkpoint.index_events = 50;
        if plan.seed.is_multiple_of(3) {
            // Room for the filters of about two files.
            config.checkpoint.index_filter_bytes = 512;
        }
        if plan.seed.is_multiple_of(7) {
            config.proposer.spacing = Duration::from_millis(5);
        }
        config.storage.directory = Some(1);
        config.searches.is_inline = true;
        // Short enough that a fault outlasts it.
        config.replace_voter_after = Duration::from_secs(1);
        config.storage.compaction_wait = Duration::from_millis(500);
        config.join = machines.iter().map(|machine| machine.peer()).collect();
        config.capabilities = handlers::capabilities();
        config.capabilities.extend(exactly_once::capabilities().into_iter().filter(|_| plan.application));
        config.capabilities.extend(plan.erases.then(|| (super::quoting::NAME.into(), vec![1])));
        config.capabilities.extend(
            super::managers::VERSIONS
                .into_iter()
                .chain([super::lifetimes::NAME, super::requests::NAME])
                .filter(|_| super::timers::Timers::are_in(plan))
                .map(|name| (name.into(), vec![1])),
        );
        // Slow enough that faults interrupt the work on a chunk.
        config.storage.bytes_per_second = (4 << 20).min(plan.chunk_bytes * 128);
        if let Some(chunks) = plan.local_chunks {
            config.storage.bucket = Some(monitor.bucket.clone());
            config.storage.grace = Duration::from_secs(5);
            config.storage.local_bytes = chunks * plan.chunk_bytes;
        }
        let handler_context = HandlerContext::new(&Arc::default(), trace, plan.seed);
        let (recoveries, exclusive) = Default::default();
        Self {
            machines,
            net,
            trace: trace.clone(),
            monitor,
            config,
            handler_context,
            load: Load::default(),
            recoveries,
            exclusive,
            seed: plan.seed,
        }
    }

    /// Starts the first machines, and returns the founder's node once all of them vote.
    pub async fn bootstrap(&self, founders: usize) -> Cluster {
        let founders = &self.machines[..founders];
        self.start_with(&founders[0], Config { bootstrap: true, join: Vec::new(), ..self.config.clone() });
        let first = poll(Duration::from_millis(1), || founders[0].process()).await;
        founders[1..].iter().for_each(|machine| self.start(machine));
        let all_vote = |process: Process| process.cluster.status().voters.len() == founders.len();
        until(|| founders.iter().all(|machine| machine.process().is_some_and(all_vote))).await;
        self.trace.record("all founders vote");
        first.cluster
    }

    /// Starts the process of a machine, unless it runs. It is up once the other nodes have admitted it.
    pub fn start(&self, machine: &Arc<Machine>) {
        self.start_with(machine, self.config.clone());
    }

    /// Starts the process of a machine with another configuration. Restarts have the usual one.
    pub fn start_with(&self, machine: &Arc<Machine>, mut config: Config) {
        let zone = SimRng::new(self.seed).derive("zones").derive(&machine.name).between(1, 3);
        config.capabilities.insert(format!("{IN_ZONE}{zone}"), Vec::new());
        machine.freezer.spawn(self.clone().supervise(machine.clone(), config));
    }

    /// Runs a process, and restarts it if it exits because of a fault. Any other exit is a violation.
    async fn supervise(self, machine: Arc<Machine>, config: Config) {
        let Some(why) = self.run_process(&machine, config).await else { return };
        let exit = format!("{} exits: {why}", machine.name);
        self.trace.record(&exit);
        machine.count_exit();
        if machine.is_leaving() {
            return;
        }
        let is_explained =
            [DISK_ERROR, BASELINE_ERROR, evener_store::state::baseline::BEHIND].iter().any(|it| why.contains(it));
        if machine.data_loss().is_none() && !is_explained {
            return self.monitor.report([Violation::liveness(exit)]);
        }
        machine.kill();
        sleep(RESTART_DELAY).await;
        self.start(&machine);
    }

    /// Returns why the process has exited; `None` if it was killed, or if the machine has another process.
    async fn run_process(&self, machine: &Machine, config: Config) -> Option<String> {
        let was_member = machine.has_identity();
        // A repair would hide it.
        if was_member
            && machine.data_loss().is_none()
            && machine.process().is_none()
            && !machine.is_starting()
            && let Some(damage) = self.damage_on(&machine.chunks())
        {
            let what = format!("{} has damage that no fault has caused: {damage}", machine.name);
            self.monitor.report([Violation { promise: "P1", what }]);
        }
        let Process { cluster, killed, .. } = match Box::pin(machine.start(config, &self.handler_context)).await {
            Ok(process) => process?,
            Err(why) => return Some(why),
        };
        if machine.has_copied_chunks() && machine.data_loss() != Some(DataLoss::Damage) {
            self.count(machine, if was_member { Recovery::CatchUpByFiles } else { Recovery::CopyToNewMember });
        }
        self.record_interruptions(cluster, killed).await
    }

    /// Records the lost sessions and the end of a process. Returns why it has exited; `None` if it was killed.
    pub(super) async fn record_interruptions(&self, cluster: Cluster, killed: CancellationToken) -> Option<String> {
        let mut stopped = cluster.stopped();
        let why = tokio::select! {
            biased;
            () = killed.cancelled() => None,
            why = stopped.wait_for(Option::is_some) => why.ok().and_then(|why| why.clone()),
            () = self.record_lost_sessions(&cluster) => None,
        };
        self.handler_context.interrupt(cluster.me());
        why
    }

    /// Returns the damage that a start would find on a disk.
    pub fn damage_on(&self, disk: &dyn Disk) -> Option<Damage> {
        match examine(disk, self.config.journal, &mut |_| Ok(())) {
            Err(OpenError::Damaged(damage)) => Some(damage),
            _ => None,
        }
    }

    async fn record_lost_sessions(&self, node: &Cluster) {
        let mut session = node.session();
        while let Ok(live) = session.wait_for(Option::is_some).await.map(|live| *live) {
            let _ = session.wait_for(|now| *now != live).await;
            self.handler_context.interrupt(node.me());
        }
    }

    /// Counts a recovery of a machine.
    pub fn count(&self, machine: &Machine, recovery: Recovery) {
        self.trace.record(format_args!("{recovery:?} of {}", machine.name));
        self.recoveries.lock().add(recovery, 1);
    }

    /// Returns the machines that are not among these.
    #[must_use]
    pub fn except(&self, these: &[Arc<Machine>]) -> Vec<Arc<Machine>> {
        self.machines.iter().filter(|machine| these.iter().all(|it| it.name != machine.name)).cloned().collect()
    }

    /// Holds the messages between two groups of machines.
    pub fn partition(&self, one: &[Arc<Machine>], other: &[Arc<Machine>]) {
        both_ways(one, other, |from, to| self.net.block(from, to));
    }

    /// Ends the partition between two groups of machines.
    pub fn heal(&self, one: &[Arc<Machine>], other: &[Arc<Machine>]) {
        both_ways(one, other, |from, to| self.net.unblock(from, to));
    }

    /// Breaks the connections of a machine, so that the messages that a partition holds never arrive.
    pub fn disconnect(&self, machine: &Machine) {
        self.machines.iter().for_each(|other| self.net.cut(&machine.name, &other.name));
    }

    /// Returns whether no leader can be elected, as the guarantees allow: a voter has lost its directory, voters with
    /// torn logs wait for it because it may have had their last entries, and the rest is no majority.
    #[must_use]
    pub fn awaits_lost_voter(&self) -> bool {
        let is_torn = |machine: &Machine| LostTail::read(&machine.disk()).is_ok_and(|tail| tail.is_some());
        let up: Vec<_> = self.machines.iter().filter_map(|it| Some((it, it.process()?.cluster.status()))).collect();
        let torn: Vec<_> = up.iter().filter(|(machine, _)| is_torn(machine)).map(|(_, status)| status).collect();
        torn.iter().any(|Status { voters, .. }| {
            let lost = voters.iter().filter(|voter| self.machines.iter().any(|it| it.has_lost(**voter))).count();
            let waiting = torn.iter().filter(|status| voters.contains(&status.node)).count();
            lost > 0 && (lost + waiting) * 2 >= voters.len()
        })
    }

    /// Returns the machines that are members according to the node that has applied most, with their processes.
    #[must_use]
    pub fn members(&self) -> Vec<(Arc<Machine>, Process)> {
        let up = || self.machines.iter().filter_map(|machine| Some((machine, machine.process()?)));
        let Some((_, most)) = up().max_by_key(|(_, process)| process.cluster.status().applied) else {
            return Vec::new();
        };
        let member = |machine: &Machine| most.cluster.state().member(&machine.name).is_some();
        up().filter(|(machine, _)| member(machine)).map(|(machine, process)| (machine.clone(), process)).collect()
    }
}

fn both_ways(one: &[Arc<Machine>], other: &[Arc<Machine>], change: impl Fn(&str, &str)) {
    for (a, b) in one.iter().flat_map(|a| other.iter().map(move |b| (a, b))) {
        change(&a.name, &b.name);
        change(&b.name, &a.name);
    }
}

/// Polls at an interval until there is a value.
pub async fn poll<T>(interval: Duration, mut value: impl FnMut() -> Option<T>) -> T {
    loop {
        if let Some(value) = value() {
            return value;
        }
        sleep(interval).await;
    }
}

/// Waits until a condition holds.
pub async fn until(mut holds: impl FnMut() -> bool) {
    poll(Duration::from_millis(10), || holds().then_some(())).await;
}
