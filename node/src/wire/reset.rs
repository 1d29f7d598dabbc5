//! The body of `POST /processors/{name}/reset`.

use serde_json::{Map, Value};

use super::fields::{rest, value, wrong};
use crate::{error::ApiError, model::reset::ResetRequest};

#[cfg(server)]
#[derive(schemars::JsonSchema)]
#[schemars(deny_unknown_fields)]
#[allow(dead_code, reason = "serde cannot refuse unknown fields beside flattened ones, so this is only a schema")]
pub(super) struct Fields {
    #[schemars(flatten)]
    reset: ResetRequest,
    /// Whether events are delivered as new instead of as replays.
    as_new: Option<bool>,
}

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
