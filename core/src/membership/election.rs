//! The rules that Evener adds to Raft's elections: when a node that has started may vote ([`guard`]), and which voter
//! succeeds a leader that is gone ([`succession`]). Both decide on the [`ElectionStatus`]es that members tell each
//! other.

pub mod guard;
pub mod succession;

use alloc::{collections::BTreeSet, vec::Vec};

use serde::{Deserialize, Serialize};

use crate::common::{LogIndex, NodeId, Term};

/// The last entry of a log; `None` for an empty log. Of two logs, the one with the greater end is more up to date.
pub type LogEnd = Option<(Term, LogIndex)>;

/// What a member has that matters in an election.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ElectionStatus {
    /// The end of its log.
    pub end: LogEnd,
    /// The last entry that it knows to be committed. It may have lost that entry.
    pub committed: Option<LogIndex>,
    /// Its term, and the candidate that it has voted for in that term.
    pub vote: (Term, NodeId),
    /// The voters according to its log: one set, or two while the membership changes.
    pub quorums: Vec<BTreeSet<NodeId>>,
    /// Whether it has cut off the end of its log, and has not been caught up since.
    pub has_lost_tail: bool,
    /// Whether its [guard](guard::VoteGuard) lets it campaign.
    pub may_campaign: bool,
}

impl ElectionStatus {
    /// Returns whether this member, whose id is `me`, would win an election alone although it may not campaign.
    #[must_use]
    pub fn must_not_elect_itself(&self, me: NodeId) -> bool {
        !self.may_campaign && is_quorum(&self.quorums, |voter| voter == me)
    }

    /// Returns whether a node is a voter according to this member's log.
    #[must_use]
    pub fn has_voter(&self, node: NodeId) -> bool {
        self.quorums.iter().any(|voters| voters.contains(&node))
    }
}

/// Returns whether more than half of each set of voters agrees.
pub fn is_quorum(quorums: &[BTreeSet<NodeId>], agrees: impl Fn(NodeId) -> bool) -> bool {
    quorums.iter().all(|voters| voters.iter().filter(|voter| agrees(**voter)).count() * 2 > voters.len())
}

#[cfg(test)]
fn status(voters: u64, term: u64, index: u64) -> ElectionStatus {
    ElectionStatus {
        end: Some((Term(term), LogIndex(index))),
        committed: None,
        vote: (Term(term), NodeId(1)),
        quorums: alloc::vec![(1..=voters).map(NodeId).collect()],
        has_lost_tail: false,
        may_campaign: true,
    }
}
