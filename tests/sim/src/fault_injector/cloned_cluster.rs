//! A staging cluster that runs on snapshots of all disks, with the same archive, and erases every event.

use std::{num::NonZeroUsize, sync::Arc, time::Duration};

use evener::{codes, error::ApiError, internal::backup::in_bucket};
use evener_cluster::{
    Cluster,
    sim_wire::{Settings, SimNet},
};
use evener_core::{
    common::{LogIndex, Timestamp},
    erasure::{Erase, StorageChange, Target},
};
use evener_store::archive::MemoryBucket;
use tokio::{
    sync::OwnedMutexGuard,
    time::{sleep, timeout},
};
use uuid::Uuid;

use super::{FaultInjector, voters::Voters};
use crate::{
    handlers::HandlerContext,
    machine::Machine,
    monitor::Monitor,
    oracle::Violation,
    sim_cluster::{SimCluster, until},
};

/// The time in which the clone must notice the original. Other faults wait, because an original that is down for a
/// whole grace period cannot object.
const NOTICE_WAIT: Duration = Duration::from_secs(30);

/// The time limit of an operator's request.
const ANSWER_WAIT: Duration = Duration::from_secs(1);

/// The time limit of a backup.
const BACKUP_WAIT: Duration = Duration::from_secs(10);

impl FaultInjector {
    pub(super) async fn cloned_cluster(&mut self, voters: &Voters, exclusive: OwnedMutexGuard<()>) -> Option<()> {
        self.fill_chunks(&voters.all(), 2).await;
        self.pause(100, 500).await;
        voters.leader.process().filter(|it| it.cluster.state().storage.has_objects())?;
        let (cluster, clones) = (self.cluster.clone(), self.start_clones(self.cluster.config.storage.directory));
        let erasing = tokio::spawn(erase_all(clones.clone()));
        let has_noticed = || nodes(&clones).iter().any(|node| node.storage_status().archive_dispute.is_some());
        if timeout(NOTICE_WAIT, until(has_noticed)).await.is_err() {
            let lost = cluster.members().iter().map(|(_, it)| missing(&cluster, &it.cluster)).max().unwrap_or(0);
            let what = format!("a clone has not noticed the original, which lacks {lost} objects");
            cluster.monitor.report([Violation { promise: "P1", what }]);
        }
        tokio::spawn(async move {
            sleep(cluster.config.storage.grace * 2).await;
            erasing.abort();
            clones.iter().for_each(|clone| _ = clone.kill());
            adopt(&cluster).await;
            drop(exclusive);
        });
        Some(())
    }

    /// The original cannot object, so only the ids of their directories tell the copies what they are.
    pub(super) async fn copied_files(&mut self, voters: &Voters) -> Option<()> {
        self.fill_chunks(&voters.all(), 2).await;
        self.pause(2_000, 3_000).await;
        let leader = voters.leader.process()?.cluster;
        leader.state().storage.has_objects().then_some(())?;
        let vault = Arc::new(MemoryBucket::default());
        back_up(&voters.leader, &vault).await?.ok()?;
        let backup = vault.objects.lock().clone();
        let (cluster, clones) = (self.cluster.clone(), self.start_clones(Some(u64::MAX)));
        cluster.machines.iter().for_each(|machine| _ = machine.kill());
        // Before the erasure, for which a backup would wait.
        self.pause(3_000, 4_000).await;
        let refusal = back_up(&clones[0], &vault).await.and_then(Result::err);
        let erasing = tokio::spawn(erase_all(clones.clone()));
        sleep(cluster.config.storage.grace * 4).await;
        if missing(&cluster, &leader) > 0 {
            self.report("P1", "a copy has deleted objects of the original".into());
        }
        if *vault.objects.lock() != backup {
            self.report("P1", "a copy has changed the backups of the original".into());
        }
        clones.iter().for_each(|clone| _ = clone.kill());
        cluster.machines.iter().for_each(|machine| cluster.start(machine));
        (erasing.is_finished() && refusal?.is(&codes::OTHER_BACKUP)).then_some(())
    }

    fn start_clones(&mut self, directory: Option<u64>) -> Vec<Arc<Machine>> {
        let (trace, net) = (&self.cluster.trace, SimNet::new(Settings::seeded(self.rng.number())));
        let (monitor, seed) = (Monitor::new(trace), self.rng.number());
        monitor.disable();
        let start = |(original, _): (Arc<Machine>, _)| {
            let clone = Machine::new(&original.name, &[], &net, trace, &monitor, &self.rng.derive(&seed.to_string()));
            clone.restore(original.disk().image());
            let (machine, mut config) = (clone.clone(), self.cluster.config.clone());
            config.capabilities.clear();
            config.storage.directory = directory;
            let handlers = HandlerContext::new(&Arc::default(), trace, seed);
            tokio::spawn(async move { drop(Box::pin(machine.start(config, &handlers)).await) });
            clone
        };
        self.cluster.members().into_iter().map(start).collect()
    }
}

/// Takes a backup that replaces all others; returns `None` if the node does not answer.
async fn back_up(machine: &Machine, vault: &Arc<MemoryBucket>) -> Option<Result<(), ApiError>> {
    let engine = machine.process()?.engine;
    let backup = Box::pin(in_bucket::backup(&engine, vault.clone(), 0, Some(NonZeroUsize::MIN)));
    Some(timeout(BACKUP_WAIT, backup).await.ok()?.map(drop))
}

fn nodes(machines: &[Arc<Machine>]) -> Vec<Cluster> {
    machines.iter().filter_map(|machine| Some(machine.process()?.cluster)).collect()
}

fn missing(cluster: &SimCluster, node: &Cluster) -> usize {
    let objects = cluster.monitor.bucket.objects.lock();
    node.state().storage.objects().filter(|(id, _)| !objects.contains_key(&id.name(node.id()))).count()
}

async fn erase_all(clones: Vec<Arc<Machine>>) {
    let (target, reason) = (Target::Before(Timestamp(0), LogIndex(u64::MAX)), "staging".into());
    let erase = Erase { id: Uuid::max(), context: "default".into(), target, events: 0, principal: None, reason };
    loop {
        sleep(ANSWER_WAIT / 10).await;
        if let Some(node) = nodes(&clones).pop()
            && node.change_storage(StorageChange::Erase(erase.clone())).await.is_ok()
        {
            return;
        }
    }
}

/// Does what the manual tells an operator to do.
async fn adopt(cluster: &SimCluster) {
    loop {
        sleep(ANSWER_WAIT).await;
        for (_, process) in cluster.members() {
            let adopting = async {
                for name in process.cluster.adopt_archive(true).await?.foreign {
                    cluster.monitor.bucket.objects.lock().remove(&name);
                }
                process.cluster.adopt_archive(false).await
            };
            if let Some(Ok(Ok(adopted))) = process.killed.run_until_cancelled(timeout(ANSWER_WAIT, adopting)).await {
                return cluster.trace.record(format_args!("the archive is adopted: {adopted:?}"));
            }
        }
    }
}
