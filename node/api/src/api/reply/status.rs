//! The status of a node with its security.

use serde::{Deserialize, Serialize};

use super::{Disk, StateHash};
use crate::status::{ActorStatus, LocalStall, SegmentsWanted};

/// The status of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[schemars(rename = "StatusReport")]
pub struct Status {
    /// Its name.
    pub node: String,
    /// The version of the program.
    pub version: String,
    /// Seconds since its start.
    pub uptime_s: u64,
    /// `leader`, `follower` or `learner`.
    pub role: String,
    /// The Raft term.
    pub term: u64,
    /// The name of the leader, if known.
    pub leader: Option<String>,
    /// The position that the next event will get.
    pub head: u64,
    /// The last Raft index applied.
    pub applied: u64,
    /// The last Raft index synced to disk.
    pub durable: u64,
    /// The space on its disk.
    #[serde(default)]
    pub disk: Disk,
    /// The hash of the replicated state, which is equal on all nodes that have applied the same entries.
    pub state_hash: StateHash,
    /// Why nothing can be committed, as far as this node knows, and which nodes do not answer; `None` if a leader
    /// answers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trouble: Option<String>,
    /// The milliseconds by which this node's clock is ahead of the majority's, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock_ahead_ms: Option<i64>,
    /// The milliseconds by which the log's time is ahead of the majority's clock.
    #[serde(default)]
    pub log_ahead_ms: u64,
    /// The actors of this node.
    pub actors: Vec<ActorStatus>,
    /// Segments of this node that are stalled for reasons that are not in the replicated state.
    #[serde(default)]
    pub standstills: Vec<LocalStall>,
    /// Processors for which this node's program requests a different number of segments than they were created with.
    #[serde(default)]
    pub segments_wanted: Vec<SegmentsWanted>,
    /// The protection of its ports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub security: Option<Security>,
}

/// The protection of a node's ports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Security {
    /// `secure`; `migrating` until all members have certificates; without TLS, `insecure-listen` or `loopback`.
    pub mode: String,
    /// Whether a node with TLS also serves clients without TLS and tokens.
    pub insecure_clients: bool,
    /// When its certificate expires, in RFC 3339.
    pub certificate_expires: Option<String>,
    /// When the first of the CAs above that certificate expires, in RFC 3339.
    pub ca_expires: Option<String>,
}

/// Returns each way in which a node can be open: its name, whether it applies, and a warning.
#[must_use]
pub fn security_risks(security: &Security) -> [(&'static str, bool, &'static str); 3] {
    let mode = |name, warning| (name, security.mode == name, warning);
    [
        mode("insecure-listen", "any client can read and change everything without --secure"),
        mode("migrating", "peers need no certificate until every member has one"),
        ("insecure-clients", security.insecure_clients, "clients without TLS need no token"),
    ]
}
