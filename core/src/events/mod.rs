//! The event store: events, the criteria that select them, appends with their conditions, contexts and timers.

pub mod append;
pub mod causation;
pub mod conceal;
pub mod context;
mod criteria;
mod event;
pub mod idempotency;
pub mod merge;
mod read_version;
pub mod tail;
pub mod timer;
pub mod tracking;

pub use self::{criteria::*, event::*, read_version::*};
