//! What a store needs of a database. A *family* is all versions of a processor, under the name without a version.

use std::{future::pending, time::Duration};

use async_trait::async_trait;
use evener_core::{
    common::{ContextId, Epoch, LogIndex, NodeId, Position, Timestamp},
    processor::Definition,
};
use futures::future::BoxFuture;
use tokio::sync::watch;
use uuid::Uuid;

use super::{
    events::Events,
    versions::{Version, VersionChanges},
};
use crate::error::ApiError;

/// How long the criteria of a program count after it has ended: it may be about to start again.
pub const CRITERIA_KEPT: Duration = Duration::from_secs(60);

/// The connections to a database.
#[async_trait]
pub trait Database: Send + Sync {
    /// Begins a transaction on events.
    async fn begin(&self, access: Access) -> Result<Box<dyn Transaction>, ApiError>;

    /// Subscribes to changes.
    async fn signals(&self) -> Result<Signals, ApiError>;

    /// Prepares a family for [`lock`](Self::lock), and returns the id of the store.
    async fn open(&self, family: &str) -> Result<Uuid, ApiError>;

    /// Begins a transaction on a family, after all others on it have ended.
    async fn lock(&self, family: &str, access: Access) -> Result<(Box<dyn Transaction>, Header), ApiError>;

    /// Extends the lease of a program; returns `false` if the program has been removed.
    async fn renew(&self, processor: &str, program: NodeId, lease: Duration) -> Result<bool, ApiError>;

    /// Returns the head of a processor's context, and as JSON the criteria of all programs that run the processor at
    /// that moment or did so within [`CRITERIA_KEPT`].
    async fn wanted(&self, processor: &Definition) -> Result<(Position, Vec<String>), ApiError>;

    /// Returns the position before which a processor has passed all events, if it exists. With `awaits_resets`, that is
    /// 0 while a reset is pending.
    async fn passed(&self, processor: &str, awaits_resets: bool) -> Result<Option<Position>, ApiError>;
}

/// A transaction, which is rolled back if it is dropped. The methods about processors need [`Database::lock`].
#[async_trait]
pub trait Transaction: Send {
    /// Returns the events, as this transaction sees them.
    fn events(&mut self) -> &mut dyn Events;

    /// Returns a future that is ready once a call that begins now cannot be answered any more. If the database cannot
    /// tell, the call fails at its deadline.
    fn lost(&self) -> BoxFuture<'static, ()> {
        Box::pin(pending())
    }

    /// Reads the programs and the versions of the family, whose header is given.
    async fn load(&mut self, family: &str, header: &Header) -> Result<(Vec<ProgramRow>, Vec<Version>), ApiError>;

    /// Records the context and the fingerprint of a version; returns `false` if it has different ones.
    async fn define(&mut self, family: &str, processor: &Definition) -> Result<bool, ApiError>;

    /// Adds a program with its criteria, and begins its lease.
    async fn register(&mut self, processor: &Definition, program: NodeId, lease: Duration) -> Result<(), ApiError>;

    /// Returns the programs whose leases have expired by the clock of the database.
    async fn expired(&mut self, family: &str) -> Result<Vec<NodeId>, ApiError>;

    /// Writes changes of the family.
    async fn save(&mut self, family: &str, changes: &Changes) -> Result<(), ApiError>;

    /// Checks the constraints that would otherwise be checked by the commit.
    async fn check_constraints(&mut self) -> Result<(), ApiError> {
        Ok(())
    }

    /// Commits durably.
    async fn commit(self: Box<Self>) -> Result<(), ApiError>;

    /// Ends a transaction that has written nothing. What it has read is as durable as a commit then.
    async fn release(self: Box<Self>) -> Result<(), ApiError>;
}

/// What a transaction does with events. Some databases must take all locks when it begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    Read,
    Append(ContextId),
}

/// Receivers that change after a commit. They may also change when nothing has happened.
#[derive(Debug)]
pub struct Signals {
    /// Events were appended.
    pub appended: watch::Receiver<()>,
    /// A processor has [public](Changes::is_public) changes.
    pub processors: watch::Receiver<()>,
}

/// The counters of a family, which begin at 0.
#[derive(Clone, Copy, Debug)]
pub struct Header {
    /// The number of transactions that have changed it.
    pub changes: LogIndex,
    /// Drawn for each change: after a failover that lost changes, others may have the same numbers.
    pub stamp: i64,
    pub last_epoch: Epoch,
    pub last_program: NodeId,
    /// The time of the database when the family was locked.
    pub now: Timestamp,
}

/// A program that runs a processor.
#[derive(Debug)]
pub struct ProgramRow {
    pub processor: String,
    pub program: NodeId,
}

/// What a transaction changes in a family.
pub struct Changes {
    pub header: Header,
    /// All versions, also those without changes.
    pub versions: Vec<VersionChanges>,
    /// The programs to remove.
    pub ended: Vec<NodeId>,
    /// Whether other programs are to be notified.
    pub is_public: bool,
}
