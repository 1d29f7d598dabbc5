//! The event store: events, the criteria that select them, appends with their conditions, contexts and timers.

pub mod append;
pub mod causation;
pub mod conceal;
pub mod context;
pub mod criteria;
pub mod event;
pub mod idempotency;
pub mod merge;
#[cfg(any(test, feature = "testing"))]
pub mod naive;
pub mod read_version;
pub mod tail;
pub mod timer;
pub mod tracking;
