//! Compares this node's wall clock with those of the other voters, and transfers leadership while it is off.

use std::time::Duration;

use evener_core::membership::clocks;
use tokio::time::{Instant, sleep_until};

use crate::cluster::{Cluster, time::OFFSET_HEARTBEATS};

/// Runs the comparison until the node stops.
pub(crate) async fn watch(node: Cluster) {
    let (mut transferred, mut renews_since) = (None::<Instant>, None);
    loop {
        compare(&node);
        let off = node.ahead.lock().is_some_and(clocks::is_off);
        let may_transfer = transferred.is_none_or(|at| at.elapsed() >= node.config.raft.election_max);
        // A session outlasts one slow election, but not two without a renewal between them.
        renews_since = node.leases.lock().is_counting().then(|| renews_since.unwrap_or_else(Instant::now));
        let has_renewed = renews_since.is_some_and(|since| since.elapsed() >= node.config.lease / 10);
        if off && may_transfer && has_renewed && node.leads() && transfer_away(&node).await {
            transferred = Some(Instant::now());
        }
        sleep_until(node.next_tick(node.config.raft.heartbeat / 2)).await;
    }
}

/// Measures by how much this node's clock is off, and logs when it becomes wrong or correct.
fn compare(node: &Cluster) {
    let voters = node.consensus.status().voters;
    let others: Vec<_> = voters.iter().copied().filter(|voter| *voter != node.me()).collect();
    let offsets = node.clock_offsets(&others);
    let ahead = clocks::ahead(&offsets, voters.len());
    let agree = !offsets.is_empty() && !offsets.iter().any(|offset| clocks::is_off(*offset));
    // There is no other voter, or all that answer agree with this node's clock.
    if let Some(ahead) = ahead.or(((others.is_empty() && !voters.is_empty()) || agree).then_some(0)) {
        node.clock.set_ahead(ahead);
    } else if let Some(earliest) = offsets.iter().min() {
        node.clock.prefer_earlier(*earliest);
    }
    let before = std::mem::replace(&mut *node.ahead.lock(), ahead);
    match (before.filter(|ahead| clocks::is_off(*ahead)), ahead.filter(|ahead| clocks::is_off(*ahead))) {
        (None, Some(ahead)) => {
            let (by, side) =
                (Duration::from_millis(ahead.unsigned_abs()), if ahead > 0 { "ahead of" } else { "behind" });
            tracing::warn!(
                "the clock of this node is {by:?} {side} the majority's; this node is not the leader and uses the \
                 majority's time until the clock is corrected"
            );
        }
        (Some(_), None) if ahead.is_some() => tracing::info!("the clock of this node agrees with the majority's again"),
        _ => {}
    }
}

/// Transfers leadership to a voter with a correct clock and free space. Returns whether there is one.
async fn transfer_away(node: &Cluster) -> bool {
    let Some(ahead) = *node.ahead.lock() else { return false };
    let lately = Instant::now().checked_sub(node.config.raft.heartbeat * OFFSET_HEARTBEATS);
    let offsets =
        lately.map(|lately| node.heartbeats.offsets(&node.consensus.status().voters, lately)).unwrap_or_default();
    // A voter's offset to the majority is its offset to this node plus this node's offset to the majority.
    let right = |voter| offsets.get(&voter).is_some_and(|offset| !clocks::is_off(offset.saturating_add(ahead)));
    let Some(successor) = node.successor(|voter| right(voter) && node.has_room(voter)) else { return false };
    tracing::info!("the clock of this node is off; transferring leadership to {}", node.name_of(successor));
    node.consensus.transfer(successor).await;
    true
}
