//! The ids that version 0.1.0 gives to emitted events. They contain the position of the cause, which belongs to another
//! event after an import.
//!
//! | form | id |
//! |---|---|
//! | by cause | `processor/version/component/ID/number` |
//! | positional, in `default` | `processor/version/component/POSITION/number` |
//! | positional, in other contexts | `processor/version/component/CONTEXT/POSITION/ID/number` |

use evener_core::{
    common::{ContextId, Position},
    events::{
        Event, EventContent,
        causation::{CAUSATION, CORRELATION},
    },
};
use uuid::Uuid;

use crate::{cloudevent, process::once::OnceEach};

/// See the module.
pub struct PositionalId {
    /// The id itself.
    pub id: Uuid,
    given: String,
    context: ContextId,
    cause: Position,
}

impl PositionalId {
    /// Returns the positional id of a [prepared](super::prepare) event, whose cause is at this position.
    pub fn of(event: &Event, context: ContextId, cause: Position) -> Self {
        let [number, id, handler] = parts(event);
        let given = match context {
            ContextId::DEFAULT => format!("{handler}/{cause}/{number}"),
            _ => format!("{handler}/{context}/{cause}/{id}/{number}"),
        };
        Self { id: cloudevent::derived_id(&event.source, &given), given, context, cause }
    }

    /// Makes it the id of the event.
    pub(super) fn assign(self, event: &mut Event) {
        (event.id, event.given_id) = (self.id, Some(self.given));
    }

    /// Returns whether the event is stored under this id. `find` returns the position and the digest of a stored event.
    pub fn is_stored(self, event: &Event, find: impl Fn(Uuid) -> Option<(Position, u64)>) -> bool {
        match find(self.id) {
            Some(_) if self.context != ContextId::DEFAULT => true,
            Some((position, digest)) if position > self.cause => {
                self.warn_if_different(event, position, digest);
                true
            }
            // No event precedes its cause, so one that was found here comes from another log.
            _ => false,
        }
    }

    /// Warns if the stored event has other content. Nothing tells whether the handler or the cause is different.
    fn warn_if_different(self, event: &Event, position: Position, digest: u64) {
        static WARNED: OnceEach<String> = OnceEach::new();
        let ([.., handler], cause, mut renamed) = (parts(event), self.cause, event.clone());
        self.assign(&mut renamed);
        let is_same = renamed.digest() == digest;
        renamed.extensions.retain(|(name, _)| name != CAUSATION && name != CORRELATION);
        if !is_same && renamed.digest() != digest && WARNED.is_first(handler.to_owned()) {
            tracing::warn!(
                handler, %cause, stored = %position,
                "an emitted event is dropped because version 0.1.0 emitted one with other content for the same \
                 position; if that one was imported and has another cause, rename the processor (logged once)"
            );
        }
    }
}

/// Splits the id of a prepared event into its number, the id of its cause, and what precedes them.
fn parts(event: &Event) -> [&str; 3] {
    let mut parts = event.given_id.as_deref().unwrap_or_default().rsplitn(3, '/');
    std::array::from_fn(|_| parts.next().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether an event whose cause is at position 7 is recognized if this id is stored at this position.
    fn is_stored(context: u32, stored: &str, at: u64) -> bool {
        let (given, uuid) = ("p/1/0/ID/2", |given: &str| cloudevent::derived_id("", given));
        let event = Event { id: uuid(given), given_id: Some(given.into()), ..Event::default() };
        let find = |id| (id == uuid(stored)).then_some((Position(at), 0));
        PositionalId::of(&event, ContextId(context), Position(7)).is_stored(&event, find)
    }

    #[test]
    fn a_positional_id_counts_only_if_it_can_have_the_same_cause() {
        assert!(is_stored(0, "p/1/0/7/2", 8));
        assert!(!is_stored(0, "p/1/0/7/2", 7));
        assert!(is_stored(9, "p/1/0/9/7/ID/2", 3));
    }
}
