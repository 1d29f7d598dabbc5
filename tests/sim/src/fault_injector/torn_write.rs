//! A power cut garbles sectors of a write in flight, which rewrites a block with acknowledged entries. A minority lags,
//! all nodes lose power, and the nodes that still have those entries return last: until then, the lagging voters and
//! the torn one are a majority that must not elect a leader.

use std::time::Duration;

use evener_cluster::Role;
use evener_store::metadata::lost_tail::LostTail;
use tokio::time::timeout;

use super::{FaultInjector, aftermath::Aftermath, voters::Voters};
use crate::{backups::disk_of, fault_kind::Recovery, machine::DataLoss, sim_cluster::poll};

/// The time added to each sync of the node, so that a write is in flight for long enough to be hit.
const SYNC_DELAY: Duration = Duration::from_millis(3);
/// How long the power cut waits for a write.
const WRITE_WAIT: Duration = Duration::from_secs(1);
/// The power cuts among which one is sought that garbles only a footer.
const SEEDS_MAX: u64 = 64;

impl FaultInjector {
    /// Garbles only a footer, which even a single node rebuilds.
    pub(super) async fn torn_footer(&mut self, voters: &Voters) -> Option<Aftermath> {
        let (machine, node) = (voters.leader.clone(), voters.leader.process()?.cluster);
        machine.disk_speed.delay_syncs(SYNC_DELAY);
        let garbles_footer = |seed: &u64| {
            let (image, sectors) = machine.disk().image().crash_garbling(*seed);
            // The last frames may be in flight too. They begin before the chunk is full, and the footer after that.
            sectors.iter().all(|it| !it.had_synced_bytes)
                && self.cluster.damage_on(&disk_of(image)).is_some_and(|it| it.offset >= node.chunk_bytes())
        };
        let is_sealing = || node.chunks().iter().any(|it| it.hash.is_none() && it.bytes >= node.chunk_bytes());
        let find = || {
            (is_sealing() && machine.disk().has_chunk_write_in_flight()).then(|| (1..SEEDS_MAX).find(garbles_footer))?
        };
        let seed = timeout(10 * WRITE_WAIT, poll(SYNC_DELAY, find)).await;
        machine.disk_speed.reset();
        let seed = seed.ok()?;
        machine.power_off(|disk, _| disk.crash_garbling(seed).0);
        self.start_damaged(&machine).await;
        Some(Aftermath { machine, recovery: Some(Recovery::ChunkRepair) })
    }

    pub(super) async fn torn_write(&mut self, voters: &Voters) -> Option<Aftermath> {
        let (cluster, machine) = (self.cluster.clone(), self.rng.pick(&voters.all()));
        let mut first = voters.minority_without(&machine, &mut self.rng);
        cluster.partition(&first, &cluster.except(&first));
        machine.disk_speed.delay_syncs(SYNC_DELAY);
        self.pause(100, 600).await;
        let in_flight = || machine.disk().has_chunk_write_in_flight().then_some(());
        let _ = timeout(WRITE_WAIT, poll(Duration::from_millis(1), in_flight)).await;

        let synced = machine.disk().image().crash(0);
        let garbled = machine.cut_power_garbling();
        if !self.rng.once_in(4) {
            // No unsynced write of the watermark survives, so that it does not show the garbled entries as synced.
            machine.disk().corrupt(|image| image.revert("watermark", &synced));
        }
        machine.disk_speed.reset();
        machine.set_data_loss((!garbled.is_empty()).then_some(DataLoss::Damage));
        cluster.trace.record(format_args!("{} has garbled sectors: {garbled:?}", machine.name));
        for machine in &cluster.machines {
            machine.cut_power();
            // The machine boots again, without a process.
            cluster.disconnect(machine);
            machine.kill();
        }
        self.pause(100, 1_000).await;
        first.push(machine.clone());
        first.iter().for_each(|machine| cluster.start(machine));
        let is_torn = || LostTail::read(&machine.disk()).is_ok_and(|mark| mark.is_some());
        let has_leader =
            || first.iter().filter_map(|it| it.process()).any(|it| it.cluster.status().role == Role::Leader);
        let wait = self.rng.time(Duration::from_secs(3), Duration::from_secs(6));
        if timeout(wait, poll(Duration::from_millis(2), || (has_leader() && is_torn()).then_some(()))).await.is_ok() {
            self.report(
                "P1",
                format!("{} has voted without asking those that may have its lost entries", machine.name),
            );
        }
        cluster.except(&first).iter().for_each(|machine| cluster.start(machine));

        let recovery = garbled.iter().any(|sector| sector.had_synced_bytes).then_some(Recovery::TornTail);
        (!garbled.is_empty()).then_some(Aftermath { machine, recovery })
    }
}
