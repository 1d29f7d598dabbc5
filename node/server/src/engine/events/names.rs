//! The name of a sequence is the key, a tag or a part of the payload of its events, unless it is their stream. Answers
//! [conceal](evener_core::events::conceal) it once those events are erased.

use std::borrow::Cow;

use evener_cluster::SearchPhase;
use evener_core::{
    command::Selection,
    common::{ComponentId, ContextId, Position},
    events::{
        Event,
        conceal::{concealed, is_concealed, is_same},
    },
    processor::{
        Processor,
        dead_letter::{DeadLetterEdit, SequenceKey},
    },
    state::State,
};
use evener_store::{EventReader, Stored, events::ReadError};

use crate::{
    api::{Change, DeadLetter, What},
    engine::local::Engine,
    error::ApiError,
};

/// The streams that a processor reads. Their names outlast erasures, and so need no concealment.
pub(in crate::engine) struct Streams {
    events: EventReader,
    contexts: Vec<ContextId>,
}

impl Streams {
    /// Returns those of a processor, or of the default context if the processor is deleted.
    pub(in crate::engine) fn of(events: &EventReader, state: &State, processor: Option<&Processor>) -> Self {
        let context = processor.map_or(ContextId::DEFAULT, |it| it.definition.context);
        Self { events: events.clone(), contexts: state.sources_of(context).collect() }
    }

    /// Returns the name of a sequence if a stream has that name, and otherwise its hash.
    pub(in crate::engine) fn or_concealed(&self, name: &str) -> String {
        let has =
            |context: &ContextId| matches!(self.events.view_of(*context).stream_head(*context, name), Ok(Some(_)));
        if name.is_empty() || self.contexts.iter().any(has) { name.into() } else { concealed(name).into() }
    }
}

/// Returns the name of the sequence of an earlier operation on a processor.
pub(in crate::engine) fn of_operation(
    events: &EventReader,
    state: &State,
    processor: &str,
    sequence: &SequenceKey,
) -> String {
    let processor = state.processor(processor);
    if state.may_show_former(processor, sequence) {
        return sequence.name.clone();
    }
    Streams::of(events, state, processor).or_concealed(&sequence.name)
}

/// Returns a change with the stored name of the sequence that it selects by its hash.
pub(in crate::engine) fn resolved<'r>(state: &State, request: &'r Change) -> Cow<'r, Change> {
    if !matches!(request.what, What::Retry(..) | What::Skip(..) | What::Drop(..) | What::Edit(..)) {
        return Cow::Borrowed(request);
    }
    let (operation, mut resolved) = (request.operation, request.clone());
    if let What::Retry(processor, Selection::Sequence(_, name))
    | What::Skip(processor, Selection::Sequence(_, name))
    | What::Drop(processor, Selection::Sequence(_, name))
    | What::Edit(processor, DeadLetterEdit { sequence: SequenceKey { name, .. }, .. }) = &mut resolved.what
        && is_concealed(name.as_bytes())
    {
        // A repetition may find the sequence gone.
        let first = state.operations.iter().find(|it| it.operation == operation);
        let first = first.and_then(|it| it.subject.sequence.as_ref());
        let set_aside = state.processor(processor).into_iter().flat_map(|it| it.set_aside.keys());
        if let Some(stored) = first.into_iter().chain(set_aside).find(|it| is_same(&it.name, name.as_str())) {
            name.clone_from(&stored.name);
        }
    }
    Cow::Owned(resolved)
}

/// Returns a stub with the tags and the key that name its sequence; `None` for any other event.
pub(in crate::engine) fn stored_stub(
    events: &EventReader,
    context: ContextId,
    shown: &Stored,
) -> Result<Option<Event>, ReadError> {
    if !shown.event.is_erased() {
        return Ok(None);
    }
    Ok(events.for_routing().get(context, shown.position)?.map(|stored| stored.event))
}

impl Engine {
    /// Conceals the names of the set-aside sequences of a processor whose first events are erased.
    pub(in crate::engine) async fn conceal_sequences(
        &self,
        name: &str,
        mut all: Vec<DeadLetter>,
    ) -> Result<Vec<DeadLetter>, ApiError> {
        let doubtful = self.cluster().with_state(|state, _| {
            let processor = state.processor(name).filter(|_| state.storage.rules.conceals_any())?;
            let is_doubtful = |nth: &usize| {
                let component = ComponentId(all[*nth].component.as_ref().map_or(0, |it| it.number));
                let key = SequenceKey { component, name: all[*nth].sequence.clone() };
                processor.set_aside.get(&key).is_none_or(|it| !state.may_show_sequence(processor, it))
            };
            let streams = Streams::of(self.cluster().events(), state, Some(processor));
            Some((processor.definition.context, streams, Vec::from_iter((0..all.len()).filter(is_doubtful))))
        });
        let Some((context, streams, doubtful)) = doubtful.filter(|(.., doubtful)| !doubtful.is_empty()) else {
            return Ok(all);
        };
        let concealing = self.cluster().search(SearchPhase::Continue, move |events| {
            for nth in doubtful {
                let first = all[nth].letters.first().map(|dead_letter| Position(dead_letter.position));
                // The list must not depend on the archive, and the hash is always safe.
                if first.is_none_or(|first| events.is_concealed(context, first).unwrap_or(true)) {
                    all[nth].sequence = streams.or_concealed(&all[nth].sequence);
                }
            }
            all
        });
        concealing.await.map_err(|error| self.api_error(error))
    }

    /// Gives a stub the tags and the key that name its sequence. It must not be shown afterwards.
    pub(in crate::engine) async fn restore_names(
        &self,
        context: ContextId,
        stored: &mut Stored,
    ) -> Result<(), ApiError> {
        if stored.event.is_erased() {
            let shown = stored.clone();
            let found = self.search_events(SearchPhase::Continue, move |it| stored_stub(it, context, &shown)).await?;
            found.into_iter().for_each(|event| stored.event = event);
        }
        Ok(())
    }
}
