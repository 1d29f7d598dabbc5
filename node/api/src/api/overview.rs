//! The requests and replies for the health of a cluster and for its overview.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Bridge, Disk, Rates, Security, SetAside, Worker};

/// A request for the verdict on the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct GetHealth {}

/// A request for the overview of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct GetOverview {}

/// A request for the settings of all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ListSettings {}

/// A request to explain what the segments of a processor wait for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Explain {
    /// The processor.
    pub name: String,
    /// The id of one segment; by default all are explained.
    #[schemars(with = "Option<u32>")]
    pub segment: Option<String>,
}

/// The verdict on a cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Health {
    /// `ok`, `warning` or `critical`: the severity of the worst finding.
    pub verdict: String,
    /// One line about the cluster.
    pub summary: String,
    /// What needs attention, the worst first.
    pub findings: Vec<Finding>,
}

/// Something that needs attention.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Finding {
    /// Its kind, such as `member-down`.
    pub code: String,
    /// `warning` or `critical`.
    pub severity: String,
    /// Such as `cluster`, `node/NAME` or `processor/NAME`; several of them if equal findings were folded.
    pub subject: String,
    /// What is wrong, and what to do.
    pub message: String,
    /// A command for a shell, for the first subject. It is safe to run.
    pub remedy: String,
    /// A command that cannot be undone, for the case that the message names.
    pub last_resort: Option<String>,
    /// The number of its subjects.
    pub count: u64,
    /// Who is at fault if a handler fails: `event`, `place` (a node or a worker) or `outage`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blame: Option<String>,
    /// A handler's error, or the key of an event. Only callers that may read the processor's events get it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
}

/// The cluster at a glance. Its size does not depend on the number of segments.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Overview {
    /// The id of the cluster.
    pub cluster: String,
    /// The node that answered.
    pub node: String,
    /// The leader, if there is one.
    pub leader: Option<String>,
    /// The position that the next event of the default context will get.
    pub head: u64,
    /// The number of voters.
    pub voters: u64,
    /// The number of further voters that may fail.
    pub may_lose: u64,
    /// The verdict.
    pub health: Health,
    /// When the last backup was completed, in milliseconds since the Unix epoch.
    pub last_backup: Option<u64>,
    /// The members.
    pub nodes: Vec<NodeSummary>,
    /// The processors, the worst first.
    pub processors: Vec<ProcessorSummary>,
    /// The connected workers.
    pub workers: Vec<Worker>,
    /// The bridges to brokers.
    #[serde(default)]
    pub bridges: Vec<Bridge>,
    /// The timers of all contexts.
    #[serde(default)]
    pub timers: super::TimerSummary,
    /// The measurements of this node during `health.window`, the oldest first.
    pub samples: Vec<Sample>,
}

/// A member in the overview.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct NodeSummary {
    /// Its name.
    pub name: String,
    /// `leader`, `follower` or `learner`.
    pub role: String,
    /// Its address for clients.
    pub http: String,
    /// Whether it answers and has a session.
    pub alive: bool,
    /// Whether an operator has drained it of its segments.
    #[serde(default)]
    pub drained: bool,
    /// The number of segments that it owns.
    pub segments: u64,
    /// Its zone.
    pub zone: Option<String>,
    /// What it reports; absent if it does not answer.
    pub vitals: Option<Vitals>,
}

/// What a node reports of itself.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Vitals {
    /// The version of its program.
    pub version: String,
    /// Seconds since its start.
    pub uptime_s: u64,
    /// The space on its disk.
    pub disk: Disk,
    /// The days until its disk is full, if the log has grown recently.
    pub days_left: Option<f64>,
    /// The median time of its recent writes to the log.
    pub fsync_ms: Option<f64>,
    /// The CPU time of its process.
    pub cpu_seconds: Option<f64>,
    /// The resident memory of its process, on Linux.
    pub memory_bytes: Option<u64>,
    /// The restarts of its actors during `health.window`.
    pub restarts: u64,
    /// The protection of its ports.
    pub security: Option<Security>,
    /// Where its log is stored.
    pub storage: Option<NodeStorage>,
}

/// How much of the log is on a node's disk, and in the archive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct NodeStorage {
    /// The bytes of the whole log, as it was written.
    pub log_bytes: u64,
    /// The bytes of its chunks on this node, after erasures and archiving.
    pub local_bytes: u64,
    /// The bytes of the index, which is never archived.
    pub index_bytes: u64,
    /// The bytes of the objects in the archive.
    pub archived_bytes: u64,
    /// The node's setting `store.archive`.
    pub archive: Option<String>,
    /// Why it cannot read or write the archive.
    pub archive_failure: Option<String>,
    /// Why it cannot do its part of an erasure, or drop archived chunks.
    pub erasure_failure: Option<String>,
    /// On the leader: why nothing is deleted in the archive until an operator adopts it.
    pub archive_dispute: Option<String>,
    /// The objects of the archive that are missing or have wrong bytes.
    #[serde(default)]
    pub damaged_objects: u64,
    /// On the leader: the longest time for which a sealed chunk has waited for its upload.
    pub archive_backlog_seconds: Option<u64>,
}

/// A processor in the overview.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct ProcessorSummary {
    /// The name that commands take.
    pub name: String,
    /// The severity of its worst finding, or `ok`.
    pub verdict: String,
    /// The most urgent state of its segments.
    #[schemars(with = "String")]
    pub state: super::SegmentState,
    /// That state as tables show it.
    pub display_state: String,
    /// The number of its segments.
    pub segments: u64,
    /// The number of its segments on each node.
    pub owners: BTreeMap<String, u64>,
    /// The events that it has to handle.
    pub lag_events: u64,
    /// The age of the oldest of them.
    pub lag_seconds: f64,
    /// The estimated time until it has caught up.
    pub eta_seconds: Option<f64>,
    /// What limits it, if it is behind.
    #[serde(default)]
    pub limit: Option<super::ProcessorLimit>,
    /// What it has set aside.
    pub set_aside: SetAside,
    /// The events of its lag, and those that it has set aside.
    #[serde(default)]
    pub unhandled_events: u64,
    /// For how long the oldest of them has waited.
    #[serde(default)]
    pub unhandled_seconds: f64,
    /// What its handlers have just done, on all nodes.
    #[serde(default)]
    pub rates: Rates,
}

/// A measurement of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Sample {
    /// When it was taken, in milliseconds since the Unix epoch.
    pub time: u64,
    /// The events per second that were stored since the previous one.
    pub append_rate: f64,
    /// The events that all processors have to handle.
    pub lag_events: u64,
    /// The age of the oldest of them.
    pub lag_seconds: f64,
    /// The events that all processors have set aside.
    #[serde(default)]
    pub set_aside_events: u64,
}

/// What some segments wait for.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Explanation {
    /// Their ids.
    pub segments: Vec<u32>,
    /// The nodes that own them.
    pub owners: Vec<String>,
    /// Their state.
    #[schemars(with = "String")]
    pub state: super::SegmentState,
    /// That state as tables show it.
    #[serde(default)]
    pub display_state: String,
    /// The events that they have to handle.
    pub lag_events: u64,
    /// What they have set aside, which the lag leaves out.
    #[serde(default)]
    pub set_aside: SetAside,
    /// What they wait for.
    pub waits_for: String,
    /// What the first one's owner or handler reports; only for callers that may read the events.
    pub detail: Option<String>,
    /// A command that helps, if one is needed.
    pub remedy: Option<String>,
    /// A command that cannot be undone, for the case that `waits_for` names.
    pub last_resort: Option<String>,
}

/// The values of the settings of each node that answers, by name. Secrets are masked.
pub type NodeSettings = BTreeMap<String, BTreeMap<String, String>>;
