//! Why a timer has ended without its event. The log keeps that as an event of [`ContextId::TIMERS`], which has nothing
//! that a stub would not have:
//!
//! | attribute | content |
//! |---|---|
//! | type | `evener.timer-dropped.v1.` and the number of the timer's context |
//! | stream | the timer's key |
//! | source | the reason |
//! | key | the due time, in milliseconds |
//! | tag | the [`tag`] of the timer's record |
//! | data | the detail, as UTF-8 |

use alloc::{
    format,
    string::{String, ToString},
};

use uuid::Uuid;

use crate::{
    common::{ContextId, Position, Timestamp},
    events::{
        append::Refusal,
        event::{DataKind, Event},
    },
};

/// See the [module](self).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dropped {
    /// A word that is part of the contract.
    pub reason: String,
    /// A sentence for people.
    pub detail: String,
}

/// Returns the type of these events for a context.
#[must_use]
pub fn kind(of: ContextId) -> String {
    format!("evener.timer-dropped.v1.{of}")
}

/// Returns the tag of this event for the timer whose record is at a position.
#[must_use]
pub fn tag(record: Position) -> String {
    format!("\0r{record}")
}

/// Returns the position in a [`tag`].
#[must_use]
pub fn record_in(tag: &str) -> Option<Position> {
    tag.strip_prefix("\0r")?.parse().ok().map(Position)
}

impl Dropped {
    /// Creates the reason of a timer whose event is erased.
    #[must_use]
    pub fn erased() -> Self {
        Self { reason: "erased".into(), detail: "its event was erased".into() }
    }

    /// Creates the reason of a timer whose id is taken.
    #[must_use]
    pub fn id_exists() -> Self {
        Self { reason: "id-exists".into(), detail: "an event with its id is already stored".into() }
    }

    /// Creates the reason of a timer whose append is refused; `None` if it may be accepted later.
    #[must_use]
    pub fn of(refusal: &Refusal) -> Option<Self> {
        let (reason, detail) = match refusal {
            // An operator may raise the limit again.
            Refusal::Limit(_) | Refusal::Retry => return None,
            Refusal::Duplicate { .. } => return Some(Self::id_exists()),
            Refusal::Conflict { position, kind, .. } => {
                ("condition", format!("an event of type '{kind}' at position {position} matches a condition"))
            }
            Refusal::Revision { stream, .. } => {
                ("revision", format!("stream '{stream}' is not at the expected revision"))
            }
            other => ("refused", format!("its append is invalid: {other:?}")),
        };
        Some(Self { reason: reason.into(), detail })
    }

    /// Returns whether a recurring timer only leaves out one occurrence for this reason.
    #[must_use]
    pub fn is_of_one_event(&self) -> bool {
        [Self::erased(), Self::id_exists()].contains(self)
    }

    /// Returns the event that keeps it.
    #[must_use]
    pub fn into_event(self, id: Uuid, of: ContextId, key: &str, due: Timestamp) -> Event {
        let (stream, key, data) = (Some(key.into()), Some(due.0.to_string()), self.detail.into_bytes());
        Event {
            id,
            kind: kind(of),
            source: self.reason,
            stream,
            key,
            data_kind: DataKind::Binary,
            data,
            ..Event::default()
        }
    }

    /// Returns the key, the due time and the reason that an event keeps.
    #[must_use]
    pub fn from_event(event: Event) -> Option<(String, Timestamp, Self)> {
        let dropped = Self { reason: event.source, detail: String::from_utf8(event.data).ok()? };
        Some((event.stream?, Timestamp(event.key?.parse().ok()?), dropped))
    }
}
