//! What the log records about objects of the archive that cannot be repaired.
//!
//! Erasures that do not need such an object overtake those that do. An operator can abandon it, in these steps:
//!
//! 1. Every member reports that it [lacks](LossChange::Lacks) the chunk.
//! 2. The operator [gives it up](LossChange::GiveUp). The leader writes a [baseline](super::compaction), so that no
//!    node has to apply the chunk's entries again.
//! 3. The leader [replaces](LossChange::Replaced) the object with a *stand-in*: a chunk with the same lengths and
//!    outcomes, and with a stub for each event. If the object is repaired before that, nothing is lost.

use alloc::{collections::BTreeSet, vec::Vec};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::ownership::{Examination, ObjectId};
use crate::{
    common::{ContextId, LogIndex, NodeId, Position},
    events::EventContent,
};

/// The context of the frames of a stand-in. No name has this number, or the next one below it.
pub const LOST: ContextId = ContextId(0x7fff_fffb);
/// The context of its last frame, if that ends the chunk early.
pub const LOST_END: ContextId = ContextId(0x7fff_fffa);
/// The source that readers get for a lost event.
pub const LOST_SOURCE: &str = "/evener/lost";

const ID_PREFIX: u32 = u32::from_be_bytes(*b"lost");

/// Returns the id of the stub of a lost event.
#[must_use]
pub fn stub_id(context: ContextId, position: Position) -> Uuid {
    Uuid::from_u64_pair(u64::from(ID_PREFIX) << 32 | u64::from(context.0), position.0)
}

/// Returns whether a stored event is the stub of a lost one.
#[must_use]
pub fn is_lost(event: &impl EventContent) -> bool {
    event.is_erased() && event.id().as_fields().0 == ID_PREFIX && event.source().is_empty()
}

/// The replicated state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Losses {
    /// The chunks with damaged objects, with each member that lacks them.
    pub lacking: BTreeSet<(LogIndex, NodeId)>,
    /// Those that wait for their stand-ins.
    pub given_up: BTreeSet<LogIndex>,
    /// The chunks that have got stand-ins.
    pub replaced: BTreeSet<LogIndex>,
}

/// A change that concerns damaged objects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LossChange {
    /// A member has only the head of a chunk, and has itself found the object damaged.
    Lacks(NodeId, ObjectId),
    /// An operator accepts the loss of an object.
    GiveUp(ObjectId),
    /// The stand-in for an object is uploaded.
    Replaced(ObjectId, Examination),
    /// A round begins as by [`BeginRound`](super::StorageChange::BeginRound), but not for all erasures.
    BeginRound {
        /// The round in which this one was prepared.
        previous: LogIndex,
        /// It is for the erasures in these entries, in ascending order.
        erasures: Vec<LogIndex>,
        /// Their copies up to this entry were found.
        as_of: LogIndex,
        /// The chunks to examine.
        chunks: Vec<LogIndex>,
    },
    /// The erasure with this id takes nothing in these chunks, and does not wait for them.
    Unaffected(Uuid, BTreeSet<LogIndex>),
    /// A member has got a chunk from a backup, which withdraws its report and the operator's decision.
    Received(NodeId, LogIndex),
}
