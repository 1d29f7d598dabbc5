//! The sync of a chunk fails, and its bytes stay in the page cache. The node must stop. What it accepts at its restart
//! must survive a power cut, which the check before each start finds out. The same holds for a backup.

use std::{sync::Arc, time::Duration};

use evener::internal::backup::on_disks;
use evener_store::disk::{DiskImage, FaultyDisk};
use tokio::time::timeout;

use super::{FaultInjector, voters::Voters};
use crate::sim_cluster::{poll, until};

const EXIT_WAIT: Duration = Duration::from_secs(5);

impl FaultInjector {
    pub(super) async fn failed_sync(&mut self, voters: &Voters) -> Option<()> {
        let machine = self.rng.pick(&voters.all());
        let (exits, node) = (machine.exits(), machine.process()?.cluster);
        // Mostly the sync of a chunk's last append, which no later write covers; otherwise that of its footer.
        let is_early = !self.rng.once_in(4);
        self.fill_chunk(&voters.leader);
        let chunk_bytes = node.chunk_bytes();
        let is_due = || {
            node.chunks()
                .iter()
                .any(|it| {
                    it.hash.is_none() && it.bytes >= chunk_bytes && (is_early || Some(it.last) <= node.status().durable)
                })
                .then_some(())
        };
        timeout(EXIT_WAIT, poll(Duration::from_millis(1), is_due)).await.ok()?;
        machine.disk().fail_next_sync(".chunk");
        if timeout(EXIT_WAIT, until(|| machine.exits() > exits)).await.is_err() {
            self.report("P1", format!("{} keeps running after a failed sync", machine.name));
        }
        until(|| machine.process().is_some()).await;
        self.pause(0, 300).await;
        machine.cut_power();
        self.cluster.start(&machine);
        until(|| Voters::if_healthy(&self.cluster).is_some()).await;

        let (engine, backup) = (machine.process()?.engine, FaultyDisk::new(DiskImage::default(), Arc::new(|_| {})));
        backup.fail_next_sync(".chunk");
        Box::pin(on_disks::backup(&engine, &backup, 0)).await.err()?;
        Box::pin(on_disks::backup(&engine, &backup, 0)).await.ok()?;
        if backup.image().files() != backup.image().crash(0).files() {
            self.report("P1", "a power cut changes a complete backup".into());
        }
        Some(())
    }
}
