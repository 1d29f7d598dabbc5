//! The stored events that an edit or a new version adds to those of a processor, and that it has passed already.

use std::{collections::BTreeMap, ops::Range};

use evener_cluster::SearchPhase;
use evener_core::{
    common::{ContextId, Position, ProcessorId, plural::some},
    events::Criteria,
    processor::{DefinitionEdit, past::Former},
    state::State,
};
use evener_store::{
    EventReader, Stored,
    events::{Query, ReadError},
};

use crate::engine::local::Engine;

/// The most events that are read for a count.
pub(super) const READ_EVENTS_MAX: usize = 65_536;
/// The events that are read at a time.
const PAGE_EVENTS: usize = 512;
/// The most types that are named.
const TYPES_MAX: usize = 5;

/// A number of events.
#[derive(Default)]
pub(super) struct Count {
    by_type: BTreeMap<String, u64>,
    is_complete: bool,
}

/// Describes the events that an edit selects too late, and the waiting ones that it no longer selects.
pub(super) async fn by_edit(engine: &Engine, name: &str, edit: &DefinitionEdit) -> Vec<String> {
    let known = engine.cluster().with_state(|state, _| {
        let it = state.processor(name)?;
        // Owners pass events that are not selected long before their tokens say so.
        let head = state.head(it.definition.context);
        Some((it.definition.clone(), Position(0)..head, it.low()?..head))
    });
    let Some(((known, passed, waiting), new)) = known.zip(edit.criteria.as_ref()) else { return Vec::new() };
    let added = count(engine, known.context, (new, &known.criteria, Vec::new()), passed, READ_EVENTS_MAX).await;
    let removed = count(engine, known.context, (&known.criteria, new, Vec::new()), waiting, READ_EVENTS_MAX).await;
    let added = added.map(|it| {
        format!(
            "the log already has {}; only a reset or a new version delivers those that it has passed",
            it.of("added event")
        )
    });
    added
        .into_iter()
        .chain(removed.map(|it| format!("it skips any of {} that it has not handled", it.of("recent event"))))
        .collect()
}

/// Counts the events that a version adds and that no version has handled as new, reading about so many.
pub(super) async fn of_version(engine: &Engine, id: ProcessorId, read_max: usize) -> Option<Count> {
    let (added, own, former) = engine.cluster().with_state(|state: &State, _| {
        let processor = state.processors.get(&id)?;
        Some((state.unhandled_added(id)?, processor.definition.clone(), state.formerly_selected(processor)))
    })?;
    let head = engine.cluster().with_state(|state, _| {
        state.processors.get(&id).filter(|it| !it.role.is_in_place()).map(|_| state.head(own.context))
    });
    let end = added.range().end;
    // The search need not look at a part in which a version has selected all added types.
    let covers = |it: &&Former| beyond(&own.criteria, &added.others.joined(&it.criteria)).is_none();
    let start = former.iter().filter(covers).map(Former::common);
    let start = start.fold(added.range().start, |at, common| if common.start <= at { at.max(common.end) } else { at });
    count(engine, own.context, (&own.criteria, &added.others, former), start..head.unwrap_or(end), read_max).await
}

/// Returns the exact names of the promoted versions whose added events wait for an operator.
pub(in crate::engine) async fn undecided(engine: &Engine) -> Vec<String> {
    let candidates: Vec<_> = engine.cluster().with_state(|state, _| {
        let all = state.processors.values().filter(|it| state.added_awaits_decision(it));
        all.map(|it| (it.id, it.definition.name.clone())).collect()
    });
    let mut names = Vec::new();
    for (id, name) in candidates {
        names.extend(of_version(engine, id, PAGE_EVENTS).await.filter(|it| !it.by_type.is_empty()).map(|_| name));
    }
    names
}

/// Counts the events that match the first criteria, but neither the second nor former ones. Returns `None` if there are
/// none.
async fn count(
    engine: &Engine,
    context: ContextId,
    (wanted, others, former): (&Criteria, &Criteria, Vec<Former>),
    Range { start: mut from, end }: Range<Position>,
    read_max: usize,
) -> Option<Count> {
    let (criteria, others) = (beyond(wanted, others)?, others.clone());
    let search = move |events: &EventReader| -> Result<Count, ReadError> {
        let (mut by_type, mut read, criteria) = (BTreeMap::new(), 0, &criteria);
        let former = Vec::from_iter(former.iter().map(|it| (it.common(), &it.criteria)));
        while from < end && read < read_max {
            let query =
                Query { context, from, to: Some(end), limit: PAGE_EVENTS, criteria, stream: None, backwards: false };
            let page = events.read(&query)?;
            (from, read) = (page.next, read + PAGE_EVENTS);
            let is_former = |Stored { position, event, .. }: &Stored| {
                former.iter().any(|(common, criteria)| common.contains(position) && criteria.matches_event(event))
            };
            let events = page.events.into_iter().filter(|it| !is_former(it)).map(|stored| stored.event);
            for event in events.filter(|event| !event.is_erased() && !others.matches_event(event)) {
                *by_type.entry(event.kind).or_default() += 1;
            }
        }
        Ok(Count { by_type, is_complete: from >= end })
    };
    let count = engine.cluster().search(SearchPhase::Start, search).await.ok().and_then(Result::ok).unwrap_or_default();
    (!count.by_type.is_empty() || !count.is_complete).then_some(count)
}

/// Returns `wanted` without the types that `others` select too, so that the index finds fewer events.
fn beyond(wanted: &Criteria, others: &Criteria) -> Option<Criteria> {
    let mut rest = wanted.clone();
    rest.0.retain_mut(|item| {
        let takes_all = item.types.is_empty();
        item.types.retain(|kind| !others.matches(kind, &item.tags));
        takes_all || !item.types.is_empty()
    });
    (others.joined(wanted) != *others && (wanted.is_any() || !rest.0.is_empty())).then_some(rest)
}

impl Count {
    /// Formats it with a noun and the types.
    pub(super) fn of(&self, noun: &str) -> String {
        if self.by_type.is_empty() {
            return format!("an unknown number of {noun}s");
        }
        let more = (self.by_type.len() > TYPES_MAX).then_some("…");
        let types: Vec<&str> = self.by_type.keys().map(String::as_str).take(TYPES_MAX).chain(more).collect();
        let least = if self.is_complete { "" } else { "at least " };
        format!("{least}{} ({})", some(self.by_type.values().sum(), noun), types.join(", "))
    }
}
