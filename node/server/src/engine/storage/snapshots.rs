//! Saves snapshots of streams.

use evener_cluster::SearchPhase;
use evener_core::{common::Position, events::Event};

use crate::{
    api::{Change, SaveSnapshot, SavedSnapshot, What},
    codes,
    engine::{
        change,
        events::{read, snapshot_rules as rules},
        local::Engine,
    },
    error::ApiError,
    event::Stored,
    model::snapshot,
};

/// Saves a snapshot, after checking that the last event that it includes belongs to its stream.
pub(in crate::engine) async fn save(engine: &Engine, request: SaveSnapshot) -> Result<SavedSnapshot, ApiError> {
    rules::check(&request)?;
    // Another node may have applied more of the log: the event, or the previous snapshot.
    read::fresh_data(engine).await?;
    let (last, previous) = (last_included(engine, &request).await?, previous(engine, &request).await?);
    let head = engine.cluster().events().head(request.context);
    let (saved, append) = rules::to_append(request, last, head, previous)?;
    let Some(append) = append else { return Ok(saved) };
    match engine.append(&append, None).await {
        Err(error) if error.is(&codes::UNKNOWN_CONTEXT) => {
            create_context(engine).await?;
            engine.append(&append, None).await?
        }
        answer => answer?,
    };
    Ok(saved)
}

/// Returns the snapshot of this name and stream that was saved last, and the position after it.
async fn previous(engine: &Engine, request: &SaveSnapshot) -> Result<(Option<Event>, Position), ApiError> {
    let saved = rules::saved_before(request.context, &request.stream, &request.name, None);
    let found = engine.cluster().search(SearchPhase::Continue, move |events| {
        match read::snapshot::first(events, &saved) {
            Ok(Some(stored)) => (Some(stored.event), stored.position.next()),
            Ok(None) => (None, Position(0)),
            // A damaged snapshot must not prevent its replacement.
            Err(_) => (None, events.head(snapshot::context())),
        }
    });
    found.await.map_err(|error| engine.api_error(error))
}

/// Returns the event at the position of a snapshot.
async fn last_included(engine: &Engine, request: &SaveSnapshot) -> Result<Option<Stored>, ApiError> {
    let (context, position) = (request.context, request.position);
    engine.check_listed(context)?;
    engine.search_events(SearchPhase::Start, move |events| events.get(context, position)).await
}

/// Creates the context of the snapshots, unless another request has just done so.
async fn create_context(engine: &Engine) -> Result<(), ApiError> {
    let reason = Some("the first snapshot of a stream is saved".to_owned());
    let change = Change { reason, ..Change::new(What::CreateContext(snapshot::CONTEXT.to_owned())) };
    let created = change::change(engine, &change).await;
    created.map(|_| ()).map_err(|error| error.doing("failed to create the context of the snapshots"))
}
