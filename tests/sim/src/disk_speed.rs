//! How long the operations of a simulated disk take, in virtual time.

use std::{sync::Arc, time::Duration};

use evener_store::disk::{DiskImage, FaultyDisk, Scheduler};
use parking_lot::Mutex;
use tokio::{sync::mpsc, time::sleep};

use super::sim_rng::SimRng;

/// The speed of a machine's disk. Clones share it.
#[derive(Clone, Default)]
pub struct DiskSpeed(Arc<Mutex<Delays>>);

#[derive(Default)]
struct Delays {
    factor: Option<u64>,
    sync: Duration,
}

impl DiskSpeed {
    /// Creates an empty disk with this speed.
    #[must_use]
    pub fn empty_disk(&self, rng: SimRng) -> FaultyDisk {
        let disk = FaultyDisk::new(DiskImage::default(), self.scheduler(rng));
        disk.set_sync_scheduler(self.sync_scheduler());
        disk
    }

    /// Makes every operation take longer by this factor.
    pub fn slow_down(&self, factor: u64) {
        self.0.lock().factor = Some(factor);
    }

    /// Adds this time to every sync.
    pub fn delay_syncs(&self, delay: Duration) {
        self.0.lock().sync = delay;
    }

    /// Restores the normal speed.
    pub fn reset(&self) {
        *self.0.lock() = Delays::default();
    }

    /// Creates a scheduler that runs the jobs of a disk one after the other.
    fn scheduler(&self, mut rng: SimRng) -> Scheduler {
        let (sender, mut jobs) = mpsc::unbounded_channel::<Box<dyn FnOnce() + Send>>();
        let delays = self.0.clone();
        tokio::spawn(async move {
            while let Some(job) = jobs.recv().await {
                // Most jobs are fast. The clock of tokio has a resolution of a millisecond.
                let takes = rng.pick(&[0, 0, 1, 1, 2]) * delays.lock().factor.unwrap_or(1);
                sleep(Duration::from_millis(takes)).await;
                job();
            }
        });
        Arc::new(move |job| drop(sender.send(job)))
    }

    fn sync_scheduler(&self) -> Scheduler {
        let delays = self.0.clone();
        Arc::new(move |sync| {
            let delay = delays.lock().sync;
            if delay.is_zero() {
                return sync();
            }
            tokio::spawn(async move {
                sleep(delay).await;
                sync();
            });
        })
    }
}
