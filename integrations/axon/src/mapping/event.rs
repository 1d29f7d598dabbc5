//! Events of the aggregate store, to and from their stored form.

use evener::{RawEvent, event::Stored, integration::cloudevent};
use evener_core::events::DataKind;
use jiff::Timestamp;
use serde_json::Value;
use uuid::Uuid;

use super::{metadata, text};
use crate::proto::{SerializedObject, event::Event};

const SOURCE: &str = "/axon/v1";
pub(super) const REVISION: &str = "axonrevision";
const AGGREGATE_TYPE: &str = "axonaggregatetype";
// These hold values that the attributes of an event cannot.
const AGGREGATE: &str = "axonaggregate";
const SEQUENCE: &str = "axonsequence";
const TIMESTAMP: &str = "axontimestamp";
const SNAPSHOT: &str = "axonsnapshot";
const NO_PAYLOAD: &str = "axonnopayload";

/// The aggregate type of other producers' streams. Without one, the framework ignores their order.
const OTHER_AGGREGATE_TYPE: &str = "Stream";
/// The start of the year 0, before which RFC 3339 has no times.
const TIME_MIN_MS: i64 = -62_167_219_200_000;

/// An event in its stored form.
#[derive(Clone)]
pub(crate) struct Mapped {
    pub event: RawEvent,
    /// The revision that it must get, if it has a stream.
    pub sequence: i64,
}

/// Returns the stored form of an event.
pub(crate) fn to_stored(sent: Event) -> Mapped {
    let sequence = sent.aggregate_sequence_number;
    let has_stream = !sent.aggregate_type.is_empty() && !sent.aggregate_identifier.is_empty();
    let time = Timestamp::from_millisecond(sent.timestamp).ok().filter(|_| sent.timestamp >= TIME_MIN_MS);
    let (lacks_payload, payload) = (sent.payload.is_none(), sent.payload.unwrap_or_default());
    let unless_empty = |value: &str| (!value.is_empty()).then(|| Value::from(text::name(value)));
    let extensions = [
        (REVISION, unless_empty(&payload.revision)),
        (AGGREGATE_TYPE, unless_empty(&sent.aggregate_type)),
        (AGGREGATE, if has_stream { None } else { unless_empty(&sent.aggregate_identifier) }),
        (SEQUENCE, (!has_stream && sequence != 0).then(|| sequence.to_string().into())),
        (TIMESTAMP, time.is_none().then(|| sent.timestamp.to_string().into())),
        (SNAPSHOT, sent.snapshot.then_some(Value::Bool(true))),
        (NO_PAYLOAD, lacks_payload.then_some(Value::Bool(true))),
    ];
    let extensions = extensions.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?.to_string())));
    let (data_kind, content_type) = match payload.data.first() {
        None => (DataKind::None, None),
        Some(b'{' | b'[') if cloudevent::is_json_line(&payload.data) => (DataKind::Json, None),
        Some(b'<') => (DataKind::Binary, Some("application/xml".to_owned())),
        Some(_) => (DataKind::Binary, None),
    };
    let id = text::name(&sent.message_identifier);
    let event = RawEvent {
        id: cloudevent::derived_id(SOURCE, &id),
        given_id: Some(id),
        source: SOURCE.into(),
        kind: text::name(&payload.r#type),
        stream: has_stream.then(|| text::name(&sent.aggregate_identifier)),
        time: time.map(|time| format!("{time:.3}")),
        content_type,
        extensions: extensions.chain(metadata::to_extensions(sent.meta_data)).collect(),
        data_kind,
        data: payload.data.to_vec(),
        ..RawEvent::default()
    };
    let mut mapped = Mapped { event, sequence };
    if sent.message_identifier.is_empty() {
        make_unique(&mut mapped.event);
    }
    mapped
}

/// Gives an event an id that no other has. Axon's clients still see its original identifier.
pub(crate) fn make_unique(event: &mut RawEvent) {
    let original = event.given_id.as_deref().and_then(|id| id.split(text::END).next()).unwrap_or_default();
    let id = format!("{original}{}{}", text::END, Uuid::new_v4().simple());
    (event.id, event.given_id) = (cloudevent::derived_id(SOURCE, &id), Some(id));
}

/// Returns an event as it was sent. Any other producer's event has this form, too.
pub(crate) fn from_stored(stored: Stored) -> Event {
    let (timestamp, event) = (timestamp(&stored), stored.event);
    let find = |name: &str| extension(&event.extensions, name);
    let string = |name: &str| string(&event.extensions, name);
    let sequence = stored.revision.map(|revision| revision.0.cast_signed());
    let other_type = if event.stream.is_some() { OTHER_AGGREGATE_TYPE } else { "" };
    let revision = string(REVISION).unwrap_or_default();
    let payload = SerializedObject { r#type: text::original(event.kind), revision, data: event.data.into() };
    Event {
        message_identifier: event.given_id.map_or_else(|| event.id.to_string(), text::original),
        aggregate_identifier: event.stream.map(text::original).or_else(|| string(AGGREGATE)).unwrap_or_default(),
        aggregate_sequence_number: sequence.or_else(|| string(SEQUENCE)?.parse().ok()).unwrap_or_default(),
        aggregate_type: string(AGGREGATE_TYPE).unwrap_or_else(|| other_type.into()),
        timestamp,
        payload: find(NO_PAYLOAD).is_none().then_some(payload),
        meta_data: metadata::from_extensions(find),
        snapshot: find(SNAPSHOT).is_some(),
    }
}

/// Returns the producer's time in milliseconds, or else the time at which the event was recorded.
pub(crate) fn timestamp(stored: &Stored) -> i64 {
    let time = stored.event.time.as_ref().and_then(|time| time.parse().ok()).map(Timestamp::as_millisecond);
    let time = time.or_else(|| string(&stored.event.extensions, TIMESTAMP)?.parse().ok());
    time.unwrap_or(stored.recorded.0.cast_signed())
}

/// Returns the value of an extension that is a string.
pub(super) fn string(extensions: &[(String, String)], name: &str) -> Option<String> {
    serde_json::from_str(extension(extensions, name)?).ok().map(text::original)
}

fn extension<'e>(extensions: &'e [(String, String)], name: &str) -> Option<&'e str> {
    extensions.iter().find(|(known, _)| known == name).map(|(_, json)| json.as_str())
}
