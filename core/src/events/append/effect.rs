//! What an append does to [timers](crate::events::timer), as the log stores it.

use alloc::{string::String, vec::Vec};

use serde::{Deserialize, Serialize};

use super::{Condition, Expect};
use crate::common::{ContextId, LogIndex, Position, Revision, Timestamp};

/// What an append does to timers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Effect {
    /// Timers of a context are set and cancelled, in this order.
    Change {
        /// The context.
        context: ContextId,
        /// What must hold there, if the append itself goes to the context of the records. Otherwise it is what must
        /// hold of the records, for an [idempotency key](crate::events::idempotency).
        guard: Guard,
        /// The key of each timer, with its due time and record unless it is cancelled.
        steps: Vec<(String, Option<(Timestamp, Record)>)>,
    },
    /// A timer of the append's context ends. The append has its event, or none if the timer is only removed.
    Fire(Seen),
    /// The append's event replaces the record of a timer of this context, so that the old one can be erased.
    Renew(ContextId, Seen),
    /// Whether no timer fires from now on.
    Pause(bool),
    /// A timer of this context ends without its event. The append has [the reason](crate::events::timer::dropped).
    Drop(ContextId, Seen),
    /// A timer of the append's context that is due at the first time becomes due at the second. The append has its
    /// occurrence, unless that is left out.
    Recur(Seen, Timestamp, Timestamp),
    /// This time is [trusted](crate::events::timer::clock).
    Trust(Timestamp),
    /// A type of the append's context was [renamed](crate::events::timer::renames).
    Rename(Rename),
}

/// The conditions of a change on another context than that of its append, as in an [`Append`](super::Append).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Guard {
    /// The history is checked up to this position.
    pub checked_to: Position,
    /// The conditions.
    pub conditions: Vec<Condition>,
    /// The expected revisions, each with the stream's revision as of `checked_to`.
    pub expect: Vec<(Expect, Option<Revision>)>,
}

/// A type that a program reads as another one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Rename {
    /// The name that the program converts.
    pub former: String,
    /// The name that the program writes.
    pub current: String,
}

/// Where the record of a timer is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Record {
    /// At this position, in this earlier entry.
    Stored(Position, LogIndex),
    /// It is the event with this number in the same append.
    Own(u32),
    /// As `Stored`, for a timer that continues the schedule of the one that it replaces. If that has fired since its
    /// due time was read, the later due time applies.
    Continuing(Position, LogIndex),
}

impl Record {
    /// Returns the earlier entry that has it, if any.
    #[must_use]
    pub const fn entry(self) -> Option<LogIndex> {
        match self {
            Self::Stored(_, entry) | Self::Continuing(_, entry) => Some(entry),
            Self::Own(_) => None,
        }
    }
}

/// A timer whose record a node has read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seen {
    /// Its key.
    pub key: String,
    /// The position of the record. If the timer has another one by now, it was replaced.
    pub record: Position,
    /// The read has applied the erasures up to this entry.
    pub as_of: LogIndex,
}
