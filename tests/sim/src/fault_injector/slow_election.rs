//! The leader is killed while the syncs of all nodes are slow.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep_until};

use super::{FaultInjector, voters::Voters};
use crate::{
    machine::Machine,
    oracle::failover::{self, Failover, Survivor},
    sim_cluster::until,
};

impl FaultInjector {
    pub(super) async fn slow_election(&mut self) -> Option<()> {
        let sync = Duration::from_millis(self.rng.pick(&[20, 20, 40, 80, 150]));
        self.cluster.machines.iter().for_each(|machine| machine.disk_speed.delay_syncs(sync));
        self.pause(500, 1_500).await;
        let killed = self.kill_leader(sync).await;
        self.cluster.machines.iter().for_each(|machine| machine.disk_speed.reset());
        killed.map(|leader| self.cluster.start(&leader))
    }

    /// Kills the leader if the cluster is still healthy, checks the failover, and returns the former leader.
    async fn kill_leader(&self, sync: Duration) -> Option<Arc<Machine>> {
        let (cluster, Voters { leader, .. }) = (&self.cluster, Voters::if_healthy(&self.cluster)?);
        let (term, killed_at) = (leader.process()?.cluster.status().leadership.term, Instant::now());
        leader.kill();
        let nodes: Vec<_> = cluster.members().into_iter().map(|(_, process)| process.cluster).collect();
        let sessions: Vec<_> = nodes.iter().map(|node| node.status().session).collect();

        until(|| nodes.iter().any(|node| node.applied().borrow().term > term)).await;
        let took = killed_at.elapsed();
        cluster.trace.record(format_args!("the failover took {took:?} with syncs of {sync:?}"));
        sleep_until(killed_at + took + cluster.config.lease).await;
        let survivors = nodes.iter().zip(sessions);
        let survivors =
            survivors.map(|(node, before)| Survivor { node: node.name().into(), before, after: node.status().session });
        cluster.monitor.report(failover::check(&Failover { sync, took, survivors: survivors.collect() }));
        Some(leader)
    }
}
