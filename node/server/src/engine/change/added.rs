//! The stored events that an edit or a new version adds to those of a processor, and that it has passed already.

use std::{collections::BTreeMap, fmt, ops::Range};

use evener_cluster::SearchPhase;
use evener_core::{
    criteria::Criteria,
    id::{ContextId, Position},
    processor::DefinitionEdit,
};
use evener_store::{
    EventReader,
    events::{Query, ReadError},
};

use super::losses::some;
use crate::engine::local::Engine;

/// The most events that are read for a count.
const READ_EVENTS_MAX: usize = 65_536;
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

/// Describes the events that an edit selects too late, if there are any.
pub(super) async fn by_edit(engine: &Engine, name: &str, edit: &DefinitionEdit) -> Option<String> {
    let (known, passed) = engine.cluster().state().processor(name).map(|it| (it.definition.clone(), it.high()))?;
    let count = count(engine, known.context, (edit.criteria.as_ref()?, &known.criteria), Position(0)..passed?).await?;
    Some(format!("it has already passed {count}; a reset or a new version delivers them"))
}

/// Counts the events that match the first criteria and not the second. Returns `None` if there are none.
pub(super) async fn count(
    engine: &Engine,
    context: ContextId,
    (wanted, others): (&Criteria, &Criteria),
    Range { start: mut from, end }: Range<Position>,
) -> Option<Count> {
    let (criteria, others) = (beyond(wanted, others)?, others.clone());
    let search = move |events: &EventReader| -> Result<Count, ReadError> {
        let (mut by_type, mut read, criteria) = (BTreeMap::new(), 0, &criteria);
        while from < end && read < READ_EVENTS_MAX {
            let query =
                Query { context, from, to: Some(end), limit: PAGE_EVENTS, criteria, stream: None, backwards: false };
            let page = events.read(&query)?;
            (from, read) = (page.next, read + PAGE_EVENTS);
            let events = page.events.into_iter().map(|stored| stored.event);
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

impl fmt::Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.by_type.is_empty() {
            return f.write_str("an unknown number of added events");
        }
        let more = (self.by_type.len() > TYPES_MAX).then_some("…");
        let types: Vec<&str> = self.by_type.keys().map(String::as_str).take(TYPES_MAX).chain(more).collect();
        let least = if self.is_complete { "" } else { "at least " };
        write!(f, "{least}{} ({})", some(self.by_type.values().sum(), "added event"), types.join(", "))
    }
}
