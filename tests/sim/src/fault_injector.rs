//! Injects the faults of a run as its plan says, and counts those that took effect.
//!
//! Simple faults strike at any moment, also while a node recovers from a staged fault. A staged fault begins only in a
//! healthy cluster: Evener tolerates the loss of data on one node at a time.

mod simple;
mod upgrade;
mod wrong_year;

mod cloned_cluster;
mod crash_points;
mod damage;
mod damaged_backup;
mod damaged_object;
mod failed_sync;
mod full_disk;
mod leaderless;
mod older_copy;
mod older_majority;
mod owner_cooldown;
mod slow_election;
mod stale_owner;
mod stall;
mod torn_write;
mod uncommitted_tail;

mod aftermath;
mod filler;
mod voters;

use std::time::Duration;

use tokio::time::{sleep, timeout};

use self::{older_copy::Snapshot, voters::Voters};
use super::{
    counts::Counts,
    fault_kind::FaultKind,
    oracle::Violation,
    plan::Plan,
    sim_cluster::{SimCluster, poll},
    sim_rng::SimRng,
};

/// How long a staged fault waits for a healthy cluster. After that, a process is killed instead.
const HEALTH_WAIT: Duration = Duration::from_secs(2);

/// How long a scenario goes on after its time, until its fault has taken effect once.
const RETRY_TIME: Duration = Duration::from_secs(30);

/// The source of the faults of a run.
pub struct FaultInjector {
    /// The number of faults that took effect, by kind.
    pub effective_faults: Counts<FaultKind>,
    cluster: SimCluster,
    rng: SimRng,
    /// The founder's directory before the first fault.
    young_founder: Option<Snapshot>,
}

impl FaultInjector {
    /// Creates the injector of a run.
    #[must_use]
    pub fn new(cluster: &SimCluster, seed: u64) -> Self {
        let rng = SimRng::new(seed).derive("faults");
        Self { effective_faults: Counts::default(), cluster: cluster.clone(), rng, young_founder: None }
    }

    /// Injects one fault after another until the plan's time is over, then ends them all.
    pub async fn run(&mut self, plan: &Plan) {
        let trace = self.cluster.trace.clone();
        let end = trace.now() + plan.safety;
        self.young_founder = Snapshot::of(&self.cluster.machines[0]);
        while trace.now() < end {
            let pause = self.rng.time(plan.pause_max / 4, plan.pause_max);
            self.cluster.load.surge_after(pause.min(end.saturating_sub(trace.now()))).await;
            // Erasures and the archive wait for the upgrade, and need time with faults too.
            let is_due = trace.now() + plan.safety * 3 / 4 >= end;
            let upgrades = !self.outdated().is_empty() && (is_due || self.rng.once_in(2));
            let kind = if upgrades { FaultKind::Upgrade } else { self.rng.pick(&plan.kinds) };
            // A short fault ends while the cluster still reacts to its beginning.
            let longest = plan.fault_max / self.rng.pick(&[1, 4]);
            let duration = self.rng.time(Duration::from_millis(100), longest);
            let duration = duration.min(end.saturating_sub(trace.now()));
            if !duration.is_zero() && self.inject(kind, duration).await.is_some_and(FaultKind::is_fatal) {
                return;
            }
        }
        // A staged fault can miss: a power cut may garble nothing, and a young node has no two files to mix up.
        while let Some(kind) = plan.scenario.filter(|kind| kind.is_staged())
            && self.effective_faults.kinds().all(|done| *done != kind)
            && trace.now() < end + RETRY_TIME
        {
            self.cluster.load.surge_after(plan.pause_max / 4).await;
            if self.inject(kind, Duration::ZERO).await.is_some_and(FaultKind::is_fatal) {
                return;
            }
        }
        while !self.outdated().is_empty() {
            self.inject(FaultKind::Upgrade, Duration::ZERO).await;
        }
        trace.record("all faults end");
        self.cluster.machines.iter().filter(|it| !it.is_leaving()).for_each(|machine| self.cluster.start(machine));
    }

    /// Injects a fault, and returns the kind that took effect.
    async fn inject(&mut self, mut kind: FaultKind, duration: Duration) -> Option<FaultKind> {
        if kind.is_staged() {
            if self.inject_staged(kind).await.is_some() {
                self.effective_faults.add(kind, 1);
                return Some(kind);
            }
            kind = FaultKind::Kill;
        }
        let took_effect = self.inject_simple(kind, duration).await;
        took_effect.then(|| self.effective_faults.add(kind, 1)).map(|()| kind)
    }

    /// Injects a staged fault; `None` if it had no effect. The recovery from it continues in the background.
    async fn inject_staged(&mut self, kind: FaultKind) -> Option<()> {
        let cluster = self.cluster.clone();
        let healthy = async {
            let exclusive = cluster.exclusive.clone().lock_owned().await;
            (exclusive, poll(Duration::from_millis(50), || Voters::if_healthy(&cluster)).await)
        };
        let (exclusive, voters) = timeout(HEALTH_WAIT, healthy).await.ok()?;
        if voters.followers.is_empty() && kind != FaultKind::TornFooter {
            return None;
        }
        cluster.trace.record(format_args!("{kind:?} begins; the leader is {}", voters.leader.name));
        let _burst = kind.needs_load().then(|| cluster.load.burst());
        let aftermath = match kind {
            FaultKind::UncommittedTail => return self.uncommitted_tail(&voters).await,
            FaultKind::SlowElection => return self.slow_election().await,
            FaultKind::OlderMajority => return self.older_majority(&voters).await,
            FaultKind::ClonedCluster => return self.cloned_cluster(&voters, exclusive).await,
            FaultKind::DamagedObject => return self.damaged_object(&voters, exclusive).await,
            FaultKind::FullDisk => return self.full_disk(&voters, exclusive),
            FaultKind::Leaderless => return self.leaderless(&voters).await,
            FaultKind::OwnerCooldown => return self.owner_cooldown(&voters).await,
            FaultKind::Stall => return self.stall().await,
            FaultKind::FailedSync => return self.failed_sync(&voters).await,
            FaultKind::CrashPoints => return self.crash_points(&voters).await,
            FaultKind::StaleOwner => return Box::pin(self.stale_owner(&voters)).await,
            FaultKind::CopiedFiles => return self.copied_files(&voters).await,
            FaultKind::TornFooter => self.torn_footer(&voters).await?,
            FaultKind::LostFiles => self.lost_files(&voters).await?,
            FaultKind::SharedRot => self.shared_rot(&voters).await?,
            FaultKind::OlderOnlyVoter => self.older_only_voter(&voters).await?,
            FaultKind::DamagedBackup => self.damaged_backup(&voters).await?,
            FaultKind::UnknownCandidate => self.unknown_candidate(&voters).await?,
            FaultKind::OlderCopy => self.older_copy(&voters).await?,
            FaultKind::OlderFounder => self.older_founder(&voters).await?,
            FaultKind::TornWrite => self.torn_write(&voters).await?,
            FaultKind::BitRot | FaultKind::MisdirectedFile | FaultKind::StaleFile => self.damage(kind, &voters).await?,
            _ => unreachable!("{kind:?} is not staged"),
        };
        tokio::spawn(async move {
            aftermath.until_recovered(&cluster).await;
            drop(exclusive);
        });
        Some(())
    }

    fn report(&self, promise: &'static str, what: String) {
        self.cluster.monitor.report([Violation { promise, what }]);
    }

    /// Sleeps for a random number of milliseconds in this range.
    async fn pause(&mut self, low_ms: u64, high_ms: u64) {
        sleep(Duration::from_millis(self.rng.between(low_ms, high_ms))).await;
    }
}
