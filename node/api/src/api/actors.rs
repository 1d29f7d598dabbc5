//! The request and the reply for the actors of all nodes.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize};

use super::{SetAside, WorkerState, timers::named_number};
use crate::status::ActorStatus;

/// A request for the actors of all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ListActors {
    /// Only the coordinators, segment workers and samples of this processor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub processor: Option<String>,
    /// The most samples of each node, the latest ones; by default none. A node keeps 360.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "samples")]
    pub samples: Option<u64>,
}

fn samples<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    named_number("samples", from)
}

/// The actors of one node. Each list has at most 256 rows (`actors_max`).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct NodeActors {
    /// Its name.
    pub node: String,
    /// Its supervision tree, by name; absent if it does not answer.
    pub actors: Option<Vec<ActorStatus>>,
    /// The number of actors that are left out; those without errors and queues go first.
    pub omitted: u64,
    /// `up`, `drained`, `stopping`, `leaderless` (it answers, but knows no leader), `unreachable` (it has a session,
    /// but does not answer) or `down`.
    #[serde(default)]
    pub state: String,
    /// Whether it is the leader.
    #[serde(default)]
    pub leader: bool,
    /// The number of segments that it owns.
    #[serde(default)]
    pub segments: u64,
    /// What its handlers have just done.
    #[serde(default)]
    pub rates: Rates,
    /// The coordinator of each processor that it runs or could run, those that need attention first.
    #[serde(default)]
    pub coordinators: Vec<CoordinatorStatus>,
    /// Its segment workers, those that need attention first.
    #[serde(default)]
    pub workers: Vec<SegmentWorker>,
    /// On the node that has answered: the number of segments that no node owns, by processor.
    #[serde(default)]
    pub unowned: BTreeMap<String, u64>,
    /// On the node that has answered: the workers that are connected to any node, those that need attention first.
    #[serde(default)]
    pub remote_workers: Vec<RemoteWorker>,
    /// What its handlers have done during `health.window`, the oldest first, if that was requested.
    #[serde(default)]
    pub samples: Vec<ActivitySample>,
}

/// One processor on one node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct CoordinatorStatus {
    /// The name that commands take.
    pub processor: String,
    /// `ejected` (every call has failed here, so the node gets no segments), `on-trial` (it has segments again),
    /// `outage` (hardly any call succeeds on any node), `limited` (its calls are paced), `no-segments`, or the most
    /// urgent state of its segment workers.
    pub state: String,
    /// `ok`, `warning` or `critical`.
    pub severity: String,
    /// The number of its segment workers in each state, including those that `workers` leaves out.
    pub segments: BTreeMap<String, u64>,
    /// What its handlers have just done.
    pub rates: Rates,
    /// What its segments have set aside.
    pub set_aside: SetAside,
    /// Whether its calls take at least 100 ms, and ten times as long as those on another node.
    pub slow: bool,
    /// The error of its most urgent segment worker, or else the latest failure of a handler on this node.
    pub last_error: Option<LastError>,
    /// The names of the remote workers on this node that are hung or ejected.
    pub failing_workers: Vec<String>,
    /// The calls that the node may make; absent if workers make them, or if only its segments limit them.
    #[serde(default)]
    pub slots: Option<u32>,
    /// The calls that the node makes itself.
    #[serde(default)]
    pub slots_used: u32,
}

/// A worker of a processor, with all its connections.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct RemoteWorker {
    /// The name that commands take.
    pub processor: String,
    /// Its name. If another worker has that name too, `#` and its instance number in hex follow.
    pub name: String,
    /// The number by which nodes recognize it; 0 if it sends none.
    pub instance: u32,
    /// The label of its release, if its program has set one.
    pub release: Option<String>,
    /// `ejected`, `hung`, `on-trial`, `handling` or `idle`.
    pub state: String,
    /// `ok`, `warning` or `critical`.
    pub severity: String,
    /// `closed`, `open` (it gets events only if no other worker can) or `half-open` (it is on trial).
    pub circuit_breaker: String,
    /// The nodes that it is connected to.
    pub nodes: Vec<String>,
    /// The number of segments whose events it gets.
    pub segments: u64,
    /// The calls that it may make; absent if only its segments limit them.
    pub slots: Option<u32>,
    /// The calls that it makes now, without retries.
    pub slots_used: u32,
    /// What it has just done.
    pub rates: Rates,
    /// Whether its calls take at least 100 ms, and ten times as long as those of another worker.
    pub slow: bool,
}

/// The actor that handles the events of one segment.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct SegmentWorker {
    /// The name that commands take.
    pub processor: String,
    /// The id of the segment.
    pub segment: u32,
    /// The first that applies of `unreachable`, `leaderless`, `hung`, `paused`, `stalled`, `flooded`, `dead`,
    /// `retrying`, `moving`, `preparing`, `catching-up`, `handling` and `idle`.
    #[schemars(with = "String")]
    pub state: WorkerState,
    /// `critical` if the whole segment stands still, `warning` if some sequences do, else `ok`.
    pub severity: String,
    /// The call that has run the longest.
    pub current: Option<CurrentCall>,
    /// The event that blocks the segment, or else the set-aside one that needs attention first.
    pub failing: Option<FailingEvent>,
    /// The latest failure, or what blocks the segment.
    pub last_error: Option<LastError>,
    /// What its handlers have just done.
    pub rates: Rates,
    /// What it has set aside.
    pub set_aside: SetAside,
    /// The events in its queue.
    pub queue: u64,
    /// The name of the remote worker that gets its events now.
    pub remote_worker: Option<String>,
    /// The instance number of that worker.
    #[serde(default)]
    pub remote_instance: Option<u32>,
    /// The node to which it hands its segment over.
    pub moving_to: Option<String>,
}

/// A call of a handler that has not returned yet.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct CurrentCall {
    /// The position of its event, or of the first one of a batch.
    pub position: u64,
    /// The type of that event.
    #[serde(rename = "type")]
    pub kind: String,
    /// The name of its sequence. Only callers that may read the processor's events get it.
    pub key: Option<String>,
    /// The number of the attempt, from 1.
    pub attempt: u32,
    /// For how long it has run.
    pub elapsed_ms: u64,
}

/// An event whose handler has failed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct FailingEvent {
    /// Its position.
    pub position: u64,
    /// The name of its sequence. Only callers that may read the processor's events get it.
    pub key: Option<String>,
    /// The number of its failed attempts.
    pub attempts: u32,
    /// The later events of its sequence that are set aside behind it.
    #[serde(default)]
    pub queued: u64,
    /// The back-off after the last attempt; absent if it waits for an operator.
    pub backoff_ms: Option<u64>,
    /// What is left of that time.
    pub retry_in_ms: Option<u64>,
    /// The node that makes the next attempt, if it is another one.
    pub lent_to: Option<String>,
}

/// A failure.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct LastError {
    /// The beginning of its first line. Only callers that may read the processor's events get it.
    pub text: String,
    /// The time since then, if it is known.
    pub age_ms: Option<u64>,
    /// The position of the event that has failed, if it is known.
    #[serde(default)]
    pub position: Option<u64>,
}

/// What handlers have done in a few seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Rates {
    /// The handled events per second.
    pub handled: f64,
    /// The failed attempts per second.
    pub failed: f64,
    /// The mean duration of a call; absent if there was none.
    pub duration_ms: Option<f64>,
}

/// What the handlers of a node have done since the previous sample.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct ActivitySample {
    /// When it was taken, in milliseconds since the Unix epoch.
    pub time: u64,
    /// The rates.
    pub rates: Rates,
}
