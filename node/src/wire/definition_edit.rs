//! The body of `POST /processors/{name}/edit`.

use evener_core::processor::DefinitionEdit;
use serde_json::{Map, Value};

use super::{
    definition,
    fields::{rest, value},
};
use crate::{error::ApiError, model::definition_edit::EditFields};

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

/// Returns the JSON schema of each field.
pub(super) fn properties() -> Map<String, Value> {
    let mut properties = definition::properties();
    properties.retain(|name, _| {
        !matches!(name.as_str(), "name" | "version" | "promote" | "segments" | "start" | "sequencing" | "context")
    });
    properties
}
