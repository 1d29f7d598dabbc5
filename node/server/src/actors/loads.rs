//! Compares the loads of processors. Every node places its segments on its workers, and the leader places segments on
//! the nodes, and splits and merges those of automatic processors. The rules are [`Relief`] and [`Autoscaler`].

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use evener_core::{
    balance::{Autoscaler, CHECK_EVERY, Demand, Load, Relief, Seen, SeenSegment},
    claim::Motion,
    command::{Command, WorkerChange},
    common::{Moment, NodeId, Position, ProcessorId, SegmentId, Timestamp},
    processor::{
        Handler, OnError, Processor, SegmentRecord,
        blame::PlaceId,
        capacity::{Capacity, SEGMENTS},
    },
    state::State,
};
use futures::future::join_all;
use tokio::time::sleep;

use crate::{
    delivery::NodeServices,
    metrics::activity::{LoadQuestion, NodeLoads},
    runners::remote::RemoteWorkers,
};

/// The longest wait for the loads of another node.
const ANSWER_WAIT: Duration = Duration::from_millis(500);

/// What is remembered of a processor.
#[derive(Default)]
struct Watched {
    /// Its head at the previous check.
    head: Position,
    workers: Relief<PlaceId>,
    nodes: Relief<NodeId>,
    scaler: Autoscaler,
}

/// Compares the loads until the node stops.
pub(crate) async fn run(services: Arc<NodeServices>, remote: RemoteWorkers) {
    let (mut watched, mut applied) = (BTreeMap::<ProcessorId, Watched>::new(), services.applied());
    loop {
        let leads = services.leads();
        let lagging = services.look(|state, _| lagging(state, &mut watched));
        let reports = ask_owners(&services, &lagging, leads).await;
        let (now, log_time) = (services.now(), services.log_time());
        let (commands, is_at_rest) = services.look(|state, _| {
            let (mut commands, mut is_at_rest) = (Vec::new(), lagging.is_empty());
            for (id, watched) in &mut watched {
                let Some(processor) = state.processors.get(id) else { continue };
                let loads = loads_of(processor, &reports);
                watched.place_on_workers(now, (state, processor), &loads, &remote);
                if leads {
                    commands.extend(watched.lead(now, (state, processor), &loads, log_time));
                    is_at_rest &= !processor.is_automatic() || processor.segments.len() <= SEGMENTS as usize;
                } else {
                    (watched.nodes, watched.scaler) = Default::default();
                }
                is_at_rest &= watched.nodes.placed().is_empty() && watched.workers.placed().is_empty();
                is_at_rest &= is_held(processor) || processor.low() >= Some(state.readable_until(processor));
            }
            (commands, is_at_rest)
        });
        let placed = watched.iter().map(|(id, it)| (*id, it.nodes.placed().clone())).filter(|(_, it)| !it.is_empty());
        if services.cluster().place_by_load(placed.collect()) {
            services.replan.notify_one();
        }
        // One that fails is decided again.
        join_all(commands.into_iter().map(|command| services.propose(command))).await;
        // An idle node runs no timer.
        if is_at_rest && applied.changed().await.is_err() {
            return;
        }
        sleep(CHECK_EVERY).await;
    }
}

/// Returns whether a processor's backlog says nothing about its processes.
fn is_held(processor: &Processor) -> bool {
    processor.paused || processor.rate.is_some() || processor.is_preparing() || processor.role.is_released()
}

/// Returns the processors that have not handled the events which they had at the previous check.
fn lagging(state: &State, watched: &mut BTreeMap<ProcessorId, Watched>) -> Vec<ProcessorId> {
    watched.retain(|id, _| state.processors.contains_key(id));
    let is_lagging = |processor: &&Processor| {
        let head =
            std::mem::replace(&mut watched.entry(processor.id).or_default().head, state.readable_until(processor));
        let has_parked = || processor.parked().next().is_some();
        !is_held(processor) && (processor.low() < Some(head) || has_parked())
    };
    state.processors.values().filter(is_lagging).map(|processor| processor.id).collect()
}

/// Returns the loads of these processors on this node and, if it is the leader, on the others that answer.
async fn ask_owners(services: &NodeServices, lagging: &[ProcessorId], leads: bool) -> BTreeMap<NodeId, NodeLoads> {
    let question = LoadQuestion { loads_of: lagging.into() };
    let own = (services.me(), services.metrics.activity.loads(&question));
    let is_asked = |node: &NodeId| leads && !lagging.is_empty() && *node != own.0;
    let others: Vec<_> = services.look(|state, _| state.sessions.keys().copied().filter(is_asked).collect());
    let question = &serde_json::to_vec(&question).expect("a question is plain values");
    let ask = |node| async move {
        let answer = services.cluster().ask_member(node, question.clone().into(), ANSWER_WAIT).await.ok()?;
        Some((node, serde_json::from_slice(&answer).ok()?))
    };
    join_all(others.into_iter().map(ask)).await.into_iter().flatten().chain([own]).collect()
}

/// Returns the load of each segment whose owner has reported. Its parked events are part of its backlog.
fn loads_of(processor: &Processor, reports: &BTreeMap<NodeId, NodeLoads>) -> BTreeMap<SegmentId, Load> {
    let load = |(id, record): (&SegmentId, &SegmentRecord)| {
        let reported = reports.get(&record.claim.owner?)?.get(&processor.id.0)?;
        Some((*id, reported.get(&id.0).copied().unwrap_or_default()))
    };
    let mut loads: BTreeMap<_, _> = processor.segments.iter().filter_map(load).collect();
    if !loads.is_empty() {
        for (sequence, parked) in processor.parked() {
            let load = processor.segment_of(sequence.hash()).and_then(|(id, _)| loads.get_mut(id));
            load.into_iter().for_each(|load| load.backlog += parked.dead_letters.len() as u64 - 1);
        }
    }
    loads
}

impl Watched {
    fn place_on_workers(
        &mut self,
        now: Moment,
        (state, processor): (&State, &Processor),
        loads: &BTreeMap<SegmentId, Load>,
        remote: &RemoteWorkers,
    ) {
        if processor.definition.handler != Handler::Remote {
            return;
        }
        let (places, holders) = remote.movable(&processor.definition.name);
        let seen = |(id, place): (SegmentId, PlaceId)| {
            let is_movable = processor.segments.get(&id).is_some_and(|record| record.stalled.is_none());
            (id, SeenSegment { place, load: loads.get(&id).copied(), is_movable })
        };
        let (is_automatic, head) = (processor.is_automatic(), state.readable_until(processor));
        self.workers.step(now, Seen { is_automatic, head, places, segments: holders.into_iter().map(seen).collect() });
        remote.place_by_load(&processor.definition.name, self.workers.placed());
    }

    /// Places the segments on the nodes, and returns the command that splits or merges them, if one is due.
    fn lead(
        &mut self,
        now: Moment,
        (state, processor): (&State, &Processor),
        loads: &BTreeMap<SegmentId, Load>,
        log_time: Timestamp,
    ) -> Option<Command> {
        let places: Vec<_> = state.sessions.keys().copied().filter(|node| state.can_run(*node, processor)).collect();
        let layout = state.layout(processor);
        // Nodes with the same workers are equally fast, and each evens out the workers.
        let may_move = layout.as_ref().is_none_or(|layout| !layout.shares_all_workers());
        let seen = |(id, SegmentRecord { claim, stalled, reshape, .. }): (&SegmentId, &SegmentRecord)| {
            let is_free = claim.pin.is_none() && claim.cooldowns.iter().all(|it| it.until <= log_time);
            let is_settled = claim.motion == Motion::Stay && stalled.is_none() && reshape.is_none();
            let (place, is_movable) = (claim.going().or(claim.owner)?, may_move && is_free && is_settled);
            Some((*id, SeenSegment { place, load: loads.get(id).copied(), is_movable }))
        };
        let processes = layout.as_ref().map_or(places.len(), |layout| layout.workers()) as u32;
        let (is_automatic, head) = (processor.is_automatic(), state.readable_until(processor));
        let segments = processor.segments.iter().filter_map(seen).collect();
        self.nodes.step(now, Seen { is_automatic, head, places, segments });
        let waiting = || loads.values().filter(|load| load.backlog > 0);
        // One busy segment may have a single key.
        let is_behind = self.nodes.is_behind(now) && waiting().count() >= processor.segments.len().min(2);
        let stops = processor.definition.on_error == OnError::Stop;
        // A node that has lost its worker does not know that.
        let is_exact = state.databases.contains_key(&processor.id);
        let capacity = |load: &Load| Capacity { is_exact: is_exact || load.capacity.is_exact, ..load.capacity };
        let wanted = waiting().map(capacity).map(|it| if stops { it.serial() } else { it }.segments_for(processes));
        let wanted = wanted.max().filter(|_| is_behind).map(|it| it.min(state.room_to_split(processor).unwrap_or(it)));
        let parts = processor.segments.values().map(|record| record.segment.mask.saturating_add(1)).max()?;
        let demand = Demand { low: processor.low()?, head, parts, wanted };
        let (reshape, parts) = self.scaler.step(now, demand).filter(|_| !is_held(processor))?;
        let count = Some(processor.to_reshape(reshape, parts, &state.limits).len()).filter(|count| *count > 0)?;
        tracing::info!(processor = processor.definition.name, ?reshape, count, toward = parts, "scaling a processor");
        Some(Command::Workers(WorkerChange::Reshape(processor.id, reshape, parts)))
    }
}
