//! Describes which members are voters, why others are not, and how many failures the cluster tolerates.
//!
//! The number of voters stays odd, so learners are promoted in pairs. A healthy node may therefore remain a learner for
//! a long time, and operators must be able to see why.

use evener_cluster::{Cluster, NonVoterReason, Status};
use evener_core::{
    common::NodeId,
    membership::voters::{may_lose, odd},
    state::State,
};

use crate::process::health::Check;

/// Checks whether this node has a vote. A learner that waits for a second one is healthy; one that is about to be
/// promoted is not ready yet.
pub(in crate::engine) fn check(cluster: &Cluster) -> Check {
    let status = cluster.status();
    let state = cluster.state();
    let mut check = Check { name: "vote", vital: false, trouble: None, note: None };
    match status.non_voters.get(&status.node) {
        None => {}
        Some(reason @ (NonVoterReason::AdmissionNotApplied | NonVoterReason::CatchingUp)) => {
            check.trouble = Some(why(*reason).to_owned())
        }
        Some(reason) => {
            check.note = Some(format!("learner: {}{}", why(*reason), single_voter_warning(&status, &state)))
        }
    }
    check
}

/// Describes why a member has no vote.
pub(in crate::engine) fn why(reason: NonVoterReason) -> &'static str {
    match reason {
        NonVoterReason::AdmissionNotApplied => "this node has not applied its admission yet",
        NonVoterReason::CatchingUp => {
            "a pair of learners will become voters as soon as both have caught up with the log"
        }
        NonVoterReason::WaitsForPair => "it waits for a second learner, because the number of voters stays odd",
        NonVoterReason::VotersMaxReached => "the maximum number of voters is reached",
    }
}

/// Warns if the cluster depends on a single voter.
fn single_voter_warning(status: &Status, state: &State) -> String {
    match status.voters[..] {
        [only] => format!("; {} is the only voter, and the cluster stops if it fails", state.name_of(only)),
        _ => String::new(),
    }
}

/// Warns if fewer members will vote once this one has left. The number of voters stays odd, so if one of three leaves,
/// a second one becomes a learner. Names the other members that are down.
pub(in crate::engine) fn without(status: &Status, state: &State, node: NodeId) -> Option<String> {
    let now = status.voters.len();
    let stays = |who: &&NodeId| state.sessions.get(who).is_some_and(|session| !session.draining);
    let learners = status.learners.iter().filter(stays);
    let rest = status.voters.iter().chain(learners).filter(|who| **who != node).count();
    let then = odd(rest.min(now)).max(1);
    let fewer = (then < now).then(|| {
        let (all, may_lose) = (state.members.len() - 1, may_lose(then as u64, then as u64));
        let outcome = match then {
            1 => "the cluster stops if that one fails, and an event counts as stored once that one has it".to_owned(),
            _ => format!("the cluster tolerates the failure of {may_lose} of them"),
        };
        format!(
            "the number of voters stays odd, so {then} of {all} members will vote: {outcome}; start another node to \
             have {now} voters again"
        )
    });
    let down =
        state.members.values().filter(|member| member.node != node && !state.sessions.contains_key(&member.node));
    let down = down.map(|member| format!("{} is down: start it, or remove it before any live member", member.name));
    fewer.into_iter().chain(down).reduce(|all, next| format!("{all}; {next}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_voters_reduce_the_number_that_may_still_fail() {
        let cases = [(1, 1, 0), (3, 3, 1), (3, 2, 0), (3, 1, 0), (5, 5, 2), (5, 4, 1), (5, 3, 0)];
        for (voters, alive, more) in cases {
            assert_eq!(may_lose(voters, alive), more, "{alive} of {voters}");
        }
    }
}
