//! The handlers: they fail as planned, otherwise they write to the database.

use std::{string::ToString, vec::Vec};

use super::{BATCH, Call, TestCluster, TestWorker, checkpoints::Event, emissions::emitted_for};
use crate::{
    command::SequenceLease,
    common::{ComponentId, NodeId, Position},
    coordinator::{WorkerId, tests::database::Write},
    processor::{Sequencing, dead_letter::SequenceKey},
    segment::Segment,
    segment_worker::{self, Fault, FaultKind, Work, tests::TestEvent},
};

/// Events that the handler of a segment gets at once.
pub(super) struct Run {
    pub works: Vec<Work<TestEvent>>,
    pub attempt: u32,
    pub handled: usize,
    pub emitted: segment_worker::EmittedFor,
    pub stop: bool,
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
    /// Passes the next event of a run to the handler.
    pub(super) fn handle(&mut self, id: NodeId, worker: WorkerId) {
        let sequencing = self.processor().definition.sequencing.clone();
        let test_worker = self.node(id).workers.get_mut(&worker).expect("the worker runs");
        let run = test_worker.run.as_mut().expect("a run is active");
        if run.stop || run.handled == run.works.len() {
            return test_worker.end_run(None);
        }
        let Work { position, hash, replaying, event } = run.works[run.handled].clone();
        let attempt = if run.handled == 0 { run.attempt } else { 1 };
        let write = Write {
            node: id,
            lease: test_worker.claim.expect("its segment's worker"),
            mask: test_worker.mask,
            sequence: test_worker.sequence_of(&event, &sequencing),
        };
        let (_, record) = self.processor().segment_of(hash).expect("every hash has a segment");
        let is_wanted = record.token.wants(hash, position) || !self.database.is_valid(write.lease);
        assert!(is_wanted, "event {position} is handled though the token has passed it");
        let component = write.sequence.component;
        let fault = self.call_once(worker, Event { hash, position, is_dead_letter: false, replaying }, attempt, write);
        let test_worker = self.node(id).workers.get_mut(&worker).expect("the worker runs");
        let run = test_worker.run.as_mut().expect("a run is active");
        if fault.is_some() {
            test_worker.end_run(fault);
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
        self.nodes[&node].workers.values().any(|test_worker| test_worker.run.is_some())
    }
}

impl TestWorker {
    /// Returns the sequence of an event of its segment.
    fn sequence_of(&self, event: &TestEvent, sequencing: &Sequencing) -> SequenceKey {
        let segment = self.claim.map_or(0, |lease| lease.claim().0.0);
        let (component, _) = sequencing.component_of(Segment { id: segment, mask: self.mask });
        SequenceKey { component, name: event.0.clone() }
    }

    /// Ends its run, with the failure of the event after those that were handled.
    fn end_run(&mut self, fault: Option<Fault>) {
        let Run { handled, emitted, .. } = self.run.take().expect("a run is active");
        self.mail.push_back(segment_worker::Input::Ran { handled, fault, later: Vec::new(), emitted });
    }

    /// Returns the next writes of its handlers.
    pub(super) fn writes(&self, node: NodeId, sequencing: &Sequencing) -> Vec<Write> {
        let next = self.run.iter().filter_map(|run| run.works.get(run.handled));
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
