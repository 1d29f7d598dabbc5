//! The replies of a node. The field names are part of the contract.

use evener_core::{
    common::{ComponentId, ContextId, Position},
    events::context,
    status::SegmentState,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

use crate::{
    codes,
    error::ApiError,
    event::{PackedEvents, Stored},
    model::snapshot::Snapshot,
};

mod backup;
mod cluster;
mod sequences;
mod status;

pub use backup::{BackupPart, Cut, Rewrites, VerifiedChunk, VerifiedFiles};
pub use cluster::{Cluster, Worker, count_workers, tell_apart, worker_label};
pub use sequences::{Attempt, BusySequence, ComponentName, DeadLetter, EditedPayload, Letter};
pub use status::{Security, Status, security_risks};

/// How far a source has been processed, as recorded by appends.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Tracked {
    /// The name of the source.
    pub source: String,
    /// The last recorded position, if any.
    pub position: Option<u64>,
}

/// A snapshot that is stored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct SavedSnapshot {
    /// Its stream.
    pub stream: String,
    /// Its name.
    pub name: String,
    /// The position of the last event that it includes.
    pub position: u64,
    /// The revision of this event.
    pub revision: u64,
}

/// A page of events.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page<E = Vec<Stored>> {
    /// The snapshot that the events follow: only in the first page of a read that begins with one, if there is one.
    pub snapshot: Option<Snapshot>,
    /// The events, in the requested order.
    pub events: E,
    /// The position at which the next page begins.
    pub next: Position,
    /// The position up to which the events were seen, for the conditions of an append.
    pub marker: Position,
    /// The `to` for the next pages, so that all pages together are one consistent view.
    pub to: Position,
    /// Whether this is the last page.
    pub end: bool,
}

impl Page<PackedEvents> {
    /// Returns the page with a copy of each event.
    #[doc(hidden)]
    pub fn unpack(self) -> Result<Page, ApiError> {
        let Self { snapshot, events, next, marker, to, end } = self;
        let hint = "upgrade this program if the nodes are newer; otherwise run `evener cluster verify`";
        let events =
            events.unpack().map_err(|error| ApiError::new(&codes::UNREADABLE, error.to_string()).hint(hint))?;
        Ok(Page { snapshot, events, next, marker, to, end })
    }
}

impl Page {
    /// Returns the page with its events encoded.
    #[doc(hidden)]
    pub fn pack(self) -> Page<PackedEvents> {
        let Self { snapshot, events, next, marker, to, end } = self;
        Page { snapshot, events: events.into(), next, marker, to, end }
    }

    /// Returns this page together with the next one.
    #[doc(hidden)]
    pub fn with_next(mut self, next: Self) -> Self {
        self.events.extend(next.events);
        Self { events: self.events, snapshot: self.snapshot.or(next.snapshot), ..next }
    }
}

/// A context: a separate event store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Context {
    /// Its name.
    pub name: String,
    /// The position of its next event. Positions continue after those of a deleted context of its name.
    pub head: u64,
    /// The contexts whose events it has, if it is a merged one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub merges: Vec<String>,
    /// The names of the processors that handle its events.
    pub processors: Vec<String>,
}

/// A processor.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Processor {
    /// The name that commands take: `NAME`, or `NAME@VERSION` if another version is in place.
    pub name: String,
    /// Its version.
    pub version: u32,
    /// The most urgent state of its segments: `running`, `replaying`, `preparing`, `caught-up`, `paused`, `stalled`,
    /// `flooded`, `unowned`, `replaced` or `leaderless`.
    #[schemars(with = "String")]
    pub state: SegmentState,
    /// The state as tables and the page show it: like `state`, but `N set aside` instead of `running` or `caught-up` if
    /// sequences are set aside.
    #[serde(default)]
    pub display_state: String,
    /// The position that the next event will get.
    pub head: u64,
    /// Its segments.
    pub segments: Vec<Segment>,
    /// Whether the cluster chooses its segments, so that their number follows its nodes and workers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub automatic: bool,
    /// The number of sequences and events that it has set aside.
    pub set_aside: SetAside,
    /// The definition it was created with.
    #[schemars(schema_with = "crate::model::schema::open::<crate::model::definition::Fields>")]
    pub definition: Value,
    /// How this version relates to the others, and what an operator can do; `None` if the plain name refers to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// The total number of events that a handler, `on_error` or an operator skipped.
    pub skipped: u64,
    /// Its latest replay, if there was one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replay: Option<Replay>,
    /// Whether the lag of its segments is estimated from samples. Each request counts further, until the lag is exact
    /// or about a million events are counted. It is always estimated if a function names the sequences.
    #[serde(default)]
    pub lag_is_estimated: bool,
    /// The estimated time until it has caught up, in seconds, if it is behind and is gaining on the head.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub eta_seconds: Option<f64>,
    /// What limits it, if it is behind.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<super::ProcessorLimit>,
    /// If workers handle its events, how many it needs: 0 if it is paused or nothing waits, not even a retry. It is
    /// absent while an owner of its segments does not answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workers_wanted: Option<u32>,
    /// How much of its limits on set-aside events is used.
    #[serde(default)]
    pub room: Room,
    /// The nodes whose programs request a different number of segments than it was created with.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub segments_wanted: Vec<WantedBy>,
    /// The latest operations on it, newest first; only in the reply for a single processor.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<Operation>,
}

impl Processor {
    /// Returns the context whose events it handles.
    #[must_use]
    pub fn context(&self) -> ContextId {
        self.definition.get("context").and_then(Value::as_str).map_or(ContextId::DEFAULT, context::of)
    }

    /// Returns the number of its component with this name.
    #[must_use]
    pub fn component(&self, name: &str) -> Option<ComponentId> {
        // They are numbered in the order of their names.
        let all = self.definition.get("components")?.as_object()?;
        let nth = all.keys().filter(|other| other.as_str() < name).count();
        all.contains_key(name).then(|| ComponentId::nth(nth as u32, all.len() as u32))
    }
}

/// The latest replay of a processor.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Replay {
    /// `preparing` while the `before_replay` hook runs, then `running`, `ending` while the `after_replay` hook runs,
    /// and `ended`.
    pub phase: String,
    /// The position to which the processor was reset.
    pub from: u64,
    /// The position before which events are replayed.
    pub until: u64,
    /// The position up to which all segments have replayed.
    pub position: u64,
    /// When the reset was recorded.
    pub started: String,
    /// The positions per second at which the slowest segment replays, while the replay runs.
    pub events_per_second: Option<f64>,
    /// The estimated time to the end of the replay at this rate, in seconds.
    pub eta_seconds: Option<f64>,
    /// The context that was passed to the reset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub context: Option<Value>,
}

/// A node whose program requests a different number of segments than a processor was created with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct WantedBy {
    /// The node's name.
    pub node: String,
    /// The number of segments that the processor was created with, which remains in force.
    pub stored: u32,
    /// The number of segments that the program requests.
    pub wanted: u32,
}

/// How much of a processor's limits on set-aside events is used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Room {
    /// Set-aside sequences, limited by `sequences_max`. At the limit, all segments stall if another sequence fails.
    pub sequences: Used,
    /// Dead letters in the longest sequence. Up to `letters_max` are listed per sequence.
    pub letters: Used,
    /// Dead letters of all sequences, of which up to `all_letters_max` are listed.
    #[serde(default)]
    pub all_letters: Used,
}

/// How much of a limit is used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Used {
    /// The amount in use.
    pub used: u64,
    /// The limit.
    pub max: u64,
}

/// A segment of a processor.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Segment {
    /// Its id.
    pub id: u32,
    /// The bits of a sequence's hash that select the segment.
    pub mask: u32,
    /// The component whose events it has, if the processor has components.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub component: Option<String>,
    /// The name of the node that owns it.
    pub owner: Option<String>,
    /// The epoch of its claim, which fences earlier owners.
    pub epoch: u64,
    /// The position from which events are still to be handled.
    pub token: u64,
    /// The number of events that are still to be handled.
    pub lag_events: u64,
    /// The time that the oldest of them has been waiting, in seconds.
    pub lag_seconds: f64,
    /// `running`, `replaying`, `preparing`, `caught-up`, `paused`, `stalled`, `flooded`, `moving`, `unowned` or
    /// `leaderless`. `preparing` means that it waits for a replay's hook. `stalled` means that it waits for a failed
    /// event (`on_error: stop`), a handler program that can run, room under a limit, or a new worker. `flooded` means
    /// that it is paused because many of its sequences fail. `leaderless` means that there is no leader: then no
    /// segment makes progress, and its status may be out of date.
    #[schemars(with = "String")]
    pub state: SegmentState,
    /// The state as tables and the page show it: like `state`, but `N set aside` instead of `running` or `caught-up` if
    /// sequences are set aside.
    #[serde(default)]
    pub display_state: String,
    /// The number of attempts at the event that blocks it, or at the next set-aside one.
    pub attempt: Option<u32>,
    /// The time of the next attempt.
    pub retry_at: Option<String>,
    /// The number of its sequences and events that are set aside. They were passed but not handled, even if the segment
    /// has caught up.
    #[serde(default)]
    pub set_aside: SetAside,
    /// Why it is not running, or what needs attention.
    pub reason: Option<String>,
    /// The position before which its events are replays, while there are any left.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replay_until: Option<u64>,
    /// The position of the event that blocks it, if any: `skip-event` skips that one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waits_with: Option<u64>,
    /// The name of the node to which an operator pinned it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pinned: Option<String>,
}

/// The number of sequences and events that are set aside.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct SetAside {
    /// Sequences.
    pub sequences: u64,
    /// Dead letters of all these sequences.
    pub letters: u64,
    /// Sequences that wait for an operator.
    pub dead: u64,
}

/// The space on the disk of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Disk {
    /// Free bytes.
    pub free_bytes: u64,
    /// Total bytes of the file system.
    pub total_bytes: u64,
    /// Appends are refused if fewer bytes than this are free.
    pub reserve_bytes: u64,
    /// Bytes that the log uses.
    #[serde(default)]
    pub log_bytes: u64,
    /// Damaged chunks of the log that are not repaired yet.
    #[serde(default)]
    pub damaged_chunks: usize,
    /// Why appends are refused, if they are.
    pub appends_refused: Option<String>,
}

/// The hash of the replicated state after an entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct StateHash {
    /// The Raft index of the entry.
    pub index: u64,
    /// The hash: sixteen hex digits.
    pub hash: String,
}

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Member {
    /// Its name.
    pub name: String,
    /// Its id.
    pub id: u64,
    /// `leader`, `follower` or `learner`.
    pub role: String,
    /// Why it is not a voter, if it is not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    /// Its address for peers.
    pub peer: String,
    /// Its address for clients.
    pub http: String,
    /// Whether it has a session.
    pub alive: bool,
    /// The last Raft index known to be applied there.
    pub applied: Option<u64>,
    /// The embedded processors that it can run.
    pub capabilities: Vec<String>,
    /// The number of segments that it owns.
    pub segments: u64,
    /// The maximum number of segments that it accepts, if its settings have a limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub segments_max: Option<u32>,
}

/// A segment without an owner.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Unowned {
    /// The processor's name.
    pub processor: String,
    /// The segment's id.
    pub segment: u32,
    /// Why it has no owner.
    pub reason: String,
}

/// The outcome of a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Operation {
    /// Its operation id.
    pub operation: Uuid,
    /// Whether it is done, waits, or was refused.
    pub state: OperationState,
    /// What was done, what it is waiting for, or why it was refused.
    pub why: Option<String>,
    /// How many things it changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed: Option<u64>,
    /// The number of events that it discards, if it discards any, counted when it was requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub events: Option<u64>,
    /// Whether this was a dry run: nothing was changed, and the other fields describe what the change would do.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
    /// The recorded details; absent in the reply to the change itself.
    #[serde(flatten)]
    pub note: Option<Note>,
}

/// The recorded details of a change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Note {
    /// The time at which it was made, in RFC 3339.
    #[schemars(extend("format" = "date-time"))]
    pub recorded: String,
    /// The Raft index of its entry, which may contain several changes.
    #[serde(default)]
    pub index: u64,
    /// The principal of the request, if known.
    #[serde(default)]
    pub principal: Option<String>,
    /// The kind of change: the last word of the command, such as `pause`, `skip-event` or `leave`.
    #[serde(default)]
    pub kind: String,
    /// What was changed.
    #[serde(default)]
    pub subject: Subject,
    /// The reason, in the operator's words.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The code of the error, if it was refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
}

/// What a change was made to. Several fields may be set, such as the processor, the segment and the node of a claim.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[schemars(inline)]
#[serde(default)]
pub struct Subject {
    /// The name of the processor.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub processor: Option<String>,
    /// The id of the segment.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub segment: Option<u32>,
    /// The position of the event that was skipped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub position: Option<u64>,
    /// The name of the sequence; absent if the change was made to all set-aside sequences.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sequence: Option<String>,
    /// The component of the sequence, unless it is the first one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub component: Option<u16>,
    /// The name of the node at the time of the change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The id of the node: its name may have been given to another one since.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_id: Option<u64>,
    /// The peer address of a node that is expected to join.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// The name of the context.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub context: Option<String>,
}

/// The state of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[schemars(inline)]
#[serde(rename_all = "kebab-case")]
pub enum OperationState {
    /// It is done.
    Done,
    /// It is committed and takes effect once something else has finished.
    Waiting,
    /// It was refused.
    Refused,
}
