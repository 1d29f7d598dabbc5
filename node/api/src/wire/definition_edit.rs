//! The body of `POST /processors/{name}/edit`.

use evener_core::processor::DefinitionEdit;
use serde_json::{Map, Value};

use super::fields::{rest, value};
use crate::{error::ApiError, model::definition_edit::EditFields};

/// The schema of the body.
#[derive(schemars::JsonSchema)]
#[schemars(deny_unknown_fields)]
#[allow(dead_code, reason = "serde cannot refuse unknown fields beside flattened ones, so this is only a schema")]
pub(super) struct Fields {
    #[schemars(flatten)]
    edit: EditFields,
    /// The time for one attempt at an event, such as `45s`.
    deadline: Option<String>,
}

/// Reads an edit.
///
/// # Errors
///
/// A field is unknown, cannot be edited, or has a value that it cannot have.
pub(super) fn read(fields: Map<String, Value>) -> Result<DefinitionEdit, ApiError> {
    rest::<EditFields>(fields)?.edit()
}

/// Writes an edit.
pub(super) fn write(edit: &DefinitionEdit) -> Map<String, Value> {
    value(EditFields::from(edit))
}
