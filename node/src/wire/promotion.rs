//! The body of `POST /processors/{name}/promote`.

use serde_json::{Map, Value, json};

use super::fields::{rest, value};
use crate::{error::ApiError, model::promotion::Promotion};

/// Reads a promotion.
///
/// # Errors
///
/// A field is unknown, or has a value that it cannot have.
pub(super) fn read(fields: Map<String, Value>) -> Result<Promotion, ApiError> {
    rest(fields)
}

/// Writes a promotion.
pub(super) fn write(promotion: &Promotion) -> Map<String, Value> {
    value(promotion)
}

/// Returns the JSON schema of each field.
pub(super) fn properties() -> Map<String, Value> {
    value(json!({"version": {"type": "integer"}, "force": {"type": "boolean"}, "leave_letters": {"type": "boolean"}}))
}
