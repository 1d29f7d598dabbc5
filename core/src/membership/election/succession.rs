//! Which voter campaigns when the leader has exited or does not answer, long before Raft's timeouts would.
//!
//! A campaign that cannot win wastes a term and several fsyncs, and two at once split the vote. So the voters compare
//! their logs first, and the one with the best log campaigns. The others wait for as long as a campaign can still win,
//! however slow the disks are. None of this affects safety: Raft decides every vote.

use alloc::collections::BTreeMap;
use core::{cmp::Reverse, time::Duration};

use super::{ElectionStatus, is_quorum};
use crate::common::{NodeId, Term};

/// The answers of the voters that could be reached, this node among them.
pub type Survey = BTreeMap<NodeId, ElectionStatus>;

/// One voter's part in replacing a leader.
#[derive(Clone, Debug)]
pub struct Succession {
    me: NodeId,
    /// The leader that is gone, with its term.
    former: (Term, NodeId),
    /// The time that each better candidate gets to begin its campaign.
    patience: Duration,
    phase: Phase,
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    /// A campaign that can win is running, or nothing is known yet.
    Watching,
    /// No such campaign has been running since this time.
    Deferring(Duration),
}

/// What a voter does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// It asks for votes in its next term, then surveys again.
    Campaign,
    /// It surveys again soon.
    Wait,
    /// It leaves the election to Raft's timeouts: too few voters answer.
    GiveUp,
}

impl Succession {
    /// Returns the state of a voter that has just lost the leader of a term.
    #[must_use]
    pub const fn new(me: NodeId, former: (Term, NodeId), patience: Duration) -> Self {
        Self { me, former, patience, phase: Phase::Watching }
    }

    /// Decides on a survey that has ended at `now`, the time since the leader was lost.
    #[must_use]
    pub fn step(&mut self, now: Duration, survey: &Survey) -> Step {
        let Some(own) = survey.get(&self.me) else { return Step::GiveUp };
        if !is_quorum(&own.quorums, |voter| survey.contains_key(&voter)) {
            return Step::GiveUp;
        }
        if self.has_running_campaign(survey) {
            self.phase = Phase::Watching;
            return Step::Wait;
        }
        let since = if let Phase::Deferring(since) = self.phase { since } else { now };
        self.phase = Phase::Deferring(since);
        if !can_win(self.me, own, survey) {
            return Step::Wait;
        }
        let precedes = |(voter, other): &(&NodeId, &ElectionStatus)| {
            can_win(**voter, other, survey) && (Reverse(other.end), **voter) < (Reverse(own.end), self.me)
        };
        let rank = u32::try_from(survey.iter().filter(precedes).count()).unwrap_or(u32::MAX);
        if now.saturating_sub(since) >= self.patience.saturating_mul(rank) { Step::Campaign } else { Step::Wait }
    }

    /// Returns whether a candidate of the latest term has, or can still get, the votes of a majority.
    fn has_running_campaign(&self, survey: &Survey) -> bool {
        let votes = || survey.values().map(|status| status.vote);
        let Some((latest, _)) = votes().max().filter(|(term, _)| *term > self.former.0) else { return false };
        votes().filter(|(term, _)| *term == latest).any(|vote @ (_, candidate)| match survey.get(&candidate) {
            Some(its) => {
                // A voter with a better log has refused, even if it has taken over the vote to learn its term.
                let may_agree = |voter: &ElectionStatus| {
                    let follows = voter.end.is_some_and(|(term, _)| term == latest);
                    (voter.vote == vote || voter.vote.0 < latest) && (voter.end <= its.end || follows)
                };
                its.vote == vote && has_quorum(its, survey, may_agree)
            }
            // The former leader is not surveyed, and may be back. Any other candidate is gone, too.
            None => candidate == self.former.1,
        })
    }
}

/// Returns whether a voter would win if it campaigned alone.
fn can_win(voter: NodeId, its: &ElectionStatus, survey: &Survey) -> bool {
    its.may_campaign && its.has_voter(voter) && has_quorum(its, survey, |other| other.end <= its.end)
}

fn has_quorum(candidate: &ElectionStatus, survey: &Survey, agrees: impl Fn(&ElectionStatus) -> bool) -> bool {
    is_quorum(&candidate.quorums, |voter| survey.get(&voter).is_some_and(&agrees))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::election::status;

    const PATIENCE: Duration = Duration::from_millis(250);
    const LONG: Duration = Duration::from_secs(60);

    /// Returns the survey of three voters whose leader, node 1, is gone: nodes 2 and 3 with their last indexes.
    fn survey(lasts: [u64; 2]) -> Survey {
        [2, 3].into_iter().zip(lasts).map(|(node, last)| (NodeId(node), status(3, 1, last))).collect()
    }

    fn change(survey: &mut Survey, node: u64) -> &mut ElectionStatus {
        survey.get_mut(&NodeId(node)).unwrap()
    }

    /// Returns the steps of a node at once, and after this time.
    fn steps(node: u64, survey: &Survey, later: Duration) -> [Step; 2] {
        let mut succession = Succession::new(NodeId(node), (Term(1), NodeId(1)), PATIENCE);
        [Duration::ZERO, later].map(|now| succession.step(now, survey))
    }

    #[test]
    fn the_voter_with_the_best_log_campaigns_at_once_and_one_that_cannot_win_never() {
        assert_eq!(steps(3, &survey([10, 11]), LONG), [Step::Campaign; 2]);
        assert_eq!(steps(2, &survey([10, 11]), LONG), [Step::Wait; 2]);
    }

    #[test]
    fn the_next_voter_campaigns_if_the_first_does_not_or_may_not() {
        let mut survey = survey([10, 10]);
        assert_eq!(steps(2, &survey, LONG), [Step::Campaign; 2]);
        assert_eq!(steps(3, &survey, PATIENCE), [Step::Wait, Step::Campaign]);
        change(&mut survey, 2).may_campaign = false;
        assert_eq!([2, 3].map(|node| steps(node, &survey, LONG)), [[Step::Wait; 2], [Step::Campaign; 2]]);
    }

    #[test]
    fn a_campaign_that_can_win_is_not_disturbed_however_long_it_takes() {
        let mut survey = survey([10, 10]);
        change(&mut survey, 3).vote = (Term(2), NodeId(3));
        assert_eq!([2, 3].map(|node| steps(node, &survey, LONG)), [[Step::Wait; 2]; 2]);
    }

    #[test]
    fn a_split_vote_and_a_campaign_that_cannot_win_are_followed_by_another_at_once() {
        let mut survey = survey([10, 11]);
        change(&mut survey, 2).vote = (Term(2), NodeId(2));
        assert_eq!(steps(3, &survey, LONG), [Step::Campaign; 2]);
        change(&mut survey, 3).vote = (Term(2), NodeId(3));
        assert_eq!(steps(3, &survey, LONG), [Step::Campaign; 2]);
        change(&mut survey, 3).vote = (Term(3), NodeId(3));
        assert_eq!(steps(3, &survey, LONG), [Step::Wait; 2]);
    }

    #[test]
    fn a_voter_without_a_majority_gives_up() {
        let mut survey = survey([10, 10]);
        survey.remove(&NodeId(2));
        assert_eq!(steps(3, &survey, LONG), [Step::GiveUp; 2]);
    }
}
