//! Pending resets: they take effect once running handlers have ended and the user's database is surveyed, as
//! [`replay`](crate::processor::replay) describes.

use alloc::{borrow::Cow, vec::Vec};

use crate::{
    claim::Claim,
    command::{Outcome, RefusalReason},
    common::{FeatureLevel, LogIndex, NodeId, ProcessorId},
    processor::{
        Handler, Processor,
        replay::{PENDING_RESETS_MAX, PendingResets, Reset, ResetTo, Surveyed},
        version::Role,
    },
    state::State,
};

impl State {
    /// Returns whether operations wait for running handlers instead of fencing them.
    #[must_use]
    pub fn drains(&self) -> bool {
        self.drains_early || self.level >= FeatureLevel::DRAINS
    }

    /// Returns a processor as it would be if its pending resets took effect now.
    #[must_use]
    pub fn after_resets(&self, id: ProcessorId) -> Option<Cow<'_, Processor>> {
        let mut processor = Cow::Borrowed(self.processors.get(&id)?);
        if let Some(PendingResets { resets, committed, .. }) = self.resets.get(&id) {
            for reset in resets {
                // A replay that was to be ended may have ended by itself.
                processor.to_mut().reset(reset, committed, self.level, self.head_of(id));
            }
        }
        Some(processor)
    }

    /// Returns whether the operator of a reset has to wait. A survey that needs a program to start or connect is not
    /// waited for: it precedes everything else that the program does.
    #[must_use]
    pub fn is_resetting(&self, id: ProcessorId) -> bool {
        let Some((pending, processor)) = self.resets.get(&id).zip(self.processors.get(&id)) else { return false };
        let is_owned = processor.segments.values().next().is_some_and(|record| record.claim.owner.is_some());
        pending.busy_node(processor).is_some() || (is_owned && processor.definition.handler == Handler::Embedded)
    }

    /// Adds a reset to the pending ones.
    pub(super) fn defer_reset(&mut self, index: LogIndex, id: ProcessorId, reset: Reset) {
        let Some(processor) = self.processors.get_mut(&id) else { return };
        // The survey must be able to claim rows that are beyond the head.
        processor.replaces_rows |= reset.to != ResetTo::ReplayEnd;
        processor.changed = index;
        let epoch = self.issued.epoch;
        let pending = self.resets.entry(id).or_insert_with(|| PendingResets { epoch, ..PendingResets::default() });
        pending.resets.truncate(PENDING_RESETS_MAX - 1);
        pending.resets.push(reset);
        self.mark_changed(index);
    }

    /// Records the result of a survey. Any survey under a later epoch than the resets is valid, even if its node has
    /// lost the claim since: nothing is committed after the first fence.
    pub(in crate::state) fn surveyed(&mut self, index: LogIndex, surveyed: &Surveyed) -> Outcome {
        let id = surveyed.processor;
        let Some(pending) = self.resets.get_mut(&id).filter(|pending| pending.epoch < surveyed.epoch) else {
            return Outcome::Refused(RefusalReason::Outdated);
        };
        pending.committed.0.extend(&surveyed.spans);
        if surveyed.is_last {
            self.apply_resets(index, id);
        }
        Outcome::Done
    }

    /// Applies the pending resets that have nothing left to wait for.
    pub fn continue_resets(&mut self, index: LogIndex) {
        let is_ready = |(id, pending): &(&ProcessorId, &PendingResets)| {
            let is_ready = |processor| pending.busy_node(processor).is_none() && !pending.needs_survey(processor);
            self.processors.get(id).is_some_and(is_ready)
        };
        let ready: Vec<ProcessorId> = self.resets.iter().filter(is_ready).map(|(id, _)| *id).collect();
        ready.into_iter().for_each(|id| self.apply_resets(index, id));
    }

    fn apply_resets(&mut self, index: LogIndex, id: ProcessorId) {
        if let Some(after) = self.after_resets(id).map(Cow::into_owned) {
            self.reset_skips(&after);
            self.finish_resets(index, after);
        }
    }
}

impl PendingResets {
    /// Returns a node on which a handler of the processor may still run, if there is one.
    #[must_use]
    pub fn busy_node(&self, processor: &Processor) -> Option<NodeId> {
        let claims = processor.segments.values().map(|record| &record.claim);
        let owners = claims.filter(|claim| self.awaits(claim)).filter_map(|claim| claim.owner);
        let loans = processor.set_aside.values().filter_map(|set_aside| set_aside.loan.as_ref());
        owners.chain(loans.chain(processor.recalled.values()).map(|loan| loan.node)).next()
    }

    /// Returns whether the owner of a claim has yet to hand it over.
    #[must_use]
    pub fn awaits(&self, claim: &Claim) -> bool {
        claim.epoch <= self.epoch
    }

    /// Returns whether events may be delivered again to handlers with a database. A replaced version has no owner to
    /// ask, and the events beyond its tokens become replays when it is promoted again.
    fn needs_survey(&self, processor: &Processor) -> bool {
        matches!(processor.definition.handler, Handler::Embedded | Handler::Remote)
            && processor.role != Role::Previous
            && self.resets.iter().any(|reset| matches!(reset.to, ResetTo::Beginning | ResetTo::At(_)))
    }
}
