//! The body of `POST /processors/{name}/promote`.

use serde_json::{Map, Value};

use super::fields::{rest, value};
use crate::{error::ApiError, model::promotion::Promotion};

pub(super) type Fields = Promotion;

/// Reads a promotion.
///
/// # Errors
///
/// A field is unknown, or has a value that it cannot have.
pub(super) fn read(fields: Map<String, Value>) -> Result<Promotion, ApiError> {
    rest::<Fields>(fields)
}

/// Writes a promotion.
pub(super) fn write(promotion: &Promotion) -> Map<String, Value> {
    value(promotion)
}
