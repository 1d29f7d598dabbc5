//! Copies events from one store to another.

use evener_core::{
    append::Request,
    id::{ContextId, Position},
    tracking::Tracking,
};

use super::EventStore;
use crate::{
    RawEvent, cloudevent, codes,
    engine::{Consistency, Read},
    error::ApiError,
    event::Stored,
};

/// Events per append.
pub(super) const EVENTS_MAX: u64 = 500;
/// Bytes of the events per append: well below the limit of an append.
const BYTES_MAX: usize = 256 << 10;

/// What was copied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Copied {
    /// The events that were read, all of which are stored now.
    pub events: u64,
    /// Those of them that were not stored before.
    pub new: u64,
    /// The position in the source from which a later copy continues.
    pub next: Position,
}

/// Copies the events that `read` selects, in their order, into the same context of another store.
///
/// The events keep their ids, so nothing is stored twice if a copy is repeated after it was interrupted. Their
/// positions and the times at which they were recorded are those of the other store.
///
/// # Errors
/// If a store cannot answer, or the other store has an event with the same id and different content. What was copied
/// until then stays.
pub async fn copy(from: &dyn EventStore, mut read: Read, to: &dyn EventStore) -> Result<Copied, ApiError> {
    let mut copied = Copied { next: read.from, ..Copied::default() };
    (read.backwards, read.snapshot) = (false, None);
    let mut left = read.limit.unwrap_or(u64::MAX);
    while left > 0 {
        read.limit = Some(left.min(EVENTS_MAX));
        let page = from.read(read.clone()).await.map_err(|error| error.doing("failed to read the events to copy"))?;
        let read_events = page.events.len() as u64;
        copied.new += store_all(to, read.context, page.events, None).await?;
        copied.events += read_events;
        copied.next = page.next;
        if page.end {
            break;
        }
        left -= read_events;
        (read.from, read.to) = (page.next, Some(page.to));
        (read.consistency, read.continues) = (Consistency::Local, true);
    }
    Ok(copied)
}

/// Stores events in appends of a bounded size; returns how many were new. `record` makes the position of the source
/// that an append records, from the position of its last event.
pub(super) async fn store_all(
    to: &dyn EventStore,
    context: ContextId,
    events: Vec<Stored>,
    record: Option<&(dyn Fn(Position) -> Tracking + Sync)>,
) -> Result<u64, ApiError> {
    let (mut new, mut batch, mut bytes, mut last) = (0, Vec::new(), 0, Position(0));
    let request = |events: Vec<RawEvent>, last| {
        let tracking = record.filter(|_| !events.is_empty()).map(|record| record(last));
        Request { context, events, tracking, ..Request::default() }
    };
    for Stored { position, event, .. } in events {
        if !batch.is_empty() && bytes + event.size() > BYTES_MAX {
            new += store(to, request(std::mem::take(&mut batch), last)).await?;
            bytes = 0;
        }
        (bytes, last) = (bytes + event.size(), position);
        batch.push(event);
    }
    Ok(new + store(to, request(batch, last)).await?)
}

/// Returns whether a store has this event; `None` if it would not keep it. The request is an append with a position
/// that is recorded already: it succeeds only as the repetition of an earlier one, or if a filter leaves nothing of it.
pub(super) async fn is_copied(
    to: &dyn EventStore,
    context: ContextId,
    event: RawEvent,
    recorded: Tracking,
) -> Result<Option<bool>, ApiError> {
    let request = Request { context, events: vec![event], tracking: Some(recorded), ..Request::default() };
    match to.append(cloudevent::prepared(request)?).await {
        Ok(appended) => Ok(appended.repeated.then_some(true)),
        Err(error) if error.is(&codes::TRACKED) => Ok(Some(false)),
        Err(error) => Err(error),
    }
}

/// Stores the events that are not stored yet; returns how many these were.
async fn store(to: &dyn EventStore, request: Request) -> Result<u64, ApiError> {
    let mut request = cloudevent::prepared(request)?;
    while !request.events.is_empty() {
        let error = match to.append(request.clone()).await {
            Ok(appended) if appended.repeated => return Ok(0),
            Ok(appended) => return Ok(appended.next.0 - appended.first.0),
            Err(error) => error,
        };
        let known = error.conflict.as_deref().map(|conflict| &conflict.stored[..]).unwrap_or_default();
        let before = request.events.len();
        if error.is(&codes::PARTLY_STORED) {
            request.events.retain(|event| !known.iter().any(|stored| stored.is(event)));
        }
        if request.events.len() == before {
            return Err(error.doing("failed to store the copied events"));
        }
    }
    Ok(0)
}
