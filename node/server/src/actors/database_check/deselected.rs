//! Whether an edit of the criteria has removed events that a repair needs.

use evener_api::internal::checkpoint::LogView;
use evener_core::{common::Position, effects::checkpoint::Repair, segment::Segment};
use evener_store::{
    Stored,
    events::{BLOCK_BYTES_MAX, EventReader, Query, ReadError},
};

use super::NodeServices;

/// The events that are read at a time.
const PAGE_EVENTS: usize = 512;

/// Returns the position of an event that the processor may have handled or set aside, and that the repair would pass
/// over.
pub(super) async fn first_deselected(
    services: &NodeServices,
    view: &LogView,
    repair: &Repair,
) -> Result<Option<Position>, ReadError> {
    let (definition, Some(first)) = (&view.processor.definition, repair.first()) else { return Ok(None) };
    let is_omitted = |Stored { position, event, .. }: &&Stored| {
        let is_passed_again = |part| repair.tokens.0.iter().any(|(own, next)| own.overlaps(part) && next <= position);
        !definition.criteria.matches_event(event)
            && definition.sequencing.components().any(|(component, policy)| {
                if policy.needs_program() || event.is_erased() {
                    return is_passed_again(component.part());
                }
                let hash = component.hash(&policy.name(event));
                is_passed_again(Segment::of_hash(hash))
                    && view.expected.iter().all(|expected| !expected.has_skipped(hash, *position))
            })
    };
    for (criteria, until) in services.look(|state, _| state.wider_criteria(&view.processor)) {
        let (context, to) = (definition.context, Some(until));
        let mut from = first.max(services.cluster().events().first(context));
        while from < until {
            let criteria = criteria.clone();
            let read = move |events: &EventReader| {
                let (limit, criteria) = (PAGE_EVENTS, &criteria);
                let query = Query { context, from, to, limit, criteria, stream: None, backwards: false };
                events.read_within(&query, BLOCK_BYTES_MAX)
            };
            let page = services.fetch(read).await?;
            if let Some(stored) = page.events.iter().find(is_omitted) {
                return Ok(Some(stored.position));
            }
            from = page.next;
        }
    }
    Ok(None)
}
