//! The [processes](crate::effects::process) that retention spares.
//!
//! Before events expire, the leader searches them for the records of live processes, and the [rules](super::Rules) get
//! an exception for each one's stream. Once a process has ended, the next expiry removes its exception. So the state
//! lists only processes that are older than the retention period.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
    sync::Arc,
    vec::Vec,
};

use serde::{Deserialize, Serialize};

use crate::common::{ContextId, LogIndex, Position, ProcessorId, shared_map::SharedMap};

/// The spared processes of a cluster from which on retention waits: `spared_processes_max`. Each one has a rule.
pub const SPARED_PROCESSES_MAX: usize = 500_000;

/// The replicated state, for the streams of one context.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LiveProcesses {
    /// The names of the process managers, each with the entry that has deleted it, if any.
    pub managers: BTreeMap<String, Option<LogIndex>>,
    /// Those of them that are only presumed to be managers: they are from before the upgrade, and have not run since.
    pub presumed: BTreeSet<String>,
    /// The spared streams, each with the entry of its process's first record.
    pub spared: SharedMap<Arc<str>, LogIndex>,
    /// The streams of which the next expiry takes spared events, each with the entry of the first one.
    pub released: SharedMap<Arc<str>, LogIndex>,
    /// How far the leader has searched.
    pub searched: Searched,
    /// The last entry that has changed the managers or the search.
    pub changed: LogIndex,
}

/// How far a context was searched.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Searched {
    /// For records, up to this position.
    pub records: Position,
    /// The entries before this one may therefore expire.
    pub entries: LogIndex,
    /// For the ends of spared processes, up to this position.
    pub ends: Position,
}

/// A step of the search.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Found {
    /// [`LiveProcesses::changed`] when it began.
    pub after: LogIndex,
    /// How far it has come.
    pub searched: Searched,
    /// Streams, each with the entry from which on it is spared, if at all.
    pub streams: Vec<(String, Option<LogIndex>)>,
    /// The managers that were deleted more than a retention period ago.
    pub forgotten: Vec<String>,
}

/// A change of [`LiveProcesses`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LiveChange {
    /// A processor has a process manager.
    Manages(ProcessorId),
    /// The leader has searched a context.
    Found(ContextId, Found),
    /// A processor that is presumed to have a process manager has none.
    Plain(ProcessorId),
}
