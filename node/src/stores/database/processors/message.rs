//! What the driver of a processor receives.

use std::sync::Arc;

use evener_core::{
    common::Position,
    coordinator::{self, WorkerId},
    segment_worker,
};
use tokio::sync::mpsc;

use super::table::Known;
use crate::event::LogEvent;

/// An input of one of the machines that the driver runs.
pub(super) enum Message {
    /// The tables have a newer state.
    State(Known),
    /// The head of the store; if the processor follows the present version, also the position up to which that has
    /// handled all events.
    Head(Position, Option<Position>),
    /// An input of the coordinator.
    Coordinator(coordinator::Input<Arc<LogEvent>>),
    /// An input of a worker.
    Worker(WorkerId, segment_worker::Input<Arc<LogEvent>>),
}

/// Sends messages to the driver. Each is the answer to something that the driver began, or one of a few watches, so
/// their number is bounded.
pub(super) type Messages = mpsc::UnboundedSender<Message>;
