//! Raft, by openraft: the only folder that depends on it. None of its types reach disk, wire or the rest of the
//! crate.

mod acknowledged;
mod consensus;
mod contradiction;
mod guard;
mod held_commits;
mod layout;
mod leader_changes;
mod log;
mod machine;
mod network;
mod pace;
mod polling;
mod receive_window;
mod status;
mod sync_times;
mod types;

#[cfg(any(test, feature = "testing"))]
pub(crate) mod fuzz;

pub use self::status::Role;
pub(crate) use self::{
    consensus::{Consensus, WriteError},
    guard::Guard,
    layout::{check_membership, group_of_one},
    leader_changes::LeaderChanges,
    log::vote_of,
    network::{Answers, Call, ConnectionClass, Peers},
    status::RaftStatus,
    types::{Payload, RaftMember},
};

#[cfg(test)]
mod suite_tests;
