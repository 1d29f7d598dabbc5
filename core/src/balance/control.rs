//! What a node decides about one processor from the loads that are reported: every node places its segments on its
//! workers, and the leader places them on the nodes, divides the workers' slots, and scales an automatic processor.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::mem::{replace, take};

use serde::{Deserialize, Serialize};

use super::{
    autoscaler::{Autoscaler, Demand},
    division::{SlotUse, divide},
    load::{Load, Placed, Relief, Seen, SeenSegment},
};
use crate::{
    claim::Motion,
    common::{Moment, NodeId, Position, SegmentId, Timestamp},
    processor::{
        OnError, Processor, Reshape, SegmentRecord,
        blame::PlaceId,
        capacity::{Capacity, SEGMENTS},
    },
    state::State,
};

/// What a node reports of a processor that lags.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadReport {
    /// The load of each segment that it has worked on, by its id.
    pub segments: BTreeMap<u32, Load>,
    /// Its slots of each worker, by the worker's instance number.
    pub slots: BTreeMap<u32, SlotUse>,
}

/// The slots that a node has of each worker beyond its part, by the worker's instance number.
pub type Shifts = BTreeMap<u32, i32>;

/// A processor at one check.
#[derive(Clone, Copy)]
pub struct Check<'c> {
    /// The time of this node, ...
    pub now: Moment,
    /// ... and that of the log.
    pub log_time: Timestamp,
    /// The state of the log.
    pub state: &'c State,
    /// The processor.
    pub processor: &'c Processor,
    /// The reports of the nodes that have answered.
    pub reports: &'c BTreeMap<NodeId, LoadReport>,
}

/// See the [module](self).
#[derive(Debug, Default)]
pub struct LoadControl {
    /// The processor's head at the previous check.
    head: Position,
    workers: Relief<PlaceId>,
    nodes: Relief<NodeId>,
    scaler: Autoscaler,
    /// The nodes that had shifts after the previous check.
    shifted: BTreeSet<NodeId>,
}

/// Returns whether a processor's backlog says nothing about its processes.
fn is_held(processor: &Processor) -> bool {
    processor.paused || processor.rate.is_some() || processor.is_preparing() || processor.role.is_released()
}

impl Check<'_> {
    /// Returns the load of each segment whose owner has reported. Its parked events are part of its backlog.
    fn loads(self) -> BTreeMap<SegmentId, Load> {
        let load = |(id, record): (&SegmentId, &SegmentRecord)| {
            Some((*id, self.reports.get(&record.claim.owner?)?.segments.get(&id.0).copied().unwrap_or_default()))
        };
        let mut loads: BTreeMap<_, _> = self.processor.segments.iter().filter_map(load).collect();
        if !loads.is_empty() {
            for (sequence, parked) in self.processor.parked() {
                let load = self.processor.segment_of(sequence.hash()).and_then(|(id, _)| loads.get_mut(id));
                load.into_iter().for_each(|load| load.backlog += parked.dead_letters.len() as u64 - 1);
            }
        }
        loads
    }

    fn seen<P>(self, places: Vec<P>, segments: BTreeMap<SegmentId, SeenSegment<P>>) -> Seen<P> {
        let (is_automatic, head) = (self.processor.is_automatic(), self.state.readable_until(self.processor));
        Seen { is_automatic, head, places, segments }
    }

    /// Returns the segments that this many processes can use, if several segments have a backlog.
    fn segments_wanted(self, loads: &BTreeMap<SegmentId, Load>, processes: u32) -> Option<u32> {
        let Self { state, processor, .. } = self;
        let waiting = loads.values().filter(|load| load.backlog > 0);
        // One busy segment may have a single key.
        if waiting.clone().count() < processor.segments.len().min(2) {
            return None;
        }
        let stops = processor.definition.on_error == OnError::Stop;
        // A node that has lost its worker does not know that.
        let is_exact = state.databases.contains_key(&processor.id);
        let capacity = |load: &Load| Capacity { is_exact: is_exact || load.capacity.is_exact, ..load.capacity };
        let wanted = waiting.map(capacity).map(|it| if stops { it.serial() } else { it }.segments_for(processes));
        wanted.max().map(|wanted| wanted.min(state.room_to_split(processor).unwrap_or(wanted)))
    }
}

impl LoadControl {
    /// Begins a check. Returns whether the processor has not handled the events that it had at the previous one, so
    /// that its loads are to be reported.
    pub fn lags(&mut self, state: &State, processor: &Processor) -> bool {
        let head = replace(&mut self.head, state.readable_until(processor));
        !is_held(processor) && (processor.low() < Some(head) || processor.parked().next().is_some())
    }

    /// Takes the workers among which this node's segments may move, and the worker of each. Returns the segments that
    /// are placed by their load.
    pub fn place_on_workers(
        &mut self,
        check: Check<'_>,
        places: Vec<PlaceId>,
        at: Placed<PlaceId>,
    ) -> &Placed<PlaceId> {
        let loads = check.loads();
        let seen = |(id, place): (SegmentId, PlaceId)| {
            let is_movable = check.processor.segments.get(&id).is_some_and(|record| record.stalled.is_none());
            (id, SeenSegment { place, load: loads.get(&id).copied(), is_movable })
        };
        self.workers.step(check.now, check.seen(places, at.into_iter().map(seen).collect()));
        self.workers.placed()
    }

    /// Places the segments on the nodes. Returns toward how many equal segments they are to be split or merged now.
    pub fn lead(&mut self, check: Check<'_>) -> Option<(Reshape, u32)> {
        let (Check { now, log_time, state, processor, .. }, loads) = (check, check.loads());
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
        self.nodes.step(now, check.seen(places, processor.segments.iter().filter_map(seen).collect()));
        let wanted = check.segments_wanted(&loads, processes).filter(|_| self.nodes.is_behind(now));
        let parts = processor.segments.values().map(|record| record.segment.mask.saturating_add(1)).max()?;
        let demand = Demand { low: processor.low()?, head: state.readable_until(processor), parts, wanted };
        let decision = self.scaler.step(now, demand).filter(|_| !is_held(processor));
        decision.filter(|(reshape, parts)| !processor.to_reshape(*reshape, *parts, &state.limits).is_empty())
    }

    /// Divides the slots of the workers. Returns the shifts of each node that has any, or had any before.
    pub fn shift_slots(&mut self, reports: &BTreeMap<NodeId, LoadReport>) -> BTreeMap<NodeId, Shifts> {
        let shifted = take(&mut self.shifted);
        // A node that has not answered may still use the slots of the others.
        if !reports.is_empty() && !shifted.iter().all(|node| reports.contains_key(node)) {
            return BTreeMap::new();
        }
        let mut workers = BTreeMap::<u32, (Vec<NodeId>, Vec<SlotUse>)>::new();
        for (node, report) in reports {
            for (instance, used) in &report.slots {
                workers.entry(*instance).or_default().extend([(*node, *used)]);
            }
        }
        let mut shifts: BTreeMap<_, _> = shifted.into_iter().map(|node| (node, Shifts::new())).collect();
        for (instance, (nodes, uses)) in workers {
            for ((node, used), slots) in nodes.into_iter().zip(&uses).zip(divide(&uses)) {
                if slots != used.part {
                    shifts.entry(node).or_default().insert(instance, slots.cast_signed() - used.part.cast_signed());
                    self.shifted.insert(node);
                }
            }
        }
        shifts
    }

    /// Forgets what this node has decided as the leader.
    pub fn follow(&mut self) {
        (self.nodes, self.scaler, self.shifted) = Default::default();
    }

    /// Returns the segments that are placed on nodes by their load.
    #[must_use]
    pub const fn placed(&self) -> &Placed<NodeId> {
        self.nodes.placed()
    }

    /// Returns whether no further check is needed until the log changes.
    #[must_use]
    pub fn is_at_rest(&self, state: &State, processor: &Processor, leads: bool) -> bool {
        let may_merge = leads && processor.is_automatic() && processor.segments.len() > SEGMENTS as usize;
        let has_backlog = !is_held(processor) && processor.low() < Some(state.readable_until(processor));
        !may_merge && !has_backlog && self.nodes.placed().is_empty() && self.workers.placed().is_empty()
    }
}
