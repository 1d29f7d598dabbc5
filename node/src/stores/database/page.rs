//! Reads pages of events.

use evener_core::{
    common::{ContextId, Position, Timestamp},
    events::Criteria,
};

use super::{
    backend::{Access, Database},
    events::{Events, Keys, Search},
};
use crate::{
    api::{Page, Read},
    error::ApiError,
};

/// The maximum number of events of a page.
const PAGE_EVENTS: u64 = 512;

/// Returns the position of the next event.
pub(super) async fn head(database: &dyn Database, context: ContextId) -> Result<Position, ApiError> {
    let mut transaction = database.begin(Access::Read).await?;
    let head = transaction.events().head(context).await?;
    transaction.commit().await.map(|()| head)
}

/// Returns the position of the event with an id.
pub(super) async fn position_of(
    database: &dyn Database,
    context: ContextId,
    id: uuid::Uuid,
) -> Result<Option<Position>, ApiError> {
    let mut transaction = database.begin(Access::Read).await?;
    let found = transaction.events().find(context, &Keys { ids: vec![id], ..Keys::default() }).await?;
    transaction.commit().await.map(|()| found.ids.get(&id).map(|(position, _)| *position))
}

/// Returns the position of the first event that was recorded at this time or later.
pub(super) async fn position_at(
    database: &dyn Database,
    context: ContextId,
    time: Timestamp,
) -> Result<Position, ApiError> {
    let none = Read { context, since: Some(time), limit: Some(0), ..Read::default() };
    Ok(read(database, &none).await?.next)
}

/// Returns the position of the first event that was recorded at `time` or later; the head if all were recorded before.
/// The times of later events are never earlier, so that it is found by binary search.
async fn first_at(
    events: &mut dyn Events,
    context: ContextId,
    head: Position,
    time: Timestamp,
) -> Result<Position, ApiError> {
    let (mut low, mut high) = (Position(0), head);
    while low < high {
        let middle = Position(low.0 + (high.0 - low.0) / 2);
        let criteria = &Criteria::ANY;
        let search =
            Search { context, from: middle, to: middle.next(), stream: None, criteria, backwards: false, limit: 1 };
        match events.select(search).await?.0.iter().all(|stored| stored.recorded < time) {
            true => low = middle.next(),
            false => high = middle,
        }
    }
    Ok(low)
}

/// Returns a page of events.
pub(super) async fn read(database: &dyn Database, read: &Read) -> Result<Page, ApiError> {
    let mut transaction = database.begin(Access::Read).await?;
    let head = transaction.events().head(read.context).await?;
    let mut read = read.clone();
    // A read that continues has the end already, and the begin unless it reads backwards.
    if let Some(since) = read.since.filter(|_| !read.continues || read.backwards) {
        read.from = read.from.max(first_at(transaction.events(), read.context, head, since).await?);
    }
    if let Some(until) = read.until.filter(|_| !read.continues) {
        let end = first_at(transaction.events(), read.context, head, until).await?;
        read.to = Some(read.to.map_or(end, |to| to.min(end)));
    }
    let read = &read;
    let to = read.to.unwrap_or(head).min(head);
    let limit = read.limit.unwrap_or(PAGE_EVENTS).min(PAGE_EVENTS);
    let (mut low, mut high, mut events) = (read.from, to, Vec::new());
    if low < high && limit > 0 {
        let Read { context, from, backwards, .. } = *read;
        let search =
            Search { context, from, to, stream: read.stream.as_deref(), criteria: &read.criteria, backwards, limit };
        let (selected, is_large) = transaction.events().select(search).await?;
        let is_full = is_large || selected.len() as u64 >= limit;
        events = selected;
        match events.last().filter(|_| is_full) {
            Some(last) if read.backwards => high = last.position,
            Some(last) => low = last.position.next(),
            None if read.backwards => high = low,
            None => low = high,
        }
    }
    transaction.commit().await?;
    let (next, marker) = if read.backwards { (high, to) } else { (low, low.min(head)) };
    Ok(Page { snapshot: None, events, next, marker, to, end: low >= high })
}
