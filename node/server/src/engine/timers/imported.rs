//! Keeps timers paused until the processors have come to the events that were imported: with their effects, or after a
//! restore. If the source had not handled them either, a timer would fire just before its handler cancels it.

use std::time::Duration;

use evener_cluster::{Cluster, SearchPhase};
use evener_core::{
    common::{Position, ProcessorId},
    effects::process::EmitOrigin,
    processor::version::split,
    segment::Segment,
    state::{DeliveryStatus, Routed, State},
};
use evener_store::{
    EventReader, Stored,
    events::{
        Query, ReadError,
        effects::{Cause, Feed},
    },
};
use tokio::time::{Instant, sleep};

use crate::{codes, delivery::cause_id, engine::local::Engine, error::ApiError};

/// The next events of a processor whose effects are looked for.
const EXAMINED_EVENTS_MAX: usize = 1_024;
/// How long a request waits for the processors.
const WAIT_MAX: Duration = Duration::from_secs(3);
/// The pending timers of a context that are examined for the processors that have set them.
const EXAMINED_TIMERS_MAX: usize = 4_096;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Engine {
    /// Waits briefly for such processors, and fails if one remains.
    pub(super) async fn await_imported(&self) -> Result<(), ApiError> {
        let until = Instant::now() + WAIT_MAX;
        for id in self.cluster().with_state(|state, _| with_paused_timers(state)) {
            let restored = self.restored_timers_from(id).await?;
            loop {
                let cluster = self.cluster().clone();
                let search =
                    self.search_events(SearchPhase::Start, move |events| awaited(&cluster, events, id, restored));
                let Some(name) = search.await? else { break };
                if Instant::now() >= until {
                    let why = format!("processor {name} has yet to handle imported events, which may cancel timers");
                    let hint = format!("resume it, run `evener wait caught-up {name}`, and then resume the timers");
                    return Err(ApiError::new(&codes::REFUSED_BY_CLUSTER, why).hint(hint));
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Returns where the events since the last restore begin, if a processor is not beyond that and has set a timer.
    async fn restored_timers_from(&self, id: ProcessorId) -> Result<Option<Position>, ApiError> {
        let known = self.cluster().with_state(|state, _| {
            let it = state.processors.get(&id)?;
            let head = *state.restores.last()?.heads.get(&it.definition.context)?;
            (it.pending_from()? <= head).then(|| (head, split(&it.definition.name).0.to_owned(), state.emits_to(id)))
        });
        let Some((head, name, context)) = known else { return Ok(None) };
        let (mut after, mut left) = (None, EXAMINED_TIMERS_MAX);
        while left > 0 {
            let page = self.cluster().timers(context, ("", after.as_deref()), left).await;
            let (timers, has_more) = page.map_err(|error| self.api_error(error))?;
            let events = timers.iter().flat_map(|it| &it.stored).flat_map(|it| &it.append.events);
            if events.filter_map(EmitOrigin::of).any(|origin| origin.processor == name) {
                return Ok(Some(head));
            }
            left = if has_more { left.saturating_sub(timers.len().max(1)) } else { 0 };
            after = timers.last().map(|last| last.key.clone());
        }
        Ok(None)
    }
}

/// Returns the processors that have paused timers in their context, or that set those of their processes again.
fn with_paused_timers(state: &State) -> Vec<ProcessorId> {
    let has_timers = |id| state.timers.contexts.get(&state.emits_to(id)).is_some_and(|it| it.count() > 0);
    let in_place = state.processors.values().filter(|it| state.timers.is_paused && it.role.is_in_place());
    in_place.filter(|it| has_timers(it.id) || state.is_manager(it)).map(|it| it.id).collect()
}

/// Returns the name of a processor if it has not handled an event in this log, although it has emitted for that event
/// or the event is at `restored` or later.
fn awaited(
    cluster: &Cluster,
    events: &EventReader,
    id: ProcessorId,
    restored: Option<Position>,
) -> Result<Option<String>, ReadError> {
    let known = cluster.with_state(|state, _| {
        let it = state.processors.get(&id)?;
        Some((it.definition.clone(), it.pending_from()?, Feed::of(state, id, it.definition.context)))
    });
    let Some((definition, from, feed)) = known else { return Ok(None) };
    let (name, criteria) = (split(&definition.name).0, &definition.criteria);
    let next = Query { from, criteria, limit: EXAMINED_EVENTS_MAX, ..Query::all(feed.context) };
    let routed = events.for_routing();
    for stored in routed.walk(next).take(EXAMINED_EVENTS_MAX) {
        let Stored { position, event, .. } = stored?;
        let is_new = cluster.with_state(|state, _| {
            let it = state.processors.get(&id).filter(|it| it.replay.iter().all(|replay| replay.until <= position));
            it.filter(|_| state.passed_before(id, Segment::ROOT, position).is_none()).is_some_and(|it| {
                Routed::all(state, it, &event, position)
                    .all(|event| matches!(state.delivery_status(it, &event), DeliveryStatus::Pending))
            })
        });
        if !is_new {
            continue;
        } else if restored.is_some_and(|restored| restored <= position) {
            return Ok(Some(name.to_owned()));
        }
        let source = events.source_at(feed.context, position)?;
        let effects = feed.effects(events, Cause { source, position, id: cause_id(feed.context, &event) })?;
        if effects.iter().filter_map(|it| EmitOrigin::of(&it.event)).any(|origin| origin.processor == name) {
            return Ok(Some(name.to_owned()));
        }
    }
    Ok(None)
}
