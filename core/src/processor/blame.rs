//! Who is at fault when a handler fails. An event dies only of its own failures: an attempt counts only if the event
//! was singled out.
//!
//! ```text
//!   at fault   evidence                                       consequence
//!   event      it keeps failing while other events succeed    its sequence backs off, and dies at the last attempt
//!   place      nothing succeeds there, and the events that    the place is ejected: its segments go elsewhere, and
//!              failed there succeed elsewhere                 it gets trials with exponential back-off
//!   outage     several sequences fail, and few others work    everything backs off
//!   overload   the service refuses calls, or many events      the calls are paced
//!              fail and then succeed
//! ```
//!
//! A place is a node, or a worker that is connected to one. Each node weighs the results of its own calls as
//! [`evidence`](crate::delivery::evidence), and announces its conclusions as a [`Trouble`]. A call that ends its
//! process or never returns has no result, so the log keeps the evidence against such events: see [`Suspects`].

mod attempt;
mod suspects;

use alloc::{collections::BTreeMap, vec::Vec};
use core::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::{
    attempt::{Attempted, PlaceId, Refusal, Sign},
    suspects::{CRASHES_MAX, Call, Crash, NOTES_MAX, Precaution, Suspects, is_crashing_place},
};
use crate::common::{Epoch, NodeId, Position, SegmentId};

/// The least number of failing sequences that are an outage.
pub const FAILURES_MIN: usize = 5;
/// The failures of an event at one worker, after which it goes to another one.
pub const OWN_ATTEMPTS: u32 = 3;
/// A segment that waits longer for an overloaded service counts as stalled.
pub const BACK_PRESSURE_WAIT_MAX: Duration = Duration::from_secs(30);
/// The wait before a probe, in which the nodes announce their failures.
pub const PROBE_WAIT: Duration = Duration::from_millis(250);
/// The exits in a row from which a place may be at fault. Fewer may be kills, or the fault of one event.
pub const EXITS_MIN: u32 = 3;
/// The wait before the first trial of an ejected place.
pub const TRIAL_WAIT_FIRST: Duration = Duration::from_secs(10);
/// The longest wait before a trial.
pub const TRIAL_WAIT_MAX: Duration = Duration::from_secs(120);
/// A trial in which the place has had no event ends after this time.
pub const TRIAL_TIME: Duration = Duration::from_secs(30);
/// After this time, a call of an embedded handler that has no deadline is reported, and operators can cancel it.
pub const HUNG_AFTER: Duration = Duration::from_secs(30);
/// The most hung calls and ejected workers that a node announces for one processor.
pub const ANNOUNCED_MAX: usize = 256;

/// Who is at fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Blame {
    /// One event.
    Event,
    /// One node or worker.
    Place,
    /// Something that all places need.
    Outage,
}

impl Blame {
    /// Returns its name, which is part of the contract.
    #[must_use]
    pub const fn name(self) -> &'static str {
        ["event", "place", "outage"][self as usize]
    }

    /// Returns who is at fault if `stalled` of a processor's `segments` are blocked by events that their handler has
    /// failed at. A processor with few segments cannot fail at enough sequences to show an outage in the usual way.
    #[must_use]
    pub const fn of_stalls(stalled: usize, segments: usize, is_outage: bool) -> Self {
        if is_outage || (stalled > 1 && stalled == segments) { Self::Outage } else { Self::Event }
    }
}

/// What paces the calls of a processor: see [`back_pressure`](crate::delivery::back_pressure).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Limiter {
    /// The handler's service.
    Service,
    /// The rate limit of its program.
    Program,
}

/// What a node has concluded about a processor in its present session.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trouble {
    /// How many sequences fail there that no successes refute. A large number is rounded up.
    pub failing: u8,
    /// Whether its calls succeed although several sequences fail elsewhere, which refutes an outage.
    pub succeeds: bool,
    /// Whether the node itself is ejected.
    pub is_ejected: bool,
    /// The instances of the workers that it has ejected.
    pub ejected_workers: Vec<u32>,
    /// The instances of the workers whose latest calls have failed there, each with whether another place has just
    /// handled one of those events. A worker's calls are spread over its nodes, and so is the evidence against it.
    pub failing_workers: Vec<(u32, bool)>,
    /// The instances of the workers that have succeeded there since another node has said that of them.
    pub sound_workers: Vec<u32>,
    /// Its calls that have not returned within [`HUNG_AFTER`].
    pub hung: Vec<Hung>,
    /// Whether it has an event that must be the only suspect in the processor's workers.
    pub wants_turn: bool,
    /// The names of the ejected workers, by their instances, for the timeline.
    pub names: BTreeMap<u32, alloc::string::String>,
}

/// A call of an embedded handler that has not returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hung {
    /// The segment of its event.
    pub segment: SegmentId,
    /// The epoch that the handler has received.
    pub epoch: Epoch,
    /// The position of its event, or of the first one of a batch.
    pub position: Position,
    /// Whether it has several events, so that it is not known which one is at fault.
    pub is_batch: bool,
    /// Whether its event is lent to the node.
    pub is_lent: bool,
    /// Whether it has passed a deadline that was set after it began.
    pub is_overdue: bool,
}

/// The times of a call of an embedded handler that has run for [`HUNG_AFTER`].
#[derive(Clone, Copy, Debug)]
pub struct LongRunning {
    /// For how long it has run.
    pub elapsed: Duration,
    /// For how long it has blocked its thread.
    pub blocked: Duration,
    /// The processor's present deadline.
    pub deadline: Option<Duration>,
    /// Whether an operator has changed that since the call began.
    pub is_deadline_new: bool,
}

impl LongRunning {
    /// Returns whether the call is [overdue](Hung::is_overdue); `None` if it is not hung, because its deadline ends it.
    #[must_use]
    pub fn is_overdue(self) -> Option<bool> {
        match self.deadline {
            Some(deadline) if self.is_deadline_new => Some(self.elapsed > deadline),
            // The result of a blocked thread counts when it returns, so only an operator may discard it.
            Some(deadline) => (self.blocked > deadline.max(HUNG_AFTER)).then_some(false),
            None => Some(false),
        }
    }
}

/// What the log knows about the failures of a processor, apart from dead letters and stalls.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Troubles {
    /// The conclusions of the active nodes that have any.
    pub nodes: BTreeMap<NodeId, Trouble>,
    /// The nodes that want a turn. The first one has it.
    pub turns: Vec<NodeId>,
    /// The events that may end a process, or that are to be skipped.
    pub suspects: Suspects,
    /// Lent tries that began under an earlier epoch are cancelled, because one of them was hung.
    pub loans_from: Epoch,
}

impl Troubles {
    /// Returns the hung calls, each with its node.
    pub fn hung(&self) -> impl Iterator<Item = (NodeId, &Hung)> {
        self.nodes.iter().flat_map(|(node, trouble)| trouble.hung.iter().map(|call| (*node, call)))
    }
}
