//! Stores the events that handlers have emitted.

use evener_core::{
    append::{Request, within},
    event::{Event, EventContent},
    id::{ContextId, Position},
};

use crate::{
    actors::PositionalId,
    error::ApiError,
    stores::database::{
        append::append_all,
        events::{Events, Found, Keys},
        facts::{Candidate, LIMITS},
    },
};

/// The position of a handled event, and what was emitted for it.
pub(super) type Caused = (Position, Vec<Event>);

/// Stores emitted events as one group, without those that were emitted before a reset.
pub(super) async fn append_new(
    events: &mut dyn Events,
    context: ContextId,
    emitted: &[Caused],
    has_older_programs: bool,
) -> Result<(), ApiError> {
    let mut keys = Keys::default();
    for (cause, events) in emitted {
        keys.ids.extend(events.iter().flat_map(|event| [PositionalId::of(event, context, *cause).id, event.id]));
    }
    let (mut stored, mut group) = (events.lock(context, &keys).await?, Vec::new());
    for caused in emitted {
        let mut events = unrecognized(&stored, context, caused, has_older_programs);
        events.retain(|event| !stored.ids.contains_key(&event.id));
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

/// Returns the events that no program of version 0.1.0 has stored under a [`PositionalId`], with the ids under which
/// they are appended.
fn unrecognized(stored: &Found, context: ContextId, (cause, events): &Caused, has_older_programs: bool) -> Vec<Event> {
    let find = |id| stored.ids.get(&id).copied();
    let reconciled = |is_positional| {
        let mut events = events.clone();
        events.retain_mut(|event| PositionalId::of(event, context, *cause).reconcile(event, is_positional, find));
        events
    };
    if has_older_programs {
        let request = Request { events: reconciled(true), ..Request::default() };
        // Positional ids can be longer than those with which the limits were checked.
        if within(&LIMITS, &request).is_ok() {
            return request.events;
        }
    }
    reconciled(false)
}
