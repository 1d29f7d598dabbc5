//! Failures that applications are informed of, by events in the context `system`.

use alloc::string::String;

use serde::{Deserialize, Serialize};

use crate::{
    common::{LogIndex, Position, ProcessorId, Timestamp},
    processor::dead_letter::SequenceKey,
};

/// A sequence that was set aside, or that is dead. The latest are remembered, so that a new leader reports what the
/// previous one may not have reported.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incident {
    /// The entry that recorded it.
    pub index: LogIndex,
    /// When it was recorded.
    pub recorded: Timestamp,
    /// The processor.
    pub processor: ProcessorId,
    /// The name of the processor.
    pub name: String,
    /// The sequence.
    pub sequence: SequenceKey,
    /// The position of the event that failed.
    pub position: Position,
    /// The type of that event.
    pub kind: String,
    /// The number of attempts at it.
    pub attempts: u32,
    /// The latest cause.
    pub cause: String,
    /// Whether the sequence waits for an operator and is not tried again.
    pub dead: bool,
}
