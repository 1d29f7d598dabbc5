//! After a blackout, one node returns alone and gets an append. It must wait for a leader without spinning, which would
//! keep virtual time from advancing.

use std::time::Duration;

use tokio::time::timeout;

use super::{FaultInjector, voters::Voters};
use crate::sim_cluster::until;

/// How long the followers get to elect a leader among themselves.
const ELECTION_WAIT: Duration = Duration::from_secs(10);

impl FaultInjector {
    /// Takes effect only if the append waited until the others had returned.
    pub(super) async fn leaderless(&mut self, voters: &Voters) -> Option<()> {
        let (cluster, first) = (self.cluster.clone(), self.rng.pick(&voters.all()));
        let term = first.process()?.cluster.status().leadership.term;
        cluster.machines.iter().for_each(|machine| _ = machine.cut_power());
        cluster.start(&first);
        until(|| first.process().is_some()).await;
        let mut append = self.fill_chunk(&first);
        self.pause(1_000, 3_000).await;
        let has_waited = !append.is_finished();
        // The former leader returns last, so that there is an election.
        voters.followers.iter().for_each(|machine| cluster.start(machine));
        // Voters whose logs the blackout has torn wait for the former leader.
        let early = timeout(ELECTION_WAIT, &mut append).await;
        cluster.start(&voters.leader);
        if let Ok(ended) = early { ended } else { append.await }.expect("a panic ends the run");
        (has_waited && first.process()?.cluster.status().leadership.term > term).then_some(())
    }
}
