//! Derives from tokens and dead letters how far each processor is with one event.

use evener_core::{
    event::Event,
    id::{ComponentId, Position},
    letter::{SequenceKey, SetAside},
    processor::Processor,
};

use super::local::Engine;
use crate::{
    api::{Answer, Consistency, Handling, PageSize, Read, ShowHandling},
    codes,
    error::ApiError,
    literal::Literal,
};

impl Answer<ShowHandling> for Engine {
    async fn answer(&self, request: &ShowHandling) -> Result<Vec<Handling>, ApiError> {
        let (context, position) = (request.context_id(), Position(request.position));
        // Only a node that lacks the event has to ask the quorum.
        let is_applied = position < self.cluster().state().head(context);
        let consistency = if is_applied { Consistency::Local } else { Consistency::Linearizable };
        let read = Read { context, from: position, limit: Some(1), consistency, ..Read::default() };
        let Some(stored) = super::read::read(self, &read, PageSize::SMALL).await?.unpack()?.events.pop() else {
            return Err(ApiError::new(&codes::BAD_QUERY, format!("there is no event at position {position}"))
                .hint("`evener context list` shows how many events each context has"));
        };
        let (state, mut all) = (self.cluster().state(), Vec::new());
        let of_context = state.processors.values().filter(|processor| processor.definition.context == context);
        for processor in of_context.filter_map(|processor| state.after_resets(processor.id)) {
            let sequencing = &processor.definition.sequencing;
            for (component, _) in sequencing.components() {
                let (word, key) = state_of(&processor, component, &stored.event, position);
                all.push(
                    Literal::<Handling> {
                        processor: state.address(&processor),
                        component: sequencing.component_name(component).map(str::to_owned),
                        state: word.to_owned(),
                        segment: key.as_ref().and_then(|key| processor.share_of(key.hash())).map(|(id, _)| id.0),
                        sequence: key.map(|key| key.name),
                    }
                    .build(),
                );
            }
        }
        all.sort_by(|a, b| a.processor.cmp(&b.processor));
        Ok(all)
    }
}

/// Returns the state of an event in a component, and its sequence if that is known.
fn state_of(
    processor: &Processor,
    component: ComponentId,
    event: &Event,
    position: Position,
) -> (&'static str, Option<SequenceKey>) {
    let policy = processor.definition.sequencing.of_component(component);
    let lists = |aside: &SetAside| aside.letters.at(position).is_some();
    let key = if policy.needs_program() {
        let found = processor.set_aside.iter().find(|(key, aside)| key.component == component && lists(aside));
        found.map(|(key, _)| key.clone())
    } else {
        Some(SequenceKey { component, name: policy.name(event).into_owned() })
    };
    let aside = key.as_ref().and_then(|key| processor.set_aside.get(key));
    // A letter outlasts an edit of the criteria.
    if !processor.definition.criteria.matches_event(event) && !aside.is_some_and(lists) {
        return ("not-selected", None);
    }
    // Without the sequence, any part of the component may have the event.
    let hash = key.as_ref().map(SequenceKey::hash);
    let shares = || processor.segments.values().filter(|share| component.part().overlaps(share.segment));
    let wanted = || {
        shares().flat_map(|share| {
            let items = share.token.items().iter().filter(|item| hash.is_none_or(|hash| item.part.holds(hash)));
            items.map(|item| share.token.wants(item.part.name().0.into(), position))
        })
    };
    let word = if aside.is_some_and(|it| it.first().position <= position && Some(position) <= it.letters.last()) {
        "set-aside"
    } else if shares().any(|share| share.stalled.as_ref().is_some_and(|stall| stall.position == position)) {
        "failing"
    } else if wanted().all(|wants| wants) {
        "pending"
    } else if wanted().all(|wants| !wants) && (key.is_some() || processor.unlisted == 0) {
        "passed"
    } else {
        "unknown"
    };
    (word, key)
}
