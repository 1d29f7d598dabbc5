//! How many events of a run go to the handler together, and what follows if they fail together.

use alloc::format;
use core::time::Duration;

use crate::{
    effects::checkpoint::{SHARED_EVENTS_MAX, next_shared},
    segment_worker::{Fault, FaultKind, RUN_TIME},
};

/// By how many times the events that are sent ahead grow at most, from one group to the next.
const AHEAD_GROWTH: usize = 4;

/// What the events of a group have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grouping {
    /// Nothing: a group is one event.
    Single,
    /// Up to this many are written to a program before it has answered. They are of different sequences, and each gets
    /// a verdict.
    Piped(usize),
    /// Up to this many are sent to a worker, which returns those that it does not get to.
    Ahead(usize),
    /// Up to this many are sent to a worker that does not tell which one has failed.
    Acknowledged(usize),
    /// They share a transaction, although the handler takes one at a time.
    Shared,
    /// Up to this many are the batch of one call.
    Batch(usize),
}

/// The size of the next group.
#[derive(Clone, Copy, Debug)]
pub struct Sizing {
    grouping: Grouping,
    /// The size with which the segment's next run begins; 0 if none is known.
    pub kept: usize,
    /// The size of the next batch of this run.
    batch: usize,
}

impl Sizing {
    /// Returns the sizing of a run, after one that has kept this size.
    #[must_use]
    pub const fn new(grouping: Grouping, kept: usize) -> Self {
        Self { grouping, kept, batch: if kept > 0 { kept } else { usize::MAX } }
    }

    /// Returns the most events of the next group.
    #[must_use]
    pub fn size(&self) -> usize {
        match self.grouping {
            Grouping::Single => 1,
            Grouping::Piped(max) | Grouping::Ahead(max) | Grouping::Acknowledged(max) => self.kept.clamp(1, max),
            Grouping::Shared => self.kept.clamp(1, SHARED_EVENTS_MAX),
            Grouping::Batch(max) => self.batch.min(max),
        }
    }

    /// Records that the handler has taken this time for so many of the events that were sent.
    pub fn handled(&mut self, (handled, sent): (usize, usize), took: Duration, deadline: Option<Duration>) {
        let size = self.size();
        let in_time = || (RUN_TIME.as_nanos() * handled as u128 / took.as_nanos().max(1)).min(u32::MAX.into()) as usize;
        self.kept = match self.grouping {
            Grouping::Single => return,
            // The program has ended, so its next event goes to a fresh one alone.
            Grouping::Piped(_) | Grouping::Acknowledged(_) if handled < sent => 1,
            Grouping::Piped(_) | Grouping::Ahead(_) => in_time().clamp(1, size * AHEAD_GROWTH),
            // The acknowledgement may take long for its commit, however few events it covers.
            Grouping::Acknowledged(_) => in_time().max(next_shared(handled, took, deadline)).min(size * AHEAD_GROWTH),
            Grouping::Shared => next_shared(handled, took, deadline),
            Grouping::Batch(_) => {
                self.batch = 2 * size;
                if handled == size { 2 * size } else { self.kept }
            }
        };
    }

    /// Lets the next run continue with the present size of batches.
    pub fn interrupt(&mut self) {
        self.kept = self.size();
    }

    /// Returns the fault of the first event after so many have failed together; `None` if the run goes on with a
    /// smaller group. A batch is halved until the event that fails is alone, unless no event is at fault.
    pub fn failed(&mut self, events: usize, fault: Fault, is_abandoned: bool) -> Option<Fault> {
        let at_once = |fault| Fault { kind: FaultKind::Unable, after: Some(Duration::ZERO), ..fault };
        match self.grouping {
            // A program that hangs or has ended cannot take the half now: a later run continues to halve.
            Grouping::Batch(_) if fault.kind.is_unable() => self.kept = self.size(),
            _ if events == 1 || fault.kind.is_unable() => {}
            // The half must not run beside the batch. The segment worker that resumes the stall begins with small ones.
            Grouping::Batch(_) if is_abandoned => {
                self.kept = events / 2;
                return Some(at_once(fault));
            }
            // The handler asks to be left alone for a while, and it is not known which event failed.
            Grouping::Batch(_) if fault.after.is_some() => return Some(Fault { kind: FaultKind::Unable, ..fault }),
            Grouping::Batch(_) => {
                self.batch = events / 2;
                return None;
            }
            _ => {
                let cause = format!("one of {events} events has failed, so each is repeated alone: {}", fault.cause);
                return Some(at_once(Fault { cause, ..fault }));
            }
        }
        Some(fault)
    }
}
