//! A disk without free space.

use std::time::Duration;

use tokio::{sync::OwnedMutexGuard, time::sleep};

use super::{FaultInjector, voters::Voters};
use crate::machine::DataLoss;

impl FaultInjector {
    /// Fills the disk of a voter, often until it has lost its session. Other faults continue meanwhile.
    pub(super) fn full_disk(&mut self, voters: &Voters, exclusive: OwnedMutexGuard<()>) -> Option<()> {
        let (machine, trace) = (self.rng.pick(&voters.all()), self.cluster.trace.clone());
        let duration = self.rng.time(self.cluster.config.lease, self.cluster.config.lease * 3);
        let node = machine.process()?.cluster.me();
        self.cluster.handler_context.history.lock().full_disks.push((node, trace.now()..trace.now() + duration));
        trace.record(format_args!("the disk of {} is full for {duration:?}", machine.name));
        machine.disk().set_capacity(Some(0));
        // A process cannot start without space.
        machine.set_data_loss(Some(DataLoss::Damage));
        tokio::spawn(async move {
            sleep(duration).await;
            machine.disk().set_capacity(None);
            sleep(Duration::from_secs(1)).await;
            machine.set_data_loss(None);
            drop(exclusive);
        });
        Some(())
    }
}
