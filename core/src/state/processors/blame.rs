//! Applies what nodes conclude about failures, and what operators do about hung calls and refused events. The rules are
//! explained in [`blame`](crate::processor::blame).

use alloc::vec::Vec;

use crate::{
    claim::Motion,
    command::{Change, NotFound, Outcome, RefusalReason},
    common::{FeatureLevel, LogIndex, NodeId, Position, ProcessorId, SegmentId, SessionId},
    processor::{
        Handler, Processor,
        blame::{ANNOUNCED_MAX, Crash, Hung, Trouble, Troubles},
        dead_letter::WaitsFor,
        skips::SkippedBy,
    },
    segment::Segment,
    state::{State, not_found},
    status::timeline::NodeOrWorker,
};

impl State {
    /// Returns whether a node gets no work of a processor, because its calls fail there. The last place is never
    /// ejected.
    #[must_use]
    pub fn is_ejected(&self, node: NodeId, processor: &Processor) -> bool {
        self.says_ejected(node, processor) && self.has_sound_node_beside(node, processor)
    }

    /// Returns whether another node can run a processor, and is not ejected.
    #[must_use]
    pub fn has_sound_node_beside(&self, node: NodeId, processor: &Processor) -> bool {
        let mut others = self.sessions.keys().copied().filter(|other| *other != node);
        others.any(|other| !self.says_ejected(other, processor) && self.is_available(other, processor))
    }

    fn says_ejected(&self, node: NodeId, processor: &Processor) -> bool {
        self.troubles.get(&processor.id).and_then(|it| it.nodes.get(&node)).is_some_and(|trouble| trouble.is_ejected)
    }

    /// Returns the hung call of a single event in a segment.
    #[must_use]
    pub fn hung_event(&self, id: ProcessorId, segment: SegmentId, position: Position) -> Option<&Hung> {
        let mut calls = self.troubles.get(&id)?.hung().map(|(_, call)| call);
        calls.find(|call| (call.segment, call.position) == (segment, position) && !call.is_batch)
    }

    /// Records the conclusions of a node, and cancels its calls that are overdue.
    pub(super) fn set_trouble(
        &mut self,
        index: LogIndex,
        (node, session): (NodeId, SessionId),
        id: ProcessorId,
        trouble: &Trouble,
    ) -> Outcome {
        if !self.is_active(node, session) {
            return Outcome::Refused(RefusalReason::Fenced);
        } else if !self.processors.contains_key(&id) {
            return not_found(NotFound::ProcessorNumber(id));
        }
        let mut trouble = trouble.clone();
        trouble.hung.truncate(ANNOUNCED_MAX);
        trouble.ejected_workers.truncate(ANNOUNCED_MAX);
        trouble.failing_workers.truncate(ANNOUNCED_MAX);
        trouble.sound_workers.truncate(ANNOUNCED_MAX);
        trouble.names.retain(|instance, _| trouble.ejected_workers.contains(instance));
        let workers_before = self.ejected_workers(id);
        let was_ejected = self.troubles.entry(id).or_default().set(node, trouble.clone()).is_ejected;
        self.changed = index;
        if was_ejected != trouble.is_ejected {
            self.note_ejection(index, id, NodeOrWorker::Node(self.name_of(node)), trouble.is_ejected);
            self.mark_changed(index);
        }
        for worker in trouble.ejected_workers.iter().filter(|worker| !workers_before.contains(worker)) {
            let name = trouble.names.get(worker).cloned().unwrap_or_else(|| alloc::format!("#{worker}"));
            self.note_ejection(index, id, NodeOrWorker::Worker(*worker, name), true);
        }
        self.note_worker_trials(index, id);
        self.cancel_hung(index, id, |_, call| call.is_overdue);
        Outcome::Done
    }

    /// Records the calls that were in flight when a node's process ended. An event that is now refused does not wait
    /// for its next deciding call.
    pub(super) fn add_crash(&mut self, index: LogIndex, node: NodeId, id: ProcessorId, crash: &Crash) -> Outcome {
        let Some(processor) = self.processors.get_mut(&id) else { return not_found(NotFound::ProcessorNumber(id)) };
        let suspects = &mut self.troubles.entry(id).or_default().suspects;
        suspects.add(processor, node, crash);
        suspects.retain_nodes(|node| self.members.contains_key(node));
        let refused = suspects.refused(processor);
        let waiting = processor.set_aside.iter().filter(|(_, it)| it.waits_for != WaitsFor::Operator);
        let waiting = waiting.filter(|(_, it)| refused.contains_key(&it.first().position));
        for sequence in waiting.map(|(sequence, _)| sequence.clone()).collect::<Vec<_>>() {
            processor.set_aside.get_mut(&sequence).into_iter().for_each(|it| it.restart_schedule(self.recorded));
            (processor.changed, self.changed) = (index, index);
        }
        Outcome::Done
    }

    /// Forgets the conclusions of a session that ends, and watches the events that it may have had in flight.
    pub(in crate::state) fn end_troubles(&mut self, index: LogIndex, node: NodeId) {
        self.troubles.values_mut().for_each(|troubles| drop(troubles.set(node, Trouble::default())));
        if self.level < FeatureLevel::BLAME {
            return;
        }
        let had_work = |it: &&Processor| {
            let mut loans = it.set_aside.values().filter_map(|set_aside| set_aside.loan);
            it.definition.handler == Handler::Embedded
                && (it.segments.values().any(|record| record.claim.owner == Some(node))
                    || loans.any(|it| it.node == node))
        };
        for processor in self.processors.values().filter(had_work) {
            let head = self.head(processor.definition.context);
            self.troubles.entry(processor.id).or_default().suspects.watch(
                processor,
                node,
                head,
                (index, self.recorded),
            );
        }
    }

    /// Cancels the hung calls that an accepted change would wait for, even if it is repeated. A release also lets the
    /// refused events of its segment run again. Returns whether a call was cancelled.
    pub(in crate::state) fn end_waits(&mut self, index: LogIndex, change: &Change) -> bool {
        let (name, only) = match change {
            Change::Drain(node, true) => {
                let ids: Vec<ProcessorId> = self.troubles.keys().copied().collect();
                return ids.into_iter().filter(|id| self.cancel_hung(index, *id, |other, _| other == *node)).count()
                    > 0;
            }
            Change::Pause(name, true) => (name, None),
            Change::Release(name, segment) | Change::Claim(name, segment, _) | Change::Move(name, segment, _) => {
                (name, Some(*segment))
            }
            _ => return false,
        };
        let Some(processor) = self.processor(name) else { return false };
        let (id, record) = (processor.id, only.and_then(|segment| processor.segments.get(&segment)));
        if record.is_some_and(|record| record.claim.motion == Motion::Stay) {
            return false;
        }
        if let (Change::Release(..), Some(part)) =
            (change, record.filter(|it| it.stalled.is_some()).map(|it| it.segment))
        {
            self.pardon(id, part);
        }
        self.cancel_hung(index, id, |_, call| only.is_none_or(|segment| call.segment == segment))
    }

    /// Cancels the selected hung calls of a processor, by giving their claims new epochs. Returns whether there were
    /// any.
    pub(in crate::state) fn cancel_hung(
        &mut self,
        index: LogIndex,
        id: ProcessorId,
        selects: impl Fn(NodeId, &Hung) -> bool,
    ) -> bool {
        let (Some(troubles), Some(processor)) = (self.troubles.get_mut(&id), self.processors.get_mut(&id)) else {
            return false;
        };
        let mut calls = Vec::new();
        for (node, trouble) in &mut troubles.nodes {
            calls.extend(trouble.hung.extract_if(.., |call| selects(*node, call)));
        }
        troubles.nodes.retain(|_, trouble| *trouble != Trouble::default());
        let mut is_any = false;
        for call in calls {
            // The claim of a lent event may have changed while its handler ran.
            let is_running = |epoch| if call.is_lent { call.epoch >= troubles.loans_from } else { call.epoch == epoch };
            let Some(record) = processor.segments.get_mut(&call.segment).filter(|it| is_running(it.claim.epoch)) else {
                continue;
            };
            record.claim.renew(self.issued.next_epoch(), index);
            if call.is_lent {
                troubles.loans_from = record.claim.epoch;
            }
            (processor.changed, is_any) = (index, true);
        }
        if is_any {
            self.mark_changed(index);
        }
        is_any
    }

    /// Cancels the hung call of an event, and has its segment skip the event. Returns whether there was such a call.
    pub(in crate::state) fn skip_hung(
        &mut self,
        index: LogIndex,
        id: ProcessorId,
        segment: SegmentId,
        position: Position,
    ) -> bool {
        let Some(call) = self.hung_event(id, segment, position).copied() else { return false };
        if !self.cancel_hung(index, id, |_, other| *other == call) {
            return false;
        }
        let (processor, troubles) = (&self.processors[&id], self.troubles.entry(id).or_default());
        troubles.suspects.skip(processor, processor.segments[&segment].segment, position);
        true
    }

    /// Returns who has skipped an event whose worker reports it as skipped.
    pub(in crate::state) fn skipped_by(&self, id: ProcessorId, hash: u64, position: Position) -> SkippedBy {
        let is_ordered = self.troubles.get(&id).is_some_and(|troubles| troubles.suspects.is_skipped(hash, position));
        if is_ordered { SkippedBy::Operator } else { SkippedBy::Handler }
    }

    /// Lets the refused events in `part` run once more.
    pub(in crate::state) fn pardon(&mut self, id: ProcessorId, part: Segment) {
        self.troubles.get_mut(&id).into_iter().for_each(|troubles| troubles.suspects.pardon(part));
    }
}

impl Troubles {
    /// Replaces the conclusions of a node, and returns the previous ones.
    fn set(&mut self, node: NodeId, trouble: Trouble) -> Trouble {
        self.turns.retain(|other| *other != node || trouble.wants_turn);
        if trouble.wants_turn && !self.turns.contains(&node) {
            self.turns.push(node);
        }
        let before =
            if trouble == Trouble::default() { self.nodes.remove(&node) } else { self.nodes.insert(node, trouble) };
        before.unwrap_or_default()
    }
}
