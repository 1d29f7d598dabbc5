//! The handler parameter by which each event takes effect exactly once in a database of the program.
//!
//! Handlers receive a [`Checkpoint`], an open transaction. `SegmentCheckpoint` opens it, passes it to the handlers
//! and commits it together with the progress of the segment, by the rules of [`evener_core::effects::checkpoint`]. A
//! [`Store`] is a database with the tables that these rules need; `sql` has those that `sqlx` supports.

mod failure;
mod guard;
mod log_view;
mod outage;
mod segment;
mod store;
#[cfg(test)]
mod tests;
mod transaction;

#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod connection;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod settings;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod sql;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod sql_tables;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod statements;

pub use self::{
    failure::{Failure, unusable},
    log_view::LogView,
    segment::SegmentCheckpoint,
};
pub(super) use failure::is_conflict;
pub(super) use guard::Guard;
pub(super) use outage::Outage;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
pub use sql::{Checkpoint, CheckpointDatabase, HasPool};
pub use store::{Cause, ClaimRule, CommitError, Store, Tables};
pub use transaction::{AnyTransaction, OpenTransaction};
