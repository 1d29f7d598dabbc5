//! Measures the free space on this node's disk, decides whether appends are accepted, and transfers leadership to a
//! node with free space, or away from a disk that does not keep up.

use std::{sync::atomic::Ordering::Relaxed, time::Duration};

use evener_core::common::{LogIndex, NodeId};
use tokio::time::{Instant, sleep_until};

use crate::{
    cluster::Cluster,
    liveness::disk_reserve::{DiskStatus, RETRY_AFTER, blocking},
    propose::proposer::UNSYNCED_BYTES_MAX,
};

/// How often the free space is measured.
const MEASURE_EVERY: Duration = Duration::from_millis(250);
/// How long after its last answer a voter is still known to have space.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a leader may have so much of the log in memory, because its disk does not write it, before another node
/// leads.
const SLOW_FOR: Duration = Duration::from_secs(2);

/// Measures until the node stops, and logs when appends start to be refused and when they are accepted again.
pub(crate) async fn run(node: Cluster) {
    let (mut transferred, mut slow_since) = (None::<Instant>, None);
    let mut synced = (None, Instant::now());
    loop {
        measure(&node);
        note_stall(&node, &mut synced);
        let is_slow = node.leads() && node.journal.unsynced_bytes() > UNSYNCED_BYTES_MAX / 2;
        slow_since = slow_since.filter(|_| is_slow).or_else(|| is_slow.then(Instant::now));
        let with_space = successor(&node).map(|to| (to, "the disk reserve is reached"));
        let faster = || {
            let _ = slow_since.filter(|since| since.elapsed() >= SLOW_FOR)?;
            let (_, unresponsive) = node.heartbeats.low_disks(ANSWER_TIMEOUT);
            let to =
                node.successor(|voter| voter != node.me() && node.has_room(voter) && !unresponsive.contains(&voter))?;
            Some((to, "the disk of this node cannot keep up with the log"))
        };
        if let Some((to, why)) = with_space.or_else(faster)
            && transferred.is_none_or(|last| last.elapsed() >= RETRY_AFTER)
        {
            transferred = Some(Instant::now());
            tracing::warn!(to = node.name_of(to), "{why}; transferring leadership to another node");
            if let Err(error) = node.transfer(to).await {
                tracing::warn!(%error, "failed to transfer leadership to another node");
            }
        }
        sleep_until(node.next_tick(MEASURE_EVERY)).await;
    }
}

/// Makes a follower give up its session once its disk has written nothing for a lease, as when it is full. Otherwise
/// its segments, and with them retention and erasures, would wait for it.
fn note_stall(node: &Cluster, synced: &mut (Option<LogIndex>, Instant)) {
    let durable = node.journal.durable();
    if durable != synced.0 || node.journal.unsynced_bytes() == 0 {
        *synced = (durable, Instant::now());
    }
    let is_stalled = synced.1.elapsed() >= node.config.lease && !node.leads();
    if !node.storage.is_stalled.swap(is_stalled, Relaxed) && is_stalled {
        tracing::warn!("the disk does not write the log; this node has no session until it does");
    }
}

/// Returns the voter that should become the leader instead of this node, whose disk is low.
fn successor(node: &Cluster) -> Option<NodeId> {
    if !node.disk_status.borrow().low || !node.leads() {
        return None;
    }
    let (low, unresponsive) = node.heartbeats.low_disks(ANSWER_TIMEOUT);
    let raft_status = node.consensus.status();
    let has_room = |voter: NodeId| voter != node.me() && !low.contains(&voter) && !unresponsive.contains(&voter);
    let with_room = raft_status.voters.iter().filter(|voter| has_room(**voter)).count();
    (with_room * 2 > raft_status.voters.len()).then(|| node.successor(has_room)).flatten()
}

fn measure(node: &Cluster) {
    let before = *node.disk_status.borrow();
    let log = node.journal.log_bytes().saturating_sub(node.storage.saved_bytes());
    let room = match node.journal.space() {
        Ok(space) => DiskStatus { log, ..before }.measured(space, node.config.disk_reserve, node.journal.chunk_bytes()),
        Err(error) => {
            tracing::debug!(%error, "failed to measure the free space of the disk");
            before
        }
    };
    node.disk_status.send_replace(room);
    let (free, reserve) = (room.free, room.reserve);
    match (before.low, room.low) {
        (false, true) => tracing::warn!(free, reserve, "the disk reserve of this node is reached; free some space"),
        (true, false) => tracing::info!(free, reserve, "this node has more free space than its disk reserve again"),
        _ => {}
    }
    let (mut low, unresponsive) = node.heartbeats.low_disks(ANSWER_TIMEOUT);
    if room.low {
        low.insert(node.me());
    }
    let blocking = blocking(node.me(), &node.consensus.status(), &low, &unresponsive);
    if *node.blocking_disks.borrow() == blocking {
        return;
    }
    let refused = node.blocking_disks.send_replace(blocking.clone());
    match (refused.is_empty(), blocking.is_empty()) {
        (true, false) => tracing::warn!(nodes = ?node.names_of(&blocking), "appends are refused: disk reserve reached"),
        (false, true) => tracing::info!("appends are accepted again: the disks have enough free space"),
        _ => {}
    }
}
