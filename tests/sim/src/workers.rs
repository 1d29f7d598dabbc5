//! Two workers of a remote processor. Each is connected to one node at a time, as behind a load balancer, and moves to
//! another at random. The segments must follow them, and every event must be handled.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use evener_core::{
    command::Change,
    id::{ContextId, Position},
    processor::{Definition, Handler},
};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::{client::RunContext, handlers, operators, sim_cluster::SimCluster, sim_rng::SimRng};
use crate::oracle::Violation;

const PROCESSOR: &str = "remote";

/// The positions that the workers have handled.
#[derive(Clone, Default)]
pub(super) struct Workers(Arc<Mutex<BTreeSet<Position>>>);

impl Workers {
    /// Creates the processor, and starts its workers.
    pub(super) async fn start(self, run: RunContext, seed: u64) {
        let mut rng = SimRng::new(seed).derive("workers");
        let definition = Definition { handler: Handler::Remote, ..handlers::definition(PROCESSOR) };
        operators::propose(&run, &mut rng, Change::Create(Box::new(definition)), u64::MAX).await;
        for name in ["first", "second"] {
            tokio::spawn(self.clone().work(run.clone(), rng.derive(name)));
        }
    }

    async fn work(self, run: RunContext, mut rng: SimRng) {
        loop {
            sleep(Duration::from_millis(100)).await;
            let Some(process) = rng.pick(&run.machines).process() else { continue };
            let (time, mut stopped) = (rng.time(Duration::ZERO, Duration::from_secs(6)), process.cluster.stopped());
            tokio::select! {
                () = process.settings.remote.work(PROCESSOR, |it| self.0.lock().extend([it.stored.position])) => {}
                () = process.killed.cancelled() => {}
                _ = stopped.wait_for(Option::is_some) => {}
                // After the faults it stays.
                Some(()) = run.stop.run_until_cancelled(sleep(time)) => {}
            }
        }
    }

    /// Checks P5 in a cluster that has settled.
    pub(super) fn check(&self, cluster: &SimCluster) -> Option<Violation> {
        let head = cluster.members().first()?.1.cluster.events().head(ContextId::DEFAULT);
        let missing = (0..head.0).find(|position| !self.0.lock().contains(&Position(*position)))?;
        Some(Violation { promise: "P5", what: format!("no worker has handled the event at position {missing}") })
    }
}
