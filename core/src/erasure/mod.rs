//! Erasing events and archiving chunks: what the log records about both.
//!
//! An erasure has four [stages](Stage), and these invariants:
//!
//! - Its [`Rules`] are kept forever, and every read applies them. So no old copy of a chunk can show an erased event.
//! - Erasing *blanks* bytes: no entry changes its length, and a blanked entry has the same outcomes as the original.
//!   So nodes may apply any mixture of the two.
//! - Tags and keys are therefore only [concealed](crate::events::conceal): a short one has no room for its hash, and
//!   the outcomes of conditions and of sequences depend on its text.
//! - The state forgets a cause or an edited payload before any node blanks it in the log.
//! - The log records the hash that each examined chunk should have. A node rewrites any chunk with another one,
//!   wherever it came from, and so needs no record of its own progress.

pub mod compaction;
mod copies;
pub mod live;
pub mod loss;
pub mod ownership;
pub mod requests;
pub mod retention;
mod rules;
mod spans;

use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet},
    string::String,
    vec::Vec,
};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use self::{
    copies::{ChunkCopies, Copies, blank_edit, failure_criteria, reported_failure},
    rules::{Key, RULES_MAX, Rules, snapshot_context, snapshot_of, snapshot_tag},
    spans::Spans,
};
use crate::{
    common::{ContextId, LogIndex, NodeId, Position, ProcessorId, Timestamp},
    events::EventContent,
};

/// The completed erasures that the state lists.
pub const COMPLETED_KEPT: usize = 1_024;

/// The events of a context that an erasure selects, among those that exist then.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Target {
    /// Those of a stream.
    Stream(String),
    /// Those with a tag.
    Tag(String),
    /// The one at this position, which has this id.
    Event(Position, Uuid),
    /// Those recorded before this time, which are in the entries before this one.
    Before(Timestamp, LogIndex),
    /// Those in the entries before this one, whose retention period has ended.
    Expired(LogIndex),
    /// All of them; the context is deleted.
    Context,
    /// None, but the snapshots for which a later one has the same stream and name.
    SupersededSnapshots,
    /// Those that existed when the erasure was requested. From level 17 on, operators request no others.
    Planned(Box<requests::ErasurePlan>),
    /// Those of a plan that is repeated after a restore, and some events of the restored timers.
    Repeated(Box<requests::ErasurePlan>, Box<requests::TimerEvents>),
}

/// A request to erase events.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Erase {
    /// A repetition with the same id has no effect.
    pub id: Uuid,
    /// The name of the context.
    pub context: String,
    /// The events.
    pub target: Target,
    /// Their number when the request was made.
    pub events: u64,
    /// The requester, if known.
    pub principal: Option<String>,
    /// The requester's reason.
    pub reason: String,
}

/// How far an erasure has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// Nodes that have applied it hide the events. Their copies have not been found yet.
    Hiding,
    /// The events and their copies are hidden. The leader examines the chunks of this round.
    Examining(LogIndex),
    /// This entry recorded the last of the chunks. The members rewrite their files.
    Rewriting(LogIndex),
    /// No member has the payloads, nor has the archive, since this time.
    Complete(Timestamp),
}

/// An erasure in the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Erasure {
    /// What was requested.
    pub request: Erase,
    /// Its entry.
    pub index: LogIndex,
    /// When it was recorded.
    pub recorded: Timestamp,
    /// How far it has come.
    pub stage: Stage,
}

/// What the leader has found in a sealed chunk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkRecord {
    /// The round whose rules were applied.
    pub round: LogIndex,
    /// The hash in its footer, after blanking.
    pub hash: u128,
    /// Whether it has blanked bytes or padding, so that packing it frees space.
    pub has_blanks: bool,
    /// Whether it has content that the index cannot find: see [`ChunkCopies`].
    pub has_copies: bool,
    /// The first and the last entry with an event of which it has a cause or an edited payload.
    pub quotes: Option<(LogIndex, LogIndex)>,
    /// Its object in the archive.
    pub object: Option<Object>,
}

/// An object of the archive that was uploaded, read back and verified.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Object {
    /// Tells it from other uploads of the same chunk and round.
    pub upload: u64,
    /// Its length.
    pub bytes: u64,
    /// The length of its head, which nodes keep in place of the chunk.
    pub head_bytes: u64,
    /// The XXH3-128 of the head.
    pub head_hash: u128,
}

/// A change of [`Storage`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StorageChange {
    /// Events are erased.
    Erase(Erase),
    /// Events of a context are erased after this many milliseconds, or never.
    Retain(ContextId, Option<u64>),
    /// Whether the processor of this name receives stubs.
    DeliverStubs(String, bool),
    /// A node hides what was erased up to this entry.
    Hidden(NodeId, LogIndex),
    /// The copies with these keys, such as snapshots and records, are erased in the entries before this one.
    EraseCopies(Vec<(ContextId, Key)>, LogIndex),
    /// The causes and edited payloads of these events are forgotten.
    Forget(Vec<(ContextId, Position)>),
    /// A round begins.
    BeginRound {
        /// The round in which this one was prepared.
        previous: LogIndex,
        /// It is for the erasures up to this entry.
        through: LogIndex,
        /// Their copies up to this entry were found.
        as_of: LogIndex,
        /// The chunks to examine.
        chunks: Vec<LogIndex>,
    },
    /// A chunk was examined in the current round. Without a new record, nothing in it has to change.
    Examined(LogIndex, LogIndex, Option<ChunkRecord>),
    /// Rewriting a chunk in a round has not given the hash of its earlier record.
    Reexamine(LogIndex, LogIndex),
    /// The files of a member agree with the records up to this entry.
    Swept(NodeId, LogIndex),
    /// All members have swept up to this entry, and the archive has no object that was replaced by then.
    Complete(LogIndex),
    /// The archive is at this location, unless it has objects elsewhere.
    Archive(String),
    /// Zeros that fill a chunk, so that it is sealed and can be rewritten. Only old logs have them.
    Pad(String),
    /// See [`retention`].
    Retention(retention::RetentionChange),
    /// See [`requests`].
    Requests(requests::RequestsChange),
    /// See [`ownership`].
    Ownership(ownership::OwnershipChange),
    /// See [`compaction`].
    Compaction(compaction::CompactionChange),
    /// See [`live`].
    Live(live::LiveChange),
    /// See [`loss`].
    Loss(loss::LossChange),
}

/// The replicated state that [`SAFEGUARDS`](crate::common::FeatureLevel::SAFEGUARDS) adds. Below that level it has
/// its default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Safeguards {
    /// When events may expire.
    pub retention: retention::Retention,
    /// The bounds and the audit of erasures.
    pub requests: requests::Requests,
    /// Who may write to the archive, and what may be deleted there.
    pub ownership: ownership::Ownership,
    /// The entries that nodes need not keep.
    pub compaction: compaction::Compaction,
}

/// The replicated state of erasures and of the archive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Storage {
    /// The unfinished erasures and the latest completed ones, oldest first.
    pub erasures: Vec<Erasure>,
    /// The rules of all erasures that are past [`Stage::Hiding`].
    pub rules: Rules,
    /// What blanking has to know about earlier entries.
    pub copies: Copies,
    /// The entry that began the current round; 0 before the first.
    pub round: LogIndex,
    /// The chunks to examine, each with the first round that waits for it.
    pub unexamined: BTreeMap<LogIndex, LogIndex>,
    /// The examined chunks, each with the entry that recorded it.
    pub chunks: BTreeMap<LogIndex, (LogIndex, ChunkRecord)>,
    /// The last entry after which members have to sweep.
    pub sweep_due: LogIndex,
    /// See [`StorageChange::Hidden`].
    pub hidden: BTreeMap<NodeId, LogIndex>,
    /// See [`StorageChange::Swept`].
    pub swept: BTreeMap<NodeId, LogIndex>,
    /// The retention periods in milliseconds.
    pub retention: BTreeMap<ContextId, u64>,
    /// The heads of contexts that were deleted with their events. One that is created again continues there.
    pub deleted: BTreeMap<ContextId, Position>,
    /// The processors that receive stubs.
    pub stub_readers: BTreeSet<ProcessorId>,
    /// The location of the archive.
    pub archive: Option<String>,
}

impl Storage {
    /// Returns the erasure with this id.
    #[must_use]
    pub fn erasure(&self, id: Uuid) -> Option<&Erasure> {
        self.erasures.iter().rfind(|erasure| erasure.request.id == id)
    }

    /// Returns the erasures in [`Stage::Hiding`].
    pub fn hiding(&self) -> impl Iterator<Item = &Erasure> {
        self.erasures.iter().filter(|erasure| erasure.stage == Stage::Hiding)
    }

    /// Returns the entry of the last erasure, and the entry up to which all are past [`Stage::Hiding`].
    #[must_use]
    pub fn last_and_hidden(&self) -> (LogIndex, LogIndex) {
        let last = self.erasures.last().map_or(LogIndex(0), |erasure| erasure.index);
        (last, self.hiding().next().map_or(last, |first| LogIndex(first.index.0 - 1)))
    }

    /// Returns the rules that reads apply: those of all erasures.
    #[must_use]
    pub fn rules_for_reads(&self) -> Rules {
        let mut rules = self.rules.clone();
        self.hiding().for_each(|erasure| rules.add(erasure, erasure.index));
        rules
    }

    /// Returns the listed erasures after an entry, the latest first.
    pub fn since(&self, entry: LogIndex) -> impl Iterator<Item = &Erasure> {
        self.erasures.iter().rev().take_while(move |erasure| erasure.index > entry)
    }

    /// Returns whether an event in an entry of a context is erased, given that it was not as of an earlier state.
    #[must_use]
    pub fn erases_since(
        &self,
        as_of: LogIndex,
        context: ContextId,
        entry: LogIndex,
        event: &impl EventContent,
    ) -> bool {
        let mut recent = Rules::default();
        self.since(as_of).filter(|it| it.stage == Stage::Hiding).for_each(|it| recent.add(it, it.index));
        self.rules.erases(context, entry, event) || recent.erases(context, entry, event)
    }

    /// Returns the chunks that a round waits for.
    pub fn awaited_by(&self, round: LogIndex) -> impl Iterator<Item = LogIndex> {
        self.unexamined.iter().filter(move |(_, first)| **first <= round).map(|(chunk, _)| *chunk)
    }

    /// Returns whether any chunk is in the archive.
    #[must_use]
    pub fn has_objects(&self) -> bool {
        self.chunks.values().any(|(_, record)| record.object.is_some())
    }

    /// Returns the record of a chunk.
    #[must_use]
    pub fn record(&self, chunk: LogIndex) -> Option<&ChunkRecord> {
        self.chunks.get(&chunk).map(|(_, record)| record)
    }

    /// Returns the chunks in which the rules of the current round erase nothing.
    #[must_use]
    pub fn untouched(&self) -> BTreeSet<LogIndex> {
        // A contested event is erased without being blanked.
        let plain = self.chunks.iter().filter(|(_, (_, it))| !it.has_blanks && self.copies.contested.is_empty());
        plain.map(|(chunk, _)| *chunk).filter(|chunk| !self.unexamined.contains_key(chunk)).collect()
    }

    /// Returns the object of a chunk, if it is archived.
    #[must_use]
    pub fn object(&self, chunk: LogIndex) -> Option<(ownership::ObjectId, &Object)> {
        self.record(chunk)?.object_of(chunk)
    }

    /// Returns the objects of all archived chunks.
    pub fn objects(&self) -> impl Iterator<Item = (ownership::ObjectId, &Object)> {
        self.chunks.iter().filter_map(|(chunk, (_, record))| record.object_of(*chunk))
    }
}

impl ChunkRecord {
    /// Returns its object, if it is the record of this chunk.
    #[must_use]
    pub fn object_of(&self, chunk: LogIndex) -> Option<(ownership::ObjectId, &Object)> {
        let object = self.object.as_ref()?;
        Some((ownership::ObjectId { chunk, round: self.round, upload: object.upload }, object))
    }
}
