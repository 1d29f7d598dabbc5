//! A backup reads its first bytes from a node with bit rot, and gets all other answers from an intact node. It must not
//! conclude that the cluster has another history.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use evener::internal::{AnyReply, AnyRequest, Engine, Pending, Service, backup::on_disks};
use evener_core::common::LogIndex;
use evener_store::{
    disk::{DiskImage, MemoryDisk},
    format::{
        chunk::{CHUNK_HEADER_BYTES, chunk_file},
        frame::FRAME_HEADER_BYTES,
    },
};

use super::{FaultInjector, aftermath::Aftermath, voters::Voters};
use crate::{fault_kind::Recovery, machine::DataLoss, oracle::Violation};

impl FaultInjector {
    /// Counts a recovery only if the backup has received damaged bytes.
    pub(super) async fn damaged_backup(&mut self, voters: &Voters) -> Option<Aftermath> {
        let machine = self.rng.pick(&voters.followers);
        let (intact, damaged) = (voters.leader.process()?.engine, machine.process()?.engine);
        let servers = Servers { intact, damaged, has_sent_damage: false.into() };
        let directory = MemoryDisk::with(DiskImage::default(), Arc::new(|_| {}));
        Box::pin(on_disks::backup(&servers, &directory, 0)).await.ok()?;

        let offset = (CHUNK_HEADER_BYTES + FRAME_HEADER_BYTES) as u64;
        machine.disk().corrupt(|image| image.flip(&chunk_file(LogIndex(0)), offset, 0));
        machine.set_data_loss(Some(DataLoss::Damage));
        let failure = Box::pin(on_disks::backup(&servers, &directory, 0)).await.err();
        self.cluster.monitor.report(failure.map(|error| Violation { promise: "P8", what: error.to_string() }));
        let recovery = servers.has_sent_damage.into_inner().then_some(Recovery::BackupPastDamage);
        Some(Aftermath { machine, recovery })
    }
}

/// Two nodes behind one address.
struct Servers {
    intact: Engine,
    damaged: Engine,
    has_sent_damage: AtomicBool,
}

impl Service for Servers {
    fn serve<'r>(&'r self, request: &'r AnyRequest) -> Pending<'r, AnyReply> {
        Box::pin(async move {
            let reply = self.intact.serve(request).await?;
            if let AnyReply::Backup(right) = &reply
                && let Ok(AnyReply::Backup(part)) = self.damaged.serve(request).await
                && part.bytes.iter().zip(&right.bytes).any(|(one, other)| one != other)
                && !self.has_sent_damage.swap(true, Relaxed)
            {
                return Ok(AnyReply::Backup(part));
            }
            Ok(reply)
        })
    }
}
