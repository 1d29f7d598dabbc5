//! Tries: the calls with dead letters, which run beside the events of the segment.

use alloc::vec::Vec;

use super::{Draining, Effect, Emitted, EmittedFor, EventNames, Fault, FaultKind, SetAsideSequence, Worker};
use crate::{
    command::DeadLetterMove,
    common::{Epoch, Moment, Position, SegmentId},
    processor::dead_letter::{Found, SequenceKey},
};

/// The number of dead letters that one segment worker tries at once, unless more calls of its segment may overlap.
pub const TRIES_MAX: usize = 16;

/// A try of a dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Try {
    /// The handler has it.
    Running(SetAsideSequence),
    /// Reported to the log in this report.
    Reported(u64),
}

impl Try {
    pub(super) const fn runs(&self) -> bool {
        matches!(self, Self::Running(_))
    }

    /// Returns the claim that its handler has received.
    pub(super) fn claim(&self) -> Option<(SegmentId, Epoch)> {
        let Self::Running(waits) = self else { return None };
        Some(waits.lease?.claim())
    }
}

impl<T: EventNames + Clone> Worker<T> {
    /// Returns whether a handler has a dead letter.
    pub(super) fn is_trying(&self) -> bool {
        self.tries.values().any(Try::runs) || self.parked.values().any(|parked| self.is_outstanding(parked))
    }

    /// Returns the number of running tries whose events have not failed.
    pub(super) fn first_tries(&self) -> usize {
        self.tries.values().filter(|tried| matches!(tried, Try::Running(first) if first.needs_slot())).count()
    }

    /// Returns whether the running try of a sequence is a first attempt, which takes a slot.
    #[must_use]
    pub fn is_first_try(&self, sequence: &SequenceKey) -> bool {
        matches!(self.tries.get(sequence), Some(Try::Running(first)) if first.needs_slot())
    }

    /// Tries the dead letters that are due.
    pub(super) fn begin_tries(&mut self, now: Moment, effects: &mut Vec<Effect<T>>) {
        let may_move = self.held_stall.is_some() || self.unprocessed_stall.is_some();
        if self.draining != Draining::No || self.paused || may_move {
            return;
        }
        self.postponed.retain(|_, until| now < *until);
        effects.extend(self.postponed.values().min().map(|until| Effect::WakeAt(*until)));
        let mut running = self.tries.values().filter(|tried| tried.runs()).count();
        for (due, (sequence, waits)) in self.set_aside.schedule() {
            let is_taken = self.tries.contains_key(sequence) || self.parked.contains_key(sequence);
            let Some(lease) = waits.lease.filter(|_| !is_taken) else { continue };
            if due > now {
                return effects.push(Effect::WakeAt(due));
            }
            if waits.is_recalled {
                self.tries.insert(sequence.clone(), Try::Reported(self.reports + 1));
                self.dead_letters.push(DeadLetterMove::Return { lease, sequence: sequence.clone() });
                continue;
            }
            if self.postponed.contains_key(sequence) {
                continue;
            }
            if running >= TRIES_MAX.max(self.overlap) {
                return;
            }
            if waits.needs_slot() && self.overlap > 1 && !self.has_room() {
                continue;
            }
            running += 1;
            self.tries.insert(sequence.clone(), Try::Running(*waits));
            let SetAsideSequence { position, attempts, mask, replaying, .. } = *waits;
            let (sequence, attempt) = (sequence.clone(), attempts + 1);
            effects.push(match waits.unlisted {
                Some(last) => Effect::List { sequence, from: position, last },
                None => Effect::Try { sequence, position, attempt, lease, mask, replaying },
            });
        }
    }

    pub(super) fn tried(
        &mut self,
        sequence: &SequenceKey,
        positions: &[Position],
        fault: Option<Fault>,
        mut emitted: EmittedFor,
    ) {
        let Some(Try::Running(first)) = self.tries.get(sequence).copied() else { return };
        let (Some(lease), Some((last, handled))) = (first.lease, positions.split_last()) else {
            // It was called off while it waited for a slot.
            self.tries.remove(sequence);
            return;
        };
        self.tries.insert(sequence.clone(), Try::Reported(self.reports + 1));
        let done = |position, skipped| DeadLetterMove::Done { lease, sequence: sequence.clone(), position, skipped };
        self.dead_letters.extend(handled.iter().map(|position| done(*position, false)));
        let (position, untried) = (*last, SetAsideSequence::untried(*last));
        let waits = if handled.is_empty() { first } else { SetAsideSequence { revision: first.revision, ..untried } };
        if let Some((_, output)) = emitted.pop() {
            return self.emitted.push(Emitted { position, dead_letter: Some((lease, sequence.clone())), output });
        }
        let skipped = fault.as_ref().is_some_and(|fault| fault.kind == FaultKind::Skip);
        self.dead_letters.push(match fault.filter(|_| !skipped) {
            None => done(position, skipped),
            Some(fault) => {
                let unable = fault.kind.is_unable();
                let failure = if unable {
                    self.unable(&waits, fault)
                } else {
                    self.failure(waits.attempts + 1, waits.record, fault)
                };
                let (sequence, revision) = (sequence.clone(), waits.revision);
                DeadLetterMove::Tried { lease, sequence, position, revision, failure, unable }
            }
        });
    }

    /// Takes the dead letters of a sequence that were found in the log.
    pub(super) fn listed(&mut self, sequence: SequenceKey, to: Position, found: Found) {
        let Some(Try::Running(SetAsideSequence { position: from, lease: Some(lease), .. })) = self.tries.get(&sequence)
        else {
            return;
        };
        let (from, lease, found) = (*from, *lease, found.dead_letters);
        if to <= from {
            // It could not be read, and is read again.
            self.tries.remove(&sequence);
            return;
        }
        self.tries.insert(sequence.clone(), Try::Reported(self.reports + 1));
        self.dead_letters.push(DeadLetterMove::List { lease, sequence, from, to, found });
    }
}
