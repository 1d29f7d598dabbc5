//! Detects a data directory that was replaced by an older copy, before its node votes (P8).
//!
//! Each heartbeat says how many entries its sender has both synced and seen committed, and the term
//! of its vote. Neither ever decreases, whatever leaders follow, and each member remembers the most that it was told.
//! So a node asks every member once after its start, and reports nothing to a member before that has answered. How many
//! answers it needs to vote is the rule of [`evener_core::membership::election::guard`]. If no member has been running
//! since the copy was made, only a leader can detect the loss, see `raft::acknowledged`.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;
use evener_core::{
    common::{Incarnation, NodeId},
    membership::election::guard::Held,
};
use evener_store::{Disk, Journal, metadata::rejoin::Rejoin};
use futures::future::join_all;
use tokio::time::timeout;

use crate::{
    blocking,
    cluster::Cluster,
    config::Config,
    net::{
        handshake::{PeerIdentity, Purpose},
        message::Kind,
    },
    peers::{
        founding::ADDRESS_BYTES_MAX,
        member_links::Links,
        peer_report::{PeerReport, Responder},
    },
    raft::{Role, vote_of},
    unique_id::{IdPurpose, unique_id},
};

/// How long a start waits for the answers of the other members. A node that runs goes on asking.
const ANSWER_WAIT: Duration = Duration::from_millis(500);

/// The reason to stop for a node that has lost acknowledged entries.
pub(crate) const LOST_ENTRIES: &str = "this node has lost entries that it had acknowledged: its data directory is an \
    older copy, or another process runs with a copy of it. If you have the newest directory, start the node with that, \
    without the file `rejoin`. Otherwise start it with this directory, and it joins again as a new member. That needs \
    a majority of the other nodes; if there is none, run `evener restore` on the directory of the node that has the \
    entries";

/// Returns what a journal holds.
pub(crate) fn held_in(journal: &Journal) -> Held {
    Held { entries: journal.last().map_or(0, |(last, _)| last.next().0), term: vote_of(journal).0 }
}

/// Answers a member that asks what it has reported. The question has the member's address once that takes part.
pub(crate) fn answer(node: &Cluster, from: &PeerIdentity, question: &[u8]) -> Bytes {
    if let (Some(member), Purpose::Peer, Ok(address)) = (from.node(), from.purpose, str::from_utf8(question))
        && (1..=ADDRESS_BYTES_MAX).contains(&address.len())
        && !node.links.has_address(member)
    {
        node.links.set_reported_address(member, address);
    }
    let incarnation = from.identity.incarnation;
    let member = node.state().members.values().find(|member| member.incarnation == incarnation).map(|it| it.node);
    let Held { entries, term } = member.map(|member| node.heartbeats.held_by(member)).unwrap_or_default();
    let responder = Responder {
        cluster: node.id(),
        node: node.me(),
        askers_term: term,
        election_status: node.consensus.election_status(),
    };
    PeerReport { entries, responder }.encode()
}

/// Asks the nodes at these addresses, before this one takes part. Returns the answers that arrive in time.
pub(crate) async fn ask_all(links: &Links, peers: &BTreeSet<String>) -> Vec<PeerReport> {
    let ask = async |at: &String| {
        let answer = timeout(ANSWER_WAIT, links.inquire(at, Kind::ENTRIES, Bytes::new(), ANSWER_WAIT)).await;
        PeerReport::decode(&answer.ok()?.ok()?)
    };
    join_all(peers.iter().map(ask)).await.into_iter().flatten().collect()
}

/// Asks a member, once this node takes part.
pub(crate) async fn ask(node: &Cluster, member: NodeId) -> Option<PeerReport> {
    let answer =
        node.links.request(member, Kind::ENTRIES, node.peer.clone().into(), node.config.raft.election_max).await;
    PeerReport::decode(&answer.ok()?)
}

/// Stops a node that leads alone if a member that it has never admitted contacts it: its directory was copied before
/// that member joined. No other check finds this, since such a node knows nobody to ask.
pub(crate) async fn check_asker(node: &Cluster, from: &PeerIdentity) {
    // Before the state is read: once an entry of its own term is applied, a leader knows every number.
    let applied = node.applied_state.view.last().unwrap_or_default().0;
    if from.node() <= Some(node.state().issued.node) {
        return;
    }
    let status = node.consensus.status();
    if status.role == Role::Leader && status.voters == [node.me()] && status.term == applied {
        stop_to_rejoin(node).await;
    }
}

/// Marks the directory, so that its next start joins as a new member, and stops the node.
pub(crate) async fn stop_to_rejoin(node: &Cluster) {
    // Handlers must not wait for the disk to stop.
    node.session.send_replace(None);
    let mut peers = node.other_peers();
    peers.extend(node.consensus.status().raft_members.into_values().map(|member| member.peer));
    mark_to_rejoin(&node.config, node.disk.clone(), peers).await;
    node.fail(LOST_ENTRIES.into());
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
