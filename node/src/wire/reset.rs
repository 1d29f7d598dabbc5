//! The body of `POST /processors/{name}/reset`.

use serde_json::{Map, Value, json};

use super::fields::{rest, value, wrong};
use crate::{error::ApiError, model::reset::ResetRequest};

/// Reads a reset.
///
/// # Errors
///
/// A field is unknown, missing or invalid.
pub(super) fn read(mut fields: Map<String, Value>) -> Result<ResetRequest, ApiError> {
    match fields.remove("as_new") {
        None | Some(Value::Null | Value::Bool(false)) => rest(fields),
        Some(Value::Bool(true)) => rest(fields).map(ResetRequest::as_new),
        Some(_) => Err(wrong("`as_new` must be true or false")),
    }
}

/// Writes a reset.
pub(super) fn write(reset: &ResetRequest) -> Map<String, Value> {
    let (reset, as_new) = reset.clone().unwrapped();
    // Older nodes refuse the field.
    value(reset).into_iter().chain(as_new.then(|| ("as_new".to_owned(), Value::Bool(true)))).collect()
}

/// Returns the JSON schema of each field.
pub(super) fn properties() -> Map<String, Value> {
    let to = place(&["beginning", "head", "replay-end", "tokens-beyond-head"]);
    value(json!({"to": to, "context": {}, "as_new": {"type": "boolean"}}))
}

/// Returns the JSON schema of a place in the log, which may be one of these words.
pub(super) fn place(words: &[&str]) -> Value {
    json!({"oneOf": [
        {"enum": words},
        {"type": "object", "properties": {"position": {"type": "integer"}}, "required": ["position"]},
        {"type": "object", "properties": {"time": {"type": "string", "format": "date-time"}}, "required": ["time"]},
    ]})
}
