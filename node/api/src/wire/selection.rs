//! The selection of a processor's set-aside sequences for a change, in JSON.

use evener_core::{command::Selection, common::ComponentId};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::fields::{rest, value, wrong};
use crate::{error::ApiError, model::reset::time, text::describe::time_text};

#[derive(Default, Deserialize, Serialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Fields {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    sequence: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    component: Option<u16>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cause: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "date-time"))]
    failed_before: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    r#type: Option<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    all: bool,
}

/// Reads a selection.
///
/// # Errors
///
/// The body has not exactly one of `sequence`, `cause`, `failed_before`, `type` and `all`, or the time is malformed.
pub(super) fn read(fields: Map<String, Value>) -> Result<Selection, ApiError> {
    let fields: Fields = rest(fields)?;
    let component = ComponentId(fields.component.unwrap_or(0));
    let selections = [
        fields.sequence.map(|sequence| Ok(Selection::Sequence(component, sequence))),
        fields.cause.map(|cause| Ok(Selection::Caused(cause))),
        fields.failed_before.map(|text| time(&text).map(Selection::FailedBefore)),
        fields.r#type.map(|kind| Ok(Selection::OfType(kind))),
        fields.all.then_some(Ok(Selection::All)),
    ];
    let mut given = selections.into_iter().flatten();
    match (given.next(), given.next()) {
        (Some(selection), None) => selection,
        _ => Err(wrong("the body needs one of `sequence`, `cause`, `failed_before`, `type`, or `all` set to true")),
    }
}

/// Writes a selection.
pub(super) fn write(selection: &Selection) -> Map<String, Value> {
    value(match selection {
        Selection::All => Fields { all: true, ..Fields::default() },
        Selection::Caused(cause) => Fields { cause: Some(cause.clone()), ..Fields::default() },
        Selection::OfType(kind) => Fields { r#type: Some(kind.clone()), ..Fields::default() },
        Selection::FailedBefore(time) => Fields { failed_before: Some(time_text(*time)), ..Fields::default() },
        Selection::Sequence(component, name) => {
            let component = (component.0 != 0).then_some(component.0);
            Fields { sequence: Some(name.clone()), component, ..Fields::default() }
        }
    })
}
