//! Describes how far each processor is with one event.

use evener_api::internal::{Answer, PageSize};
use evener_core::{
    event::Event,
    id::{ContextId, Position, ProcessorId},
    skips::{Passed, SkippedBy},
    state::{Fate, Routed, State},
};

use super::local::Engine;
use crate::{
    api::{Consistency, Handling, Read, ShowHandling},
    codes,
    error::ApiError,
    event::Stored,
    literal::Literal,
};

impl Answer<ShowHandling> for Engine {
    async fn answer(&self, request: &ShowHandling) -> Result<Vec<Handling>, ApiError> {
        let (context, position) = (request.context_id(), Position(request.position));
        let stored = self.event_at(context, position).await?;
        let state = self.cluster().state();
        let readers = state.processors.values().filter(|it| it.definition.context == context);
        Ok(handlings(&state, &stored.event, readers.map(|it| (it.id, position))))
    }
}

impl Engine {
    /// Returns an event or its stub.
    pub(super) async fn event_at(&self, context: ContextId, position: Position) -> Result<Stored, ApiError> {
        // Only a node that lacks the event has to ask the quorum.
        let is_applied = position < self.cluster().events().head(context);
        let consistency = if is_applied { Consistency::Local } else { Consistency::Linearizable };
        let read = Read { context, from: position, limit: Some(1), consistency, ..Read::default() };
        let found = super::read::read(self, &read, PageSize::SMALL).await?.unpack()?.events.pop();
        found.filter(|it| it.position == position).ok_or_else(|| no_event(position))
    }
}

pub(super) fn no_event(position: Position) -> ApiError {
    ApiError::new(&codes::BAD_QUERY, format!("there is no event at position {position}"))
        .hint("`evener context list` shows how many events each context has")
}

/// Returns the state of an event in these processors, each of which has it at its own position.
pub(super) fn handlings(
    state: &State,
    event: &Event,
    readers: impl IntoIterator<Item = (ProcessorId, Position)>,
) -> Vec<Handling> {
    let mut all = Vec::new();
    for (processor, position) in readers.into_iter().filter_map(|(id, at)| Some((state.after_resets(id)?, at))) {
        for routed in Routed::all(&processor, event, position) {
            let fate = state.fate(&processor, &routed);
            let (word, outcome) = match fate {
                Fate::NotSelected => ("not-selected", None),
                Fate::Pending => ("pending", None),
                Fate::Stalled(_) => ("failing", None),
                Fate::SetAside(..) => ("set-aside", None),
                // It may have been a stub already when the processor came to it.
                Fate::Passed(Passed::Handled) if !event.is_erased() => ("passed", Some("handled")),
                Fate::Passed(Passed::Skipped(_)) => ("passed", Some("skipped")),
                Fate::Passed(Passed::BeforeStart) => ("passed", Some("before-start")),
                Fate::Passed(_) => ("passed", None),
                Fate::Unknown => ("unknown", None),
            };
            let key = match fate {
                Fate::SetAside(key, _) => Some(key),
                _ => routed.sequence.as_ref().filter(|_| routed.is_selected),
            };
            let handling = Literal::<Handling> {
                processor: state.address(&processor),
                component: processor.definition.sequencing.component_name(routed.component).map(str::to_owned),
                state: word.to_owned(),
                segment: key.and_then(|key| processor.share_of(key.hash())).map(|(id, _)| id.0),
                sequence: key.map(|key| key.name.clone()),
                outcome: outcome.map(str::to_owned),
                cause: cause_of(fate, position).filter(|_| !event.is_erased()),
            };
            all.push(handling.build());
        }
    }
    all.sort_by(|a, b| a.processor.cmp(&b.processor));
    all
}

/// Returns why the event at a position is not handled, if it has more than its turn to wait for.
pub(super) fn cause_of(fate: Fate<'_>, position: Position) -> Option<String> {
    Some(match fate {
        Fate::Stalled(stall) => stall.failure.cause.clone(),
        // The letters behind a failure are being handled.
        Fate::SetAside(_, aside) if aside.cause.is_empty() => return None,
        Fate::SetAside(_, aside) if aside.first().position == position => aside.cause.clone(),
        Fate::SetAside(_, aside) => {
            format!("it waits behind event {}, which has failed: {}", aside.first().position, aside.cause)
        }
        Fate::Passed(Passed::Skipped(SkippedBy::Handler)) => {
            "its handler has skipped it; the node's log says why".into()
        }
        Fate::Passed(Passed::Skipped(SkippedBy::Policy)) => {
            "it was skipped after its last attempt; the node's log says why".into()
        }
        Fate::Passed(Passed::Skipped(SkippedBy::Operator)) => "an operator has skipped it".into(),
        Fate::Passed(Passed::Skipped(SkippedBy::Reset)) => "a reset has skipped it, or its replay".into(),
        Fate::Passed(Passed::BeforeStart) => "it precedes the processor's start".into(),
        Fate::Passed(Passed::PerhapsSkipped) => "it may be among the events that were skipped".into(),
        _ => return None,
    })
}
