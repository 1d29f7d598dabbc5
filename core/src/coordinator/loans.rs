//! Dead letters lent to this node: sequences of other nodes' segments that failed there are retried here by one segment
//! worker, under the lease that each loan gives.

use alloc::vec::Vec;

use super::{Bounds, Effect, ProcessorView, WorkerId, outbox::Outbox};
use crate::{
    command::{DeadLetterMove, SequenceLease},
    common::Moment,
    processor::dead_letter::SequenceKey,
    segment_worker::{Report, SetAsideSequences},
};

/// The segment worker for dead letters lent to this node.
#[derive(Clone, Debug, Default)]
pub(super) struct Loans {
    pub worker: Option<WorkerId>,
    /// When a new segment worker is made, if the last one failed.
    pub restart_at: Option<Moment>,
    /// What the segment worker reported and the log has not acknowledged.
    pub outbox: Outbox,
    /// What the segment worker knows to be lent, and the last report that it knows to be settled.
    set_aside: (u64, SetAsideSequences),
    /// Whether the segment worker was asked to end, because the node leaves or an operator changed the processor.
    drain_requested: bool,
    /// Whether it has ended after that.
    drained: bool,
}

impl Loans {
    /// Informs the segment worker of what is lent now; starts it, or stops it.
    pub(super) fn inform_worker<T>(
        &mut self,
        lent: SetAsideSequences,
        view: &ProcessorView,
        bounds: Bounds,
        workers_started: &mut u64,
        effects: &mut Vec<Effect<T>>,
    ) {
        match self.worker {
            None if lent.is_empty()
                || self.restart_at.is_some()
                || !self.outbox.is_acknowledged()
                || view.returns_loans => {}
            Some(worker) if lent.is_empty() && self.outbox.is_acknowledged() => {
                *self = Self::default();
                effects.push(Effect::Stop(worker));
            }
            Some(worker) if self.set_aside != (self.outbox.settled(), lent.clone()) => {
                self.set_aside = (self.outbox.settled(), lent.clone());
                effects.push(Effect::UpdateSetAside(worker, self.outbox.settled(), lent));
            }
            Some(_) => {}
            None => {
                *workers_started += 1;
                let worker = WorkerId { segment: None, number: *workers_started };
                *self = Self { worker: Some(worker), set_aside: (0, lent.clone()), ..Self::default() };
                effects.push(Effect::Start(worker, view.settings(None, None, bounds)));
                if view.paused {
                    effects.push(Effect::SetPaused(worker, true));
                }
                effects.push(Effect::UpdateSetAside(worker, 0, lent));
            }
        }
    }

    /// Takes a report of the segment worker.
    pub(super) fn reported(&mut self, report: Report) {
        self.drained |= report.drained;
        self.outbox.receive(report);
    }

    /// Handles a failure of the segment worker.
    pub(super) fn worker_failed(&mut self, until: Moment) {
        (self.worker, self.restart_at) = (None, Some(until));
    }

    /// Replaces the worker: it finishes the tries that run.
    pub(super) fn replace_worker<T>(&mut self, effects: &mut Vec<Effect<T>>) {
        if let Some(worker) = self.worker
            && !self.drain_requested
        {
            self.drain_requested = true;
            effects.push(Effect::Drain(worker));
        }
    }

    /// Stops a segment worker that has finished, once the log has acknowledged everything of it; returns whether it
    /// does.
    pub(super) fn stop_if_drained<T>(&mut self, effects: &mut Vec<Effect<T>>) -> bool {
        let stops = self.worker.is_some() && self.drained && self.outbox.is_acknowledged();
        if stops {
            effects.extend(self.worker.map(Effect::Stop));
            *self = Self::default();
        }
        stops
    }

    /// Stops the segment worker at once: one of its tries hangs, or the processor was reset, so that its dead letters
    /// no longer exist and its context is that of an earlier reset.
    pub(super) fn reset<T>(&mut self, effects: &mut Vec<Effect<T>>) {
        effects.extend(self.worker.map(Effect::Stop));
        self.lose_session();
    }

    /// Handles the loss of the session: everything is void, and only the answer to what is in flight is still to come.
    pub(super) fn lose_session(&mut self) {
        let mut outbox = core::mem::take(&mut self.outbox);
        outbox.abandon();
        *self = Self { outbox, ..Self::default() };
    }

    /// Allows a new segment worker if the delay after the last one's failure is over; returns whether it is.
    pub(super) fn restart_if_due(&mut self, now: Moment) -> bool {
        self.restart_at.take_if(|until| *until <= now).is_some()
    }

    /// Returns all loans, once no handler has any of their dead letters.
    pub(super) fn return_all<'a, T>(
        &mut self,
        lent: impl Iterator<Item = (SequenceLease, &'a SequenceKey)>,
        effects: &mut Vec<Effect<T>>,
    ) {
        match self.worker {
            Some(worker) if !self.drain_requested => {
                self.drain_requested = true;
                effects.push(Effect::Drain(worker));
            }
            Some(_) if !self.drained => {}
            _ if !self.outbox.is_acknowledged() => {}
            _ => {
                let back =
                    |(lease, sequence): (_, &SequenceKey)| DeadLetterMove::Return { lease, sequence: sequence.clone() };
                self.outbox.add_dead_letters(lent.map(back));
            }
        }
    }
}
