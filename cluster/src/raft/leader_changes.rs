//! Changes of the leader or of the group's membership, which are far rarer than appends.

use evener_core::common::{NodeId, Term};
use openraft::{async_runtime::watch::WatchReceiver, metrics::RaftServerMetrics, type_config::alias::WatchReceiverOf};
use tokio::sync::watch;

use super::types::Types;

type Metrics = RaftServerMetrics<Types>;

/// Notifies of them.
#[derive(Clone)]
pub(crate) struct LeaderChanges(watch::Receiver<Metrics>);

impl LeaderChanges {
    /// Follows openraft's metrics, which on a follower also change with each request of the leader.
    pub(super) fn of(mut all: WatchReceiverOf<Types, Metrics>) -> Self {
        let lasting = |metrics: &Metrics| Metrics { last_leader_contact: None, ..metrics.clone() };
        let (sender, receiver) = watch::channel(lasting(&all.borrow_and_update()));
        tokio::spawn(async move {
            while all.changed().await.is_ok() {
                let now = lasting(&all.borrow_and_update());
                sender.send_if_modified(|known| std::mem::replace(known, now) != *known);
            }
        });
        Self(receiver)
    }

    /// Returns the current term and leader, and marks them as seen.
    pub(crate) fn current(&mut self) -> (Term, Option<NodeId>) {
        let metrics = self.0.borrow_and_update();
        (Term(metrics.vote.leader_id.term), metrics.current_leader.map(NodeId))
    }

    /// Waits for a change. Returns false if there will be none.
    pub(crate) async fn changed(&mut self) -> bool {
        self.0.changed().await.is_ok()
    }
}
