//! The nodes of a cluster: members and their sessions, the choice of voters, elections, and whether two logs match.

pub mod clocks;
pub mod election;
pub mod host;
pub mod log_match;
pub mod member;
pub mod removal;
pub mod session;
pub mod voters;
