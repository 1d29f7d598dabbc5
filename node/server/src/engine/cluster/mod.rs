//! The status of this node and of the other members: their health, their votes and their workers.

pub(super) mod actor_rows;
mod health;
pub(super) mod node_status;
pub(super) mod usage;
pub(super) mod votes;
pub(super) mod worker_shares;
