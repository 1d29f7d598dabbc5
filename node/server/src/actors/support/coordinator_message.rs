//! The messages of a coordinator, which its segment workers and the progress sender answer.

use std::sync::Arc;

use evener_core::{command::Stale, coordinator::Input};
use tokio::sync::OwnedSemaphorePermit;

use crate::event::LogEvent;

/// A message to a coordinator.
pub(crate) enum CoordinatorMessage {
    /// The applied state or the session has changed. The permit is the sender's credit.
    Refresh(OwnedSemaphorePermit),
    /// The log's answer to sent progress, or an error.
    ProgressAnswered(SendResult),
    /// Send unanswered progress again.
    RetrySend,
    /// Perform the effects of the segment workers' reports that have arrived since this was sent.
    Reported,
    /// An input of the state machine.
    Input(Input<Arc<LogEvent>>),
}

/// Why progress was not stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::actors) enum SendError {
    /// The outcome is unknown; it is sent again.
    Unknown,
    /// The log refuses it for this reason.
    Refused(String),
}

/// The result of sending progress: the stale parts.
pub(crate) type SendResult = Result<Vec<Stale>, SendError>;
