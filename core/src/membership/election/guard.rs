//! When a node that has started may vote or campaign (P1).
//!
//! Raft assumes that a node still has every entry that it acknowledged. A node that starts cannot be sure of that, so
//! its votes are guarded until a leader has caught it up:
//!
//! - Its directory may be an older copy, which only the other members can tell. It waits until a majority of the
//!   voters has answered, and during a grace period for the rest. A restart of a cluster thus needs only a majority.
//!   The only voter gives that period to the learners.
//! - It elects no log that is behind that of a voter which answers, or that ends before an entry which any member knows
//!   to be committed.
//! - If it has cut off the end of its log, an acknowledged entry may survive on just one other voter. It then elects
//!   only the most up-to-date log of all voters, or a log that a later leader has written.

use alloc::collections::{BTreeMap, BTreeSet};

use super::{ElectionStatus, LogEnd, is_quorum};
use crate::common::{LogIndex, NodeId, Term};

/// What a node has learned since its start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VoteGuard {
    me: NodeId,
    /// The latest term of which this node may have lost acknowledged entries.
    lost_term: Option<Term>,
    /// The last answer of each member, and of this node.
    answers: BTreeMap<NodeId, ElectionStatus>,
    /// The shortest log that each member has shown. It has all that the member held when this node started, unless the
    /// member has lost that too.
    ends: BTreeMap<NodeId, LogEnd>,
    /// The members that have not answered the last question.
    silent: BTreeSet<NodeId>,
    /// The members whose processes have exited, and with them what they knew about this node.
    exited: BTreeSet<NodeId>,
    /// The members according to this node's log, voters and learners.
    members: BTreeSet<NodeId>,
    is_grace_over: bool,
}

/// Why a node does not vote for a candidate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Objection {
    /// These members have not said whether this node's directory is an older copy.
    Unanswered(BTreeSet<NodeId>),
    /// This node has lost the end of its log, and these voters may have the only copy of it.
    Unheard(BTreeSet<NodeId>),
    /// This voter's log is more up to date than the candidate's.
    Behind(NodeId),
    /// The candidate lacks this entry, which this member knows to be committed.
    LacksCommitted(LogIndex, NodeId),
}

impl VoteGuard {
    /// Returns the guard of a node that has just started. If it has lost the end of its log, that may have had entries
    /// of any term up to that of its vote.
    #[must_use]
    pub fn new(me: NodeId, own: ElectionStatus, has_lost_tail: bool) -> Self {
        let lost_term = has_lost_tail.then_some(own.vote.0);
        let answers = BTreeMap::from([(me, own)]);
        let (ends, silent, exited, members) = Default::default();
        Self { me, lost_term, answers, ends, silent, exited, members, is_grace_over: false }
    }

    /// Records the answer of a member that has not found this node's directory to be an older copy.
    pub fn on_answer(&mut self, member: NodeId, status: ElectionStatus) {
        self.on_log(member, status.end);
        self.answers.insert(member, status);
        self.silent.remove(&member);
    }

    /// Records the members according to the log that this node has started with.
    pub fn on_members(&mut self, members: BTreeSet<NodeId>) {
        self.members = members;
    }

    /// Records that a member has not answered.
    pub fn on_silence(&mut self, member: NodeId) {
        self.silent.insert(member);
    }

    /// Records the end of a member's log, which a request for a vote shows too.
    pub fn on_log(&mut self, member: NodeId, end: LogEnd) {
        self.ends.entry(member).and_modify(|known| *known = end.min(*known)).or_insert(end);
    }

    /// Records which members are known to have exited, and whether the grace period is over.
    pub fn on_tick(&mut self, exited: BTreeSet<NodeId>, is_grace_over: bool) {
        (self.exited, self.is_grace_over) = (exited, is_grace_over);
    }

    /// Returns the members to ask: the other voters, and all that have answered or asked for a vote.
    #[must_use]
    pub fn members_to_ask(&self) -> BTreeSet<NodeId> {
        self.other_voters().into_iter().chain(self.ends.keys().copied()).filter(|member| *member != self.me).collect()
    }

    /// Returns the other voters, according to the most up-to-date log that is known.
    fn other_voters(&self) -> BTreeSet<NodeId> {
        self.newest().quorums.iter().flatten().copied().filter(|voter| *voter != self.me).collect()
    }

    /// Returns why this node must not vote for a candidate, which may be itself; `None` if Raft's rules decide.
    #[must_use]
    pub fn objection(&self, candidate: NodeId, end: LogEnd) -> Option<Objection> {
        let objection = self.unanswered(candidate).or_else(|| self.lost_tail(end));
        objection.or_else(|| self.lacks_committed(end)).or_else(|| self.behind(candidate, end))
    }

    /// Returns why this node would not even vote for the most up-to-date log of the voters that answer.
    #[must_use]
    pub fn objection_to_all(&self) -> Option<Objection> {
        let voters = self.answering().filter(|(member, its)| *member == self.me || its.has_voter(*member));
        self.objection(self.me, voters.map(|(_, status)| status.end).max().flatten())
    }

    fn answering(&self) -> impl Iterator<Item = (NodeId, &ElectionStatus)> {
        let answers = self.answers.iter().filter(|(member, _)| !self.silent.contains(member));
        answers.map(|(member, status)| (*member, status))
    }

    fn newest(&self) -> &ElectionStatus {
        self.answers.values().max_by_key(|status| status.end).expect("this node's own is among them")
    }

    fn unanswered(&self, candidate: NodeId) -> Option<Objection> {
        let newest = self.newest();
        // The voters have changed while this node was down, and only the candidate can say how.
        if !newest.has_voter(candidate) && !self.answers.contains_key(&candidate) && !newest.quorums.is_empty() {
            return Some(Objection::Unanswered([candidate].into()));
        }
        let mut missing = self.other_voters();
        if missing.is_empty() {
            missing.clone_from(&self.members);
        }
        missing.retain(|voter| !self.answers.contains_key(voter));
        let has_quorum = is_quorum(&newest.quorums, |voter| !missing.contains(&voter));
        let is_enough = has_quorum && (self.is_grace_over || missing.is_subset(&self.exited));
        (!is_enough).then_some(Objection::Unanswered(missing))
    }

    fn lost_tail(&self, end: LogEnd) -> Option<Objection> {
        let lost_term = self.lost_term?;
        // The leader of a later term had every committed entry.
        if end.is_some_and(|(term, _)| term > lost_term) {
            return None;
        }
        let (heard, unheard): (BTreeSet<_>, BTreeSet<_>) =
            self.other_voters().into_iter().partition(|voter| self.ends.contains_key(voter));
        if !unheard.is_empty() {
            return Some(Objection::Unheard(unheard));
        }
        // A node that is no voter according to its own log never campaigns.
        let campaigns = |voter: &NodeId| self.answers.get(voter).is_none_or(|it| it.has_voter(*voter));
        let best = heard.into_iter().filter(campaigns).max_by_key(|voter| self.ends[voter])?;
        (self.ends[&best] > end).then_some(Objection::Behind(best))
    }

    /// A voter that answers can be elected instead, unless it waits for others itself.
    fn behind(&self, candidate: NodeId, end: LogEnd) -> Option<Objection> {
        let counts = |(voter, its): &(NodeId, &ElectionStatus)| {
            let is_eligible = its.may_campaign || !its.has_lost_tail || self.lost_term.is_some();
            ![candidate, self.me].contains(voter) && its.has_voter(*voter) && is_eligible
        };
        let (best, its) = self.answering().filter(counts).max_by_key(|(_, its)| its.end)?;
        (its.end > end).then_some(Objection::Behind(best))
    }

    fn lacks_committed(&self, end: LogEnd) -> Option<Objection> {
        let known = self.answers.iter().filter_map(|(member, answer)| Some((answer.committed?, *member)));
        let (committed, member) = known.max()?;
        end.is_none_or(|(_, last)| last < committed).then_some(Objection::LacksCommitted(committed, member))
    }
}

/// What a node holds, or has reported to hold. Neither number ever decreases while it keeps its directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Held {
    /// The number of its entries.
    pub entries: u64,
    /// The term of its vote.
    pub term: Term,
}

impl Held {
    /// Returns whether a node that starts with this is on an older copy of its directory, given what it has reported to
    /// a member. A lost tail explains missing entries, and its guard covers them; nothing explains a missing vote.
    #[must_use]
    pub fn is_older_than(self, reported: Self, has_lost_tail: bool) -> bool {
        self.term < reported.term || (self.entries < reported.entries && !has_lost_tail)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::election::status;

    const ME: NodeId = NodeId(1);

    fn end(term: u64, index: u64) -> LogEnd {
        Some((Term(term), LogIndex(index)))
    }

    fn nodes<const N: usize>(numbers: [u64; N]) -> BTreeSet<NodeId> {
        numbers.map(NodeId).into()
    }

    #[test]
    fn p1_a_node_votes_once_a_majority_has_answered_and_the_rest_has_exited_or_had_its_time() {
        let mut guard = VoteGuard::new(ME, status(3, 2, 10), false);
        guard.on_tick(nodes([2, 3]), true);
        assert_eq!(guard.objection(ME, end(2, 10)), Some(Objection::Unanswered(nodes([2, 3]))));
        guard.on_answer(NodeId(2), status(3, 2, 10));
        guard.on_tick(nodes([]), false);
        assert_eq!(guard.objection(ME, end(2, 10)), Some(Objection::Unanswered(nodes([3]))));
        for (exited, is_grace_over) in [(nodes([3]), false), (nodes([]), true)] {
            guard.on_tick(exited, is_grace_over);
            assert_eq!(guard.objection(ME, end(2, 10)), None);
        }
    }

    #[test]
    fn a_node_does_not_wait_for_voters_that_were_replaced_while_it_was_down() {
        let mut guard = VoteGuard::new(ME, status(5, 2, 10), false);
        guard.on_tick(nodes([]), true);
        assert!(guard.objection(NodeId(2), end(2, 20)).is_some());
        guard.on_answer(NodeId(2), status(3, 2, 20));
        assert_eq!(guard.objection(NodeId(2), end(2, 20)), None, "two of three are a majority");
        guard.on_log(NodeId(6), end(2, 30));
        assert_eq!(guard.objection(NodeId(6), end(2, 30)), Some(Objection::Unanswered(nodes([6]))));
        assert!(guard.members_to_ask().contains(&NodeId(6)));
        guard.on_answer(NodeId(6), ElectionStatus { quorums: [nodes([1, 6, 7])].into(), ..status(3, 2, 30) });
        assert_eq!(guard.objection(NodeId(6), end(2, 30)), None);
    }

    #[test]
    fn p1_a_node_that_has_lost_its_tail_elects_only_the_best_log_of_all_voters() {
        let mut guard = VoteGuard::new(ME, status(3, 2, 10), true);
        guard.on_tick(nodes([3]), true);
        guard.on_answer(NodeId(2), status(3, 2, 11));
        assert_eq!(guard.objection(NodeId(2), end(2, 11)), Some(Objection::Unheard(nodes([3]))));
        assert_eq!(guard.objection(NodeId(2), end(3, 11)), None, "a later leader has written this log");
        guard.on_answer(NodeId(3), status(3, 2, 13));
        assert_eq!(guard.objection(NodeId(2), end(2, 11)), Some(Objection::Behind(NodeId(3))));
        assert_eq!(guard.objection(NodeId(3), end(2, 13)), None);
        guard.on_answer(NodeId(3), status(3, 2, 20));
        guard.on_silence(NodeId(3));
        assert_eq!(guard.objection(NodeId(2), end(2, 13)), None, "this node has not acknowledged the later entries");
        assert_eq!(guard.objection_to_all(), Some(Objection::Behind(NodeId(3))), "no voter that answers has entry 13");
    }

    #[test]
    fn p1_no_log_is_elected_that_lacks_an_entry_known_to_be_committed() {
        let mut guard = VoteGuard::new(ME, status(3, 2, 10), false);
        guard.on_answer(NodeId(2), status(3, 2, 10));
        guard.on_answer(NodeId(3), ElectionStatus { committed: Some(LogIndex(60)), ..status(3, 2, 60) });
        assert_eq!(guard.objection(NodeId(2), end(2, 59)), Some(Objection::LacksCommitted(LogIndex(60), NodeId(3))));
        assert_eq!(guard.objection(NodeId(3), end(2, 60)), None);
    }

    /// This node may have acknowledged the entries of term 3 before its directory was rolled back.
    #[test]
    fn p1_a_long_log_of_an_old_term_is_not_elected_while_a_voter_with_a_better_one_answers() {
        let mut guard = VoteGuard::new(ME, status(3, 2, 10), false);
        guard.on_answer(NodeId(2), status(3, 2, 20));
        guard.on_answer(NodeId(3), status(3, 3, 15));
        assert_eq!(guard.objection(NodeId(2), end(2, 20)), Some(Objection::Behind(NodeId(3))));
        assert_eq!(guard.objection(NodeId(3), end(3, 15)), None);
        guard.on_silence(NodeId(3));
        assert_eq!(guard.objection(NodeId(2), end(2, 20)), None, "a majority is enough");
    }

    #[test]
    fn p8_a_lost_tail_explains_missing_entries_but_no_missing_vote() {
        let held = |entries, term| Held { entries, term: Term(term) };
        for has_lost_tail in [false, true] {
            assert!(!held(10, 2).is_older_than(held(10, 2), has_lost_tail));
            assert!(held(10, 2).is_older_than(held(10, 3), has_lost_tail));
            assert_eq!(held(10, 2).is_older_than(held(11, 2), has_lost_tail), !has_lost_tail);
        }
    }
}
