//! Snapshots of streams in JSON: the request that saves one, and the line with which a read begins.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use evener_core::{
    common::{ContextId, Position},
    events::{DataKind, context},
};
use serde::Deserialize;
use serde_json::{json, value::RawValue};

use crate::{api::SaveSnapshot, cloudevent, codes, error::ApiError, model::snapshot::Snapshot};

#[derive(Deserialize, schemars::JsonSchema)]
#[schemars(rename = "Snapshot")]
#[serde(deny_unknown_fields)]
pub(super) struct Body<'a> {
    context: Option<String>,
    stream: String,
    /// Includes the version of the data, such as `account.v1`.
    name: String,
    /// The last event of the stream that it includes.
    position: u64,
    /// Any JSON.
    #[serde(borrow)]
    data: Option<&'a RawValue>,
    data_base64: Option<String>,
    /// Describes the aggregate that has derived the data.
    shape: Option<String>,
}

/// Parses the request that saves a snapshot.
pub fn parse(body: &[u8]) -> Result<SaveSnapshot, ApiError> {
    let body: Body<'_> = super::json(body)?;
    let wrong = |why| ApiError::new(&codes::BAD_BODY, format!("failed to read the snapshot: {why}"));
    let (data_kind, data) = data(body.data, body.data_base64).map_err(wrong)?;
    Ok(SaveSnapshot {
        context: body.context.as_deref().map_or(ContextId::DEFAULT, context::of),
        stream: body.stream,
        name: body.name,
        position: Position(body.position),
        data_kind,
        data,
        shape: body.shape.unwrap_or_default(),
    })
}

/// Encodes the request that saves a snapshot.
#[must_use]
pub fn write(request: &SaveSnapshot) -> Vec<u8> {
    let SaveSnapshot { context, stream, name, position, data_kind, data, shape } = request;
    let mut fields = json!({"stream": stream, "name": name, "position": position.0});
    if *context != ContextId::DEFAULT {
        fields["context"] = context.to_string().into();
    }
    with_data(fields, shape, *data_kind, data).into_bytes()
}

/// Encodes the line with which a read begins that has a snapshot.
#[must_use]
pub fn to_line(snapshot: &Snapshot) -> String {
    let Snapshot { name, position, revision, data_kind, data, shape } = snapshot;
    let fields = json!({"name": name, "position": position.0, "revision": revision.0});
    format!("{{\"snapshot\":{}}}", with_data(fields, shape, *data_kind, data))
}

/// Returns the data of a snapshot, which is JSON or bytes.
fn data(json: Option<&RawValue>, base64: Option<String>) -> Result<(DataKind, Vec<u8>), String> {
    match (json, base64) {
        (Some(_), Some(_)) => Err("it has both `data` and `data_base64`".to_owned()),
        (Some(json), None) => {
            let json = cloudevent::json_data(json.get().as_bytes().to_vec());
            Ok((DataKind::Json, json.map_err(|error| error.to_string())?))
        }
        (None, Some(base64)) => match BASE64_STANDARD.decode(base64) {
            Ok(bytes) => Ok((DataKind::Binary, bytes)),
            Err(error) => Err(format!("`data_base64` is not base64: {error}")),
        },
        (None, None) => Ok((DataKind::None, Vec::new())),
    }
}

/// Encodes an object with these fields, the shape and the data, whose JSON text stays as it is.
fn with_data(mut fields: serde_json::Value, shape: &str, kind: DataKind, data: &[u8]) -> String {
    if !shape.is_empty() {
        fields["shape"] = shape.into();
    }
    let mut out = fields.to_string();
    let data = match kind {
        DataKind::None => return out,
        DataKind::Json => format!(",\"data\":{}}}", String::from_utf8_lossy(data)),
        DataKind::Binary => format!(",\"data_base64\":\"{}\"}}", BASE64_STANDARD.encode(data)),
    };
    out.pop();
    out + &data
}

#[cfg(test)]
mod tests {
    use evener_core::common::Revision;

    use super::*;

    #[test]
    fn a_snapshot_is_one_line_with_its_data_as_it_was_given() {
        let line = |data_kind, data: &[u8]| {
            let (name, data) = ("a \"b\".v1".to_owned(), data.to_vec());
            to_line(&Snapshot {
                name,
                position: Position(7),
                revision: Revision(3),
                data_kind,
                data,
                shape: String::new(),
            })
        };
        let fields = r#"{"snapshot":{"name":"a \"b\".v1","position":7,"revision":3"#;
        assert_eq!(line(DataKind::Json, br#"{"cents":1.10}"#), format!(r#"{fields},"data":{{"cents":1.10}}}}}}"#));
        assert_eq!(line(DataKind::Binary, &[0, 255]), format!(r#"{fields},"data_base64":"AP8="}}}}"#));
    }

    #[test]
    fn errors_name_what_is_wrong() {
        let message = |more: &str| {
            let body = format!(r#"{{"stream":"a","name":"a.v1","position":7{more}}}"#);
            parse(body.as_bytes()).unwrap_err().message
        };
        assert!(message(r#","data":1,"data_base64":"AA==""#).contains("both `data` and `data_base64`"));
        assert!(message(r#","data_base64":"?""#).contains("is not base64"));
        assert!(message(r#","revision":7"#).contains("unknown field `revision`"));
        assert!(parse(br#"{"stream":"a"}"#).unwrap_err().message.contains("missing field `name`"));
    }
}
