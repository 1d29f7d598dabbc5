//! How a cluster reaches the feature level of this build.
//!
//! A rolling upgrade works from the [previous release](FeatureLevel::PREVIOUS): the level rises once all members have
//! this build. An older cluster upgrades with a full stop. Its nodes refuse older peers, and propose only what
//! elections, sessions and membership need until the level is raised. So no other proposer has to know older levels.

use alloc::collections::BTreeSet;

use crate::{
    command::{Change, Command, Operate},
    common::{FeatureLevel, NodeId},
    membership::election::is_quorum,
    state::State,
};

/// Returns the lowest level that a build accepts of a peer, and that it needs of the log to do ordinary work.
#[must_use]
pub fn oldest_supported(build: FeatureLevel) -> FeatureLevel {
    build.min(FeatureLevel::PREVIOUS)
}

/// Returns whether a command may be proposed while the level of the log is not supported.
#[must_use]
pub const fn may_precede_raise(command: &Command) -> bool {
    matches!(
        command,
        Command::Bootstrap(_)
            | Command::Admit(_)
            | Command::Remove(_)
            | Command::Begin(_)
            | Command::Drain(..)
            | Command::Expire(..)
            | Command::RaiseLevel(_)
            | Command::Operate(Operate { change: Change::Expect(_) | Change::Leave(_) | Change::Lead(..), .. })
    )
}

/// Returns the level that a leader with this build should propose, if it is above that of the log.
///
/// A member that last ran an unsupported build can only return with a newer one. So it does not hold the level back
/// once a majority of the voters has this build. A member of the previous release does, because it may be running.
#[must_use]
pub fn next_level(state: &State, build: FeatureLevel, quorums: &[BTreeSet<NodeId>]) -> Option<FeatureLevel> {
    let least = state.members.values().map(|member| member.level).min()?;
    let has_build = |voter| state.members.get(&voter).is_some_and(|member| member.level >= build);
    let has_previous = state.members.values().any(|member| (FeatureLevel::PREVIOUS..build).contains(&member.level));
    let is_by_majority = least < FeatureLevel::PREVIOUS && !has_previous && state.majority_may_raise(build);
    let level = if is_by_majority && is_quorum(quorums, has_build) { build } else { least };
    (level > state.level).then_some(level)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{common::Incarnation, membership::member::Member};

    /// Returns the next level of a log whose members have these levels. The first three vote.
    fn next(log: u16, members: &[u16]) -> Option<u16> {
        let member = |(node, level): (NodeId, &u16)| {
            let ([name, peer, http], incarnation) = (Default::default(), Incarnation::default());
            (node, Member { node, name, incarnation, peer, http, level: FeatureLevel(*level), leaving: false })
        };
        let members = (1..).map(NodeId).zip(members).map(member).collect();
        let state = State { level: FeatureLevel(log), members, ..State::default() };
        next_level(&state, FeatureLevel(23), &[[1, 2, 3].map(NodeId).into()]).map(|level| level.0)
    }

    #[test]
    fn a_majority_of_the_voters_raises_an_unsupported_level() {
        assert_eq!(next(13, &[23, 23, 13]), Some(23));
        assert_eq!(next(21, &[23, 23, 21, 21, 21]), Some(23));
        assert_eq!(next(21, &[23, 21, 21, 23, 23]), None, "learners do not count");
        assert_eq!(next(23, &[23, 23, 13]), None);
    }

    #[test]
    fn a_member_of_the_previous_release_holds_the_level_back() {
        assert_eq!(next(22, &[23, 23, 22]), None);
        assert_eq!(next(21, &[23, 23, 22]), Some(22));
        assert_eq!(next(21, &[23, 23, 22, 21]), None);
        assert_eq!(next(22, &[23, 23, 23]), Some(23));
    }
}
