//! The record of a timer: an event of [`ContextId::TIMERS`] that the rules of erasures select wherever they would
//! select the timer's own event.
//!
//! | attribute | content |
//! |---|---|
//! | type | `evener.timer.v1.` and the number of the timer's context |
//! | source | the timer's key |
//! | stream, tags | those of the timer's event |
//! | key | the id of that event |
//! | data | the encoded append of the timer; none if the record only identifies a cancellation |

use alloc::{
    format,
    string::{String, ToString},
    vec::Vec,
};

use uuid::Uuid;

use crate::{
    event::{DataKind, Event, EventContent},
    id::ContextId,
};

/// The name of the context of the records, which no other context can have.
pub const CONTEXT: &str = "evener/timers";

const KIND: &str = "evener.timer.v1.";

/// Returns the type of the records of a context.
#[must_use]
pub fn kind(of: ContextId) -> String {
    format!("{KIND}{of}")
}

/// Returns the record of a timer that has this event and encoded append, or of its cancellation.
#[must_use]
pub fn new(id: Uuid, of: ContextId, key: &str, timer: Option<(&Event, Vec<u8>)>) -> Event {
    let record = Event { id, kind: kind(of), source: key.into(), ..Event::default() };
    let Some((event, data)) = timer else { return record };
    let (stream, tags, key) = (event.stream.clone(), event.tags.clone(), Some(event.id.to_string()));
    Event { stream, tags, key, data_kind: DataKind::Binary, data, ..record }
}

/// Returns the context of the timer that an event of `context` is the record of.
#[must_use]
pub fn owner(context: ContextId, event: &impl EventContent) -> Option<ContextId> {
    let number = event.kind().strip_prefix(KIND).filter(|_| context == ContextId::TIMERS)?;
    number.parse().ok().map(ContextId)
}

/// Returns the id of the timer's event.
#[must_use]
pub fn event_id(record: &impl EventContent) -> Option<Uuid> {
    record.key()?.parse().ok()
}
