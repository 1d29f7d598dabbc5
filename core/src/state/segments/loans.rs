//! Loans: the tries of a sequence that keeps failing are lent to other nodes.

use alloc::vec::Vec;

use crate::{
    common::{FeatureLevel, LogIndex, NodeId, ProcessorId, SegmentId},
    processor::dead_letter::{Excuse, Loan, SequenceKey, WaitsFor},
    state::State,
};

impl State {
    /// Ends a loan whose holder has not reported a result, and may still be handling the dead letter. The claim of the
    /// segment is renewed, so that a database refuses that holder once another node has written under the new epoch.
    pub(in crate::state) fn take_back(&mut self, index: LogIndex, id: ProcessorId, sequence: &SequenceKey) {
        let Some(processor) = self.processors.get_mut(&id) else { return };
        let loan = processor.set_aside.get_mut(sequence).and_then(|set_aside| set_aside.loan.take());
        if loan.or(processor.recalled.remove(sequence)).is_none() {
            return;
        }
        if let Some(record) = processor.segments.values_mut().find(|record| record.segment.holds(sequence.hash())) {
            record.claim.renew(self.issued.next_epoch(), index);
        }
        processor.changed = index;
    }

    /// Decides whether, and to which node, the next try of a sequence is lent: after `own_attempts` attempts to another
    /// capable node, a different one each time if there are several. A probe is lent too. The last attempt, and one
    /// after a borrower's has not counted, go to the other side, so that no broken or idle node decides alone.
    pub(in crate::state) fn lend(&mut self, index: LogIndex, id: ProcessorId, sequence: &SequenceKey) {
        let own_attempts = self.limits.own_attempts;
        let segment = self.processors.get(&id).and_then(|p| p.segment_of(sequence.hash())).map(|(id, _)| *id);
        let mut others = segment.map_or_else(Vec::new, |segment| self.others(id, segment));
        self.prefer_healthy(id, &mut others);
        let Some(processor) = self.processors.get_mut(&id) else { return };
        let owner = segment.and_then(|segment| processor.segments[&segment].claim.owner);
        let Some(set_aside) = processor.set_aside.get_mut(sequence) else { return };
        let attempts = set_aside.first().attempts;
        let record = set_aside.record();
        let is_last =
            attempts > 0 && attempts - record.excused >= processor.definition.backoff.attempts.saturating_sub(1);
        let was_lent = attempts > 0 && set_aside.attempts.last().is_some_and(|latest| Some(latest.node) != owner);
        let is_lent = match record.previous {
            _ if self.level < FeatureLevel::SAFE_DEFAULTS && !self.drains_early => attempts >= own_attempts,
            Some(Excuse::Suspected) => true,
            Some(Excuse::Outage | Excuse::Place) if was_lent => false,
            _ if is_last => !was_lent,
            _ => attempts >= own_attempts,
        };
        let wanted = set_aside.waits_for == WaitsFor::NextTry && is_lent && !self.resets.contains_key(&id);
        let to = (wanted && !others.is_empty()).then(|| others[attempts as usize % others.len()]);
        debug_assert!(set_aside.loan.is_none(), "a loan ends with a report, or is taken back");
        set_aside.loan = to.map(|node| Loan { node, epoch: self.issued.next_epoch() });
        processor.changed = index;
    }

    /// Lends the next try of a sequence to the next node, as its handler could not be called on `node`: all nodes that
    /// can run the processor take turns, including its owner.
    pub(super) fn lend_on(&mut self, index: LogIndex, id: ProcessorId, sequence: &SequenceKey, node: NodeId) {
        let Some(processor) = self.processors.get(&id) else { return };
        let owner = processor.segment_of(sequence.hash()).and_then(|(_, record)| record.claim.owner);
        let able = || self.sessions.keys().copied().filter(|other| self.can_run(*other, processor));
        let next = able().find(|other| *other > node).or_else(|| able().next());
        let to = next.filter(|next| *next != node && Some(*next) != owner && !self.resets.contains_key(&id));
        let loan = to.map(|node| Loan { node, epoch: self.issued.next_epoch() });
        let Some(processor) = self.processors.get_mut(&id) else { return };
        if let Some(set_aside) = processor.set_aside.get_mut(sequence) {
            debug_assert!(set_aside.loan.is_none(), "a loan ends with a report, or is taken back");
            set_aside.loan = loan;
        }
        processor.changed = index;
    }

    /// Removes the nodes whose latest calls have failed, unless no other one is left.
    pub(super) fn prefer_healthy(&self, id: ProcessorId, nodes: &mut Vec<NodeId>) {
        let Some(troubles) = self.troubles.get(&id).filter(|_| self.level >= FeatureLevel::SAFE_DEFAULTS) else {
            return;
        };
        let is_healthy = |node: &NodeId| troubles.nodes.get(node).is_none_or(|trouble| trouble.failing == 0);
        if nodes.iter().any(is_healthy) {
            nodes.retain(is_healthy);
        }
    }

    /// Returns the nodes that may be given work of this processor, without the segment's owner, in order.
    pub(in crate::state) fn others(&self, id: ProcessorId, segment: SegmentId) -> Vec<NodeId> {
        let Some(processor) = self.processors.get(&id) else { return Vec::new() };
        let owner = processor.segments.get(&segment).and_then(|record| record.claim.owner);
        let nodes = self.sessions.keys().copied();
        nodes.filter(|node| Some(*node) != owner && self.can_run(*node, processor)).collect()
    }
}
