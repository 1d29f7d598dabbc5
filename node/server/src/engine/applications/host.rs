//! A gateway's view of its node: which node is the host, and what the host does about leadership.

use std::{sync::Arc, time::Duration};

use evener_core::{common::ContextId, membership::voters::may_lose, state::Goal};
use futures::{FutureExt, future::join_all};
use tokio::time::timeout;

use super::{choice::choose, orders, readers::record};
use crate::engine::{
    gateway::Gateway,
    local::{ANSWER_WAIT, Engine, WeakEngine},
};

/// How often a gateway checks which node is the host.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The node that applications must connect to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Host {
    /// This node.
    Here,
    /// Another node.
    Other {
        /// Its name.
        node: String,
        /// The address of its gateway.
        address: String,
    },
    /// There is none, or this node is cut off.
    Unknown,
}

/// A gateway's handle on its node. It does not keep the node alive.
#[derive(Clone)]
pub struct Applications(WeakEngine);

impl Engine {
    /// Returns the applications behind a gateway.
    pub fn applications(&self) -> Applications {
        Applications(self.downgrade())
    }

    /// Waits until the applications have moved to another node, or have finished their work.
    pub(crate) async fn drain_applications(&self) {
        if let Some((_, gateway)) = self.gateway().own.get() {
            gateway.drain().await;
        }
    }
}

impl Applications {
    /// Tells the members that this node has a gateway at this address.
    pub fn serve(&self, address: String, gateway: Arc<dyn Gateway>) {
        if let Some(engine) = self.0.upgrade()
            && engine.gateway().own.set((address, gateway)).is_ok()
        {
            tokio::spawn(orders::fetch(self.0.clone(), engine.cluster().awaited()));
            tokio::spawn(record(self.0.clone(), engine.gateway().added.clone()));
        }
    }

    /// Has a new processor recorded in the log without delay.
    pub fn on_new_processor(&self) {
        if let Some(engine) = self.0.upgrade() {
            engine.gateway().added.notify_one();
        }
    }

    /// Returns the host according to the applied state. Calls must not overlap.
    pub async fn host(&self) -> Host {
        match self.0.upgrade() {
            Some(engine) => choose(&engine).boxed().await.unwrap_or(Host::Unknown),
            None => Host::Unknown,
        }
    }

    /// Waits until this node has applied all that is committed; returns whether it has.
    pub async fn catch_up(&self) -> bool {
        let Some(engine) = self.0.upgrade() else { return false };
        matches!(timeout(ANSWER_WAIT, engine.cluster().barrier().boxed()).await, Ok(Ok(_)))
    }

    /// Returns whether another member answers now.
    pub async fn answers(&self, node: &str) -> bool {
        self.instances_of(node).await.is_some()
    }

    /// Returns how many instances are connected to another member, if it answers now.
    pub async fn instances_of(&self, node: &str) -> Option<usize> {
        let engine = self.0.upgrade()?;
        let node = engine.cluster().state().member(node)?.node;
        Some(engine.fresh_status(node).await?.details.gateway.instances)
    }

    /// Returns whether another member has a session, and is not draining.
    #[must_use]
    pub fn has_active_peers(&self) -> bool {
        let Some(engine) = self.0.upgrade() else { return false };
        engine.cluster().state().sessions.values().any(|it| it.node != engine.cluster().me() && !it.draining)
    }

    /// Waits until the host may have changed. Returns `false` once the node has stopped.
    pub async fn changed(&self) -> bool {
        tokio::time::sleep(POLL_INTERVAL).await;
        self.0.upgrade().is_some_and(|engine| engine.cluster().stopped().borrow().is_none())
    }

    /// Transfers leadership away, unless an operator has chosen this node or the cluster needs all its voters. An
    /// application never repeats an append, so its node must outlive the leader to tell it the outcome. Returns whether
    /// a transfer has begun.
    pub async fn avoid_leading(&self) -> bool {
        let Some(engine) = self.0.upgrade().filter(|it| it.cluster().leads()) else { return false };
        let (cluster, status) = (engine.cluster(), engine.cluster().status());
        let current = status.leadership.term.0;
        let is_due = cluster.with_state(|state, _| {
            let is_chosen = state.operations.iter().any(
                |it| matches!(it.goal, Some(Goal::Leads(node, term)) if node == status.node && term.0 + 1 >= current),
            );
            let active = status.voters.iter().filter(|it| state.sessions.get(it).is_some_and(|it| !it.draining));
            !is_chosen && may_lose(status.voters.len() as u64, active.count() as u64) > 0
        });
        let Some(successor) = cluster.successor(|_| is_due) else { return false };
        // The previous leader may have failed, and still have its session.
        let voters = status.voters.iter().filter(|it| **it != status.node).map(|it| engine.fresh_status(*it));
        let answering = 1 + join_all(voters).await.into_iter().flatten().count() as u64;
        if may_lose(status.voters.len() as u64, answering) == 0 {
            return false;
        }
        tracing::info!(%successor, "transferring leadership, because this node hosts applications");
        cluster.transfer(successor).await.is_ok()
    }

    /// Returns the applied head of a context.
    #[must_use]
    pub fn head(&self, context: ContextId) -> Option<u64> {
        Some(self.0.upgrade()?.cluster().events().head(context).0)
    }
}
