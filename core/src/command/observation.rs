//! What only a node can see, and tells the log for the [timeline](crate::status::timeline). No decision depends on it.

use alloc::{string::String, vec::Vec};

use serde::{Deserialize, Serialize};

use crate::common::{NodeId, ProcessorId, Timestamp};

/// See the [module](self). A repeated observation changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Observation {
    /// A worker has connected to the node.
    Connected(ProcessorId, WorkerIdentity),
    /// A worker has disconnected from the node. The flag is set if it has asked to stop.
    Disconnected(ProcessorId, WorkerIdentity, bool),
    /// An outage of a processor has begun, or ended.
    Outage(ProcessorId, bool),
    /// The node's previous process was stopped at this time, but had no majority to tell.
    WasStopped(Timestamp),
    /// The node's previous session belonged to the same process, which was cut off or frozen.
    Resumed(Option<Silence>),
}

/// A time in which too few voters answered a node, long enough for any leader to end its session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Silence {
    /// Its length.
    pub lasted_ms: u64,
    /// The voters that did not answer.
    pub voters: Vec<NodeId>,
}

/// What a worker says about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WorkerIdentity {
    /// The number by which all nodes know it.
    pub instance: u32,
    /// Its name.
    pub name: String,
    /// The label of its release, if its program has set one.
    pub release: Option<String>,
}
