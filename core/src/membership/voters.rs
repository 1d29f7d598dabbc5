//! The choice of the voters. Their number is odd: one more would need a larger majority, and tolerate no more failures.

use alloc::vec::Vec;

use crate::common::NodeId;

/// A member that may vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Eligible<'z> {
    /// The member.
    pub node: NodeId,
    /// Its claim to a vote.
    pub rank: Rank,
    /// Its zone. Members without one count as one zone.
    pub zone: Option<&'z str>,
}

/// The claim of a member to a vote, from the strongest to the weakest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rank {
    /// The leader.
    Leader,
    /// A voter that is up.
    Voter,
    /// A voter that is stopping, or has been down only briefly.
    Absent,
    /// A learner that is up and has caught up.
    Learner,
    /// A voter that has been down for so long that a learner may replace it.
    Dead,
    /// A voter whose directory was lost: it votes until its successor does.
    Replaced,
}

/// Returns at most `voters_max` voters, spread over the zones, with as few changes as possible.
#[must_use]
pub fn choose(mut eligible: Vec<Eligible<'_>>, voters_max: usize) -> Vec<NodeId> {
    // Zones must never cause a member that is down to be preferred to one that is up.
    let spreads = eligible.iter().all(|member| member.rank != Rank::Absent);
    let mut chosen: Vec<Eligible<'_>> = Vec::new();
    for _ in 0..odd(eligible.len().min(voters_max)) {
        eligible.sort_by_key(|member| {
            let crowd = chosen.iter().filter(|voter| spreads && voter.zone == member.zone).count();
            (member.rank.max(Rank::Learner), crowd, member.rank, member.node)
        });
        chosen.push(eligible.remove(0));
    }
    let mut voters: Vec<NodeId> = chosen.iter().map(|voter| voter.node).collect();
    voters.sort_unstable();
    voters
}

/// Returns the greatest odd number that is at most `count`, or 0 for 0.
#[must_use]
pub const fn odd(count: usize) -> usize {
    if count.is_multiple_of(2) { count.saturating_sub(1) } else { count }
}

/// Returns how many more voters may fail without stopping the cluster.
#[must_use]
pub const fn may_lose(voters: u64, alive: u64) -> u64 {
    alive.saturating_sub(voters / 2 + 1)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{Rank::*, *};

    fn chosen(ranks: &[Rank], zones: &str) -> Vec<u64> {
        let member = |(nth, rank): (usize, &Rank)| Eligible {
            node: NodeId(nth as u64),
            rank: *rank,
            zone: zones.get(nth..=nth),
        };
        choose(ranks.iter().enumerate().map(member).collect(), 5).into_iter().map(|node| node.0).collect()
    }

    #[test]
    fn a_learner_replaces_a_dead_voter_but_not_one_that_restarts() {
        assert_eq!(chosen(&[Leader, Voter, Absent, Learner], ""), [0, 1, 2]);
        assert_eq!(chosen(&[Leader, Voter, Dead, Learner], "abca"), [0, 1, 3]);
        assert_eq!(chosen(&[Leader, Voter, Dead], ""), [0, 1, 2]);
    }

    #[test]
    fn voters_are_spread_over_zones_while_all_are_up() {
        assert_eq!(chosen(&[Voter, Leader, Voter, Learner], "aabc"), [1, 2, 3]);
        assert_eq!(chosen(&[Leader, Voter, Absent, Absent], "aabc"), [0, 1, 2]);
    }

    proptest! {
        #[test]
        fn a_second_choice_changes_nothing(votes: [bool; 8], zones in "[abc]{0,8}", count in 1..=8_usize) {
            let rank = |nth: usize, votes: bool| if nth == 0 { Leader } else if votes { Voter } else { Learner };
            let first = chosen(&Vec::from_iter((0..count).map(|nth| rank(nth, votes[nth]))), &zones);
            let ranks = Vec::from_iter((0..count).map(|nth| rank(nth, first.contains(&(nth as u64)))));
            prop_assert_eq!(first[0], 0);
            prop_assert_eq!(chosen(&ranks, &zones), first);
        }
    }
}
