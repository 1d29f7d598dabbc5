//! Recognizes the events that programs of version 0.1.0 have emitted.

use std::collections::BTreeMap;

use evener_core::{
    append::{Request, within},
    event::Event,
    id::{ContextId, Position},
};
use sqlx::{Error, PgConnection};
use uuid::Uuid;

use crate::{
    actors::PositionalId,
    stores::postgres::{connection::number, facts::LIMITS},
};

/// Returns those of the events emitted for `cause` that are not stored under a [`PositionalId`], with the ids
/// under which they are appended.
pub(super) async fn unrecognized(
    connection: &mut PgConnection,
    context: ContextId,
    cause: Position,
    events: Vec<Event>,
    has_older_programs: bool,
) -> Result<Vec<Event>, Error> {
    let id = |event: &Event| PositionalId::of(event, context, cause);
    let ids: Vec<String> = events.iter().flat_map(|event| [id(event).id, event.id]).map(|id| id.to_string()).collect();
    let rows = sqlx::query_as::<_, (String, i64, i64)>(
        "SELECT id::text, position, digest FROM evener_events WHERE context = $1 AND id = ANY($2::uuid[])",
    );
    let rows = rows.bind(i64::from(context.0)).bind(ids).fetch_all(connection).await?;
    let stored: BTreeMap<_, _> =
        rows.into_iter().map(|(id, position, digest)| (id, (Position(number(position)), number(digest)))).collect();
    let find = |id: Uuid| stored.get(&id.to_string()).copied();
    let reconciled = |mut events: Vec<Event>, is_positional| {
        events.retain_mut(|event| id(event).reconcile(event, is_positional, find));
        events
    };
    if has_older_programs {
        let request = Request { events: reconciled(events.clone(), true), ..Request::default() };
        // Positional ids can be longer than those with which the limits were checked.
        if within(&LIMITS, &request).is_ok() {
            return Ok(request.events);
        }
    }
    Ok(reconciled(events, false))
}
