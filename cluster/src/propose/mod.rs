//! The way of a command into the log: capacity, batching, and the answers to callers.

pub(crate) mod answers;
pub(crate) mod capacity;
pub(crate) mod gathering;
pub(crate) mod proposal;
pub(crate) mod proposer;
mod queue;
pub(crate) mod refusal;
pub(crate) mod short_appends;
