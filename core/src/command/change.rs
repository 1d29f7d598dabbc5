//! The changes that operators make.

use alloc::{boxed::Box, string::String, vec::Vec};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{
    access::principal::Principal,
    common::{ComponentId, LimitExceeded, Limits, Measured, NodeId, Position, SegmentId, Term, Timestamp},
    events::Criteria,
    processor::{
        Definition, DefinitionEdit, Kept,
        dead_letter::{DeadLetterEdit, SequenceKey, SetAside},
        replay::ResetTo,
        scale::Scale,
        version::Promote,
    },
};

/// An operator's change, with an id by which its outcome can be queried.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operate {
    /// A repetition with the same id has no effect.
    pub operation: Uuid,
    /// The requester, if known.
    pub principal: Option<Principal>,
    /// The operator's reason.
    pub reason: Option<String>,
    /// The change.
    pub change: Change,
}

/// A change that an operator can make.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// A processor is created. An equal one that exists already is no error.
    Create(Box<Definition>),
    /// A processor is deleted, with its progress and dead letters.
    Delete(String),
    /// A processor is paused or resumed.
    Pause(String, bool),
    /// A segment is taken from its owner, which may not have it again for two leases.
    Release(String, SegmentId),
    /// A segment is assigned to this node and pinned to it.
    Claim(String, SegmentId, NodeId),
    /// A segment is no longer pinned to a node.
    Unpin(String, SegmentId),
    /// Sequences that are set aside are retried now, skip one dead letter, or are dropped.
    DeadLetters(String, Selection, DeadLetterChange),
    /// Limits are changed.
    SetLimits(Limits),
    /// A node with this peer address is expected to join.
    Expect(String),
    /// A member leaves permanently: an active one hands over first and then ends by itself.
    Leave(NodeId),
    /// This member becomes the leader, in a later term than this one.
    Lead(NodeId, Term),
    /// The event at this position, which blocks a segment, is skipped.
    SkipEvent(String, SegmentId, Position),
    /// All segments of a processor move to another position. Events that they had passed are replays, whose handlers
    /// receive the context, which is JSON.
    Reset(String, ResetTo, Option<String>),
    /// A segment is split in two: this one, else the one that needs it most.
    Split(String, Option<SegmentId>),
    /// A segment is merged with its sibling: this one, else the one for which that is best.
    Merge(String, Option<SegmentId>),
    /// A segment moves to this node, and is pinned to it.
    Move(String, SegmentId, NodeId),
    /// The payload of a dead letter is edited.
    EditDeadLetter(String, DeadLetterEdit),
    /// A context of this name is created.
    CreateContext(String),
    /// The context of this name, which has no events, is deleted.
    DeleteContext(String),
    /// The definition of a processor is edited. Its progress stays.
    Edit(String, DefinitionEdit),
    /// A version of a processor becomes the one that its name means.
    Promote(String, Promote),
    /// The most events per second that a processor handles, on all nodes together; `None` removes the limit.
    Throttle(String, Option<u32>),
    /// The numbers of segments between which a processor is split and merged automatically; `None` ends that.
    Scale(String, Option<Scale>),
    /// The context of this name has the events of these others, in the order of the log.
    MergeContexts(String, Vec<String>),
    /// Like `Reset`, but handlers receive the events as new, and what they emit is stored.
    ResetAsNew(String, ResetTo, Option<String>),
    /// A member is drained of its segments and loans, or may have them again. It stays a member.
    Drain(NodeId, bool),
    /// Like `Edit`, once it is [completed](Kept::complete) from the definition.
    EditKeeping(String, DefinitionEdit, Kept),
    /// The limit with this number is set, and all others stay.
    SetLimit(u16, u32),
}

impl Change {
    /// Checks whether the change may be proposed: see [`Command::may_be_proposed`](super::Command::may_be_proposed).
    ///
    /// # Errors
    ///
    /// The limit that it exceeds.
    pub fn may_be_proposed(&self) -> Result<(), LimitExceeded> {
        match self {
            Self::Create(definition) => Criteria::together_within([&definition.criteria], Measured::ProcessorCriteria),
            Self::Edit(_, edit) | Self::EditKeeping(_, edit, _) => {
                Criteria::together_within(&edit.criteria, Measured::ProcessorCriteria)
            }
            _ => Ok(()),
        }
    }
}

/// A selection of sequences.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Selection {
    /// The sequence of this name in a component, or in every component if that is 0.
    Sequence(ComponentId, String),
    /// All sequences of the processor.
    All,
    /// The sequences whose latest failure has this text in its cause.
    Caused(String),
    /// The sequences whose latest failure was recorded before this time.
    FailedBefore(Timestamp),
    /// The sequences whose failing event has this type.
    OfType(String),
}

impl Selection {
    /// Returns whether a sequence that is set aside is selected. A parked one never is.
    #[must_use]
    pub fn includes(&self, key: &SequenceKey, set_aside: &SetAside) -> bool {
        match self {
            _ if set_aside.is_parked() => false,
            Self::Sequence(component, name) => [ComponentId(0), key.component].contains(component) && key.name == *name,
            Self::All => true,
            Self::Caused(text) => set_aside.cause.contains(text.as_str()),
            // The first dead letter of a sequence may be one that was not tried yet.
            Self::FailedBefore(time) => set_aside.first().attempts > 0 && set_aside.recorded < *time,
            Self::OfType(kind) => set_aside.first().attempts > 0 && *set_aside.first().kind == **kind,
        }
    }
}

/// A change of the selected sequences.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeadLetterChange {
    /// They are tried now, and attempts are counted from 1 again.
    Retry,
    /// The first dead letter is skipped; the next one is tried now.
    Skip,
    /// All dead letters are dropped.
    Drop,
}
