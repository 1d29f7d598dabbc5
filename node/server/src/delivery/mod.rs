//! What the actors use to deliver events to handlers: reading and routing, the calls themselves, emitted events, and
//! the evidence and log lines about failures. The stores in databases use these too, without actors.

pub(crate) mod emitter;
pub mod evidence;
pub mod handling;
pub(crate) mod hook_wait;
pub(crate) mod loads;
pub mod logging;
mod notes;
pub(crate) mod precautions;
pub(crate) mod reading;
pub(crate) mod routing;
pub(crate) mod runners;
pub(crate) mod services;
pub(crate) mod takeover;
pub(crate) mod tick;

use std::{sync::Arc, time::Duration};

use evener_core::coordinator::Bounds;

pub use emitter::{Cause, PositionalId, add_cause, prepare as prepare_emitted, verdict_on_feedback};
pub(crate) use emitter::{cause_id, identify as identify_emitted, shown_id};
pub use services::NodeServices;

use crate::runners::remote::RemoteWorkers;

/// How long progress is collected before it is sent.
pub const TICK: Duration = Duration::from_millis(10);

/// The configuration of a node's coordinators and runners.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// The bounds of every coordinator.
    pub bounds: Bounds,
    /// The settings of handler programs.
    pub programs: crate::runners::exec::Settings,
    /// The settings of webhooks.
    pub webhooks: Arc<crate::runners::webhook::Settings>,
    /// The workers that are connected to this node.
    pub remote: RemoteWorkers,
}
