//! The body of `POST /processors/{name}/reset`.

use serde_json::{Map, Value};

use super::fields::take_flag;
pub(super) use super::fields::{rest as read, value as write};
use crate::{
    error::ApiError,
    model::reset::{ResetOptions, ResetRequest},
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
    /// Confirms that the tables of an exact projection no longer have the rows of the events that are delivered again.
    /// Without a hook before the replay, its reset needs this.
    tables_cleared: Option<bool>,
}

/// Removes the options from the fields of a reset.
pub(super) fn take_options(fields: &mut Map<String, Value>) -> Result<ResetOptions, ApiError> {
    Ok(ResetOptions {
        as_new: take_flag(fields, "as_new")?,
        producer_time: take_flag(fields, "producer_time")?,
        tables_cleared: take_flag(fields, "tables_cleared")?,
    })
}

/// Returns the fields of the options that are set.
pub(super) fn options(
    ResetOptions { as_new, producer_time, tables_cleared }: ResetOptions,
) -> impl Iterator<Item = (String, Value)> {
    let flags = [("as_new", as_new), ("producer_time", producer_time), ("tables_cleared", tables_cleared)];
    flags.into_iter().filter(|(_, is_set)| *is_set).map(|(name, _)| (name.to_owned(), Value::Bool(true)))
}
