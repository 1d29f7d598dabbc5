//! Detects a data directory that was replaced by an older copy, before its node votes (P8).
//!
//! Each [heartbeat](crate::heartbeat) says how many entries its sender has both synced and seen committed. A log never
//! gets shorter than that, whatever leaders follow. So a starting node asks the other members what it last reported. If
//! none of them has been running since then, only a leader can detect the loss, see `raft::acknowledged`.

use std::{collections::BTreeSet, pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use evener_core::id::Incarnation;
use evener_store::{Disk, rejoin::Rejoin};
use futures::{StreamExt, stream::FuturesUnordered};
use tokio::time::timeout;

use crate::{
    blocking,
    cluster::Cluster,
    config::Config,
    handshake::PeerIdentity,
    links::Links,
    message::Kind,
    unique_id::{IdPurpose, unique_id},
};

/// How long a start waits for the answers of the other members.
const ANSWER_WAIT: Duration = Duration::from_millis(500);

/// The reason to stop for a node that has lost acknowledged entries.
pub(crate) const LOST_ENTRIES: &str = "it has lost entries that it had acknowledged: its data directory is an older \
                                       copy, or another process runs with a copy of it; start it with the newest \
                                       directory, without the file `rejoin`; or with this one, so that it joins again \
                                       as a new member";

/// Returns how many entries the asking member last reported to hold, as a little-endian `u64`; 0 if that is not known.
pub(crate) fn answer(node: &Cluster, from: &PeerIdentity) -> Bytes {
    let incarnation = from.identity.incarnation;
    let member = node.state().members.values().find(|member| member.incarnation == incarnation).map(|it| it.node);
    Bytes::copy_from_slice(&member.map_or(0, |member| node.heartbeats.entries_of(member)).to_le_bytes())
}

/// Returns whether one of these members knows that this node had more than so many entries.
pub(crate) async fn is_rolled_back(links: &Links, peers: &BTreeSet<String>, entries: u64) -> bool {
    let ask = async |at: &String| {
        let answer = links.inquire(at, Kind::ENTRIES, Bytes::new(), ANSWER_WAIT).await.ok()?;
        Some(u64::from_le_bytes(*answer.first_chunk()?))
    };
    let answers: FuturesUnordered<_> = peers.iter().map(ask).collect();
    let is_lost = pin!(answers.any(|reported| std::future::ready(reported > Some(entries))));
    timeout(ANSWER_WAIT, is_lost).await.unwrap_or(false)
}

/// Marks the directory, so that its next start joins as a new member.
pub(crate) async fn mark_to_rejoin(config: &Config, disk: Arc<dyn Disk>, peers: BTreeSet<String>) {
    // The first incarnation of this process may be the present one.
    let incarnation = Incarnation(unique_id(config.random_id, IdPurpose::Incarnation, 1));
    let rejoin = Rejoin { incarnation, peers: peers.into_iter().collect() };
    if let Ok(Err(error)) = blocking::start(move || rejoin.write(&*disk)).await {
        tracing::warn!(%error, "failed to mark the data directory; start the node with an empty one");
    }
}
