//! A random power cut seldom falls between two particular writes. Here a leader is deposed, so that it votes, truncates
//! its log and begins chunks, and before each of its syncs copies of its disk lose power. Each must open whole.

use std::{sync::Arc, time::Duration};

use evener_store::Journal;
use tokio::time::sleep;

use super::{FaultInjector, voters::Voters};
use crate::{
    backups::disk_of,
    machine::Machine,
    monitor::last_committed_on_disk,
    sim_cluster::{SimCluster, until},
};

/// Longer than the interval of the checks, and than a message takes.
const SYNC_DELAY: Duration = Duration::from_millis(8);

impl FaultInjector {
    pub(super) async fn crash_points(&mut self, Voters { leader, followers }: &Voters) -> Option<()> {
        let (cluster, alone, node) = (self.cluster.clone(), [leader.clone()], leader.process()?.cluster);
        cluster.machines.iter().for_each(|machine| machine.disk_speed.delay_syncs(SYNC_DELAY));
        let depose = async {
            cluster.partition(&alone, followers);
            let fillers = [self.fill_chunk(leader), self.fill_chunk(leader)];
            self.fill_chunks(followers, 1).await;
            cluster.heal(&alone, followers);
            until(|| fillers.iter().all(|it| it.is_finished()) && node.status().durable == node.status().last).await;
        };
        tokio::select! {
            biased;
            Err(what) = check_always(&cluster, leader) => self.report("P1", what),
            () = depose => {}
        }
        cluster.machines.iter().for_each(|machine| machine.disk_speed.reset());
        Some(())
    }
}

async fn check_always(cluster: &SimCluster, machine: &Machine) -> Result<(), String> {
    let mut checked = 0;
    while let Some(process) = machine.process() {
        let all = Vec::from_iter(cluster.members().iter().map(|(_, it)| it.cluster.status()));
        let committed = all.iter().map(|it| it.committed).max().flatten();
        if 2 * all.iter().filter(|it| it.durable >= committed).count() <= all.len() {
            return Err(format!("entry {committed:?} is committed, and only a minority has synced it"));
        }
        let performed = machine.disk().performed();
        let is_new = std::mem::replace(&mut checked, performed) != performed;
        for seed in [0, 1, performed].into_iter().filter(|_| is_new) {
            let crashed = Arc::new(disk_of(machine.disk().image().crash(seed)));
            let place = format!("after a power cut of {} at operation {performed}", machine.name);
            let (journal, _) =
                Journal::open(crashed, cluster.config.journal).map_err(|why| format!("{place}: {why}"))?;
            if journal.durable() < last_committed_on_disk(&process.cluster) {
                return Err(format!("{place}, the log lacks synced entries"));
            }
        }
        sleep(SYNC_DELAY / 2).await;
    }
    Ok(())
}
