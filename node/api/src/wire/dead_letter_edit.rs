//! The body of `POST /processors/{name}/dead-letters/edit`. Its `data` is kept byte for byte: other parsers of JSON
//! change numbers and the order of fields.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use evener_core::{
    common::{ComponentId, Position},
    events::DataKind,
    processor::dead_letter::{DeadLetterEdit, Payload, SequenceKey},
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, value::RawValue};

use super::fields::{rest, value, wrong};
use crate::error::ApiError;

#[derive(Deserialize, Serialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Fields {
    sequence: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    component: Option<u16>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    position: Option<u64>,
    /// JSON as a text: see [`take_data`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Value", description = "Any JSON.")]
    data: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    data_base64: Option<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    original: bool,
}

/// Reads an edit.
///
/// # Errors
///
/// The sequence is missing, or there is not exactly one of `data`, `data_base64` and `original`.
pub(super) fn read(fields: Map<String, Value>) -> Result<DeadLetterEdit, ApiError> {
    let Fields { sequence, component, position, data, data_base64, original } = rest(fields)?;
    let payload = match (data, data_base64, original) {
        (Some(json), None, false) => Some(Payload { kind: DataKind::Json, data: json.into_bytes() }),
        (None, Some(base64), false) => {
            let data = BASE64_STANDARD.decode(base64);
            let data = data.map_err(|error| wrong(&format!("`data_base64` is not base64: {error}")))?;
            Some(Payload { kind: DataKind::Binary, data })
        }
        (None, None, true) => None,
        _ => {
            return Err(wrong(
                "specify what handlers receive: one of `data`, `data_base64`, or `original` set to true",
            ));
        }
    };
    let sequence = SequenceKey { component: ComponentId(component.unwrap_or(0)), name: sequence };
    Ok(DeadLetterEdit { sequence, position: position.map(Position), payload })
}

/// Writes an edit.
pub(super) fn write(edit: &DeadLetterEdit) -> Map<String, Value> {
    let DeadLetterEdit { sequence, position, payload } = edit;
    let of = |kind| payload.as_ref().filter(|payload| payload.kind == kind).map(|payload| payload.data.as_slice());
    value(Fields {
        sequence: sequence.name.clone(),
        component: (sequence.component.0 != 0).then_some(sequence.component.0),
        position: position.map(|position| position.0),
        data: of(DataKind::Json).map(|json| String::from_utf8_lossy(json).into_owned()),
        data_base64: of(DataKind::Binary).map(|bytes| BASE64_STANDARD.encode(bytes)),
        original: payload.is_none(),
    })
}

/// Makes the field `data` of a body, which is any JSON, the text that it is in the body.
pub(super) fn take_data(body: &[u8], fields: &mut Map<String, Value>) {
    #[derive(Deserialize)]
    struct Data<'b> {
        #[serde(borrow)]
        data: Option<&'b RawValue>,
    }
    if let Some(data) = fields.get_mut("data")
        && let Ok(Data { data: Some(json) }) = serde_json::from_slice(super::without_bom(body))
    {
        *data = Value::String(json.get().to_owned());
    }
}

/// Writes a body whose field `data`, if it has one, is JSON as a text.
pub(super) fn with_data(mut fields: Map<String, Value>) -> Vec<u8> {
    let data = fields.remove("data");
    let mut body = serde_json::to_string(&fields).expect("a map of values is JSON");
    if let Some(Value::String(json)) = data {
        let comma = if fields.is_empty() { "" } else { "," };
        body.truncate(body.len() - 1);
        body += &format!("{comma}\"data\":{json}}}");
    }
    body.into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{AnyRequest, Change, Verb, What};
    use crate::wire::Call;

    fn parse(body: &str) -> Result<DeadLetterEdit, ApiError> {
        let call = Call { path: vec!["p".into()], body: body.into(), ..Call::default() };
        match call.to_request(Verb::Edit)? {
            AnyRequest::Change(Change { what: What::Edit(_, edit), .. }) => Ok(edit),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn the_data_of_an_edit_is_kept_byte_for_byte() {
        let json = r#"{"b": 1.10, "a":12345678901234567890123, "b":"\u0041"}"#;
        let edit = parse(&format!(r#"{{"data": {json} ,"sequence":"s"}}"#)).unwrap();
        assert_eq!(edit.payload, Some(Payload { kind: DataKind::Json, data: json.into() }));
        let text = parse(r#"{"sequence":"s","data":"text"}"#).unwrap();
        assert_eq!(text.payload.unwrap().data, br#""text""#);
    }

    #[test]
    fn an_edit_says_what_handlers_receive() {
        for body in [r#"{"sequence":"s"}"#, r#"{"sequence":"s","data":1,"original":true}"#] {
            let error = parse(body).unwrap_err();
            assert!(error.message.contains("one of `data`, `data_base64`, or `original`"), "{}", error.message);
        }
        assert!(parse(r#"{"sequence":"s","data_base64":"?"}"#).unwrap_err().message.contains("is not base64"));
        assert!(parse(r#"{"data":1}"#).unwrap_err().message.contains("missing field `sequence`"));
    }
}
