//! The replicated state as applied on this node, its recovery, and what is derived from it.

pub(crate) mod admission;
pub(crate) mod log_clock;
pub(crate) mod recovery;
pub(crate) mod view;
pub(crate) mod watchers;
