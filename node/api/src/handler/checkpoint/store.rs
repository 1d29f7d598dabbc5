//! A database with the tables of checkpoints.

use std::error::Error as StdError;

use evener_core::{
    effects::checkpoint::{Changes, Record, Row, Save},
    segment::Segment,
};
use futures::future::BoxFuture;

use super::{Outage, transaction::AnyTransaction};

/// An error of the database.
pub type Cause = Box<dyn StdError + Send + Sync>;

/// Returns what a claim changes, or why it is refused.
pub type ClaimRule<'a> = &'a (dyn Fn(&[Row], &[Record]) -> Result<Changes, Cause> + Send + Sync);

/// Why a transaction was not committed.
#[derive(Debug)]
pub enum CommitError {
    /// A later claim has already written to the database. Nothing is committed.
    Fenced,
    /// The progress could not be stored for lack of a privilege, which is no fault of the event.
    Denied(Cause),
    /// The progress could not be written. Nothing is committed. A timeout is an `io::Error` of the kind `TimedOut`.
    Failed(Cause),
    /// There was no proper answer: it may be committed.
    Unknown(Cause),
}

/// The tables of [`evener_core::effects::checkpoint`], as claims use them.
pub trait Tables: Send + Sync {
    /// Passes the rows and records that concern a segment to a rule and makes its changes, in a transaction that keeps
    /// all other claims of the processor out. Creates the tables if they do not exist.
    fn claim<'a>(
        &'a self,
        processor: &'a str,
        segment: Segment,
        rule: ClaimRule<'a>,
    ) -> BoxFuture<'a, Result<(), Cause>>;
}

/// A database with these tables, in which handlers have transactions.
pub trait Store: Tables {
    /// Begins a transaction for handlers.
    fn begin(&self) -> BoxFuture<'_, Result<AnyTransaction, Cause>>;

    /// Writes the progress and commits.
    fn commit<'a>(
        &'a self,
        transaction: AnyTransaction,
        processor: &'a str,
        save: &'a Save,
    ) -> BoxFuture<'a, Result<(), CommitError>>;

    /// Learns that a handler has met an outage, after which the connection of its transaction may stay unusable.
    fn note_outage(&self, _: &mut AnyTransaction, _: Outage) {}

    /// Undoes a transaction.
    fn roll_back(&self, transaction: AnyTransaction) -> BoxFuture<'_, ()>;
}
