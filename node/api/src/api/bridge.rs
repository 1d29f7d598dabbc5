//! The requests and replies by which bridges to brokers appear in the status and the verdict.

use evener_core::common::ContextId;
use serde::{Deserialize, Serialize};

/// What a running bridge reports of itself, every few seconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ReportBridge {
    /// Its name.
    pub name: String,
    /// The name or the number of its context; by default `default`.
    pub context: Option<String>,
    /// A number that tells the processes of one bridge apart.
    #[serde(default)]
    pub instance: u32,
    /// Whether it publishes events, as the processor of its name. Otherwise it stores messages.
    #[serde(default)]
    pub outbound: bool,
    /// Its topic, queue or exchange.
    #[serde(default)]
    pub target: String,
    /// The messages that it has to store, if its broker tells.
    pub lag_messages: Option<u64>,
    /// How long the oldest of them has waited.
    #[serde(default)]
    pub lag_ms: u64,
    /// Why it waits, if it does. Every observer sees this, so it must not quote a message.
    pub waits_for: Option<String>,
    /// How long it has waited.
    #[serde(default)]
    pub waiting_ms: u64,
}

impl ReportBridge {
    /// Returns the id of its context.
    #[doc(hidden)]
    #[must_use]
    pub fn context_id(&self) -> ContextId {
        self.context.as_deref().map_or(ContextId::DEFAULT, evener_core::events::context::of)
    }
}

/// The answer to a bridge's report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[non_exhaustive]
pub struct BridgeReported {}

/// A request to list the bridges.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ListBridges {}

/// A request to remove a stopped inbound bridge from the status and the verdict. Its offsets are kept.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ForgetBridge {
    /// Its name.
    pub name: String,
    /// The name of its context; by default `default`.
    pub context: Option<String>,
    /// The reason, for the audit event.
    pub reason: Option<String>,
    /// Whether to check the request without forgetting the bridge.
    #[serde(default)]
    pub dry_run: bool,
}

/// A bridge to a broker.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Bridge {
    /// Its name.
    pub name: String,
    /// Its context.
    pub context: String,
    /// `in` or `out`. The lag of an outbound bridge is that of its processor.
    pub direction: String,
    /// Its topic, queue or exchange; empty if no node has a report.
    pub target: String,
    /// `running`, `waiting` or `stopped`.
    pub state: String,
    /// How long it has been waiting or stopped, at least.
    pub state_seconds: f64,
    /// Why it waits, or waited when it stopped.
    pub waits_for: Option<String>,
    /// The messages that it has to store, if its broker tells.
    pub lag_messages: Option<u64>,
    /// How long the oldest of them has waited.
    pub lag_seconds: f64,
}
