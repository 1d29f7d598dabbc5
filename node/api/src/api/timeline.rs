//! The request and the reply for the timeline of a cluster.

use serde::{Deserialize, Serialize};

use super::timers::number_in_query;

/// A request for what has happened to the members and the segments, the newest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ShowTimeline {
    /// Only the entries of this processor and its versions, and those of the members.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub processor: Option<String>,
    /// The most to return; by default 100. The cluster keeps 1,024 (`timeline_max`).
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "number_in_query")]
    pub limit: Option<u64>,
}

/// Something that has happened.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct TimelineEntry {
    /// Identifies it, on every node. For three seconds, an entry takes up further segments or repetitions.
    pub number: u64,
    /// When it began, by the log's clock, in RFC 3339.
    pub time: String,
    /// `join`, `start`, `stop`, `crash`, `cut-off`, `leave`, `election`, `no-majority`, `restore`, `move`, `ejection`,
    /// `trial`, `split`, `merge`, `promotion`, `worker-start`, `worker-stop`, `worker-crash`, `outage`, `recovery` or
    /// `change`.
    pub kind: String,
    /// `warning` if it is a failure or follows from one, else `ok`.
    pub severity: String,
    /// One sentence about it. Its wording may change.
    pub text: String,
    /// The processor that it concerns, with its version from the second one on.
    pub processor: Option<String>,
    /// The member that it concerns. In a move, the new owner.
    pub node: Option<String>,
    /// In a move, the previous owner, if there was one.
    pub from: Option<String>,
    /// The instance number of the remote worker that it concerns.
    pub worker: Option<u32>,
    /// The label of that worker's release.
    #[serde(default)]
    pub release: Option<String>,
    /// The ids of the segments that it concerns.
    pub segments: Vec<u32>,
    /// Why segments have moved: `new`, `balance`, `newcomer`, `trial`, `lost`, `cut-off`, `stopping`, `drained`,
    /// `ejected`, `no-worker`, `pinned`, `released`, `failed` or `unable`. In a change, the kind of its operation.
    pub cause: Option<String>,
    /// In a change, the reason that the operator has given.
    pub reason: Option<String>,
}
