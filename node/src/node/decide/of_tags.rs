//! Aggregates that are derived from the events with one tag each.
//!
//! A tag that the aggregate's event type does not declare may be a mistake, or may be added to events by hand. If no
//! stored event has it, it is logged.

use evener_api::internal::tags::is_declared;
use evener_core::{
    common::{ContextId, Position},
    events::{Criteria, Criterion},
};
use uuid::Uuid;

use super::{Confirmed, DecisionModel, Update};
use crate::{
    aggregate::States,
    codes,
    error::ApiError,
    handler::{Event, encode},
    node::{Append, Node},
    process::once::OnceEach,
};

/// See the [module](self).
pub(in super::super) struct OfTags<S, const N: usize> {
    context: ContextId,
    /// For each aggregate, its types with its tag.
    criteria: [Criterion; N],
    /// For each aggregate whose tag is neither declared nor on a stored event, the names that are declared.
    unknown: [Option<Vec<&'static str>>; N],
    states: S,
    marker: Position,
}

impl<S: States<N>, const N: usize> OfTags<S, N> {
    pub(in super::super) fn new(context: ContextId, tags: [String; N]) -> Self {
        let mut unknown = S::declared_tag_names();
        for (names, tag) in unknown.iter_mut().zip(&tags) {
            names.take_if(|names| is_declared(tag, names));
        }
        Self { context, criteria: S::criteria(tags), unknown, states: S::default(), marker: Position(0) }
    }

    pub(in super::super) fn states(&self) -> &S {
        &self.states
    }

    /// Returns the unknown tags, each with the number of its aggregate and the names that are declared.
    fn unknown_tags(&self) -> impl Iterator<Item = (usize, &String, &[&'static str])> {
        (0..N).filter_map(|nth| Some((nth, self.criteria[nth].tags.first()?, self.unknown[nth].as_deref()?)))
    }

    fn warn_of_unknown_tags(&self) {
        static WARNED: OnceEach<(&str, usize)> = OnceEach::new();
        let aggregates = std::any::type_name::<S>();
        for (_, tag, declared) in self.unknown_tags().filter(|(nth, ..)| WARNED.is_first((aggregates, *nth))) {
            tracing::warn!(
                tag,
                ?declared,
                aggregates,
                "a decision is based on a tag that its aggregate's event type does not declare, so it sees only \
                 events that are tagged by hand; build tags with `evener::tag_of` (logged once)"
            );
        }
    }
}

impl<S: States<N>, const N: usize> DecisionModel for OfTags<S, N> {
    async fn update(&mut self, node: &Node, confirmed: Confirmed) -> Result<Update, ApiError> {
        let mut has_changed = false;
        let criteria = Criteria(self.criteria.to_vec());
        let mut reading = node.read(criteria).in_context(self.context).from(self.marker).load(confirmed);
        while let Some(page) = reading.next_page().await? {
            for stored in &page.events {
                self.states.apply(&self.criteria, stored)?;
                for (names, item) in self.unknown.iter_mut().zip(&self.criteria) {
                    names.take_if(|_| item.matches(&stored.event.kind, &stored.event.tags));
                }
            }
            has_changed |= !page.events.is_empty();
            self.marker = page.next;
        }
        self.warn_of_unknown_tags();
        Ok(Update { has_changed, unconfirmed: reading.read_version() })
    }

    fn clear(&mut self) {
        (self.states, self.marker) = (S::default(), Position(0));
    }

    fn marker(&self) -> Position {
        self.marker
    }

    /// Each aggregate has a condition of its own, so that a conflict names the one that has changed.
    fn append<E: Event>(&self, node: &Node, events: Vec<E>) -> Result<Append, ApiError> {
        let raw = |event: E| {
            let (name, source) = (event.name(), &node.0.source);
            let raw = encode(&event, Uuid::now_v7(), source, None).map_err(|error| {
                ApiError::new(&codes::BAD_EVENT, format!("failed to write a {name} as JSON: {error}"))
            })?;
            if raw.tags.is_empty() {
                let why = format!("the event {name} has no tags, so no later decision would be based on it");
                let hint = "name the fields that its tags are made of: `#[event(name = \"…\", tags(course, student))]`";
                return Err(ApiError::new(&codes::INVALID_APPEND, why).hint(hint));
            }
            Ok(raw)
        };
        let events = events.into_iter().map(raw).collect::<Result<Vec<_>, _>>()?;
        let append = node.append_raw(events).in_context(self.context);
        let condition = |append: Append, item: &Criterion| append.unless(Criteria(vec![item.clone()]), self.marker);
        Ok(self.criteria.iter().fold(append, condition))
    }

    async fn save_snapshot(&mut self, _: &Node) {}

    fn contended(&self, conflict: &ApiError) -> &str {
        let condition = conflict.conflict.as_ref().and_then(|conflict| conflict.condition).unwrap_or(0);
        self.criteria.get(condition as usize).map_or("", |item| &item.tags[0])
    }
}
