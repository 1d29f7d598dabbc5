//! Acknowledgements. Without them, clients reconnect and hang at shutdown.

use crate::proto::{ErrorMessage, InstructionAck};

/// Returns the acknowledgement of an instruction, if it has an id.
pub(crate) fn ack(instruction_id: String, is_supported: bool) -> Option<InstructionAck> {
    let error = (!is_supported).then(|| error_message("AXONIQ-1002", "Evener does not support this instruction"));
    (!instruction_id.is_empty()).then_some(InstructionAck { instruction_id, success: is_supported, error })
}

/// Returns an error of Evener's own, as opposed to one of a handler.
pub(crate) fn error_message(code: &str, message: impl Into<String>) -> ErrorMessage {
    let message = message.into();
    ErrorMessage { details: vec![message.clone()], message, location: "Evener".into(), error_code: code.into() }
}
