//! The log lines about failures, skipped events and limits.

pub mod failures;
pub(crate) mod limits;
pub(super) mod skips;
