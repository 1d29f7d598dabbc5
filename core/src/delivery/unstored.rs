//! The rule by which a process manager reads its own writes: an event waits until the log has what was emitted for the
//! previous one of its sequence.
//!
//! Dead letters need no such wait. One is tried only when the log has it, which is after the earlier emissions of its
//! segment, and its sequence continues only when the log has its result.

use alloc::collections::{BTreeMap, BTreeSet};

use crate::{
    common::{Epoch, NodeId, Position, ProcessorId, SegmentId},
    segment_worker::Work,
    state::State,
};

/// The number of sequences from which on those without anything to wait for are forgotten.
const SWEEP_MIN: usize = 1_024;

/// An event for which a handler has emitted something.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cause {
    /// Its processor.
    pub processor: ProcessorId,
    /// The claim under which it was handled.
    pub claim: (NodeId, SegmentId, Epoch),
    /// Its position.
    pub position: Position,
}

impl Cause {
    /// Returns whether the log has what was emitted, or can never get it.
    #[must_use]
    pub fn is_settled(&self, state: &State) -> bool {
        let (node, segment, epoch) = self.claim;
        let record = state.processors.get(&self.processor).and_then(|processor| processor.segments.get(&segment));
        record.is_none_or(|record| !record.claim.admits(node, epoch) || record.token.low() > self.position)
    }
}

/// The last such event of each sequence on one node, by the hash of the sequence.
#[derive(Debug, Default)]
pub struct Unstored {
    causes: BTreeMap<(ProcessorId, u64), Cause>,
    /// Their number after the last sweep.
    swept: usize,
}

impl Unstored {
    /// Records the last event of a sequence for which something was emitted.
    pub fn add(&mut self, state: &State, sequence: u64, cause: Cause) {
        self.causes.insert((cause.processor, sequence), cause);
        if self.causes.len() >= SWEEP_MIN.max(2 * self.swept) {
            self.causes.retain(|_, cause| !cause.is_settled(state));
            self.swept = self.causes.len();
        }
    }

    /// Returns how many of these events form a run, and what the first one has to wait for. No other one has to wait.
    #[must_use]
    pub fn run<T>(&self, state: &State, processor: ProcessorId, works: &[Work<T>]) -> (usize, Option<Cause>) {
        // An event that is handled again does not wait for what its discarded attempt emitted.
        let awaited = |work: &Work<T>| {
            let cause = self.causes.get(&(processor, work.hash))?;
            (cause.position < work.position && !cause.is_settled(state)).then_some(*cause)
        };
        let mut sequences = BTreeSet::new();
        let fits = |(nth, work): &(usize, &Work<T>)| {
            work.replaying || (sequences.insert(work.hash) && (*nth == 0 || awaited(work).is_none()))
        };
        (works.iter().enumerate().take_while(fits).count(), works.first().and_then(awaited))
    }
}
