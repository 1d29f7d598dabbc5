//! Damage to an object of the archive, whose chunk the nodes are about to drop.

use std::time::Duration;

use tokio::{
    sync::OwnedMutexGuard,
    time::{sleep, timeout},
};

use super::{FaultInjector, voters::Voters};
use crate::{fault_kind::Recovery, sim_cluster::poll};

/// How long the fault waits for a recent object, and an operator before verifying its chunk.
const WAIT: Duration = Duration::from_secs(2);

impl FaultInjector {
    pub(super) async fn damaged_object(&mut self, voters: &Voters, exclusive: OwnedMutexGuard<()>) -> Option<()> {
        let (leader, cluster) = (voters.leader.process()?.cluster, self.cluster.clone());
        self.fill_chunks(&voters.all(), 2).await;
        // The object of an older chunk may have been verified for its drop already.
        let newest = || {
            let chunk = leader.chunks().into_iter().rfind(|chunk| chunk.hash.is_some())?;
            Some((chunk.last, leader.state().storage.object(chunk.first)?.0))
        };
        let (last, id) = timeout(WAIT, poll(Duration::from_millis(10), newest)).await.ok()?;
        let name = id.name(leader.id());
        let intact = cluster.monitor.bucket.objects.lock().remove(&name)?;
        let (mut flipped, at) = (intact.to_vec(), self.rng.between(0, intact.len() as u64 - 1) as usize);
        flipped[at] ^= 1;
        let damaged = self.rng.pick(&[Some(flipped.into()), Some(intact.slice(..at)), None]);
        cluster
            .trace
            .record(format_args!("{name} is damaged at {at}; {:?} bytes stay", damaged.as_ref().map(|it| it.len())));
        cluster.monitor.bucket.objects.lock().extend(damaged.map(|bytes| (name.clone(), bytes)));
        self.fill_chunks(&voters.all(), 3).await;
        tokio::spawn(async move {
            loop {
                sleep(WAIT).await;
                let members = cluster.members();
                let has_replaced = |state: &evener_core::state::State| state.may_delete(id);
                if cluster.monitor.bucket.objects.lock().get(&name) == Some(&intact)
                    || members.iter().any(|(_, process)| has_replaced(&process.cluster.state()))
                {
                    break;
                }
                for (_, process) in members {
                    let verify = process.cluster.verify_chunk_queued(Some(id.chunk), 0, last);
                    process.killed.run_until_cancelled(verify).await;
                }
            }
            cluster.recoveries.lock().add(Recovery::ObjectRepair, 1);
            drop(exclusive);
        });
        Some(())
    }
}
