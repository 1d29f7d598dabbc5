//! What a database does with events.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    time::Duration,
};

use async_trait::async_trait;
use evener_core::{
    common::{ContextId, Position, Revision},
    events::{Criteria, Event},
};
use uuid::Uuid;

use crate::{codes, error::ApiError, event::Stored};

/// When a request that failed because of the database may be repeated.
const RETRY_AFTER: Duration = Duration::from_millis(100);
/// The start of the message of a [`refusal`].
pub(super) const REFUSAL: &str = "the database cannot store an event: ";

/// The events of a database, within a transaction. Each call sees all events before any head that was returned earlier.
#[async_trait]
pub trait Events: Send {
    /// Returns the position of the next event.
    async fn head(&mut self, context: ContextId) -> Result<Position, ApiError>;

    /// Returns the events of a search, and whether it ended early because of their size. One event always fits.
    async fn select(&mut self, search: Search<'_>) -> Result<(Vec<Stored>, bool), ApiError>;

    /// Returns the position and the type of the first result of each search.
    async fn first_matches(&mut self, searches: &[Search<'_>]) -> Result<Vec<Option<(Position, String)>>, ApiError>;

    /// Returns all events of a locked context from a position on, in order.
    async fn summaries(&mut self, context: ContextId, from: Position) -> Result<Vec<Summary>, ApiError>;

    /// Looks up keys. Others may append meanwhile.
    async fn find(&mut self, context: ContextId, keys: &Keys<'_>) -> Result<Found, ApiError>;

    /// Keeps other appends to the context out until the transaction ends, and looks up keys.
    async fn lock(&mut self, context: ContextId, keys: &Keys<'_>) -> Result<Found, ApiError>;

    /// Stores events at the head of a locked context. Their recorded time is never before that of earlier events.
    async fn insert(&mut self, context: ContextId, new: &NewEvents<'_>) -> Result<(), ApiError>;
}

/// The position, type and tags of an event.
pub type Summary = (Position, String, Vec<String>);

/// Which events to find.
#[derive(Clone, Copy, Debug)]
pub struct Search<'s> {
    pub context: ContextId,
    /// The first position (inclusive).
    pub from: Position,
    /// The end position (exclusive).
    pub to: Position,
    pub stream: Option<&'s str>,
    pub criteria: &'s Criteria,
    /// Whether the last events are found first.
    pub backwards: bool,
    pub limit: u64,
}

/// The ids, streams and sources on which some appends depend.
#[derive(Debug, Default)]
pub struct Keys<'r> {
    pub ids: Vec<Uuid>,
    pub streams: BTreeSet<&'r str>,
    pub sources: BTreeSet<&'r str>,
}

/// What is stored under some [`Keys`].
#[derive(Debug, Default)]
pub struct Found {
    pub head: Position,
    /// Changes if events that were read may have been lost, so that others have their positions.
    pub timeline: String,
    /// The positions and digests of events before the head.
    pub ids: BTreeMap<Uuid, (Position, u64)>,
    /// The last revisions of streams before the head.
    pub streams: BTreeMap<String, Revision>,
    /// The recorded positions of sources.
    pub sources: BTreeMap<String, u64>,
}

/// What a transaction adds to a context.
#[derive(Debug, Default)]
pub struct NewEvents<'r> {
    /// The events in order, each with its revision.
    pub events: Vec<(&'r Event, Option<Revision>)>,
    /// The positions of sources to record.
    pub sources: BTreeMap<&'r str, u64>,
}

/// Returns the error of a database that may recover.
pub fn failure(why: impl Display) -> ApiError {
    ApiError::new(&codes::DATABASE, format!("the database failed: {why}")).retry_after(RETRY_AFTER)
}

/// Returns the error of a database that cannot store an event, however often that is tried.
pub fn refusal(why: impl Display) -> ApiError {
    ApiError::new(&codes::BAD_EVENT, format!("{REFUSAL}{why}"))
}
