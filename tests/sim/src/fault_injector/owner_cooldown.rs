//! The handlers of one node fail until a segment moves away, and the node gets a cooldown for it. The balancer
//! may move segments when the cooldown ends, so the cluster is not idle before that.

use std::time::Duration;

use tokio::time::timeout;

use super::{FaultInjector, voters::Voters};
use crate::sim_cluster::until;

/// A node that owns no segment of the failing processor never gets a cooldown.
const COOLDOWN_WAIT: Duration = Duration::from_secs(15);

impl FaultInjector {
    pub(super) async fn owner_cooldown(&mut self, voters: &Voters) -> Option<()> {
        let node = self.rng.pick(&voters.all()).process()?.cluster;
        let failing = &self.cluster.handler_context.failing;
        *failing.lock() = Some(node.me());
        let has_cooldown = until(|| {
            let now = node.log_time();
            node.state().balance_view(now).next_cooldown_end().is_some()
        });
        let cooldown = timeout(COOLDOWN_WAIT, has_cooldown).await;
        failing.lock().take().and(cooldown.ok())
    }
}
