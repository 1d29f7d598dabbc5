//! The deadline of a processor in JSON.

use std::time::Duration;

use evener_core::command::DEADLINES;
use serde_json::{Map, Value};

use crate::{codes, error::ApiError, settings::Value as Setting};

/// Removes the deadline from the fields of a definition or an edit.
pub fn take(fields: &mut Map<String, Value>) -> Result<Option<Duration>, ApiError> {
    match fields.remove("deadline") {
        None | Some(Value::Null) => Ok(None),
        Some(Value::String(text)) => parse(&text).map(Some),
        Some(other) => Err(wrong(&other.to_string())),
    }
}

/// Parses a deadline.
pub fn parse(text: &str) -> Result<Duration, ApiError> {
    Duration::parse(text).ok().filter(|deadline| DEADLINES.contains(deadline)).ok_or_else(|| wrong(text))
}

/// Returns the field of a deadline, if there is one.
pub fn field(deadline: Option<Duration>) -> Option<(String, Value)> {
    deadline.map(|deadline| ("deadline".to_owned(), Setting::show(&deadline).into()))
}

fn wrong(text: &str) -> ApiError {
    let (min, max) = (Setting::show(DEADLINES.start()), Setting::show(DEADLINES.end()));
    let message =
        format!("`deadline` is '{text}': it must be a duration with a unit, from {min} to {max}, such as 45s");
    ApiError::new(&codes::INVALID_CHANGE, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p10_a_deadline_has_a_unit_and_bounds() {
        for text in ["100ms", "45s", "24h"] {
            let deadline = parse(text).unwrap();
            assert_eq!(take(&mut field(Some(deadline)).into_iter().collect()).unwrap(), Some(deadline));
        }
        for text in ["99ms", "25h", "45", ""] {
            assert!(parse(text).unwrap_err().message.contains("such as 45s"), "{text}");
        }
    }
}
