//! Erasing what is old or summed up must not take events that are still needed, just as retention does not.

use std::{ops::Range, time::Duration};

use evener_cluster::SearchPhase;
use evener_core::{
    common::{ContextId, Position},
    erasure::{
        Erase,
        requests::{ErasurePlan, Selector},
    },
    events::context,
    processor::Processor,
    state::{DeliveryStatus, Routed, State},
};
use evener_store::{
    EventReader,
    eraser::{Managers, count_from},
    events::{Query, ReadError},
};
use tokio::time::{Instant, sleep};

use crate::{
    codes,
    delivery::cause_id,
    engine::{applications, local::Engine},
    error::ApiError,
};

/// How long an erasure waits for processors that are running, and how often it looks at them.
const HANDLING_WAIT: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(100);

/// A processor that needs some of the selected events.
struct Behind {
    name: String,
    is_paused: bool,
}

/// Waits briefly for the processors, and fails if one of them or a live process needs events of such an erasure.
pub(super) async fn check(engine: &Engine, request: &Erase) -> Result<(), ApiError> {
    let is_by_age = |plan: &&ErasurePlan| matches!(plan.selector, Selector::Before(_) | Selector::BeforeSnapshot(..));
    let Some(plan) = request.target.plan().filter(is_by_age).filter(|it| !it.range.is_empty()) else { return Ok(()) };
    let (context, deadline) = (context::of(&request.context), Instant::now() + HANDLING_WAIT);
    while let Some(Behind { name, is_paused }) = first_behind(engine, context, plan).await? {
        if is_paused || Instant::now() >= deadline {
            let paused = if is_paused { "paused " } else { "" };
            let why = format!("the {paused}processor {name} has not handled some of the events; nothing was erased");
            return Err(ApiError::new(&codes::STILL_NEEDED, why));
        }
        sleep(POLL).await;
    }
    // Closing the books keeps the state of a process in its snapshot.
    if !matches!(plan.selector, Selector::Before(_)) {
        return Ok(());
    }
    let (managers, erased) = engine
        .cluster()
        .with_state(|state, _| (Managers::of(state, cause_id), state.storage.rules.none_before(context)));
    let end = plan.range.end;
    let live = engine.search_events(SearchPhase::Continue, move |reader| {
        Ok(managers.first_live(reader, context, reader.position_at(context, erased)?.min(end)..end)?)
    });
    live.await?.map_or(Ok(()), |stream| {
        let why = format!("the live process {stream} needs some of the events for its state; nothing was erased");
        Err(ApiError::new(&codes::STILL_NEEDED, why)
            .hint("end the process, or give the context a retention period, which spares live processes"))
    })
}

async fn first_behind(engine: &Engine, context: ContextId, plan: &ErasurePlan) -> Result<Option<Behind>, ApiError> {
    let (applications, plan) = (applications::readers(engine).await, plan.clone());
    let state = State::clone(&engine.cluster().state());
    let search = engine.search_events(SearchPhase::Continue, move |reader| {
        for (processor, first) in state.needed_by_processors(context) {
            let first = state.awaited_from(processor).map_or(first, |added| added.min(first));
            if needs(reader, &state, (processor, first), context, &plan)? {
                return Ok(Some(Behind { name: processor.definition.name.clone(), is_paused: processor.paused }));
            }
        }
        for (name, own, first) in applications {
            if state.has_events_of(own, context) && count_from(reader, context, &plan, (own, first))? > 0 {
                return Ok(Some(Behind { name, is_paused: false }));
            }
        }
        Ok(None)
    });
    search.await
}

/// Returns whether a processor has yet to handle a readable event of a plan. It needs none before `first`.
fn needs(
    reader: &EventReader,
    state: &State,
    (processor, first): (&Processor, Position),
    context: ContextId,
    plan: &ErasurePlan,
) -> Result<bool, ReadError> {
    let (own, is_reset) = (processor.definition.context, state.resets.contains_key(&processor.id));
    let Range { start, end } = candidates(reader, state, own, context, plan)?;
    let stream = if let Selector::BeforeSnapshot(stream, _) = &plan.selector { Some(stream.as_str()) } else { None };
    for stored in reader.walk(Query { from: first.max(start).min(end), to: Some(end), stream, ..Query::all(own) }) {
        let stored = stored?;
        let is_due = |routed: Routed| match state.delivery_status(processor, &routed) {
            DeliveryStatus::NotSelected => false,
            DeliveryStatus::Passed(_) => is_reset,
            _ => true,
        };
        if !stored.event.is_erased()
            && Routed::all(state, processor, &stored.event, stored.position).any(is_due)
            && reader.source_at(own, stored.position)? == context
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the positions of the context `own`, which may be a merged one, that have the readable events of a plan.
fn candidates(
    reader: &EventReader,
    state: &State,
    own: ContextId,
    context: ContextId,
    plan: &ErasurePlan,
) -> Result<Range<Position>, ReadError> {
    let start = reader.position_at(own, state.storage.rules.none_before(context))?;
    let Some(last) = reader.location(context, Position(plan.range.end.0 - 1))? else { return Ok(start..start) };
    let end = reader.position_in(own, context, last.position)?.map(Position::next);
    Ok(start..end.map_or_else(|| reader.position_at(own, last.index), Ok)?)
}
