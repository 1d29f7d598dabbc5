//! What a node knows about the leader, the members, their sessions and their disks.

pub(crate) mod disk_reserve;
pub(crate) mod heartbeat;
pub(crate) mod isolation;
pub(crate) mod leadership;
pub(crate) mod membership;
pub(crate) mod sessions;
