//! Saves snapshots of streams.

use evener_cluster::SearchPhase;
use evener_core::{
    append,
    command::RefusalReason,
    event::{DataKind, Event},
    id::{Position, Revision},
    reason::NotFound,
};

use super::{change, local::Engine, read};
use crate::{
    api::{Change, SaveSnapshot, SavedSnapshot, What},
    cloudevent, codes,
    error::ApiError,
    event::Stored,
    model::snapshot,
};

/// Saves a snapshot, after checking that the last event that it includes belongs to its stream.
pub(super) async fn save(engine: &Engine, request: SaveSnapshot) -> Result<SavedSnapshot, ApiError> {
    let SaveSnapshot { stream, name, position, .. } = request.clone();
    check(&request)?;
    // Another node may have applied more of the log: the event, or the previous snapshot.
    read::fresh(engine).await.map_err(|error| error.hint("try again"))?;
    let (last, revision) = last_included(engine, &request).await?;
    let saved = SavedSnapshot { stream, name, position: position.0, revision: revision.0 };
    let (previous, after) = previous(engine, &request).await?;
    let event = snapshot::event(request, &last, revision, after);
    if previous.is_some_and(|previous| snapshot::are_equal(&previous, &event)) {
        return Ok(saved);
    }
    let wrong = |why| ApiError::new(&codes::BAD_SNAPSHOT, format!("the snapshot cannot be stored: {why}"));
    cloudevent::check(&event).map_err(wrong)?;
    let (context, events) = (snapshot::context(), vec![event]);
    let append = append::Request { context, request: cloudevent::request_id(&events), events, ..Default::default() };
    match engine.append(&append).await {
        Err(error) if error.is(&codes::UNKNOWN_CONTEXT) => {
            create_context(engine).await?;
            engine.append(&append).await?
        }
        answer => answer?,
    };
    Ok(saved)
}

/// Returns the snapshot of this name and stream that was saved last, and the position after it.
async fn previous(engine: &Engine, request: &SaveSnapshot) -> Result<(Option<Event>, Position), ApiError> {
    let (criteria, stream) = (snapshot::criteria(&request.name, request.context), request.stream.clone());
    let found = engine.cluster().search(SearchPhase::Continue, move |events| {
        match read::snapshot::saved_before(events, &criteria, &stream, None) {
            Ok(Some(stored)) => (Some(stored.event), stored.position.next()),
            Ok(None) => (None, Position(0)),
            // A damaged snapshot must not prevent its replacement.
            Err(_) => (None, events.head(snapshot::context())),
        }
    });
    found.await.map_err(|error| engine.api_error(error))
}

fn check(request: &SaveSnapshot) -> Result<(), ApiError> {
    let missing = match request {
        SaveSnapshot { stream, .. } if stream.is_empty() => "stream",
        SaveSnapshot { name, .. } if name.is_empty() => "name",
        SaveSnapshot { data_kind: DataKind::None, .. } => "data",
        SaveSnapshot { data_kind: DataKind::Json, data, .. } if data == b"null" => "data",
        _ => return Ok(()),
    };
    Err(ApiError::new(&codes::BAD_SNAPSHOT, format!("the snapshot has no {missing}")))
}

/// Returns the last event that a snapshot includes, and its revision.
async fn last_included(engine: &Engine, request: &SaveSnapshot) -> Result<(Event, Revision), ApiError> {
    let (context, position) = (request.context, request.position);
    let head = || engine.cluster().events().head(context);
    if !engine.cluster().state().contexts.contains_key(&context) {
        return Err(RefusalReason::NotFound(NotFound::Context(context)).into());
    }
    let found = engine.cluster().search(SearchPhase::Start, move |events| events.get(context, position));
    let found = found.await.map_err(|error| engine.api_error(error))?.map_err(read::unread)?;
    let wrong = |why| Err(ApiError::new(&codes::BAD_SNAPSHOT, why));
    match found {
        Some(Stored { event, revision: Some(revision), .. }) if event.stream.as_ref() == Some(&request.stream) => {
            Ok((event, revision))
        }
        Some(Stored { event, .. }) => {
            let of = event.stream.map_or_else(|| "no stream".to_owned(), |stream| format!("the stream {stream:?}"));
            wrong(format!("the event at position {position} belongs to {of}, not to {:?}", request.stream))
        }
        None => wrong(format!("there is no event at position {position}: the next event gets position {}", head())),
    }
}

/// Creates the context of the snapshots, unless another request has just done so.
async fn create_context(engine: &Engine) -> Result<(), ApiError> {
    let reason = Some("the first snapshot of a stream is saved".to_owned());
    let change = Change { reason, ..Change::new(What::CreateContext(snapshot::CONTEXT.to_owned())) };
    let created = change::change(engine, change).await;
    created.map(|_| ()).map_err(|error| error.doing("failed to create the context of the snapshots"))
}
