//! The body of `POST /processors`: the definition of a processor, and where it starts.

use serde_json::{Map, Value};

use super::fields::{rest, value};
use crate::{
    error::ApiError,
    model::{definition, start::CreateRequest},
};

/// The schema of the body.
#[derive(schemars::JsonSchema)]
#[schemars(deny_unknown_fields)]
#[allow(dead_code, reason = "serde cannot refuse unknown fields beside flattened ones, so this is only a schema")]
pub(super) struct Fields {
    #[schemars(flatten)]
    definition: definition::Fields,
    /// The time for one attempt at an event, such as `45s`; the node's `answer_wait` if there is none.
    deadline: Option<String>,
    /// The context of its emitted events and timers; by default its own, or `default` if that is a merged one.
    emit_to: Option<String>,
}

/// Reads the definition of a processor.
///
/// # Errors
///
/// A field is unknown, missing or invalid.
pub(super) fn read(fields: Map<String, Value>) -> Result<Box<CreateRequest>, ApiError> {
    rest::<definition::Fields>(fields)?.request().map(Box::new)
}

/// Writes the definition of a processor.
pub(super) fn write(request: &CreateRequest) -> Map<String, Value> {
    value(definition::Fields::from(request))
}
