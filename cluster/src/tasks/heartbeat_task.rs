//! Requests the [`Heartbeat`] of every other member several times a second.

use std::{collections::BTreeSet, sync::Arc};

use evener_core::common::{NodeId, Term};
use parking_lot::Mutex;
use tokio::time::sleep_until;

use crate::{
    catch_up::{divergence, rollback},
    cluster::Cluster,
    liveness::{heartbeat::Heartbeat, isolation::Promise},
    net::message::Kind,
};

/// Requests heartbeats from all members, one request at a time to each, until the node stops.
pub(crate) async fn run(node: Cluster) {
    let asking = Arc::new(Mutex::new(BTreeSet::new()));
    loop {
        let members: BTreeSet<NodeId> = node.state().members.keys().copied().collect();
        node.heartbeats.retain(&members);
        node.isolation.lock().retain(&members);
        // Also without an answer: the voters may have changed.
        node.confirm_contact();
        for member in members.into_iter().filter(|member| *member != node.me()) {
            if !asking.lock().insert(member) {
                continue;
            }
            let (node, asking, stop) = (node.clone(), asking.clone(), node.stop.clone());
            tokio::spawn(async move {
                let _ = stop.run_until_cancelled(ask(&node, member)).await;
                asking.lock().remove(&member);
            });
        }
        sleep_until(node.next_tick(node.config.raft.heartbeat)).await;
    }
}

async fn ask(node: &Cluster, member: NodeId) {
    let (sent, wall, within) = (node.now(), node.wall.wall(), node.config.raft.election_max);
    let promise = node.isolation.lock().promise().map(Promise::encode).unwrap_or_default();
    let answer = node.links.request_if_open(member, Kind::HEARTBEAT, promise, within).await;
    if let Some(heartbeat) = answer.and_then(|answer| Heartbeat::decode(&answer)) {
        node.isolation.lock().on_answer(member, sent, &heartbeat.silent, node.now().steady);
        let replica = heartbeat.replica;
        node.heartbeats.record(member, heartbeat, sent.steady, wall);
        node.confirm_contact();
        divergence::compare(node, member, &replica);
        // It has not asked this node yet. If it was down when this node joined, it needs the address to do so.
        if replica.term == Term(0) && node.leadership.borrow().no_decision.is_some() {
            rollback::ask(node, member).await;
        }
        if replica.has_lost_tail && node.consensus.has_lost_entries(member) {
            tracing::warn!("a crash destroyed the end of the log of {}; sending it again", node.name_of(member));
            node.consensus.allow_revert(member).await;
        }
    }
}
