//! The body of `POST /processors/{name}/promote`.

use serde_json::Value;

pub(super) use super::fields::{rest as read, value as write};
use crate::model::promotion::Promotion;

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
