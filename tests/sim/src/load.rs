//! The pace of the clients. Appends take most of a run's CPU time, and matter most while a fault begins or ends, so the
//! load is light except for bursts at those moments.

use std::time::Duration;

use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::sim_rng::SimRng;

/// The factor by which the pauses of clients are longer between bursts.
const LIGHT_FACTOR: u32 = 40;
/// The time for which a short burst precedes a change, and for which it outlasts it.
const MARGIN: Duration = Duration::from_millis(60);

/// The number of bursts in progress. Clones share it.
#[derive(Clone, Default)]
pub struct Load(watch::Sender<u32>);

/// Full load, until it is dropped.
#[must_use]
pub struct Burst(Load);

impl Load {
    /// Begins a burst.
    pub fn burst(&self) -> Burst {
        self.0.send_modify(|bursts| *bursts += 1);
        Burst(self.clone())
    }

    /// Begins a short burst, and returns in the middle of it, while requests are in flight.
    pub async fn surge(&self) {
        let burst = self.burst();
        tokio::spawn(async move {
            sleep(MARGIN * 2).await;
            drop(burst);
        });
        sleep(MARGIN).await;
    }

    /// Waits for about this time, and returns in the middle of a short burst.
    pub async fn surge_after(&self, time: Duration) {
        sleep(time.saturating_sub(MARGIN)).await;
        self.surge().await;
    }

    /// Waits before a client's next request: up to `pause_max` during a burst, and otherwise much longer.
    pub async fn pause(&self, rng: &mut SimRng, pause_max: Duration) {
        let pause = rng.time(Duration::from_millis(1), pause_max);
        let _ = timeout(pause * LIGHT_FACTOR, self.0.subscribe().wait_for(|bursts| *bursts > 0)).await;
        sleep(pause).await;
    }
}

impl Drop for Burst {
    fn drop(&mut self) {
        self.0.0.send_modify(|bursts| *bursts -= 1);
    }
}
