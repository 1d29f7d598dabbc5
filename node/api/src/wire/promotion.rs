//! The body of `POST /processors/{name}/promote`.

use serde_json::{Map, Value};

use super::fields::{rest, value};
use crate::{error::ApiError, model::promotion::Promotion};

pub(super) const HANDLE_ADDED: &str = "handle_added";

/// The request to promote a version of a processor; by default the latest one, once it has caught up.
#[derive(schemars::JsonSchema)]
#[schemars(deny_unknown_fields)]
#[allow(dead_code, reason = "serde cannot refuse unknown fields beside flattened ones, so this is only a schema")]
pub(super) struct Fields {
    #[schemars(flatten)]
    promotion: Promotion,
    /// Whether the earlier events that only this version selects are delivered to it as new, once it is in place.
    handle_added: Option<bool>,
}

/// Returns the field of the option if it is set.
pub(super) fn option(handle_added: bool) -> Option<(String, Value)> {
    handle_added.then(|| (HANDLE_ADDED.to_owned(), Value::Bool(true)))
}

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
