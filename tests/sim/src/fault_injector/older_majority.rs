//! All nodes but one start on older copies, and elect a leader among themselves. That loses acknowledged entries, which
//! no protocol can prevent. The node that still has them must exit at every start, and keep them.

use std::{iter, sync::Arc, time::Duration};

use evener_store::{Frame, recovery::log_match};
use tokio::time::timeout;

use super::{FaultInjector, older_copy::Snapshot, voters::Voters};
use crate::{
    log_cursor::LogCursor, machine::Machine, monitor::last_committed_on_disk, oracle::Violation, sim_cluster::until,
};

/// The time within which the node must exit.
const EXIT_WAIT: Duration = Duration::from_secs(15);

impl FaultInjector {
    pub(super) async fn older_majority(&mut self, voters: &Voters) -> Option<()> {
        let (cluster, intact) = (self.cluster.clone(), self.rng.pick(&voters.all()));
        let others = cluster.except(std::slice::from_ref(&intact));
        // If the lost entries are all in one new chunk, the files of both sides fit together.
        self.fill_chunks(&others, 1).await;
        self.pause(20, 50).await;
        // A copy with a torn write would rightly wait for the intact node, and vote for no other.
        let is_synced = |machine: &Arc<Machine>| {
            machine.process().map(|it| it.cluster.status()).is_none_or(|status| status.durable == status.last)
        };
        until(|| others.iter().all(is_synced)).await;
        let snapshots: Vec<_> = others.iter().map(Snapshot::of).collect::<Option<_>>()?;
        for snapshot in &snapshots {
            snapshot.until_outdated_on(&intact).await;
        }
        self.pause(10, 150).await;
        let last = last_committed_on_disk(&intact.process()?.cluster)?;
        let committed: Vec<_> = self.entries_of(&intact).take_while(|entry| entry.index <= last).collect();
        // The node learns from its files which entries are committed. They get that with the next write.
        self.pause(20, 100).await;
        let known = || log_match::committed(&intact.disk(), cluster.config.journal.chunk_bytes);
        until(|| known().is_ok_and(|known| known >= Some(last))).await;

        cluster.monitor.disable();
        intact.set_leaving(true);
        intact.kill();
        snapshots.into_iter().for_each(|Snapshot { machine, image, .. }| machine.restore(image));
        others.iter().for_each(|machine| cluster.start(machine));
        until(|| others.iter().all(|machine| machine.process().is_some())).await;
        // After several chunks the node may get the log as files, otherwise from Raft.
        let chunks = self.rng.pick(&[1, 4, 4]);
        self.fill_chunks(&others, chunks).await;
        self.pause(0, 1_000).await;

        for _ in 0..2 {
            let found = self.start_diverged(&intact, &committed).await;
            cluster.monitor.report(found.map(|what| Violation { promise: "P1", what }));
        }
        Some(())
    }

    /// Starts the node that has the lost entries, and describes what it does wrong.
    async fn start_diverged(&self, machine: &Arc<Machine>, committed: &[Frame]) -> Option<String> {
        let exits = machine.exits();
        self.cluster.start(machine);
        let has_exited = timeout(EXIT_WAIT, until(|| machine.exits() > exits)).await.is_ok();
        machine.kill();
        let kept = self.entries_of(machine).zip(committed).take_while(|(now, before)| now == *before).count();
        match committed.len() - kept {
            0 if has_exited => None,
            0 => Some(format!("{} keeps running although the cluster has lost its entries", machine.name)),
            lost => Some(format!("{} has overwritten the last copy of {lost} committed entries", machine.name)),
        }
    }

    fn entries_of(&self, machine: &Machine) -> impl Iterator<Item = Frame> {
        let (mut cursor, disk) = (LogCursor::new(self.cluster.config.journal.chunk_bytes), machine.disk());
        iter::from_fn(move || cursor.read(&disk))
    }
}
