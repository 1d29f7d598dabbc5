//! What the log records about erasure requests: their bounds and their audit.
//!
//! - An erasure takes only events that existed when it was requested. Its [`ErasurePlan`] has that bound for this log,
//!   and its [`Mark`] for any log in which it is repeated.
//! - The state lists an erasure until its audit event is stored. So one of the two always recognizes a repetition.
//! - A context that is created again begins after the events of the deleted one, and shares nothing with it.

mod mark;
mod snapshot;

use alloc::{
    collections::BTreeMap,
    string::{String, ToString},
    vec::Vec,
};
use core::ops::Range;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use self::{
    mark::{Mark, MarkOrigin, Shared},
    snapshot::TakenAt,
};
use super::{Erasure, Target};
use crate::common::{ContextId, LogIndex, Position, Timestamp, hash::Hasher};

/// The most erasures that are unfinished or lack their audit events. Further ones have to wait.
pub const ERASURES_PENDING_MAX: usize = 16_384;

/// The most events of restored timers that one erasure takes. Its entry has all their ids.
pub const RESTORED_TIMERS_MAX: usize = 16_384;

/// The replicated state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Requests {
    /// The erasures up to this entry have their audit events.
    pub audited: LogIndex,
    /// The entry of the last erasure that the state no longer lists.
    pub unlisted: LogIndex,
    /// The entry that last deleted each context, and the position at which a successor of that name begins.
    pub deletions: BTreeMap<ContextId, (LogIndex, Position)>,
}

impl Requests {
    /// Returns the contexts that do not begin at position 0.
    #[must_use]
    pub fn starts(&self) -> BTreeMap<ContextId, Position> {
        self.deletions.iter().map(|(context, (_, start))| (*context, *start)).filter(|(_, start)| start.0 > 0).collect()
    }

    /// Returns whether the audit event of an erasure may be missing.
    #[must_use]
    pub fn awaits_audit(&self, erasure: &Erasure) -> bool {
        erasure.index > self.audited && !matches!(erasure.request.target, Target::Expired(_))
    }
}

/// A change of [`Requests`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RequestsChange {
    /// The erasures up to this entry have their audit events.
    Audited(LogIndex),
}

/// The events of a context that an operator wants erased.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Selector {
    /// Those of a stream.
    Stream(String),
    /// Those with a tag.
    Tag(String),
    /// The one at a position.
    Position(Position),
    /// Those that were recorded before a time.
    Before(Timestamp),
    /// All, with the context itself.
    Context,
    /// None, but the snapshots that reads no longer begin with.
    SupersededSnapshots,
    /// Those of a stream that its snapshot of this name includes. The snapshot stays.
    BeforeSnapshot(String, String),
}

impl Selector {
    /// Returns a number that ties a [`Mark`] to these events. Operators store it, so it cannot change.
    #[must_use]
    pub fn digest(&self, context: ContextId) -> u32 {
        let parts: &[&str] = match self {
            Self::Stream(stream) => &["stream", stream],
            Self::Tag(tag) => &["tag", tag],
            Self::Position(position) => &["position", &position.0.to_string()],
            Self::Before(time) => &["before", &time.0.to_string()],
            Self::Context => &["context"],
            Self::SupersededSnapshots => &["superseded"],
            Self::BeforeSnapshot(stream, name) => &["snapshot", stream, name],
        };
        let mut digest = Hasher::new();
        digest.part(Some(&context.0.to_le_bytes()));
        parts.iter().for_each(|part| digest.part(Some(part.as_bytes())));
        digest.finish() as u32
    }
}

/// A selector with its bounds in this log, which hold however late it is applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErasurePlan {
    /// What was requested.
    pub selector: Selector,
    /// What existed when it was first requested.
    pub mark: Mark,
    /// It was prepared from the entries before this one.
    pub prepared: LogIndex,
    /// The positions among which it selects; those of the context `snapshots` if it selects only snapshots.
    pub range: Range<Position>,
    /// The same end for rules, which know no positions: they apply to the entries before this one.
    pub before: LogIndex,
    /// The selected events of the entry `before`, if the range ends within it.
    pub ids: Vec<Uuid>,
    /// Whether the context is deleted.
    pub deletes: bool,
    /// The number of later events that the selector matches too.
    pub spared: u64,
}

/// The events of restored timers that a repeated plan takes, whether or not the timers have fired again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimerEvents {
    /// Their ids.
    pub ids: Vec<Uuid>,
    /// The keys and due times of the timers that recur. After a further occurrence, the plan is outdated.
    pub recurring: Vec<(String, Timestamp)>,
}

impl Target {
    /// Returns its plan, if it has one.
    #[must_use]
    pub fn plan(&self) -> Option<&ErasurePlan> {
        if let Self::Planned(plan) | Self::Repeated(plan, _) = self { Some(plan) } else { None }
    }

    /// Returns the ids of the events of restored timers that it selects beside those of its plan.
    #[must_use]
    pub fn timer_events(&self) -> &[Uuid] {
        if let Self::Repeated(_, events) = self { &events.ids } else { &[] }
    }

    /// Returns the entry before which the records of pending timers have to be renewed first, and their stream unless
    /// all have to: erasing what is old or summed up is not meant to end timers.
    #[must_use]
    pub fn renewal(&self) -> Option<(LogIndex, Option<&str>)> {
        match self {
            Self::Before(_, before) | Self::Expired(before) => Some((*before, None)),
            Self::Planned(plan) | Self::Repeated(plan, _) => match &plan.selector {
                Selector::Before(_) => Some((plan.before, None)),
                Selector::BeforeSnapshot(stream, _) => Some((plan.before, Some(stream))),
                _ => None,
            },
            _ => None,
        }
    }

    /// Returns the target of the same kind that is not [`Target::Planned`], and so may select more.
    #[must_use]
    pub fn unbounded(&self) -> Self {
        let Some(plan) = self.plan() else { return self.clone() };
        match &plan.selector {
            Selector::Stream(stream) | Selector::BeforeSnapshot(stream, _) => Self::Stream(stream.clone()),
            Selector::Tag(tag) => Self::Tag(tag.clone()),
            Selector::Position(position) => Self::Event(*position, plan.ids.first().copied().unwrap_or_default()),
            Selector::Before(time) => Self::Before(*time, plan.before),
            Selector::Context if plan.deletes => Self::Context,
            Selector::Context => Self::Before(plan.mark.time, plan.before),
            Selector::SupersededSnapshots => Self::SupersededSnapshots,
        }
    }
}
