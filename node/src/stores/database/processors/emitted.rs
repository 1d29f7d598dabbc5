//! Stores the events that handlers have emitted.

use evener_core::{
    common::{ContextId, Position},
    events::{Event, EventContent, append::Request},
};

use crate::{
    delivery::PositionalId,
    error::ApiError,
    stores::database::{
        append::append_all,
        events::{Events, Keys},
        facts::Candidate,
    },
};

/// The position of a handled event, and what was emitted for it.
pub(super) type Caused = (Position, Vec<Event>);

/// Stores emitted events as one group, without those that were emitted before a reset.
pub(super) async fn append_new(
    events: &mut dyn Events,
    context: ContextId,
    emitted: &[Caused],
) -> Result<(), ApiError> {
    let mut keys = Keys::default();
    for (cause, events) in emitted {
        keys.ids.extend(events.iter().flat_map(|event| [PositionalId::of(event, context, *cause).id, event.id]));
    }
    let (mut stored, mut group) = (events.lock(context, &keys).await?, Vec::new());
    for (cause, events) in emitted {
        let (mut events, find) = (events.clone(), |id| stored.ids.get(&id).copied());
        events.retain(|event| {
            !PositionalId::of(event, context, *cause).is_stored(event, find) && find(event.id).is_none()
        });
        for event in &events {
            stored.ids.insert(event.id, (stored.head, event.digest()));
            stored.head = stored.head.next();
        }
        group.push(Candidate { request: Request { context, events, ..Request::default() }, compared: None });
    }
    for refusal in append_all(events, context, &group).await?.into_iter().filter_map(Result::err) {
        tracing::error!(?refusal, "events that a handler emitted were not stored");
    }
    Ok(())
}
