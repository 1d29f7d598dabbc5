//! The message `Event` of the Axon Server API as JSON, by its definition in `integrations/axon/proto/event.proto`.
//!
//! gRPC tools write it in Protobuf's JSON mapping: 64-bit integers are strings, bytes are Base64, a `oneof` is an
//! object with one field, and default values are omitted. Other exports have the same field names with plain values.

use base64::prelude::{BASE64_STANDARD, Engine};

use super::{
    foreign::{renamed, with_content},
    order::{Sequence, SourceOrdinal},
    record::{Problem, Record, quoted, whole_number},
};

/// The attributes that come from the fields of `Event`, and from those of its payload, a `SerializedObject`.
const OF_EVENT: [(&str, &str); 4] = [
    ("id", "messageIdentifier"),
    ("subject", "aggregateIdentifier"),
    ("aggregatetype", "aggregateType"),
    ("time", "timestamp"),
];
const OF_PAYLOAD: [(&str, &str); 2] = [("type", "type"), ("payloadrevision", "revision")];

/// The fields of a `SerializedObject` in the metadata. Their fixed order makes all exports of an event equal.
const OF_OBJECT: [(&str, &str); 3] = [("type", "type"), ("revision", "revision"), ("data", "data")];

/// Returns the attributes of an `Event`; `None` for any other record.
pub(super) fn convert(record: &Record) -> Result<Option<Record>, Problem> {
    let payload = record.get("payload").filter(|_| record.has("messageIdentifier")).and_then(Record::parse);
    let Some(payload) = payload.filter(|payload| payload.has("type")) else { return Ok(None) };
    let mut event = renamed(record, &OF_EVENT);
    event.0.extend(renamed(&payload, &OF_PAYLOAD).0);
    let (number, metadata) = (record.get("aggregateSequenceNumber"), record.get("metaData"));
    let Some(bytes) = protobuf_bytes(record, &payload) else {
        event.set("sequencenumber", number.filter(|_| event.has("subject")).map(str::to_owned));
        return payload.get("data").map(|data| with_content(event, Some(data), metadata)).transpose();
    };
    let number = number.map_or("0".into(), |json| integer(json).unwrap_or_else(|| json.into()));
    event.set("sequencenumber", event.has("subject").then_some(number));
    // `SerializedObject` has no media type, and other bytes may be valid UTF-8 by chance.
    let is_document = |text: &&str| text.starts_with(['{', '[', '<']) && !text.contains(char::REPLACEMENT_CHARACTER);
    let document = str::from_utf8(&bytes).ok().filter(is_document).map(quoted);
    if document.is_none() && !bytes.is_empty() {
        event.set("data_base64", payload.get("data").map(str::to_owned));
    }
    let metadata = metadata.map(|json| plain_metadata(json).unwrap_or_else(|| json.into()));
    with_content(event, document.as_deref(), metadata.as_deref()).map(Some)
}

/// Returns the ordinals of an `Event` or an `EventWithToken`: first in its aggregate, then in the store. As a
/// server-sent event, it has the token after its own as its id.
pub(super) fn ordinals(record: &Record, sse_id: Option<u64>) -> Vec<SourceOrdinal> {
    let inner = record.get("event").filter(|json| json.contains("messageIdentifier")).and_then(Record::parse);
    let event = inner.as_ref().unwrap_or(record);
    if !event.has("messageIdentifier") || !event.has("payload") {
        return Vec::new();
    }
    // Protobuf's JSON omits a zero.
    let number = |record: &Record, name| record.get(name).map_or(Some(0), whole_number);
    let in_stream = event.text("aggregateIdentifier").zip(number(event, "aggregateSequenceNumber"));
    let has_token = inner.is_some() || record.has("token");
    let token = if has_token { number(record, "token") } else { sse_id.map(|id| id.saturating_sub(1)) };
    let in_stream = in_stream.map(|(stream, number)| SourceOrdinal { sequence: Sequence::Stream(stream), number });
    in_stream
        .into_iter()
        .chain(token.map(|number| SourceOrdinal { sequence: Sequence::Log("token"), number }))
        .collect()
}

/// Returns the bytes of the payload if the record is in Protobuf's JSON mapping.
fn protobuf_bytes(record: &Record, payload: &Record) -> Option<Vec<u8>> {
    integer(record.get("timestamp")?)?;
    BASE64_STANDARD.decode(serde_json::from_str::<String>(payload.get("data").unwrap_or("\"\"")).ok()?).ok()
}

/// Converts a string with a 64-bit integer to a JSON number.
fn integer(json: &str) -> Option<String> {
    Some(serde_json::from_str::<String>(json).ok()?.parse::<i64>().ok()?.to_string())
}

/// Replaces each `MetaDataValue` of a map with what it holds. A serialized object becomes a string with its JSON.
fn plain_metadata(json: &str) -> Option<String> {
    let plain = |json: &str| match Record::parse(json)?.0.as_slice() {
        [] => Some("null".to_owned()),
        [(kind, json)] => match kind.as_str() {
            "textValue" | "booleanValue" | "doubleValue" => Some(json.clone()),
            "numberValue" => integer(json),
            "bytesValue" => Some(quoted(renamed(&Record::parse(json)?, &OF_OBJECT).to_json())),
            _ => None,
        },
        _ => None,
    };
    let entries = Record::parse(json)?.0.into_iter().map(|(key, json)| (key, plain(&json).unwrap_or(json)));
    Some(Record(entries.collect()).to_json())
}
