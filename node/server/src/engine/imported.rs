//! Keeps timers paused until the processors have come to the events that were imported with their effects. Cancellations
//! are not imported, so a timer would fire just before its handler cancels it again.

use std::time::Duration;

use evener_cluster::{Cluster, SearchPhase};
use evener_core::{
    id::{ContextId, Position, ProcessorId},
    process::Origin,
    processor::Processor,
    segment::Segment,
    state::{Fate, Routed, State},
};
use evener_store::{
    EventReader,
    effects::Feed,
    events::{Query, ReadError},
};
use tokio::time::{Instant, sleep};

use super::{local::Engine, read};
use crate::{codes, error::ApiError};

/// The latest events of a context among which such effects are looked for.
const EXAMINED_EVENTS_MAX: usize = 1_024;
/// How long a request waits for the processors.
const WAIT_MAX: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Engine {
    /// Waits briefly for such processors, and fails if one remains.
    pub(super) async fn await_imported(&self) -> Result<(), ApiError> {
        let (until, cluster) = (Instant::now() + WAIT_MAX, self.cluster().clone());
        let contexts = self.cluster().with_state(|state, _| {
            let paused = state.timers.contexts.iter().filter(|(_, it)| state.timers.is_paused && it.count() > 0);
            Vec::from_iter(paused.map(|(context, _)| *context))
        });
        let search = move |events: &EventReader| {
            let found = contexts.iter().map(|context| awaited(&cluster, events, *context));
            found.collect::<Result<Vec<_>, _>>()
        };
        let found = self.cluster().search(SearchPhase::Start, search).await.map_err(|error| self.api_error(error))?;
        for (id, cause) in found.map_err(read::unread)?.into_iter().flatten() {
            let behind = |state: &State, _| {
                state.processors.get(&id).filter(|it| it.low() <= Some(cause)).map(|it| state.address(it))
            };
            while let Some(name) = self.cluster().with_state(behind) {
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

/// Returns each event that a processor has not handled in this log, although a context has an effect of that. The lock of
/// the state is not held during a read.
fn awaited(
    cluster: &Cluster,
    events: &EventReader,
    context: ContextId,
) -> Result<Vec<(ProcessorId, Position)>, ReadError> {
    let (latest, mut found) =
        (Query { limit: EXAMINED_EVENTS_MAX, backwards: true, ..Query::all(context) }, Vec::new());
    for effect in events.walk(latest).take(EXAMINED_EVENTS_MAX) {
        let effect = effect?;
        let Some(origin) = Origin::of(&effect.event) else { continue };
        let lagging = cluster.with_state(|state, _| {
            let it =
                state.processor(origin.processor).filter(|it| it.low() < Some(state.head(it.definition.context)))?;
            Some((it.id, Feed::of(state, it.id, it.definition.context))).filter(|(_, feed)| feed.target == context)
        });
        let Some((id, feed)) = lagging else { continue };
        let Some(position) = feed.cause_of(events, origin, Some(effect.position))? else { continue };
        let Some(cause) = events.get(feed.context, position)? else { continue };
        let is_awaited = cluster.with_state(|state, _| {
            let is_new = |it: &&Processor| state.passed_before(it.id, Segment::ROOT, position).is_none();
            state.processors.get(&id).filter(is_new).is_some_and(|it| {
                Routed::all(state, it, &cause.event, position)
                    .all(|event| matches!(state.fate(it, &event), Fate::Pending))
            })
        });
        found.extend(is_awaited.then_some((id, position)));
    }
    Ok(found)
}
