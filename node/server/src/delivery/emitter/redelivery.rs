//! Removes from the output of handlers what this log has seen already, although no stored id shows that.

use std::collections::{BTreeMap, BTreeSet};

use evener_cluster::{Error, SearchPhase};
use evener_core::{
    command::{Emission, Handled, Output},
    common::{ContextId, LogIndex, Position, ProcessorId},
    effects::process::EmitOrigin,
    events::{
        Event,
        timer::{Pending, transfer},
    },
    processor::version::split,
    segment::Segment,
    state::State,
};
use evener_store::{
    EventReader,
    events::{
        Query, ReadError,
        effects::{Cause, Feed},
    },
};

use crate::delivery::NodeServices;

/// What the state knows about an event that comes again, and whose handler changes timers.
struct Repeated {
    /// It was handled before this entry.
    before: LogIndex,
    /// The pending timer for each change.
    pending: Vec<Option<Pending>>,
}

/// Returns the emissions of a processor as they are proposed. This node has applied its claims, and therefore all that
/// former owners have emitted.
pub(crate) async fn sift(
    services: &NodeServices,
    processor: ProcessorId,
    mut emissions: Vec<Emission>,
) -> Result<Vec<Emission>, Error> {
    let known = services.look(|state, last| {
        let definition = &state.processors.get(&processor)?.definition;
        let feed = Feed::of(state, processor, definition.context);
        let repeated = Vec::from_iter(emissions.iter().map(|it| repeated(state, processor, &feed, it)));
        let has_transfers = state.has_transferred_timers() && emissions.iter().any(|it| !it.output.timers.is_empty());
        let deleted = state.deleted_at(feed.target).unwrap_or_default();
        let is_needed = feed.context != feed.target || has_transfers || repeated.iter().any(Option::is_some);
        is_needed
            .then(|| (feed, repeated, has_transfers.then_some(deleted), split(&definition.name).0.to_owned(), last))
    });
    let Some((feed, repeated, transfers_since, name, last)) = known else { return Ok(emissions) };
    // The index follows the state. If the node stops instead, the search fails.
    drop(services.applied().wait_for(|applied| applied.index >= last).await);
    let search = move |events: &EventReader| -> Result<_, ReadError> {
        for (Emission { handled, output }, repeated) in emissions.iter_mut().zip(repeated) {
            let position = handled.position();
            if let Some(Repeated { before, pending }) = repeated {
                // The last change of a key decides for all of them.
                let last = BTreeMap::from_iter(output.timers.iter().zip(pending).map(|it| (it.0.key.clone(), it)));
                let mut outdated = BTreeSet::new();
                for (key, (change, pending)) in last {
                    outdated
                        .extend(feed.is_outdated(events, change, pending, (&name, position, before))?.then_some(key));
                }
                output.timers.retain(|change| !outdated.contains(&change.key));
            }
            if let Some(since) = transfers_since {
                follow_transfers(events, (feed.target, since), output)?;
            }
            if feed.context != feed.target {
                remove_renamed(events, &feed, position, output)?;
            }
        }
        Ok(emissions)
    };
    Ok(services.cluster().search(SearchPhase::Continue, search).await??)
}

fn repeated(state: &State, processor: ProcessorId, feed: &Feed, emission: &Emission) -> Option<Repeated> {
    let (Emission { handled, output }, segments) = (emission, &state.processors.get(&processor)?.segments);
    let part = match handled {
        _ if output.timers.is_empty() => return None,
        Handled::InOrder { segment, .. } => segments.get(segment)?.segment,
        Handled::DeadLetter { sequence, .. } => Segment::of_hash(sequence.hash()),
    };
    let before = state.passed_before(processor, part, handled.position())?;
    Some(Repeated { before, pending: output.timers.iter().map(|it| state.timers.get(feed.target, &it.key)).collect() })
}

/// Adjusts the timers that the handler has set in another log already, and that a transfer has brought since an entry.
/// A copied event has a later time, so they keep their due times also if the event comes again.
fn follow_transfers(
    events: &EventReader,
    (context, since): (ContextId, LogIndex),
    output: &mut Output,
) -> Result<(), ReadError> {
    let records = Query { from: events.position_at(ContextId::TIMERS, since)?, ..Query::all(ContextId::TIMERS) };
    for change in std::mem::take(&mut output.timers) {
        let criteria = change.set.as_ref().map(|timer| transfer::criteria(context, timer.event.id));
        let latest = criteria.and_then(|it| events.walk(Query { criteria: &it, backwards: true, ..records }).next());
        match latest.transpose()? {
            Some(latest) => output.timers.extend(transfer::reconciled(change, context, &latest.event)),
            None => output.timers.push(change),
        }
    }
    Ok(())
}

/// Removes the events that are stored under another form of their id. A timer that has fired in that way still replaces
/// the previous one of its key.
fn remove_renamed(events: &EventReader, feed: &Feed, position: Position, output: &mut Output) -> Result<(), ReadError> {
    let of_timers = output.timers.iter().flat_map(|change| &change.set).map(|timer| &timer.event);
    let Some(EmitOrigin { cause: id, scope, .. }) = output.events.iter().chain(of_timers).find_map(EmitOrigin::of)
    else {
        return Ok(());
    };
    let effects = feed.effects(events, Cause { source: scope.map_or(feed.context, |it| it.context), position, id })?;
    let is_stored = |event: &Event| {
        let mut stored =
            effects.iter().filter(|it| it.event.source == event.source).filter_map(|it| EmitOrigin::of(&it.event));
        EmitOrigin::of(event).is_some_and(|own| stored.any(|it| it.has_handler_of(&own) && it.number == own.number))
    };
    output.events.retain(|event| !is_stored(event));
    for change in output.timers.iter_mut().filter(|change| change.recurrence().is_none()) {
        change.set.take_if(|timer| is_stored(&timer.event));
    }
    Ok(())
}
