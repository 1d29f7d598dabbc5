//! Events that handlers emit.
//!
//! What a handler emits for an event is stored in the same command that marks this event as done. So it is stored
//! exactly once, however often the event is handled and however often the command is proposed (P5).
//!
//! ```text
//!   events of a segment      10    11    12    13    14    15
//!   emitted for                    11                14
//!
//!   commands      [11: after 10, next 14]  [14: after 14, next 16]
//! ```
//!
//! A command moves the token of its segment past its event, and past the events after it for which nothing was emitted,
//! up to `next`. `after` is the `next` of the command before it: if that one was not stored, this one is not stored
//! either, as the token would pass the event before it.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::SequenceLease;
use crate::{
    common::{Epoch, NodeId, Position, ProcessorId, SegmentId, SessionId},
    events::{Event, append::Append, timer::TimerChange},
    processor::dead_letter::SequenceKey,
};

/// Bytes of an emission without its events and the name of its sequence.
const HEAD_BYTES: usize = 160;
/// Bytes of one event in a command without its texts and data.
const EVENT_HEAD_BYTES: usize = 64;
/// Bytes of the length of a text.
const LENGTH_BYTES_MAX: usize = 5;

/// Events that a handler emitted for one event, as a node sends them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Emission {
    /// The event that was handled.
    pub handled: Handled,
    /// What the handler emitted.
    pub output: Output,
}

/// What a handler emitted for one event.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Output {
    /// The events.
    pub events: Vec<Event>,
    /// The changes of timers.
    pub timers: Vec<TimerChange>,
}

impl From<Vec<Event>> for Output {
    fn from(events: Vec<Event>) -> Self {
        Self { events, timers: Vec::new() }
    }
}

/// The event that was handled, and what marks it as done.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Handled {
    /// The event of a segment: the token moves.
    InOrder {
        /// The segment.
        segment: SegmentId,
        /// The epoch of its claim.
        epoch: Epoch,
        /// The event.
        position: Position,
        /// The token must have reached this position.
        after: Position,
        /// The new token: all events before it are done.
        next: Position,
    },
    /// The first dead letter of a sequence that is set aside: it is removed.
    DeadLetter {
        /// The lease on the dead letter's sequence.
        lease: SequenceLease,
        /// The sequence.
        sequence: SequenceKey,
        /// The event.
        position: Position,
    },
}

/// A command that stores emitted events and marks the event as done for which they were emitted. Both happen, or
/// neither.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Emit<E = Event> {
    /// The node on which the event was handled.
    pub node: NodeId,
    /// Its session.
    pub session: SessionId,
    /// The processor.
    pub processor: ProcessorId,
    /// The event that was handled.
    pub handled: Handled,
    /// The emitted events. Those that were stored before, in a replay, are left out: there may be none.
    pub append: Append<E>,
}

impl Emission {
    /// Returns its maximum size in bytes in an entry.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.handled.bytes_with(&self.output.events) + self.output.timers.iter().map(TimerChange::bytes).sum::<usize>()
    }
}

impl Emit {
    /// Returns its maximum size in bytes in an entry.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.handled.bytes_with(&self.append.events)
    }
}

impl Handled {
    /// Returns the position of the event.
    #[must_use]
    pub const fn position(&self) -> Position {
        let (Self::InOrder { position, .. } | Self::DeadLetter { position, .. }) = self;
        *position
    }

    /// Returns the segment whose claim is its lease; `None` for a loan.
    #[must_use]
    pub const fn segment(&self) -> Option<SegmentId> {
        match self {
            Self::InOrder { segment, .. } | Self::DeadLetter { lease: SequenceLease::Claim(segment, _), .. } => {
                Some(*segment)
            }
            Self::DeadLetter { .. } => None,
        }
    }

    /// Returns the maximum size in bytes of a command with these events.
    fn bytes_with(&self, events: &[Event]) -> usize {
        let sequence = match self {
            Self::InOrder { .. } => 0,
            Self::DeadLetter { sequence, .. } => sequence.name.len(),
        };
        let lengths = |event: &Event| LENGTH_BYTES_MAX * (event.tags.len() + 2 * event.extensions.len());
        let bytes = |event: &Event| EVENT_HEAD_BYTES + event.size() + lengths(event);
        HEAD_BYTES + sequence + events.iter().map(bytes).sum::<usize>()
    }
}
