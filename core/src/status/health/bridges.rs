//! Findings about bridges to brokers, from what they report of themselves.

use alloc::{format, string::String};
use core::time::Duration;

use super::{Code, Finding, Thresholds, quoted, some, span};

/// How long a bridge may be silent, as during a restart, or wait, as during an election, before that is a finding.
pub const BRIDGE_GRACE: Duration = Duration::from_secs(10);

/// What is known of a bridge.
#[derive(Clone, Debug, Default)]
pub struct BridgeFacts {
    /// Its name.
    pub name: String,
    /// The name of its context.
    pub context: String,
    /// What it does.
    pub state: BridgeState,
    /// The messages that it has to store, if its broker tells.
    pub lag_messages: Option<u64>,
    /// How long the oldest of them has waited.
    pub lag: Duration,
}

/// What a bridge does.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum BridgeState {
    /// It moves messages, or has none to move.
    #[default]
    Running,
    /// It has waited this long, for this reason.
    Waiting(Duration, String),
    /// It has not reported for this long.
    Silent(Duration),
}

impl BridgeFacts {
    pub(super) fn finding(&self, thresholds: &Thresholds) -> Option<Finding> {
        let found = |code, message| Finding::new(code, &format!("bridge/{}", self.name), message, "evener bridge list");
        match &self.state {
            BridgeState::Silent(time) if *time > BRIDGE_GRACE => {
                let message = "The bridge has stopped, or cannot reach the cluster, so messages collect in its broker. \
                               Check its log and its token, and start it. Only if it is no longer needed, forget it.";
                let forget = format!("evener bridge forget {} --context {}", quoted(&self.name), quoted(&self.context));
                Some(found(Code::BridgeStopped, message.into()).or_else(forget))
            }
            BridgeState::Waiting(time, why) if *time > BRIDGE_GRACE => {
                let message = format!("The bridge waits: {why}. It continues by itself once that is resolved.");
                Some(found(Code::BridgeDelayed, message))
            }
            _ if self.lag > thresholds.lag_max => {
                let left = self.lag_messages.map(|count| format!(", with {} to store", some(count, "message")));
                let (lag, left) = (span(self.lag), left.unwrap_or_default());
                let message = format!("The bridge is {lag} behind its broker{left}. Check its load and the cluster's.");
                Some(found(Code::BridgeDelayed, message))
            }
            _ => None,
        }
    }
}
