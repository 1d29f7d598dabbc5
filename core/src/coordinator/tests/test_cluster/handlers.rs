//! The handlers: they fail as planned, otherwise they write to the database.

use std::{mem::take, string::ToString, time::Duration, vec, vec::Vec};

use super::{BATCH, Call, TestCluster, TestWorker, checkpoints::Event, emissions::emitted_for};
use crate::{
    command::SequenceLease,
    common::{ComponentId, NodeId, Position},
    coordinator::{WorkerId, tests::database::Write},
    processor::{Sequencing, dead_letter::SequenceKey},
    segment::Segment,
    segment_worker::{self, Fault, FaultKind, Overlap, Ran, RunId, SLOW_CALL, Work, tests::TestEvent},
};

/// How the calls of the handlers overlap, and how long they take. By default they are serial, and take no time.
#[derive(Clone, Debug)]
pub(in super::super) struct Pacing {
    /// How many calls of a segment may overlap.
    pub overlap: u32,
    /// The most events that a segment worker has.
    pub batch: usize,
    /// The times of the calls in runs, which repeat over the positions.
    pub took: Vec<Duration>,
}

impl Default for Pacing {
    fn default() -> Self {
        Self { overlap: 1, batch: BATCH, took: vec![Duration::ZERO] }
    }
}

/// Events that the handler of a segment gets at once.
#[derive(Default)]
pub(super) struct Run {
    pub works: Vec<Work<TestEvent>>,
    pub attempt: u32,
    pub handled: usize,
    pub emitted: segment_worker::EmittedFor,
    pub stop: bool,
    /// Whether it has yet to say that it has got its slot.
    pub waits_for_slot: bool,
    /// Whether it returns its other events if a call is slow.
    returns_rest: bool,
    /// Whether a slow call with the next event has begun, ...
    is_calling: bool,
    /// ... and when that call ends at the earliest.
    pub until: u64,
    took: Duration,
}

impl Run {
    pub(super) fn new(works: Vec<Work<TestEvent>>, attempt: u32, overlap: Overlap) -> Self {
        let waits_for_slot = overlap == Overlap::Always;
        let returns_rest = overlap == Overlap::IfSlow || (waits_for_slot && works.len() > 1);
        Self { works, attempt, waits_for_slot, returns_rest, ..Self::default() }
    }

    /// Takes the results so far.
    fn results(&mut self, run: RunId) -> Ran {
        let (handled, emitted, took) = (take(&mut self.handled), take(&mut self.emitted), take(&mut self.took));
        Ran { run, handled, emitted, took, ..Ran::default() }
    }
}

/// Dead letters of a sequence that a handler tries one after the other.
#[derive(Clone, Debug)]
pub(super) struct Tried {
    pub sequence: SequenceKey,
    /// The last one is tried now; the others were handled.
    pub positions: Vec<Position>,
    pub attempt: u32,
    pub lease: SequenceLease,
    pub mask: u32,
    pub replaying: bool,
}

impl TestCluster {
    /// Changes how the calls overlap, and how long they take. The handlers must not have run yet.
    pub(in super::super) fn set_pacing(&mut self, pacing: Pacing) {
        self.nodes.values_mut().for_each(|node| node.coordinator.bounds.batch_events_max = pacing.batch);
        self.pacing = pacing;
    }

    /// Takes the next step of a run: it gets its slot, begins a slow call, handles an event, or ends.
    pub(super) fn handle(&mut self, id: NodeId, worker: WorkerId, run_id: RunId) {
        let (sequencing, now) = (self.processor().definition.sequencing.clone(), self.now);
        let test_worker = self.nodes.get_mut(&id).and_then(|it| it.workers.get_mut(&worker)).expect("the worker runs");
        let run = test_worker.runs.get_mut(&run_id).expect("the run is active");
        if !take(&mut run.is_calling) {
            if run.stop || run.handled == run.works.len() {
                return test_worker.end_run(run_id, None);
            }
            if take(&mut run.waits_for_slot) {
                return test_worker.mail.push_back(segment_worker::Input::Began(run_id));
            }
            let took = self.pacing.took[run.works[run.handled].position.0 as usize % self.pacing.took.len()];
            if took >= SLOW_CALL && take(&mut run.returns_rest) {
                (run.works, run.took) = (vec![run.works[run.handled].clone()], run.took + SLOW_CALL);
                test_worker.mail.push_back(segment_worker::Input::Ran(Ran { continues: true, ..run.results(run_id) }));
            }
            run.took += took;
            if took >= SLOW_CALL {
                (run.is_calling, run.until) = (true, now + took.as_millis() as u64);
                return;
            }
        }
        let Work { position, hash, replaying, event } = run.works[run.handled].clone();
        let attempt = if run.handled == 0 { run.attempt } else { 1 };
        let write = Write {
            node: id,
            lease: test_worker.claim.expect("its segment's worker"),
            mask: test_worker.mask,
            sequence: test_worker.sequence_of(&event, &sequencing),
        };
        let is_parked = test_worker.is_parked(run_id);
        self.parked_calls += usize::from(is_parked);
        let (_, record) = self.processor().segment_of(hash).expect("every hash has a segment");
        let is_wanted = is_parked || record.token.wants(hash, position) || !self.database.is_valid(write.lease);
        assert!(is_wanted, "event {position} is handled though the token has passed it");
        let component = write.sequence.component;
        let fault = self.call_once(worker, Event { hash, position, is_dead_letter: false, replaying }, attempt, write);
        let test_worker = self.node(id).workers.get_mut(&worker).expect("the worker runs");
        let run = test_worker.runs.get_mut(&run_id).expect("the run is active");
        if fault.is_some() {
            test_worker.end_run(run_id, fault);
        } else {
            run.handled += 1;
            run.emitted.extend(emitted(component, position, replaying));
        }
    }

    pub(super) fn try_dead_letter(&mut self, id: NodeId, worker: WorkerId) {
        let test_worker = self.node(id).workers.get_mut(&worker).expect("the worker runs");
        let Tried { sequence, mut positions, attempt, lease, mask, replaying } =
            test_worker.tries.pop_front().expect("a dead letter is tried");
        let position = *positions.last().expect("a dead letter is tried");
        let write = Write { node: id, lease, mask, sequence: sequence.clone() };
        if self.database.is_valid(lease) {
            let first = self.processor().set_aside.get(&sequence).map(|set_aside| set_aside.first().position);
            let skipped = first.is_none_or(|first| first > positions[0]) && self.operator_changes > 0;
            assert!(first == Some(positions[0]) || skipped, "the first dead letter of {sequence:?} is tried first");
        }
        let hash = sequence.hash();
        let fault = self.call_once(worker, Event { hash, position, is_dead_letter: true, replaying }, attempt, write);
        let next = self.processor().next_dead_letter(id, lease, &sequence, position);
        let test_worker = self.node(id).workers.get_mut(&worker).expect("the worker runs");
        let emitted = fault.is_none().then(|| emitted(sequence.component, position, replaying)).flatten();
        let emitted: segment_worker::EmittedFor = emitted.into_iter().collect();
        if let (Some(next), false, None) = (next, !emitted.is_empty() || positions.len() >= BATCH, &fault) {
            positions.push(next.position);
            let (attempt, replaying) = (next.attempts + 1, next.replaying);
            return test_worker.tries.push_front(Tried { sequence, positions, attempt, lease, mask, replaying });
        }
        test_worker.mail.push_back(segment_worker::Input::Tried { sequence, positions, fault, emitted });
    }

    /// Calls the handler: it fails as planned, otherwise it writes.
    pub(super) fn call(&mut self, position: Position, attempt: u32, replaying: bool, write: Write) -> Option<Fault> {
        if let Some(left) = self.faults.unable.get_mut(&position.0).filter(|left| **left > 0) {
            *left -= 1;
            return self.fault("the handler cannot be called", FaultKind::Unable);
        }
        let left = self.faults.fail.get_mut(&position.0).filter(|left| **left > 0);
        let (planned, node, epoch) = (left.is_some(), write.node, write.lease.claim().1);
        let component = write.sequence.component;
        if let Some(left) = left {
            *left -= 1;
        }
        let skips = !planned && self.faults.skip.contains(&position.0);
        let ok = skips || !planned && self.database.write(write);
        self.calls.push(Call { position: position.0, node, attempt, at: self.now, ok, epoch, replaying, component });
        if skips {
            return self.fault("planned", FaultKind::Skip);
        }
        if ok {
            return None;
        }
        let last = planned && self.faults.refuse.contains(&position.0);
        self.fault("planned or refused", if last { FaultKind::SetAside } else { FaultKind::Retry })
    }

    pub(super) fn fault(&self, cause: &str, kind: FaultKind) -> Option<Fault> {
        let cause = cause.to_string() + &".".repeat(self.faults.cause_bytes);
        Some(Fault { cause, kind, after: None, random: 0 })
    }

    /// Returns whether a handler of the node is trying a dead letter.
    pub(in super::super) fn is_trying(&self, node: NodeId) -> bool {
        self.nodes[&node].workers.values().any(|test_worker| !test_worker.tries.is_empty())
    }

    /// Returns whether a handler of the node is handling an event in order.
    pub(in super::super) fn is_running(&self, node: NodeId) -> bool {
        self.nodes[&node].workers.values().any(|test_worker| !test_worker.runs.is_empty())
    }
}

impl TestWorker {
    /// Returns the sequence of an event of its segment.
    fn sequence_of(&self, event: &TestEvent, sequencing: &Sequencing) -> SequenceKey {
        let segment = self.claim.map_or(0, |lease| lease.claim().0.0);
        let (component, _) = sequencing.component_of(Segment { id: segment, mask: self.mask });
        SequenceKey { component, name: event.0.clone() }
    }

    /// Ends a run, with the failure of the event after those that were handled.
    fn end_run(&mut self, id: RunId, fault: Option<Fault>) {
        let results = self.runs.remove(&id).expect("the run is active").results(id);
        self.mail.push_back(segment_worker::Input::Ran(Ran { fault, ..results }));
    }

    /// Returns whether the event of a run is parked.
    pub(super) fn is_parked(&self, run: RunId) -> bool {
        self.machine.running(run).is_some_and(|(.., is_parked)| is_parked)
    }

    /// Returns the next writes of its handlers.
    pub(super) fn writes(&self, node: NodeId, sequencing: &Sequencing) -> Vec<Write> {
        let next = self.runs.values().filter_map(|run| run.works.get(run.handled));
        let runs = next.filter_map(|work| Some((self.claim?, self.mask, self.sequence_of(&work.event, sequencing))));
        let tries = self.tries.iter().map(|tried| (tried.lease, tried.mask, tried.sequence.clone()));
        runs.chain(tries).map(|(lease, mask, sequence)| Write { node, lease, mask, sequence }).collect()
    }
}

/// Returns the events that a handler emits for an event, if any; in a replay there are none.
fn emitted(component: ComponentId, position: Position, replaying: bool) -> Option<(Position, crate::command::Output)> {
    let events = emitted_for(component, position);
    (!replaying && !events.is_empty()).then(|| (position, events.into()))
}
