//! A node starts on an older copy of its directory, and can reach only voters that lag. Together they are a majority
//! without the newest committed entries. These voters have seen its newer state, so the node must exit before it votes;
//! its next start joins as a new member. A copy that looks like a log with a lost tail is not refused: the node then
//! withholds its vote instead, which the oracles of P1 check.

use std::{sync::Arc, time::Duration};

use evener_cluster::{Config, Role};
use evener_core::common::{LogIndex, NodeId};
use evener_store::{disk::DiskImage, metadata::lost_tail::LostTail};
use tokio::time::{sleep, timeout};

use super::{FaultInjector, aftermath::Aftermath, voters::Voters};
use crate::{
    fault_kind::Recovery,
    machine::{DataLoss, Machine},
    monitor::last_committed_on_disk,
    oracle::Violation,
    sim_cluster::{poll, until},
    turnover,
};

/// The time within which heartbeats tell all members how many entries a node has.
const HEARTBEAT_WAIT: Duration = Duration::from_millis(1_500);
/// The time within which the node must exit once it reaches other members. It is enough for an election.
const REFUSAL_WAIT: Duration = Duration::from_secs(10);
/// The factor by which a slow wire takes longer: a request and its answer take about a second.
const SLOW_FACTOR: u32 = 800;

/// A copy of the directory of a running node.
#[derive(Clone)]
pub(super) struct Snapshot {
    pub machine: Arc<Machine>,
    pub image: DiskImage,
    node: NodeId,
    last: Option<LogIndex>,
    newest_known: NodeId,
}

impl Snapshot {
    pub(super) fn of(machine: &Arc<Machine>) -> Option<Self> {
        let cluster = &machine.process()?.cluster;
        let (status, image, newest_known) = (cluster.status(), machine.disk().image(), cluster.state().issued.node);
        Some(Self { machine: machine.clone(), image, node: status.node, last: status.last, newest_known })
    }

    /// Waits until a node has committed entries that the copy lacks.
    pub(super) async fn until_outdated_on(&self, machine: &Machine) {
        until(|| machine.process().is_some_and(|it| last_committed_on_disk(&it.cluster) > self.last)).await;
    }
}

impl FaultInjector {
    pub(super) async fn older_copy(&mut self, voters: &Voters) -> Option<Aftermath> {
        let snapshot = Snapshot::of(&self.rng.pick(&voters.all()))?;
        Some(self.roll_back(snapshot, self.cluster.config.clone(), voters).await)
    }

    /// Rolls the founder back to a copy that has the members in its log only, not in a checkpoint.
    pub(super) async fn older_founder(&mut self, voters: &Voters) -> Option<Aftermath> {
        let snapshot = self.young_founder.take()?;
        let status = snapshot.machine.process()?.cluster.status();
        if status.node != snapshot.node || !status.voters.contains(&status.node) {
            return None;
        }
        // A voter that has replaced one of those is unknown to the copy, and so cannot tell it that it is outdated.
        if status.voters.iter().any(|voter| *voter > snapshot.newest_known) {
            return None;
        }
        Some(self.roll_back(snapshot, Config { join: Vec::new(), ..self.cluster.config.clone() }, voters).await)
    }

    /// Replaces voters after the copy is taken, so that the node reaches only members that its log does not know.
    pub(super) async fn unknown_candidate(&mut self, voters: &Voters) -> Option<Aftermath> {
        let (cluster, snapshot) = (self.cluster.clone(), Snapshot::of(&self.rng.pick(&voters.followers))?);
        let lagging = voters.minority_without(&snapshot.machine, &mut self.rng);
        for machine in &lagging {
            turnover::wipe(&cluster, machine).await;
            let is_complete = |now: &Voters| now.followers.len() == voters.followers.len();
            poll(Duration::from_millis(50), || Voters::if_healthy(&cluster).filter(is_complete)).await;
            machine.process().filter(|process| process.cluster.me() > snapshot.newest_known)?;
        }
        Some(self.roll_back_among(snapshot, cluster.config, lagging, true).await)
    }

    /// All nodes restart, so that none remembers what the node had. It must learn from its former learner that it is
    /// not the only voter any more.
    pub(super) async fn older_only_voter(&mut self, Voters { leader, followers }: &Voters) -> Option<Aftermath> {
        let (cluster, [learner, third]) = (self.cluster.clone(), &followers[..]) else { return None };
        let has_followers = |count| Voters::if_healthy(&cluster).is_some_and(|it| it.followers.len() == count);
        turnover::leave(&cluster, third).await;
        until(|| has_followers(0)).await;
        self.pause(100, 600).await;
        let snapshot = Snapshot::of(leader)?;
        third.wipe();
        third.set_leaving(false);
        cluster.start(third);
        until(|| has_followers(2)).await;
        third.kill();
        // The former learner gets all that the third node has.
        Snapshot::of(leader)?.until_outdated_on(learner).await;
        learner.kill();
        leader.restore(snapshot.image);
        leader.set_data_loss(Some(DataLoss::OlderCopy));
        cluster.start(learner);
        self.pause(100, 600).await;
        cluster.start(leader);
        self.pause(3_000, 6_000).await;
        cluster.start(third);
        Some(Aftermath { machine: leader.clone(), recovery: None })
    }

    async fn roll_back(&mut self, snapshot: Snapshot, config: Config, voters: &Voters) -> Aftermath {
        let (lagging, is_cut_off) = (voters.minority_without(&snapshot.machine, &mut self.rng), self.rng.once_in(2));
        self.roll_back_among(snapshot, config, lagging, is_cut_off).await
    }

    /// Starts a node on its copy. If it `is_cut_off`, it reaches the lagging voters only after its start.
    async fn roll_back_among(
        &mut self,
        snapshot: Snapshot,
        config: Config,
        lagging: Vec<Arc<Machine>>,
        is_cut_off: bool,
    ) -> Aftermath {
        snapshot.until_outdated_on(&snapshot.machine).await;
        sleep(HEARTBEAT_WAIT).await;
        let (cluster, Snapshot { machine, image, newest_known, .. }) = (self.cluster.clone(), snapshot);
        let alone = [machine.clone()];
        let ahead = cluster.except(&[&lagging[..], &alone].concat());
        cluster.partition(&lagging, &cluster.except(&lagging));
        let burst = cluster.load.burst();
        self.pause(100, 600).await;
        for behind in lagging.iter().filter_map(Snapshot::of) {
            behind.until_outdated_on(&machine).await;
        }
        drop(burst);

        cluster.disconnect(&machine);
        machine.restore(image);
        machine.set_data_loss(Some(DataLoss::OlderCopy));
        cluster.partition(&alone, &ahead);
        let exits = machine.exits();
        cluster.start_with(&machine, config);
        let delay = self.rng.time(Duration::from_secs(1), Duration::from_secs(6));
        if is_cut_off {
            sleep(delay).await;
        }
        cluster.heal(&alone, &lagging);
        if self.rng.once_in(3) {
            self.slow_wire(SLOW_FACTOR, delay).await;
        }

        let is_refused = timeout(REFUSAL_WAIT, until(|| machine.exits() > exits)).await.is_ok();
        // A leader excludes the node by itself. It does not campaign, so a node that does not know it cannot ask it.
        let leads = |it: &Arc<Machine>| it.process().is_some_and(|it| it.cluster.status().role == Role::Leader);
        let is_excluded =
            lagging.iter().any(|it| leads(it) && Snapshot::of(it).is_some_and(|it| it.node > newest_known));
        if !is_refused && !is_excluded && !LostTail::read(&machine.disk()).is_ok_and(|mark| mark.is_some()) {
            let what = format!("{} was not refused as an older copy", machine.name);
            cluster.monitor.report([Violation { promise: "P8", what }]);
        }
        cluster.heal(&ahead, &cluster.except(&ahead));
        let recovery = if is_cut_off { Recovery::LateRejoin } else { Recovery::Rejoin };
        Aftermath { machine, recovery: is_refused.then_some(recovery) }
    }
}
