//! The context to which a processor emits, in JSON.

use serde_json::{Map, Value};

use crate::{codes, error::ApiError};

/// Why a processor cannot have a process manager.
pub const MANAGER_EMITS_ELSEWHERE: &str = "a process manager cannot emit to a context that it does not read, where its \
    state and timers would go too: publish its events from another processor";

/// Removes it from the fields of a definition.
pub fn take(fields: &mut Map<String, Value>) -> Result<Option<String>, ApiError> {
    let wrong = |_| ApiError::new(&codes::INVALID_CHANGE, "`emit_to` must be the name of a context");
    serde_json::from_value(fields.remove("emit_to").unwrap_or_default()).map_err(wrong)
}

/// Returns its field, if there is such a context.
#[must_use]
pub fn field(context: Option<&str>) -> Option<(String, Value)> {
    context.map(|name| ("emit_to".to_owned(), name.into()))
}
