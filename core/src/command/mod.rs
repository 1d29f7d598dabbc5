//! The commands of the replicated state, and their outcomes. An [`Entry`] is the content of one Raft entry.

use alloc::{collections::BTreeMap, string::String, vec::Vec};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{
    access::AccessChange,
    common::{
        ClusterId, ContextId, Epoch, FeatureLevel, Generation, Incarnation, LimitExceeded, Limits, LogIndex, Measured,
        NodeId, Position, ProcessorId, SegmentId, SessionId, Term, Timestamp,
    },
    erasure::StorageChange,
    events::{
        Criteria, Event,
        append::{Append, Appended, Refusal},
    },
    processor::{
        dead_letter::{Failure, SequenceKey},
        replay::{HookDone, Surveyed},
    },
};

pub mod canonical;
mod change;
mod databases;
mod dead_letter_move;
mod emission;
mod level;
mod observation;
mod preview;
mod reason;
mod size;
pub mod subject;
mod workers;

pub use self::reason::{Existing, Invalid, LimitReached, NotFound, RefusalReason};
pub use change::{Change, DeadLetterChange, Operate, Selection};
pub use databases::{Receipts, Repair};
pub use emission::{Emission, Emit, Handled, Output};
pub use observation::{Observation, Silence, WorkerIdentity};
pub use preview::{Mark, Preview};
pub use size::{DEAD_LETTER_BYTES_MAX, PROGRESS_HEAD_BYTES, TOKEN_BYTES_MAX, commands_of};
pub use workers::{Announcement, DEADLINES, DEFAULT_DEADLINE, Quotas, WorkerChange};

/// One entry of the Raft log: the commands that were waiting when it was made. Each succeeds or fails on its own. Its
/// events are in a form `E`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Entry<E = Event> {
    /// The leader's wall clock when the entry was made. The state makes it monotonic.
    pub proposed: Timestamp,
    /// The context of its appends.
    pub context: ContextId,
    /// The commands, in order; each succeeds or fails on its own.
    pub commands: Vec<Command<E>>,
}

/// One command.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command<E = Event> {
    /// The cluster is created. The first command of its log; refused afterwards.
    Bootstrap(Bootstrap),
    /// Events are appended.
    Append(Append<E>),
    /// Progress of one node since its last tick.
    Advance(Advance),
    /// A node asks to be a member.
    Admit(Admit),
    /// A member leaves permanently.
    Remove(NodeId),
    /// A member's process starts.
    Begin(Begin),
    /// A member's process is leaving: it is given no more work.
    Drain(NodeId, SessionId),
    /// A member's process ended, or the leader lost contact with it.
    Expire(NodeId, SessionId),
    /// The balancer's plan.
    Assign(Assign),
    /// An owner passes a claim on.
    HandOver(HandOver),
    /// An operator makes a change.
    Operate(Operate),
    /// All members understand this level.
    RaiseLevel(FeatureLevel),
    /// A hook of a replay has run.
    HookDone(HookDone),
    /// Events that a handler emitted are appended, and the event that it handled is done.
    Emit(Emit<E>),
    /// A backup was restored: the log up to here is that of another cluster, and this cluster continues it. Never
    /// proposed: a restore writes it.
    Restore(ClusterId),
    /// An entry of the log that should be a command of a known kind and cannot be read as one. It is refused, and so
    /// changes nothing: a node must be able to skip any bytes in the log.
    Unreadable {
        /// The kind that its bytes name; 0 if not even that can be read.
        kind: u16,
        /// Its bytes.
        body: Vec<u8>,
    },
    /// A user's database was surveyed for a reset.
    Surveyed(Surveyed),
    /// Tokens, invitations or keys change.
    Access(AccessChange),
    /// This many workers of a processor are connected to a node in its session.
    Announce(NodeId, SessionId, ProcessorId, u16),
    /// An erasure or the archive makes progress.
    Storage(StorageChange),
    /// A deadline is set, or a node announces its workers.
    Workers(WorkerChange),
    /// A member has taken the place of another as the leader, in this term. It only adds to the timeline.
    Elected(NodeId, Term),
    /// An operator makes a change that was previewed.
    Previewed(Operate, Preview),
    /// A node has seen something in its session. It only adds to the timeline.
    Observed(NodeId, SessionId, Observation),
}

impl Command {
    /// Checks whether the command may be proposed, as far as that is not decided by `apply`: commands that an older
    /// version let into the log are evaluated as they were then.
    ///
    /// # Errors
    ///
    /// The limit that it exceeds.
    pub fn may_be_proposed(&self) -> Result<(), LimitExceeded> {
        match self {
            Self::Append(append) => {
                let criteria = append.conditions.iter().map(|condition| &condition.criteria);
                Criteria::together_within(criteria, Measured::AppendCriteria)
            }
            Self::Operate(operate) | Self::Previewed(operate, _) => operate.change.may_be_proposed(),
            _ => Ok(()),
        }
    }
}

impl<E> Command<E> {
    /// Returns the append in it; `None` if it adds no events to the log.
    #[must_use]
    pub const fn append(&self) -> Option<&Append<E>> {
        match self {
            Self::Append(append) | Self::Emit(Emit { append, .. }) => Some(append),
            _ => None,
        }
    }
}

/// The creation of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bootstrap {
    /// The cluster's id, for all time.
    pub cluster: ClusterId,
    /// The initial limits.
    pub limits: Limits,
    /// Its first member.
    pub first: Admit,
}

/// A node's request to become a member. When it is repeated with the same incarnation, the answer is the same number,
/// and the member's addresses are updated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Admit {
    /// Unique among members.
    pub name: String,
    /// The incarnation of its data directory.
    pub incarnation: Incarnation,
    /// The address for peers.
    pub peer: String,
    /// The address for clients.
    pub http: String,
    /// The level that its build understands.
    pub level: FeatureLevel,
}

/// The start of a member's process: any earlier session of the member ends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Begin {
    /// The member.
    pub node: NodeId,
    /// Must equal the member's incarnation.
    pub incarnation: Incarnation,
    /// The present address for peers.
    pub peer: String,
    /// The present address for clients.
    pub http: String,
    /// The level that its build understands.
    pub level: FeatureLevel,
    /// The embedded processors that it can run, with their versions.
    pub capabilities: BTreeMap<String, Vec<u32>>,
    /// Its share, relative to other nodes.
    pub weight: u32,
    /// Drawn by the process, so that a command that is proposed twice begins one session.
    pub nonce: Uuid,
}

/// Progress of one node since its last tick.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Advance {
    /// The node.
    pub node: NodeId,
    /// Its session. An ended session moves nothing.
    pub session: SessionId,
    /// The index up to which the node had applied the log when it made this: `scanned` does not apply to claims that
    /// were given later.
    pub as_of: LogIndex,
    /// The progress of each processor.
    pub items: Vec<Progress>,
}

/// The progress of one processor on one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The processor.
    pub processor: ProcessorId,
    /// The new token of every segment that the node owned at `as_of` and that `tokens` does not name.
    pub scanned: Option<Position>,
    /// Tokens that differ from `scanned`. A segment named with its present token does not move.
    pub tokens: Vec<TokenMove>,
    /// Failed events and their outcomes, in order. Processed before the tokens: a refused dead letter holds back the
    /// token of its segment.
    pub dead_letters: Vec<DeadLetterMove>,
}

/// A new token of one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenMove {
    /// The segment.
    pub segment: SegmentId,
    /// The epoch of its claim.
    pub epoch: Epoch,
    /// The next position to read.
    pub next: Position,
}

/// What entitles a node to handle a sequence and to change its dead letters: a claim or a loan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SequenceLease {
    /// The claim of the segment that contains the sequence.
    Claim(SegmentId, Epoch),
    /// The loan of its sequence.
    Loan {
        /// The loan's own epoch, by which the log knows it.
        epoch: Epoch,
        /// The segment that contains the sequence.
        segment: SegmentId,
        /// The epoch of that segment's claim when the holder learned of the loan.
        claim: Epoch,
    },
}

impl SequenceLease {
    /// Returns the claim that this lease is, or that belongs to the loan: handlers receive it. A former holder must not
    /// look it up again, or its handler would receive an epoch that is not its own.
    #[must_use]
    pub const fn claim(self) -> (SegmentId, Epoch) {
        match self {
            Self::Claim(segment, epoch) | Self::Loan { segment, claim: epoch, .. } => (segment, epoch),
        }
    }

    /// Returns whether the claim belongs to another node.
    #[must_use]
    pub const fn is_lent(self) -> bool {
        matches!(self, Self::Loan { .. })
    }
}

/// The outcome of one event that failed, or that is queued behind a failed one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeadLetterMove {
    /// The event failed: its sequence is set aside with it.
    SetAside {
        /// The segment whose owner handled it.
        segment: SegmentId,
        /// The epoch of the claim.
        epoch: Epoch,
        /// Its sequence.
        sequence: SequenceKey,
        /// The event.
        position: Position,
        /// Its type.
        kind: String,
        /// Its first failure.
        failure: Failure,
    },
    /// The event belongs to a sequence that is set aside, and is queued.
    Queue {
        /// The segment of the event.
        segment: SegmentId,
        /// The epoch of the claim.
        epoch: Epoch,
        /// Its sequence.
        sequence: SequenceKey,
        /// The event.
        position: Position,
        /// Its type.
        kind: String,
    },
    /// The handler returned *skip*: the event is skipped and counted.
    Skipped {
        /// The segment of the event.
        segment: SegmentId,
        /// The epoch of the claim.
        epoch: Epoch,
        /// Its sequence.
        sequence: SequenceKey,
        /// The event.
        position: Position,
    },
    /// The first dead letter was handled, or its handler returned *skip*.
    Done {
        /// The lease on the dead letter's sequence.
        lease: SequenceLease,
        /// Its sequence.
        sequence: SequenceKey,
        /// The event.
        position: Position,
        /// Whether it was skipped instead of handled.
        skipped: bool,
    },
    /// The first dead letter failed again, as builds before `Tried` reported it.
    Failed {
        /// The lease on the dead letter's sequence.
        lease: SequenceLease,
        /// Its sequence.
        sequence: SequenceKey,
        /// The event.
        position: Position,
        /// The failure.
        failure: Failure,
    },
    /// This event blocks the segment, because of `on_error: stop` or because its handler cannot be called. From the
    /// attempt in `own_attempts` on, the claim moves to another capable node if there is one; at once if the handler
    /// cannot be called on this node.
    Stall {
        /// The segment.
        segment: SegmentId,
        /// The epoch of the claim.
        epoch: Epoch,
        /// The event.
        position: Position,
        /// The failure.
        failure: Failure,
        /// Whether the handler could not be called on this node, so that the event itself did not fail.
        unable: bool,
    },
    /// The event that blocked the segment is done.
    Resume {
        /// The segment.
        segment: SegmentId,
        /// The epoch of the claim.
        epoch: Epoch,
        /// The event.
        position: Position,
    },
    /// A node returns a loan: none of its handlers has the dead letter any more, so that nothing needs to be fenced.
    Return {
        /// The loan.
        lease: SequenceLease,
        /// Its sequence.
        sequence: SequenceKey,
    },
    /// The first dead letter was tried, and was not handled.
    Tried {
        /// The lease on the dead letter's sequence.
        lease: SequenceLease,
        /// Its sequence.
        sequence: SequenceKey,
        /// The event.
        position: Position,
        /// The revision of the sequence when the try began. If an operator has changed the schedule since, the try does
        /// not change it.
        revision: u32,
        /// The failure.
        failure: Failure,
        /// Whether the handler could not be called on this node. Such a try does not count as an attempt.
        unable: bool,
    },
    /// The first dead letter of a sequence was not listed, and the log was read for it.
    List {
        /// The lease on the sequence.
        lease: SequenceLease,
        /// The sequence.
        sequence: SequenceKey,
        /// The position from which the log was read.
        from: Position,
        /// The position before which it was read.
        to: Position,
        /// The positions and types of the events of the sequence that were found.
        found: Vec<(Position, String)>,
    },
    /// An attempt under this claim was abandoned, and its handler may still run: the claim gets a new epoch.
    Renew {
        /// The segment.
        segment: SegmentId,
        /// The epoch that the handler has received.
        epoch: Epoch,
    },
}

/// The balancer's plan, refused as a whole if the state has changed since `generation`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assign {
    /// The generation of the state from which the plan was made.
    pub generation: Generation,
    /// The moves. A claim without an owner is given at once; otherwise its owner is asked to hand it over.
    pub moves: Vec<Move>,
}

/// One move of a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// The processor.
    pub processor: ProcessorId,
    /// The segment.
    pub segment: SegmentId,
    /// The node that gets it.
    pub to: NodeId,
}

/// An owner hands a claim over, with its final token, in this one entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HandOver {
    /// The present owner.
    pub node: NodeId,
    /// Its session.
    pub session: SessionId,
    /// The processor.
    pub processor: ProcessorId,
    /// The segment.
    pub segment: SegmentId,
    /// The epoch of the claim.
    pub epoch: Epoch,
    /// The final token: the next position to read.
    pub next: Position,
    /// The next owner; `None` if the claim is only released.
    pub to: Option<NodeId>,
    /// Dead letters that were not sent yet; processed first.
    pub dead_letters: Vec<DeadLetterMove>,
}

/// The outcome of a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The command was applied, and has no result.
    Done,
    /// The events are stored.
    Appended(Appended),
    /// The append was refused; nothing of it is stored.
    AppendRefused(Refusal),
    /// The node is a member.
    Admitted(NodeId),
    /// The session has begun.
    Begun(SessionId),
    /// The advance was applied, except for these parts, which were refused.
    Advanced(Vec<Stale>),
    /// Refused, for this reason.
    Refused(RefusalReason),
    /// An operator's change was applied to this many items.
    Changed(u64),
}

/// A refused part of an advance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stale {
    /// The processor.
    pub processor: ProcessorId,
    /// The segment; `None` for a loan, or for the whole item.
    pub segment: Option<SegmentId>,
    /// The reason.
    pub reason: RefusalReason,
}
