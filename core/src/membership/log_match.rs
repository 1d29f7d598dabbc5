//! When two replicas have the same log, and what follows if they do not (P1, P2).
//!
//! A committed entry is never overwritten, and a log is never continued with entries of another history. Raft keeps
//! both rules for the entries that it sends, as long as no majority loses data. The rules here keep them for chunks
//! that are copied as files, and after such a loss.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::{
    common::{LogIndex, NodeId},
    membership::election::is_quorum,
};

/// How a copy of a chunk, whose entries are committed, relates to the log of the node that has copied it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Comparison {
    /// The first entry that is intact in both and differs, in its term or in its content.
    pub first_difference: Option<LogIndex>,
    /// Whether the node has the last entry of the copy intact.
    pub has_last: bool,
    /// Whether the node's own chunk continues after that entry.
    pub is_longer: bool,
    /// The first entry of the node's next chunk, if it has one.
    pub next_chunk: Option<LogIndex>,
}

/// What a node does with a copy of a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Placement {
    /// The copy replaces the chunk, and later chunks stay.
    Replace,
    /// The log does not continue the copy, or may not: later chunks are removed, then the copy replaces the chunk.
    ReplaceSuffix,
    /// The copy is not used: it would remove entries without contradicting them.
    TooShort,
    /// The copy is not used: the two logs have different committed entries at this index.
    Diverged(LogIndex),
}

impl Comparison {
    /// Decides for a node that knows its log to be committed up to this entry.
    #[must_use]
    pub fn placement(self, committed: Option<LogIndex>) -> Placement {
        let is_committed = |index| Some(index) <= committed;
        match (self.first_difference, self.next_chunk) {
            (Some(index), _) if is_committed(index) => Placement::Diverged(index),
            (Some(_), _) => Placement::ReplaceSuffix,
            (None, _) if self.is_longer => Placement::TooShort,
            // Damage may hide a difference.
            (None, Some(next)) if !self.has_last && !is_committed(next) => Placement::ReplaceSuffix,
            (None, _) => Placement::Replace,
        }
    }
}

/// The hash of everything that a replica has applied up to an entry, see [`State::chain`](crate::state::State::chain).
pub type Digest = (LogIndex, u64);

/// A digest is kept for every entry whose index is a multiple of this, so that busy replicas have some in common.
const DIGEST_INTERVAL: u64 = 64;
/// The number of digests that are kept.
const DIGESTS_MAX: usize = 256;

/// The recent digests of one replica.
#[derive(Clone, Debug, Default)]
pub struct Digests {
    last: Digest,
    kept: VecDeque<Digest>,
}

impl Digests {
    /// Records the digest of the next applied entry.
    pub fn record(&mut self, digest: Digest) {
        debug_assert!(self.last.0 <= digest.0, "entries are applied in order");
        self.last = digest;
        if digest.0.0.is_multiple_of(DIGEST_INTERVAL) {
            if self.kept.len() == DIGESTS_MAX {
                self.kept.pop_front();
            }
            self.kept.push_back(digest);
        }
    }

    /// Returns the digests to show to other replicas: the last one, and the last one that is kept.
    #[must_use]
    pub fn newest(&self) -> [Digest; 2] {
        [self.last, self.kept.back().copied().unwrap_or(self.last)]
    }

    /// Compares with the digests of another replica. Returns the last index that both have one for, and whether they
    /// have applied the same up to there.
    #[must_use]
    pub fn compare(&self, theirs: [Digest; 2]) -> Option<(LogIndex, bool)> {
        theirs.into_iter().find_map(|(index, hash)| {
            let (at, ours) = [&self.last].into_iter().chain(self.kept.iter().rev()).find(|ours| ours.0 <= index)?;
            (*at == index).then_some((index, *ours == hash))
        })
    }
}

/// Returns the index by which a replica has diverged from the cluster: a majority of the voters differs from it.
/// `differences` has an index for each member that does.
#[must_use]
pub fn diverged_by(quorums: &[BTreeSet<NodeId>], differences: &BTreeMap<NodeId, LogIndex>) -> Option<LogIndex> {
    let is_outvoted = !quorums.is_empty() && is_quorum(quorums, |voter| differences.contains_key(&voter));
    differences.values().min().copied().filter(|_| is_outvoted)
}

#[cfg(test)]
mod tests {
    use super::*;

    const COMMITTED: Option<LogIndex> = Some(LogIndex(10));

    #[test]
    fn p1_a_copy_replaces_uncommitted_entries_with_all_after_them_and_never_committed_ones() {
        let differs = |index| Comparison { first_difference: Some(LogIndex(index)), ..Comparison::default() };
        assert_eq!(differs(10).placement(COMMITTED), Placement::Diverged(LogIndex(10)));
        assert_eq!(differs(11).placement(COMMITTED), Placement::ReplaceSuffix);
        assert_eq!(differs(0).placement(None), Placement::ReplaceSuffix);
        let longer = Comparison { has_last: true, is_longer: true, ..Comparison::default() };
        assert_eq!(longer.placement(None), Placement::TooShort);
    }

    #[test]
    fn p2_later_chunks_stay_only_if_they_are_known_to_continue_the_copy() {
        let before =
            |next, has_last| Comparison { has_last, next_chunk: Some(LogIndex(next)), ..Comparison::default() };
        assert_eq!(before(11, true).placement(COMMITTED), Placement::Replace);
        assert_eq!(before(10, false).placement(COMMITTED), Placement::Replace);
        assert_eq!(before(11, false).placement(COMMITTED), Placement::ReplaceSuffix);
        assert_eq!(Comparison::default().placement(None), Placement::Replace);
    }

    fn digests(last: u64, salt: u64) -> Digests {
        let mut digests = Digests::default();
        (1..=last).for_each(|index| digests.record((LogIndex(index), index + salt)));
        digests
    }

    #[test]
    fn p2_replicas_that_differ_are_told_apart_whether_they_are_idle_or_busy() {
        for (ours, theirs, index) in [(10, 10, 10), (130, 140, 128), (1_000, 130, 128)] {
            assert_eq!(digests(ours, 0).compare(digests(theirs, 0).newest()), Some((LogIndex(index), true)));
            assert_eq!(digests(ours, 0).compare(digests(theirs, 1).newest()), Some((LogIndex(index), false)));
        }
        assert_eq!(digests(100_000, 0).kept.len(), DIGESTS_MAX);
    }

    #[test]
    fn a_replica_has_diverged_only_if_a_majority_of_the_voters_differs_from_it() {
        let quorums = [[1, 2, 3].map(NodeId).into()];
        let differences = |members: &[u64]| members.iter().map(|member| (NodeId(*member), LogIndex(*member))).collect();
        assert_eq!(diverged_by(&quorums, &differences(&[2, 4])), None);
        assert_eq!(diverged_by(&quorums, &differences(&[2, 3])), Some(LogIndex(2)));
        assert_eq!(diverged_by(&[], &differences(&[2, 3])), None);
    }
}
