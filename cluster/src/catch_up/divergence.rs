//! Detects a replica whose committed entries differ from the cluster's, and takes it out of service (P2).
//!
//! That happens if a majority has lost entries, or if a log was continued with chunks of another history. Such a
//! replica may have the only copy of acknowledged events, so nothing repairs it. It is found when a chunk is copied
//! (`super::repair`), when a leader sends entries (`raft::contradiction`), at a start ([`find_splice`]), and otherwise
//! by the digests in heartbeats ([`compare`]).

use std::io;

use evener_core::{
    common::{LogIndex, NodeId},
    membership::log_match::diverged_by,
};
use evener_store::{FrameKind, Journal, state::checkpoint};

use crate::{cluster::Cluster, liveness::heartbeat::Replica};

/// Returns the reason to stop for a node that differs from `other` at an entry or before it.
pub(crate) fn describe(index: LogIndex, other: &str) -> String {
    format!(
        "its log has diverged from that of {other} at or before entry {index}, and nothing was overwritten. This \
         directory may have the only copy of acknowledged events, for example if the other nodes run on older copies \
         of theirs. Keep it, and read it with `evener restore DIR --data NEW`. To continue with the cluster's log, \
         start this node with an empty directory and --join"
    )
}

/// Compares this node's state with a member's. Stops the node if a majority of the voters differs from it.
pub(crate) fn compare(node: &Cluster, member: NodeId, theirs: &Replica) {
    if theirs.state_version != checkpoint::VERSION {
        return;
    }
    let Some((index, is_same)) = node.applied_state.view.digests().compare(theirs.digests) else { return };
    let mut differences = node.differences.lock();
    if is_same {
        // A member that replays its log agrees up to where it has diverged.
        return differences.retain(|other, since| *other != member || *since > index);
    }
    if differences.insert(member, index).is_none() {
        tracing::error!(%index, "this node and {} have applied different entries", node.name_of(member));
    }
    if let Some(index) = diverged_by(&node.consensus.status().quorums, &differences) {
        node.fail(describe(index, "a majority of the voters"));
    }
}

/// Returns the first entry of a chunk that does not continue the chunk before it. Terms only grow, and each begins with
/// a blank entry. Whatever precedes a restore, which begins a term with a membership, is the same on all members.
pub(crate) fn find_splice(journal: &Journal) -> io::Result<Option<LogIndex>> {
    let (Some((first, _)), Some((last, _))) = (journal.first(), journal.last()) else { return Ok(None) };
    let kind =
        |index: LogIndex| Ok::<_, io::Error>(journal.read(index, index.next(), 1)?.first().map(|frame| frame.kind));
    let terms = journal.last_of_terms(first, last);
    let changes = || terms.windows(2).rev().map(|pair| (pair[0].0.next(), pair[0].1 < pair[1].1));
    let chunks = journal.chunks();
    let starts_chunk = |index| chunks.binary_search_by_key(&index, |chunk| chunk.first).is_ok();
    for (index, grows) in changes().filter(|(index, _)| starts_chunk(*index)) {
        if grows && kind(index)? != Some(FrameKind::Commands) {
            continue;
        }
        for (later, _) in changes().take_while(|(later, _)| *later > index) {
            if kind(later)? == Some(FrameKind::Membership) {
                return Ok(None);
            }
        }
        return Ok(Some(index));
    }
    Ok(None)
}
