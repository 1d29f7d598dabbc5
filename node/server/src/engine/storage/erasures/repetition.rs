//! An erasure that is repeated after a restore succeeds only if none of its events can be read.

use evener_cluster::Selector;
use evener_core::{
    common::{ContextId, Position},
    erasure::requests::Mark,
};
use uuid::Uuid;

use crate::{api::Erase, cloudevent::uuid_v5, codes, engine::local::Engine, error::ApiError};

type Selected = (ContextId, Selector);

/// Returns the id of a request. It gets another one if it was repeated before, and its events or timers were
/// imported since.
pub(super) async fn operation(
    engine: &Engine,
    id: Uuid,
    request: &Erase,
    selected: &Selected,
) -> Result<Uuid, ApiError> {
    let (event, timer) = first_left(engine, request, selected).await?;
    if event.or(timer).is_none() {
        return Ok(id);
    }
    let Some(known) = engine.known_erasure(id).await? else { return Ok(id) };
    let events = engine.prepare(id, request, &selected.1).await?.events;
    let id = if events > known.events { uuid_v5([&id.as_bytes()[..], &events.to_le_bytes()]) } else { id };
    Ok(timer.map_or(id, |record| uuid_v5([&id.as_bytes()[..], b"timer", &record.0.to_le_bytes()])))
}

/// Fails if a request has left events that its original may have erased.
pub(super) async fn check_complete(engine: &Engine, request: &Erase, selected: &Selected) -> Result<(), ApiError> {
    let (Some(position), _) = first_left(engine, request, selected).await? else { return Ok(()) };
    let context = request.context.as_deref().unwrap_or("default");
    let why = format!(
        "the event at position {position} of context {context} is readable, and the original erasure may have taken it"
    );
    Err(ApiError::new(&codes::NOT_ALL_ERASED, why))
}

async fn first_left(
    engine: &Engine,
    request: &Erase,
    (context, selector): &Selected,
) -> Result<(Option<Position>, Option<Position>), ApiError> {
    let exists = engine.cluster().state().contexts.contains_key(context);
    let Some(mark) = request.as_of.as_deref().and_then(Mark::parse).filter(|_| exists) else { return Ok((None, None)) };
    engine.cluster().first_left(*context, selector.clone(), mark).await.map_err(|error| engine.api_error(error))
}
