//! Keeps timers paused until the processors have come to the events that were imported with their effects.
//! Cancellations are not imported, so a timer would fire just before its handler cancels it again.

use std::time::Duration;

use evener_cluster::{Cluster, SearchPhase};
use evener_core::{
    id::ProcessorId,
    process::Origin,
    segment::Segment,
    state::{Fate, Routed, State},
    version::split,
};
use evener_store::{
    EventReader, Stored,
    effects::{Cause, Feed},
    events::{Query, ReadError},
};
use tokio::time::{Instant, sleep};

use super::{local::Engine, read};
use crate::{actors::cause_id, codes, error::ApiError};

/// The next events of a processor whose effects are looked for.
const EXAMINED_EVENTS_MAX: usize = 1_024;
/// How long a request waits for the processors.
const WAIT_MAX: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Engine {
    /// Waits briefly for such processors, and fails if one remains.
    pub(super) async fn await_imported(&self) -> Result<(), ApiError> {
        let until = Instant::now() + WAIT_MAX;
        for id in self.cluster().with_state(|state, _| with_paused_timers(state)) {
            loop {
                let cluster = self.cluster().clone();
                let search = self.cluster().search(SearchPhase::Start, move |events| awaited(&cluster, events, id));
                let found = search.await.map_err(|error| self.api_error(error))?.map_err(read::unread)?;
                let Some(name) = found else { break };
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
}

/// Returns the processors that emit to a context with paused timers.
fn with_paused_timers(state: &State) -> Vec<ProcessorId> {
    let has_timers =
        |id: &ProcessorId| state.timers.contexts.get(&state.emits_to(*id)).is_some_and(|it| it.count() > 0);
    let in_place = state.processors.values().filter(|it| state.timers.is_paused && it.role.is_in_place());
    in_place.map(|it| it.id).filter(has_timers).collect()
}

/// Returns the name of a processor if it has not handled an event in this log, although it has emitted for that event.
fn awaited(cluster: &Cluster, events: &EventReader, id: ProcessorId) -> Result<Option<String>, ReadError> {
    let known = cluster.with_state(|state, _| {
        let it = state.processors.get(&id)?;
        Some((it.definition.clone(), it.low()?, Feed::of(state, id, it.definition.context)))
    });
    let Some((definition, from, feed)) = known else { return Ok(None) };
    let (name, criteria) = (split(&definition.name).0, &definition.criteria);
    let next = Query { from, criteria, limit: EXAMINED_EVENTS_MAX, ..Query::all(feed.context) };
    for stored in events.walk(next).take(EXAMINED_EVENTS_MAX) {
        let Stored { position, event, .. } = stored?;
        let is_new = cluster.with_state(|state, _| {
            let it = state.processors.get(&id).filter(|it| it.replay.iter().all(|replay| replay.until <= position));
            it.filter(|_| state.passed_before(id, Segment::ROOT, position).is_none()).is_some_and(|it| {
                Routed::all(state, it, &event, position).all(|event| matches!(state.fate(it, &event), Fate::Pending))
            })
        });
        if !is_new {
            continue;
        }
        let source = events.source_at(feed.context, position)?;
        let effects = feed.effects(events, Cause { source, position, id: cause_id(feed.context, &event) })?;
        if effects.iter().filter_map(|it| Origin::of(&it.event)).any(|origin| origin.processor == name) {
            return Ok(Some(name.to_owned()));
        }
    }
    Ok(None)
}
