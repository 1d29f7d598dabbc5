//! The commands about the programs of processors: what they declare, which of them answer, and their databases.

use alloc::{collections::BTreeMap, string::String, vec::Vec};
use core::{ops::RangeInclusive, time::Duration};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{Receipts, Repair};
use crate::{
    common::{ContextId, NodeId, ProcessorId, SessionId},
    processor::{
        Reshape,
        blame::{Crash, Trouble},
        declaration::{Policy, Types},
    },
};

/// The instance number of each worker of a node, in order, with its number of that node's segments.
pub type Quotas = Vec<(u32, u64)>;

/// The deadlines that a processor can have, and by how much a handler can extend one at a time.
pub const DEADLINES: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_secs(86_400);

/// The time for one attempt, unless the processor or the node has another one.
pub const DEFAULT_DEADLINE: Duration = Duration::from_secs(30);

/// A change that concerns the workers, programs or webhook of a processor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WorkerChange {
    /// A processor gets a deadline. This follows the operation that creates or edits it, in the same entry, and has no
    /// effect if that operation is refused or repeated.
    Deadline {
        /// The id of that operation.
        operation: Uuid,
        /// The processor, as operators address it.
        processor: String,
        /// The time for one attempt.
        deadline_ms: u32,
    },
    /// A node says which workers of a processor are connected to it in its session.
    Announce(NodeId, SessionId, ProcessorId, Announcement),
    /// The database of a processor has committed this. It precedes the progress that it covers, in the same entry.
    Receipts(ProcessorId, Receipts),
    /// The database of a processor is behind.
    Repair(ProcessorId, Repair),
    /// A worker with this instance number has declared settings and types.
    Declare(ProcessorId, Policy, Types, u32),
    /// The events that a version adds are to be delivered as new.
    HandleAdded(ProcessorId),
    /// A new processor emits to this context. This follows the operation that creates it, as `Deadline` does.
    EmitTo {
        /// The id of that operation.
        operation: Uuid,
        /// The name in its definition.
        processor: String,
        /// The context.
        context: ContextId,
    },
    /// Like `Announce`, with the instance numbers of the workers that get events, in order. A worker is listed once
    /// however many connections it has to the node, and each worker without a number is listed as 0.
    AnnounceInstances(NodeId, SessionId, ProcessorId, Announcement, Vec<u32>),
    /// A node says what it has concluded about the failures of a processor in its session.
    Trouble(NodeId, SessionId, ProcessorId, Trouble),
    /// A node reports the calls that were in flight when its previous process ended.
    Crash(NodeId, ProcessorId, Crash),
    /// A new processor is [automatic](crate::processor::Processor::is_automatic). This follows the operation that
    /// creates it, as `Deadline` does.
    Automatic {
        /// The id of that operation.
        operation: Uuid,
        /// The name in its definition.
        processor: String,
    },
    /// The leader splits each segment of an automatic processor that is larger than one of this many equal parts, or
    /// merges each pair that is smaller.
    Reshape(ProcessorId, Reshape, u32),
    /// Like `AnnounceInstances`, with the quotas of all nodes before this change, near which the next ones stay.
    AnnounceAfter(NodeId, SessionId, ProcessorId, Announcement, Vec<u32>, BTreeMap<NodeId, Quotas>),
}

/// What a node knows of the workers of a processor that are connected to it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Announcement {
    /// How many of them get events.
    pub workers: u16,
    /// How many of those are hung, and get events only because no node has a responsive worker.
    pub stand_ins: u16,
    /// The instances that have missed a deadline on this node and are hung since, in order; 0 for unknown ones.
    pub overdue: Vec<u32>,
}

impl Announcement {
    /// Returns whether the node has a worker that is not hung.
    #[must_use]
    pub const fn has_responsive(&self) -> bool {
        self.workers > self.stand_ins
    }
}
