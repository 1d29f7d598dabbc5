//! The body of `POST /processors`: the definition of a processor, and where it starts.

use serde_json::{Map, Value};

use super::fields::{rest, value};
pub(super) use crate::model::definition::Fields;
use crate::{error::ApiError, model::start::CreateRequest};

/// Reads the definition of a processor.
///
/// # Errors
///
/// A field is unknown, missing or invalid.
pub(super) fn read(fields: Map<String, Value>) -> Result<Box<CreateRequest>, ApiError> {
    rest::<Fields>(fields)?.request().map(Box::new)
}

/// Writes the definition of a processor.
pub(super) fn write(request: &CreateRequest) -> Map<String, Value> {
    value(Fields::from(request))
}
