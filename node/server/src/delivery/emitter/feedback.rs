//! Stops the reactions by which a handler would [feed on its own events](evener_core::effects::feedback).

use evener_cluster::{Error, SearchPhase};
use evener_core::{
    common::Position,
    effects::{
        feedback::{Chain, Repetition},
        process::EmitOrigin,
    },
    processor::version::split,
};

use super::{HandlingNode, processes::BUSY_WAIT};
use crate::{event::LogEvent, handler::Verdict, process::once::OnceEach};

impl HandlingNode {
    /// Returns the verdict without what the handler has emitted, if that would continue a loop.
    pub(super) async fn without_feedback(&self, handled: &LogEvent, verdict: Verdict) -> Verdict {
        let is_named = self.runner.names_type(handled.kind())
            || self.services.look(|state, _| state.type_named_by(self.processor_id, handled.kind()).is_some());
        let events = match &verdict {
            Verdict::Emitted { events } if !is_named && !events.is_empty() => events,
            _ => return verdict,
        };
        let Some(chain) = Chain::of(&handled.event) else { return verdict };
        let changes_timers = self.timers.has_changes(handled.position);
        let instead = match self.completed(chain).await {
            Ok(chain) => match chain.repetition((split(&self.processor).0, &self.component), events, changes_timers) {
                Some(repetition) => verdict_on_feedback(repetition, &self.processor, handled.position),
                None => return verdict,
            },
            Err(error) => {
                let cause = format!("failed to find the causes of the event: {error}");
                Verdict::Unable { cause, after: Some(BUSY_WAIT) }
            }
        };
        drop(self.timers.take(handled.position));
        instead
    }

    /// Adds the causes to a chain, as far as they can be read. Those of a loop are recent, so they can.
    async fn completed(&self, mut chain: Chain) -> Result<Chain, Error> {
        while let Some(EmitOrigin { processor, cause, scope, .. }) = chain.missing() {
            let context = self.services.look(|state, _| {
                let of_processor = || state.processor(processor).map_or(self.context, |it| it.definition.context);
                Some(scope.map_or_else(of_processor, |scope| scope.context)).filter(|it| !state.is_merged(*it))
            });
            let Some(context) = context else { break };
            let search = self.services.cluster().search(SearchPhase::Continue, move |log| log.with_id(context, cause));
            let Ok(Some(cause)) = search.await? else { break };
            chain.push(&cause.event);
        }
        Ok(chain)
    }
}

/// Returns the verdict that replaces a repeated reaction to the event at a position.
pub fn verdict_on_feedback(repetition: Repetition, processor: &str, position: Position) -> Verdict {
    static WARNED: OnceEach<String> = OnceEach::new();
    if repetition == Repetition::Cycle {
        let cause = "the handler has no types and repeats an earlier step of its own, which may never end; name its \
                     types, in its program and with `evener processor edit NAME --type TYPE`, then retry";
        return Verdict::SetAside { cause: cause.into() };
    }
    if WARNED.is_first(processor.to_owned()) {
        tracing::warn!(
            processor,
            position = position.0,
            "a handler without types answers its own event with another of that kind; all that such a call emits is \
             discarded. If the repetition is intended, name the types that the processor handles (logged once)"
        );
    }
    Verdict::Handled
}
