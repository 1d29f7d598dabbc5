//! The body of `POST /processors/{name}/edit`.

use evener_core::processor::DefinitionEdit;
use serde_json::{Map, Value};

use super::fields::{rest, value};
use crate::error::ApiError;
pub(super) use crate::model::definition_edit::EditFields as Fields;

/// Reads an edit.
///
/// # Errors
///
/// A field is unknown, cannot be edited, or has a value that it cannot have.
pub(super) fn read(fields: Map<String, Value>) -> Result<DefinitionEdit, ApiError> {
    rest::<Fields>(fields)?.edit()
}

/// Writes an edit.
pub(super) fn write(edit: &DefinitionEdit) -> Map<String, Value> {
    value(Fields::from(edit))
}
