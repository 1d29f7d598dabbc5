//! The status of one node's Raft, as plain values.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use evener_core::common::{LogIndex, NodeId, Term};
use openraft::{Instant, ServerState, errors::Fatal};

use super::types::{Membership, RaftMember, Types};

/// A node's role in the group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// The leader: all writes pass through it.
    Leader,
    /// A voter.
    #[default]
    Follower,
    /// A candidate: it requests votes.
    Candidate,
    /// A learner: it follows the log without a vote.
    Learner,
    /// Stopped.
    Stopped,
}

/// The status of a node's Raft.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RaftStatus {
    /// Its role.
    pub role: Role,
    /// Its current term.
    pub term: Term,
    /// The leader, as far as it knows.
    pub leader: Option<NodeId>,
    /// The last index of its log.
    pub last: Option<LogIndex>,
    /// The last index that it knows to be committed.
    pub committed: Option<LogIndex>,
    /// The last index that the leader has reported as committed: this node may not have it yet.
    pub reported: Option<LogIndex>,
    /// The last index applied here.
    pub applied: Option<LogIndex>,
    /// The voters; while the membership changes, all of the old and the new voters.
    pub voters: Vec<NodeId>,
    /// The nodes that are voters whichever way a membership change ends.
    pub certain_voters: Vec<NodeId>,
    /// The voter sets, of each of which more than half must agree: one, or two while the membership changes.
    pub quorums: Vec<BTreeSet<NodeId>>,
    /// Whether the membership is being changed.
    pub joint: bool,
    /// All members of the group, voters and learners.
    pub raft_members: BTreeMap<NodeId, RaftMember>,
    /// On the leader: the last index up to which each other node's log is known to match.
    pub matched: BTreeMap<NodeId, Option<LogIndex>>,
    /// On the leader: the age of the last answered request of each other node; `None` for a node that has answered none
    /// yet.
    pub answer_ages: BTreeMap<NodeId, Duration>,
    /// On the leader: the time since a quorum last answered.
    pub quorum_age: Option<Duration>,
    /// The reason why it has stopped.
    pub stopped: Option<String>,
}

pub(super) fn raft_status(metrics: &openraft::RaftMetrics<Types>) -> RaftStatus {
    let index = |id: &Option<super::types::LogId>| id.as_ref().map(|id| LogIndex(id.index));
    let membership = metrics.membership_config.membership();
    let answer_ages = metrics.heartbeat.iter().flatten();
    RaftStatus {
        role: match metrics.state {
            ServerState::Leader => Role::Leader,
            ServerState::Follower => Role::Follower,
            ServerState::Candidate => Role::Candidate,
            ServerState::Learner => Role::Learner,
            ServerState::Shutdown => Role::Stopped,
        },
        term: Term(metrics.current_term),
        leader: metrics.current_leader.map(NodeId),
        last: metrics.last_log_index.map(LogIndex),
        committed: index(&metrics.local_committed),
        reported: index(&metrics.cluster_committed),
        applied: index(&metrics.last_applied),
        voters: membership.voter_ids().map(NodeId).collect(),
        certain_voters: certain_voters(membership.get_joint_config()),
        quorums: quorums(membership),
        joint: membership.get_joint_config().len() > 1,
        raft_members: membership.nodes().map(|(node, raft_member)| (NodeId(*node), raft_member.clone())).collect(),
        matched: metrics.replication.iter().flatten().map(|(node, matched)| (NodeId(*node), index(matched))).collect(),
        answer_ages: answer_ages.filter_map(|(node, at)| Some((NodeId(*node), at.as_ref()?.elapsed()))).collect(),
        quorum_age: metrics.last_quorum_acked.as_ref().map(|at| at.elapsed()),
        stopped: metrics.running_state.as_ref().err().map(describe),
    }
}

/// Returns the voter sets of a membership.
pub(super) fn quorums(membership: &Membership) -> Vec<BTreeSet<NodeId>> {
    membership.get_joint_config().iter().map(|voters| voters.iter().copied().map(NodeId).collect()).collect()
}

/// Returns the nodes that are voters in all of these.
fn certain_voters(configs: &[BTreeSet<u64>]) -> Vec<NodeId> {
    let Some((first, others)) = configs.split_first() else { return Vec::new() };
    first.iter().filter(|node| others.iter().all(|config| config.contains(node))).copied().map(NodeId).collect()
}

/// Describes why a node's Raft has stopped.
pub(super) fn describe(fatal: &Fatal<Types>) -> String {
    match fatal {
        Fatal::Stopped => "a stop was requested".into(),
        Fatal::Panicked => "a fault in the consensus core; please report it".into(),
        Fatal::StorageError(error) => error.to_string(),
    }
}
