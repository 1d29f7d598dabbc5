//! The tasks that run until the node stops.

pub(crate) mod age_task;
pub(crate) mod archive_task;
pub(crate) mod clock_watch;
pub(crate) mod compaction_task;
pub(crate) mod disk_task;
pub(crate) mod erasure_task;
pub(crate) mod fence_task;
pub(crate) mod guard_task;
pub(crate) mod heartbeat_task;
pub(crate) mod leader_duties;
pub(crate) mod leadership_task;
pub(crate) mod members_task;
pub(crate) mod object_repair_task;
pub(crate) mod peer_events;
pub(crate) mod peer_service;
pub(crate) mod repair_task;
pub(crate) mod retention_task;
pub(crate) mod scrub_task;
pub(crate) mod security_task;
pub(crate) mod session_task;
pub(crate) mod succession;
pub(crate) mod sweep_task;
pub(crate) mod timer_task;
