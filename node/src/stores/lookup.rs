//! Questions about the events of any store, answered by reading them.

use evener_core::{
    common::{ContextId, Revision},
    events::append::{Condition, Refusal, Request},
};
use evener_server::internal::given_ids;

use super::EventStore;
use crate::{
    RawEvent,
    api::{Page, Read},
    error::ApiError,
    event::Stored,
};

/// Returns the error for an append of these events that was refused.
pub(super) fn refused(refusal: impl Into<ApiError>, events: &[RawEvent]) -> ApiError {
    refusal.into().named(&given_ids(events))
}

/// Returns the last event that `read` selects.
async fn last(store: &dyn EventStore, read: Read) -> Result<Option<Stored>, ApiError> {
    first(store, Read { backwards: true, ..read }).await
}

/// Returns the first result of a read.
pub(super) async fn first(store: &dyn EventStore, read: Read) -> Result<Option<Stored>, ApiError> {
    let mut read = Read { limit: Some(1), ..read };
    loop {
        let page = store.read_with_stubs(read.clone()).await?;
        if page.end || !page.events.is_empty() {
            return Ok(page.events.into_iter().next());
        }
        // A page can end before it has found an event.
        match read.backwards {
            true => read.to = Some(page.next),
            false => read.from = page.next,
        }
        read.continues = true;
    }
}

/// Returns why a condition of an append does not hold in the events of `store`, if it does not.
pub(super) async fn conflict(
    store: &dyn EventStore,
    context: ContextId,
    nth: usize,
    condition: &Condition,
) -> Result<Option<Refusal>, ApiError> {
    let Condition { criteria, marker } = condition.clone();
    let found = last(store, Read { context, criteria, from: marker, ..Read::default() }).await?;
    let condition = u32::try_from(nth).unwrap_or(u32::MAX);
    Ok(found.map(|found| Refusal::Conflict { condition, position: found.position, kind: found.event.kind }))
}

/// Returns the revision of the last event of a stream.
pub(super) async fn stream_head(
    store: &dyn EventStore,
    context: ContextId,
    stream: &str,
) -> Result<Option<Revision>, ApiError> {
    let read = Read { context, stream: Some(stream.to_owned()), ..Read::default() };
    Ok(last(store, read).await?.and_then(|last| last.revision))
}

/// Returns the first condition or expectation of an append that does not hold now.
pub(super) async fn first_refusal(store: &dyn EventStore, request: &Request) -> Result<Option<Refusal>, ApiError> {
    for (nth, condition) in request.conditions.iter().enumerate() {
        if let Some(refusal) = conflict(store, request.context, nth, condition).await? {
            return Ok(Some(refusal));
        }
    }
    for expect in &request.expect {
        let actual = stream_head(store, request.context, &expect.stream).await?;
        if !expect.at.admits(actual) {
            return Ok(Some(Refusal::Revision { stream: expect.stream.clone(), expected: expect.at, actual }));
        }
    }
    Ok(None)
}

/// Returns whether a tail has reached the end that was asked for.
pub(super) fn has_ended(read: &Read, page: &Page) -> bool {
    read.to.is_some_and(|to| page.next >= to) || read.limit == Some(0)
}
