//! The handlers of one node fail until a segment moves away, and the node is barred from it for a while. The balancer
//! may move segments when the bar ends, so the cluster is not idle before that.

use super::{FaultInjector, voters::Voters};
use crate::sim_cluster::until;

impl FaultInjector {
    pub(super) async fn barred_owner(&mut self, voters: &Voters) -> Option<()> {
        let node = self.rng.pick(&voters.all()).process()?.cluster;
        let failing = &self.cluster.handler_context.failing;
        *failing.lock() = Some(node.me());
        until(|| {
            let now = node.log_time();
            node.state().balance_view(now).next_bar_end().is_some()
        })
        .await;
        failing.lock().take().map(drop)
    }
}
