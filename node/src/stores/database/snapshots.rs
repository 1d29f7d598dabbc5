//! Snapshots in a database: events of the context `snapshots`, with the format and the rules of a node.

use evener_core::common::Position;
use evener_server::internal::snapshot_rules::{self as rules, event_at, saved_before};

use crate::{
    api::{Erased, Page, Read, SaveSnapshot, SavedSnapshot},
    error::ApiError,
    stores::{EventStore, lookup::first},
};

/// Saves a snapshot, after checking that the last event that it includes belongs to its stream.
pub async fn save(store: &dyn EventStore, request: SaveSnapshot) -> Result<SavedSnapshot, ApiError> {
    rules::check(&request)?;
    let head = store.head(request.context).await?;
    let last = first(store, event_at(request.context, request.position)).await?;
    let previous = first(store, saved_before(request.context, &request.stream, &request.name, None)).await?;
    let previous = previous.map_or((None, Position(0)), |stored| (Some(stored.event), stored.position.next()));
    let (saved, append) = rules::to_append(request, last, head, previous)?;
    if let Some(append) = append {
        store.append(append).await?;
    }
    Ok(saved)
}

/// Returns a page of events, which begins with a snapshot if the read asks for one.
pub async fn read(store: &dyn EventStore, mut read: Read, erased: Erased) -> Result<Page, ApiError> {
    rules::check_read(&read)?;
    let mut snapshot = None;
    if let Some(name) = read.snapshot.take().filter(|_| !read.continues) {
        rules::search(|read| first(store, read), &read, &name, &mut snapshot).await?;
    }
    read.from = read.from.max(snapshot.as_ref().map_or(Position(0), |snapshot| snapshot.position.next()));
    erased.apply(Page { snapshot, ..store.read_with_stubs(read).await? })
}
