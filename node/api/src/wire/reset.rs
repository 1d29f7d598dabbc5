//! The body of `POST /processors/{name}/reset`.

use serde_json::{Map, Value};

use super::fields::{rest, value, wrong};
use crate::{
    error::ApiError,
    model::reset::{PRODUCER_TIME, ResetAt, ResetRequest},
};

#[derive(schemars::JsonSchema)]
#[schemars(deny_unknown_fields)]
#[allow(dead_code, reason = "serde cannot refuse unknown fields beside flattened ones, so this is only a schema")]
pub(super) struct Fields {
    #[schemars(flatten)]
    reset: ResetRequest,
    /// Whether events are delivered as new instead of as replays.
    as_new: Option<bool>,
    /// Whether the time in `to` refers to the `time` of events instead of to when they were recorded.
    producer_time: Option<bool>,
}

/// Reads a reset.
///
/// # Errors
///
/// A field is unknown, missing or invalid.
pub(super) fn read(mut fields: Map<String, Value>) -> Result<ResetRequest, ApiError> {
    let mut flag = |name: &str| match fields.remove(name) {
        None | Some(Value::Null) => Ok(false),
        Some(Value::Bool(flag)) => Ok(flag),
        Some(_) => Err(wrong(&format!("`{name}` must be true or false"))),
    };
    let (as_new, producer_time) = (flag("as_new")?, flag("producer_time")?);
    let mut reset: ResetRequest = rest(fields)?;
    if producer_time {
        let ResetAt::Time(time) = &reset.to else { return Err(wrong("`producer_time` needs a time in `to`")) };
        reset.to = ResetAt::producer_time(time);
    }
    Ok(if as_new { reset.as_new() } else { reset })
}

/// Writes a reset.
pub(super) fn write(reset: &ResetRequest) -> Map<String, Value> {
    let (mut reset, as_new) = reset.clone().unwrapped();
    // Older nodes refuse these fields, so only those that are set are sent.
    let mut flags = Vec::from_iter(as_new.then_some("as_new"));
    if let ResetAt::Time(time) = &reset.to
        && let Some(time) = time.strip_prefix(PRODUCER_TIME)
    {
        reset.to = ResetAt::Time(time.to_owned());
        flags.push("producer_time");
    }
    value(reset).into_iter().chain(flags.into_iter().map(|name| (name.to_owned(), Value::Bool(true)))).collect()
}
