//! The body of `POST /processors`: the definition of a processor, and where it starts.

use serde_json::{Map, Value, json};

use super::{
    fields::{rest, value},
    reset::place,
};
use crate::{
    error::ApiError,
    model::{definition::Fields, start::CreateRequest},
};

/// Reads the definition of a processor.
///
/// # Errors
///
/// A field is unknown, missing or invalid.
pub(super) fn read(fields: Map<String, Value>) -> Result<Box<CreateRequest>, ApiError> {
    rest::<Fields>(fields)?.request().map(Box::new)
}

/// Writes the definition of a processor.
pub(super) fn write(request: &CreateRequest) -> Map<String, Value> {
    value(Fields::from(request))
}

/// Returns the JSON schema of each field.
pub(super) fn properties() -> Map<String, Value> {
    let texts = || json!({"type": "array", "items": {"type": "string"}});
    let words = || json!({"oneOf": [{"type": "string"}, texts()]});
    value(json!({
        "name": {"type": "string"}, "version": {"type": "integer"}, "promote": {"type": "boolean"},
        "exec": {"type": "string"}, "webhook": {"type": "string"},
        "webhook_batch": {"type": "integer"}, "concurrency": {"type": "integer"},
        "webhook_headers": {"type": "object", "additionalProperties": {"type": "string"}},
        "remote": {"type": "boolean"},
        "segments": {"type": "integer"}, "start": place(&["beginning", "head"]),
        "types": texts(), "tags": texts(), "criteria": {"$ref": "#/components/schemas/Criteria"},
        "sequencing": words(), "components": {"type": "object", "additionalProperties": words()},
        "on_error": {"enum": ["set-aside", "stop", "skip"]},
        "retry": {"type": "object", "properties": {"first": {"type": "string"}, "max": {"type": "string"},
            "attempts": {"type": "integer"}}}, "context": {"type": "string"},
    }))
}
