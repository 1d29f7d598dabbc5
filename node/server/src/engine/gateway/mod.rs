//! What a node knows of applications that keep their processors' progress in their own databases. They all connect to
//! the gateway of one node, the host. The members exchange this with their status; the log has only the lowest tokens.

mod name;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, OnceLock},
};

use evener_core::common::{NodeId, SessionId};
pub use evener_core::segment::Segment;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::api::Operation;
pub use name::processor_name;
pub(crate) use name::{context_of, permits};

/// The part of a node that applications connect to.
pub trait Gateway: Send + Sync {
    /// Returns the processors that applications have reported.
    fn processors(&self) -> Vec<ReportedProcessor>;

    /// Has the instances of a processor carry out an instruction.
    fn instruct<'a>(&'a self, processor: &'a str, instruction: Instruction) -> BoxFuture<'a, Result<(), String>>;

    /// Returns the number of connected instances.
    fn instances(&self) -> usize {
        0
    }

    /// Returns the calls that it has recently refused, and whose failure their applications may not show.
    fn refused_calls(&self) -> Vec<RefusedCall> {
        Vec::new()
    }

    /// Waits, for a bounded time, until the applications no longer need this node.
    fn drain(&self) -> BoxFuture<'_, ()>;
}

/// A call of an application that was refused.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct RefusedCall {
    /// The name of the application; empty if it has given none.
    pub application: String,
    /// What it has called.
    pub call: String,
    /// Why that has failed.
    pub why: String,
}

/// A node's claim to be the [host](evener_core::membership::host) during a session.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Claim {
    pub session: SessionId,
    /// Whether it is the host, and no longer a candidate.
    pub is_confirmed: bool,
}

/// A processor that runs in an application.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ReportedProcessor {
    /// The name that commands take; see [`processor_name`].
    pub name: String,
    /// That name with the suffix for its token store, which it has only while there are namesakes.
    pub id: String,
    /// The name of the application.
    pub application: String,
    /// Its kind, in the application's words.
    pub mode: String,
    /// The connected instances.
    pub instances: Vec<String>,
    /// Whether only the log knows it.
    pub is_absent: bool,
    /// How many of them run it.
    pub running: usize,
    /// Whether it has stopped after an error.
    pub has_failed: bool,
    /// Whether automatic balancing still has segments to move.
    pub is_unbalanced: bool,
    /// The head of its context and a token beyond it, until that token is reset.
    pub beyond_head: Option<(u64, u64)>,
    /// Its segments, by id.
    pub segments: Vec<ReportedSegment>,
}

/// A segment of a [`ReportedProcessor`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ReportedSegment {
    /// Its id.
    pub id: u32,
    /// The bits of a hash that select it.
    pub mask: u32,
    /// The instance that has claimed it.
    pub owner: Option<String>,
    /// Whether it has been without an owner for longer than a move takes.
    pub is_abandoned: bool,
    /// The position of the next event to handle.
    pub token: u64,
    /// Whether no instance has reported it to this host, so that its token is a guess.
    pub is_assumed: bool,
    /// Whether it replays events.
    pub is_replaying: bool,
    /// The error of its handler.
    pub error: Option<String>,
}

impl ReportedSegment {
    /// Returns the hashes that it covers.
    #[must_use]
    pub const fn segment(&self) -> Segment {
        Segment { id: self.id, mask: self.mask }
    }
}

/// A change to a [`ReportedProcessor`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Instruction {
    /// Stop it on all instances.
    Pause,
    /// Start it on all instances.
    Resume,
    /// Split this segment.
    Split(u32),
    /// Have the owner of the first segment merge it with the second.
    Merge(u32, u32),
    /// Take this segment from its owner.
    Release(u32),
    /// Forget what was reported.
    Forget,
}

/// An instruction on its way to the host.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Order {
    pub host: NodeId,
    pub processor: String,
    pub instruction: Instruction,
    pub operation: Operation,
}

/// What a member tells the others about applications.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct GatewayReport {
    /// The address of its gateway, if it has one.
    pub address: Option<String>,
    pub claim: Option<Claim>,
    pub instances: usize,
    pub refused_calls: Vec<RefusedCall>,
    pub processors: Vec<ReportedProcessor>,
    /// The orders that it has carried out, oldest first.
    pub operations: VecDeque<Operation>,
    /// The orders that the host has yet to fetch from it.
    pub orders: Vec<Order>,
}

/// The state of one node.
#[derive(Default)]
pub(super) struct GatewayState {
    /// Its address and its gateway.
    pub own: OnceLock<(String, Arc<dyn Gateway>)>,
    pub claim: Mutex<Option<Claim>>,
    /// Another node that is the host, and its session.
    pub host: Mutex<Option<(SessionId, super::Host)>>,
    /// The sessions in which members have shown that they have no gateway.
    pub without: Mutex<BTreeMap<NodeId, SessionId>>,
    /// Notified when an application reports a new processor.
    pub added: Arc<tokio::sync::Notify>,
    pub operations: Mutex<VecDeque<Operation>>,
    /// Each lasts as long as the request that made it.
    pub orders: Mutex<Vec<std::sync::Weak<Order>>>,
}

impl GatewayState {
    pub(super) fn report(&self) -> GatewayReport {
        let (address, processors) =
            self.own.get().map(|(address, gateway)| (Some(address.clone()), gateway.processors())).unwrap_or_default();
        let operations = self.operations.lock().clone();
        let orders = self.orders.lock().iter().filter_map(|it| it.upgrade().map(Arc::unwrap_or_clone)).collect();
        let (instances, refused_calls) =
            self.own.get().map(|(_, gateway)| (gateway.instances(), gateway.refused_calls())).unwrap_or_default();
        GatewayReport { address, claim: *self.claim.lock(), instances, refused_calls, processors, operations, orders }
    }
}
