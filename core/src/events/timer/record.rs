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
//! | extensions | `every` in milliseconds, or `cron` and `zone`, and any `delay` of its start, if the timer recurs |
//! | `continues` | present if a process has kept the schedule of its pending timer |
//! | `causationid` | the [key](crate::events::causation::key) of any event for or with which the timer was set |
//! | further tags | if a process made the change: [`process_tag`], and [`event_tag`] unless it cancels |
//! | further tags | if it is the first of a decision without events: those of its [key](crate::events::idempotency) |
//! | schema | the position of the event that the process handled |

use alloc::{
    format,
    string::{String, ToString},
    vec::Vec,
};
use core::time::Duration;

use uuid::Uuid;

use super::{Recurrence, Setter, TimerChange};
use crate::{
    common::{ContextId, Position},
    events::{
        causation,
        event::{DataKind, Event, EventContent},
    },
};

/// The name of the context of the records, which no other context can have.
pub const CONTEXT: &str = "evener/timers";

const KIND: &str = "evener.timer.v1.";

/// The extension of a record with which a process has kept the schedule of its pending timer.
pub const CONTINUES: &str = "continues";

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

/// Adds the recurrence and the setter of a change to its record.
#[must_use]
pub fn completed(mut record: Event, change: &TimerChange) -> Event {
    let (every, cron, zone) = change.recurrence().cloned().map(Recurrence::into_parts).unwrap_or_default();
    let delay = change.set.as_ref().and_then(|timer| timer.due.start_delay_ms());
    let [every, delay] = [every, delay].map(|ms| ms.map(|ms| ms.to_string()));
    // A client's record must be the same in every attempt.
    let continues = change.setter.and(change.continues).map(|_| "true".into());
    let parts = [("every", every), ("cron", cron), ("zone", zone), ("delay", delay), (CONTINUES, continues)];
    record.extensions.extend(parts.into_iter().filter_map(|(name, value)| Some((name.into(), value?))));
    if let Some(Setter { process, cause, .. }) = change.setter {
        record.tags.push(process_tag(process));
        record.tags.extend(change.set.iter().map(|timer| event_tag(timer.event.id)));
        record.schema = Some(cause.0.to_string());
    }
    record
}

/// Lets the index find a record by the cause of its timer.
#[must_use]
pub fn with_cause(mut record: Event, change: &TimerChange) -> Event {
    let key = change.set.as_ref().and_then(|timer| causation::key(&timer.event));
    record.extensions.extend(key.map(|key| (causation::CAUSATION.into(), key.into())));
    record
}

/// Returns the tag of the changes that a process has made.
#[must_use]
pub fn process_tag(process: u128) -> String {
    format!("\0p{process:x}")
}

/// Returns the tag of a process's timer whose event has this id.
#[must_use]
pub fn event_tag(id: Uuid) -> String {
    format!("\0e{:x}", id.as_u128())
}

/// Returns [`Setter::cause`].
#[must_use]
pub fn cause(record: &Event) -> Option<Position> {
    record.schema.as_ref()?.parse().ok().map(Position)
}

/// Returns the [delay](super::Due::start_delay_ms) with which a recurring timer was set.
#[must_use]
pub fn start_delay_ms(record: &Event) -> Option<u64> {
    record.extensions.iter().find(|(name, _)| name == "delay")?.1.parse().ok()
}

/// Returns the rule of a timer that recurs.
#[must_use]
pub fn recurrence(record: &Event) -> Option<Recurrence> {
    let part = |name| record.extensions.iter().find(|(it, _)| it == name).map(|(_, value)| value.clone());
    match part("every") {
        Some(ms) => Some(Recurrence::Every(Duration::from_millis(ms.parse().ok()?))),
        None => Some(Recurrence::cron(part("cron")?, part("zone")?)),
    }
}
