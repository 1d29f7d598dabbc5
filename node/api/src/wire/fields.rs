//! The fields of JSON bodies.

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Map, Value};
use uuid::Uuid;

use crate::{codes, error::ApiError};

/// Reads a body from its fields.
pub(super) fn rest<T: DeserializeOwned>(fields: Map<String, Value>) -> Result<T, ApiError> {
    serde_json::from_value(Value::Object(fields)).map_err(|error| wrong(&format!("failed to read the body: {error}")))
}

/// Converts a field into JSON.
pub(super) fn plain(field: &impl Serialize) -> Value {
    serde_json::to_value(field).expect("fields are plain values")
}

/// Converts a body into its fields.
pub(super) fn value(fields: impl Serialize) -> Map<String, Value> {
    match plain(&fields) {
        Value::Object(map) => map,
        _ => unreachable!("fields are objects"),
    }
}

/// Returns the error of a malformed body.
pub(super) fn wrong(message: &str) -> ApiError {
    ApiError::new(&codes::BAD_BODY, message)
}

/// The fields that every change may have.
#[derive(Default, Deserialize, Serialize, schemars::JsonSchema)]
#[schemars(rename = "Change")]
pub(super) struct Common {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operation: Option<Uuid>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

/// Removes a field that is true or false, and by default false.
pub(super) fn take_flag(fields: &mut Map<String, Value>, name: &str) -> Result<bool, ApiError> {
    match fields.remove(name) {
        None | Some(Value::Null) => Ok(false),
        Some(Value::Bool(flag)) => Ok(flag),
        Some(_) => Err(wrong(&format!("`{name}` must be true or false"))),
    }
}
