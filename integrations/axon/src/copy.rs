//! Moves a context of Axon Server into an event store, with its positions.
//!
//! Each append has the condition that the destination ends where its first event belongs. So the head of the
//! destination is the progress, and another writer stops the copy instead of shifting its positions.

mod snapshots;
mod source;

use std::{sync::Arc, time::Duration};

use evener::{
    ContextId, Criteria, Position, codes,
    engine::Read,
    error::ApiError,
    event::Stored,
    stores::{Copied, EventStore},
};
use evener_core::{
    common::Limits,
    events::{append::Condition, tracking::Tracking},
};
use futures::{StreamExt, TryStreamExt};

use crate::{
    channel::Channel,
    mapping::{
        batch::Batch,
        event::{Mapped, from_stored},
    },
};
use source::Source;

/// Each event of an append may belong to another aggregate, whose revision is a condition.
const BATCH_EVENTS_MAX: usize = Limits::SMALL.conditions_max as usize;
const RECONNECT_WAIT: Duration = Duration::from_secs(1);

/// A copy of all events of a context. It resumes where an earlier one has stopped.
#[non_exhaustive]
pub struct Migration {
    source: Channel,
    destination: Arc<dyn EventStore>,
    /// The context of the destination, if it has another name.
    pub into: Option<String>,
    /// Whether the source is a DCB context.
    pub is_dcb: bool,
    /// Makes the copy wait for new events, and record its position in the destination under this name.
    pub follow: Option<String>,
    /// Whether the latest snapshot of each aggregate is copied, once the copy has caught up. That is the default.
    pub has_snapshots: bool,
}

/// What a copy reports while it runs.
#[derive(Debug)]
#[non_exhaustive]
pub enum Progress {
    /// The destination has all events before this position.
    Reached(Position),
    /// A store is unavailable, and the copy will try again.
    Waiting(ApiError),
    /// So many snapshots have been copied.
    Snapshots(u64),
    /// The destination has refused a snapshot, which the application can take again.
    SnapshotLeftOut(ApiError),
}

impl Migration {
    /// Creates a copy of the events that a context of aggregates has now.
    #[must_use]
    pub fn new(source: Channel, destination: Arc<dyn EventStore>) -> Self {
        Self { source, destination, into: None, is_dcb: false, follow: None, has_snapshots: true }
    }

    /// Copies the events. A copy that follows its source returns only with an error.
    ///
    /// # Errors
    /// If the destination has other events, or refuses one. What was copied until then stays.
    pub async fn run(&self, report: impl Fn(Progress)) -> Result<Copied, ApiError> {
        let (connection, mut needs_snapshots) = (&self.source.connection, self.has_snapshots && !self.is_dcb);
        loop {
            let version = connection.credentials_version();
            let may_repeat = |error: &ApiError| error.may_repeat() || connection.has_replaced(version, error);
            match self.resume(&mut needs_snapshots, &report).await {
                Err(error) if self.follow.is_some() && may_repeat(&error) => {
                    report(Progress::Waiting(error));
                    tokio::time::sleep(RECONNECT_WAIT).await;
                }
                ended => return ended,
            }
        }
    }

    async fn resume(&self, needs_snapshots: &mut bool, report: impl Fn(Progress)) -> Result<Copied, ApiError> {
        let mut source = Source::new(self.source.clone(), self.is_dcb);
        let (end, start) = (source.head().await?, self.destination.head(self.context()).await?);
        if start > end {
            return Err(diverged(format!("the destination has {start} events, but the source has only {end}")));
        }
        if end.0 == 0 && self.follow.is_none() {
            return Ok(Copied::default());
        }
        let from = Position(start.0.saturating_sub(1));
        let mut events = source.follow(from).await?.zip(futures::stream::iter(from.0..)).map(in_place);
        if from < start {
            self.check_same(from, events.try_next().await?).await?;
        }
        let (mut next, mut batches) = (start, events.ready_chunks(BATCH_EVENTS_MAX));
        report(Progress::Reached(next));
        loop {
            if next >= end && *needs_snapshots {
                snapshots::copy(&self.source, &*self.destination, self.context(), &report).await?;
                *needs_snapshots = false;
            }
            if next >= end && self.follow.is_none() {
                break;
            }
            let Some(batch) = batches.next().await else { break };
            next = self.store(next, batch.into_iter().collect::<Result<_, _>>()?).await?;
            report(Progress::Reached(next));
        }
        Ok(Copied { events: next.0 - start.0, new: next.0 - start.0, next })
    }

    /// Checks that the destination's last event is the one that the source has at its position.
    async fn check_same(&self, from: Position, theirs: Option<Mapped>) -> Result<(), ApiError> {
        let read = Read { context: self.context(), from, to: Some(from.next()), ..Read::default() };
        let ours = self.destination.read(read).await?.events.pop();
        // Encoded messages are compared, because NaN in metadata differs from itself.
        let content = |stored: Stored| (stored.event.tags.clone(), prost::Message::encode_to_vec(&from_stored(stored)));
        let is_same = |(ours, Mapped { event, .. }): (Stored, _)| content(Stored { event, ..ours }) == content(ours);
        if ours.zip(theirs).is_some_and(is_same) {
            return Ok(());
        }
        Err(diverged(format!("the source and the destination have different events at position {from}")))
    }

    /// Stores events together, or else one by one: they may be too large together, and an error must name its event.
    async fn store(&self, mut next: Position, events: Vec<Mapped>) -> Result<Position, ApiError> {
        match self.append(next, events.clone()).await {
            Err(error) if !error.may_repeat() => {}
            stored => return stored,
        }
        for event in events {
            next = self.append(next, vec![event]).await.map_err(|error| refused(next, error))?;
        }
        Ok(next)
    }

    async fn append(&self, at: Position, events: Vec<Mapped>) -> Result<Position, ApiError> {
        let (mut batch, position) = (Batch::new(self.context()), at.0 + events.len() as u64);
        events.into_iter().try_for_each(|event| batch.push(event))?;
        batch.request.conditions.push(Condition { criteria: Criteria::ANY, marker: at });
        batch.request.tracking = self.follow.clone().map(|source| Tracking { source, position });
        let mut answer = self.destination.append(batch.request.clone()).await;
        if batch.renew_taken_ids(&answer, Some(at)) {
            answer = self.destination.append(batch.request.clone()).await;
        }
        match answer.map_err(|error| batch.explained(error))? {
            appended if appended.first == at => Ok(appended.next),
            appended => Err(diverged(format!("the destination has the event at position {}", appended.first))),
        }
    }

    fn context(&self) -> ContextId {
        evener_core::events::context::of(&self.into.clone().unwrap_or_else(|| self.source.context()))
    }
}

/// Checks that an event's token is the position that it will get.
fn in_place((read, position): (Result<(i64, Mapped), ApiError>, u64)) -> Result<Mapped, ApiError> {
    let (token, event) = read?;
    if token == position.cast_signed() {
        return Ok(event);
    }
    Err(ApiError::new(&codes::HISTORY_CHANGED, format!("the source has sent token {token} instead of {position}"))
        .hint("positions cannot have gaps: copy from a node that still has all events"))
}

fn refused(at: Position, error: ApiError) -> ApiError {
    let error = match error {
        _ if error.is(&codes::CONDITION) => diverged("another writer has appended to the destination".into()),
        _ if error.is(&codes::REVISION) => {
            error.hint("the aggregate's sequence numbers in the source must have no gaps")
        }
        _ => error,
    };
    error.doing(format_args!("failed to copy the event with token {at}"))
}

fn diverged(message: String) -> ApiError {
    ApiError::new(&codes::HISTORY_CHANGED, message)
        .hint("copy into an empty context, and let no application append there before the copy has ended")
}
