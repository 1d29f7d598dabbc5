//! Numbers that must not be mixed up are types of their own.

use core::fmt;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

macro_rules! number {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(
            Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
        )]
        #[serde(transparent)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        impl $name {
            /// Returns the next number, saturating at the maximum.
            #[must_use]
            pub const fn next(self) -> Self {
                Self(self.0.saturating_add(1))
            }
        }
    };
}

number!(
    /// An event's place in the one order of its context, from 0, without gaps. A *stored* position (of a token, a
    /// marker, a head) is the next position to read.
    Position(u64)
);
number!(
    /// The number of an event within its stream, from 0.
    Revision(u64)
);
number!(
    /// An event store with its own positions, streams and event ids.
    ContextId(u32)
);
number!(
    /// A member of the cluster. Numbers are never reused.
    NodeId(u64)
);
number!(
    /// One run of a member's process. Assigned by the log, so a later run has a greater number.
    SessionId(u64)
);
number!(
    /// The epoch of a claim or of a loan: a write under an older one is refused. All come from one count, so none is
    /// ever used twice, whatever is deleted, created or set aside again.
    Epoch(u64)
);
number!(
    /// Grows whenever the table changes from which balance plans are made.
    Generation(u64)
);
number!(
    /// A place in the Raft log.
    LogIndex(u64)
);
number!(
    /// A Raft term.
    Term(u64)
);
number!(
    /// A processor: assigned at its creation, never reused.
    ProcessorId(u32)
);
number!(
    /// The id of a segment within its processor: the low bits that its hashes share.
    SegmentId(u32)
);
number!(
    /// A set of handlers with one sequencing policy within a processor: see
    /// [`component`](crate::processor::component).
    ComponentId(u16)
);
number!(
    /// What all members understand: a new kind of command is proposed only from its level on.
    FeatureLevel(u16)
);

impl ContextId {
    /// The context that is used if none is specified.
    pub const DEFAULT: Self = Self(0);
    /// The context for events that Evener itself reports.
    pub const SYSTEM: Self = Self(1);
    /// The context for the [records](crate::events::timer::record) of timers, which exists once the first one is set.
    pub const TIMERS: Self = Self(2);
}

/// The levels that a rule or an encoding depends on.
impl FeatureLevel {
    /// From this level on the id of every event also follows from its source.
    pub const SOURCE_IDS: Self = Self(2);
    /// From this level on processors can be reset, and their segments split, merged and moved.
    pub const RESET: Self = Self(3);
    /// From this level on handlers can emit events and be webhooks, contexts can be created, and dead letters can be
    /// edited.
    pub const PROCESSING: Self = Self(4);
    /// From this level on processors have versions and can be edited, workers can connect to handle events, and
    /// clusters can be restored.
    pub const VERSIONS: Self = Self(5);
    /// From this level on a processor gets the events that any program of its nodes handles, and promotions of versions
    /// care for events that were set aside meanwhile.
    pub const PROGRAMS: Self = Self(7);
    /// From this level on nodes announce whether they run handler programs and send webhooks, dead letters can be
    /// selected by the time and the type of their failure, a member whose directory was emptied is replaced, and
    /// workers have components and run hooks of replays.
    pub const ABILITIES: Self = Self(8);
    /// From this level on a sequence that is set aside can have any number of events, nodes announce how many segments
    /// they take, and functions of workers can name sequences.
    pub const BOUNDS: Self = Self(9);
    /// From this level on commands and webhooks can handle several events of a segment at the same time.
    pub const CONCURRENCY: Self = Self(10);
    /// From this level on more than 65,536 sequences can be set aside, and a dead letter that is queued behind others
    /// does not count as a change of its processor. A promotion also takes account of dead letters that a reset has
    /// dropped or that are not listed, and accepting tokens beyond the head always counts as a change.
    pub const MANY_SEQUENCES: Self = Self(11);
    /// From this level on an append is checked again if one of its ids was stored since its check, so that events are
    /// applied without a digest of their content.
    pub const RECHECKS: Self = Self(12);
    /// From this level on a reset waits for running handlers and can deliver events as new, and a change of a lent
    /// sequence does not renew the claim of its segment.
    pub const DRAINS: Self = Self(13);
    /// From this level on events can be erased, and chunks can be archived.
    pub const ERASURE: Self = Self(16);
    /// From this level on the log records the evidence that deleting events and objects requires.
    pub const SAFEGUARDS: Self = Self(17);
    /// From this level on processors have deadlines, an abandoned attempt renews the claim of its segment, and a
    /// handler that cannot be called leaves the cause of the last failure as it is.
    pub const DEADLINES: Self = Self(18);
    /// From this level on contexts can have timers.
    pub const TIMERS: Self = Self(19);
    /// From this level on an append can exceed 1,000,000 bytes, and an entry 1 MiB.
    pub const LARGE_APPENDS: Self = Self::TIMERS;
    /// From this level on the log knows what the databases of processors have committed, what their programs have
    /// declared, and which events their versions add.
    pub const RECEIPTS: Self = Self(20);
    /// From this level on retention spares live processes, timers can recur, lost objects can be given up, and appends
    /// confirm their loads.
    pub const PROCESSES: Self = Self(21);
    /// From this level on operators can drain nodes, nodes announce the instance numbers of their workers and what they
    /// conclude about failures, and the end of a session begins the search for an event that has caused it.
    pub const BLAME: Self = Self(22);
    /// From this level on the log refuses changes that would give a wrong result, lose events or show erased ones.
    pub const SAFE_DEFAULTS: Self = Self(23);
    /// The level of this build.
    pub const CURRENT: Self = Self::SAFE_DEFAULTS;
    /// The level of the previous release, from which a rolling [upgrade](crate::state::upgrade) works.
    pub const PREVIOUS: Self = Self::BLAME;
}

/// A cluster, chosen once when it is created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClusterId(pub Uuid);

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Identifies the content of one data directory: a node whose directory was emptied is a different node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Incarnation(pub Uuid);

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
