//! Whether retention has erased events that a repair needs.

use evener_api::internal::checkpoint::LogView;
use evener_core::{common::Position, effects::checkpoint::Repair};
use evener_store::events::{BLOCK_BYTES_MAX, EventReader, Query, ReadError};

use super::NodeServices;

/// The events that are read at a time.
const PAGE_EVENTS: usize = 512;

/// Returns the position of a missing event that has expired, or may have.
pub(super) async fn first_expired(
    services: &NodeServices,
    view: &LogView,
    repair: &Repair,
) -> Result<Option<Position>, ReadError> {
    let (definition, to) = (&view.processor.definition, view.processor.high());
    let context = definition.context;
    let (has_expired, is_merged) = services.look(|state, _| {
        let mut sources = state.contexts.keys().filter(|source| state.has_events_of(context, **source));
        (sources.clone().any(|source| state.storage.rules.all_before(*source).0 > 0), sources.nth(1).is_some())
    });
    let Some(mut from) = repair.first().filter(|_| has_expired) else { return Ok(None) };
    if from < services.cluster().events().first(context) {
        return Ok(Some(from));
    }
    let live = services.look(|state, _| state.processes.get(&context).cloned()).unwrap_or_default();
    let may_be_spared = |stream: &str| [&live.spared, &live.released].iter().any(|it| it.contains_key(&stream.into()));
    while Some(from) < to {
        let criteria = definition.criteria.clone();
        let read = move |events: &EventReader| {
            let query =
                Query { context, from, to, limit: PAGE_EVENTS, criteria: &criteria, stream: None, backwards: false };
            events.read_within(&query, BLOCK_BYTES_MAX)
        };
        let page = services.fetch(read).await?;
        for stored in &page.events {
            let (position, event) = (stored.position, &stored.event);
            // The events of one context expire in order, except for those in the streams of live processes.
            if !event.is_erased() && !is_merged && !event.stream.as_deref().is_some_and(may_be_spared) {
                return Ok(None);
            }
            let is_missing = |hash| {
                repair.lacks(hash, position)
                    && view.expected.iter().all(|expected| !expected.has_skipped(hash, position))
            };
            // A stub may lack what other policies name its sequence by.
            let mut hashes = definition.sequencing.components().map(|(component, policy)| {
                policy.name_by(event.key.as_deref(), event.stream.as_deref()).map(|name| component.hash(name))
            });
            if event.is_erased() && hashes.any(|hash| hash.is_none_or(is_missing)) {
                return Ok(Some(position));
            }
        }
        from = page.next;
    }
    Ok(None)
}
