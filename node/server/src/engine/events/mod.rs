//! Appends and reads of events, and the events that the cluster itself appends.

pub(crate) mod appends;
mod audit;
pub(super) mod find_event;
mod idempotency;
mod listing;
pub(super) mod names;
pub(super) mod read;
pub(crate) mod snapshot_rules;
pub(super) mod system_events;
