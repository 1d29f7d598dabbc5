//! Appends, and the rules by which a store accepts or refuses them.

pub use evener_core::events::append::{
    Appended, Checked, Condition, Expect, Expected, History, OnlyStubs, Refusal, Request, Stamp, check,
    check_with_stubs, within,
};
use evener_core::{
    common::{Position, Revision},
    events::{Event, EventContent, append as core, tail::Tail, tracking::Tracking},
};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A request that passed [`check`].
// Programs build and destructure it, so it cannot gain the fields that the log's own type does.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Append<E = Event> {
    /// Identifies the append.
    pub request: Uuid,
    /// The history is checked up to this position.
    pub checked_to: Position,
    /// As in the request.
    pub conditions: Vec<Condition>,
    /// As in the request, each with the stream's revision as of `checked_to`.
    pub expect: Vec<(Expect, Option<Revision>)>,
    /// As in the request.
    pub events: Vec<E>,
    /// As in the request.
    pub tracking: Option<Tracking>,
}

impl Append {
    /// Joins a request and what it was checked against.
    #[must_use]
    pub fn new(request: Request, stamp: Stamp) -> Self {
        let core::Append { request, checked_to, conditions, expect, events, tracking, .. } =
            core::Append::new(request, stamp);
        Self { request, checked_to, conditions, expect, events, tracking }
    }
}

impl<E: EventContent> Append<E> {
    fn in_log(&self) -> core::Append {
        core::Append {
            request: self.request,
            checked_to: self.checked_to,
            conditions: self.conditions.clone(),
            expect: self.expect.clone(),
            events: self.events.iter().map(EventContent::to_event).collect(),
            tracking: self.tracking.clone(),
            timers: None,
            loaded: None,
        }
    }
}

/// Evaluates a checked append against the events since its check. `Ok` means that its events are to be stored now.
///
/// # Errors
///
/// The reason for the refusal; [`Refusal::Retry`] if it must be checked again.
pub fn evaluate(tail: &Tail, append: &Append<impl EventContent>) -> Result<(), Refusal> {
    core::evaluate(tail, &append.in_log())
}

/// Does what [`evaluate`] does with a tail that has digests, and returns the positions of a repetition.
///
/// # Errors
///
/// Those of [`evaluate`].
pub fn evaluate_with_digests<E: EventContent>(tail: &Tail, append: &Append<E>) -> Result<Option<Appended>, Refusal> {
    core::evaluate_with_digests(tail, &append.in_log())
}
