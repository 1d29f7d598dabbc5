//! What the log records about the entries that nodes need not keep.
//!
//! The stubs of expired events are dropped in cycles of three steps, one cycle at a time:
//!
//! 1. [`Drop`](CompactionChange::Drop) raises the [floors](Floor). No read and no append sees an event below them.
//! 2. The leader writes the *baseline* into the log: the state after that entry. A replay can begin there.
//! 3. [`Compact`](CompactionChange::Compact) lets nodes *compact* the entries before the baseline, unless they have
//!    events above the floors. A compacted entry keeps its length, takes almost no space, and is never applied.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
    vec::Vec,
};
use core::ops::Range;

use serde::{Deserialize, Serialize};

use crate::{
    common::{ContextId, LogIndex, NodeId, Position, ProcessorId, Timestamp},
    processor::dead_letter::Payload,
};

/// The context of an entry that ends its chunk. No name has this number, or the next three below it.
pub const SEALING: ContextId = ContextId(0x7fff_ffff);
/// The context of the last entry of a baseline, which also ends its chunk. So the footers show where the baselines are.
pub const BASELINE_END: ContextId = ContextId(0x7fff_fffe);
/// The context of the other entries of a baseline.
pub const BASELINE_PART: ContextId = ContextId(0x7fff_fffd);
/// The context of a compacted entry.
pub const COMPACTED: ContextId = ContextId(0x7fff_fffc);

/// The type of the stub that readers get in place of all dropped events.
pub const DROPPED_TYPE: &str = "evener.events-dropped.v1";

/// The replicated state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compaction {
    /// The contexts whose stubs are dropped.
    pub contexts: BTreeSet<ContextId>,
    /// Where the contexts begin that have dropped any.
    pub floors: Floors,
    /// The entry that has set these floors; 0 if none has.
    pub dropped_at: LogIndex,
    /// How far the current cycle has come.
    pub step: Step,
    /// What the last complete cycle lets nodes remove.
    pub compacted: Compacted,
    /// The latest baseline that each member has reported as [ready](CompactionChange::Ready).
    pub ready: BTreeMap<NodeId, LogIndex>,
}

/// The floors of contexts.
pub type Floors = BTreeMap<ContextId, Floor>;

/// Where the events of a context begin.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Floor {
    /// The first position that is not dropped.
    pub position: Position,
    /// The entry of the first event above the previous floor.
    pub first_entry: LogIndex,
    /// The entry of the last dropped event.
    pub last_entry: LogIndex,
    /// When that event was recorded.
    pub recorded: Timestamp,
}

/// How far a cycle has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// None is running.
    #[default]
    Idle,
    /// The leader writes the state after this entry into the log.
    Writing(LogIndex),
    /// The baseline is complete. At that moment, the shortest period of the contexts had this many milliseconds.
    Written(BaselineLocation, u64),
}

/// Where a baseline is in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BaselineLocation {
    /// It has the state after this entry.
    pub at: LogIndex,
    /// Its own last entry.
    pub end: LogIndex,
}

/// The entries that may be compacted. By default there are none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compacted {
    /// The first entry with a dropped event. Earlier chunks are not worth rewriting.
    pub from: LogIndex,
    /// The baseline that replaces them.
    pub baseline: BaselineLocation,
    /// The floors in that baseline.
    pub floors: Floors,
}

impl Compacted {
    /// Returns whether the entry that stored the events at these positions of a context may be compacted.
    #[must_use]
    pub fn covers(&self, entry: LogIndex, context: ContextId, events: Range<Position>) -> bool {
        let is_dropped = |floor: &Floor| entry <= floor.last_entry && events.end <= floor.position;
        (self.from..self.baseline.at).contains(&entry)
            && (events.is_empty() || self.floors.get(&context).is_some_and(is_dropped))
    }
}

/// Returns the first position of a context that these floors leave.
#[must_use]
pub fn first_position(floors: &Floors, context: ContextId) -> Position {
    floors.get(&context).map_or(Position(0), |floor| floor.position)
}

impl Compaction {
    /// Returns the latest complete baseline.
    #[must_use]
    pub fn baseline(&self) -> Option<BaselineLocation> {
        match self.step {
            Step::Written(baseline, _) => Some(baseline),
            Step::Idle | Step::Writing(_) => Some(self.compacted.baseline).filter(|baseline| baseline.at > LogIndex(0)),
        }
    }

    /// Returns what is compacted at the end of the current cycle, which has this baseline.
    #[must_use]
    pub fn with_baseline(&self, baseline: BaselineLocation) -> Compacted {
        let earlier = (!self.compacted.floors.is_empty()).then_some(self.compacted.from);
        let from = self.floors.values().map(|floor| floor.first_entry).chain(earlier).min().unwrap_or(baseline.at);
        Compacted { from, baseline, floors: self.floors.clone() }
    }

    /// Returns the entries among which the current cycle, which has this baseline, compacts further ones.
    #[must_use]
    pub fn affected(&self, baseline: BaselineLocation) -> Vec<Range<LogIndex>> {
        let (old, from) = (&self.compacted, self.with_baseline(baseline).from);
        let raised = self.floors.iter().filter(|(context, floor)| old.floors.get(context) != Some(floor));
        let of_events = raised.map(|(_, floor)| floor.first_entry..floor.last_entry.next());
        let of_others = [from..old.from, from.max(old.baseline.at.next())..baseline.at];
        of_events.chain(of_others).filter(|entries| !entries.is_empty()).collect()
    }
}

/// What the state has of the content of an event. A baseline stores it apart, so that an erasure can blank it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quote {
    /// The processor whose handler has failed.
    pub processor: ProcessorId,
    /// The position of the event.
    pub position: Position,
    /// The content.
    pub content: Quoted,
}

/// The content of a [`Quote`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Quoted {
    /// A cause of failure.
    Cause(String),
    /// An edited payload.
    Edit(Payload),
}

/// A change of [`Compaction`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CompactionChange {
    /// Nothing changes. It is the command of an entry that only ends its chunk.
    Seal,
    /// Whether the stubs of a context are dropped from now on.
    DropStubs(ContextId, bool),
    /// A cycle begins with these higher floors. Without any, it begins its baseline again, which a leader has left
    /// unfinished.
    Drop(Floors),
    /// The next quotes of the baseline of this entry.
    Quotes(LogIndex, Vec<Quote>),
    /// The next bytes of the baseline of this entry.
    Part(LogIndex, Vec<u8>),
    /// The baseline of this entry is complete, and its bytes have this XXH3-128.
    Written(LogIndex, u128),
    /// A member has read the baseline of this entry from its own files, and serves no backup that ends before it.
    Ready(NodeId, LogIndex),
    /// The baseline of this entry replaces the entries before it. A round begins, in which these chunks are examined.
    Compact(LogIndex, Vec<LogIndex>),
}
