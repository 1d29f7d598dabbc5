//! Events as documents.

use evener::event::Stored;
use evener_core::{
    common::{ContextId, Position, Revision, Timestamp},
    events::{DataKind, Event, EventContent},
};
use mongodb::bson::{self, Binary, DateTime, Document, doc, spec::BinarySubtype};
use serde::Deserialize;
use uuid::Uuid;

/// What is read from a document that [`encode`] has made.
#[derive(Deserialize)]
pub(crate) struct EventDocument {
    #[serde(rename = "_id")]
    id: EventId,
    position: Position,
    revision: Option<Revision>,
    recorded: DateTime,
    given_id: Option<String>,
    source: String,
    r#type: String,
    stream: Option<String>,
    key: Option<String>,
    tags: Vec<String>,
    time: Option<String>,
    content_type: Option<String>,
    schema: Option<String>,
    extensions: Vec<(String, String)>,
    key_id: u32,
    data: Option<String>,
    bytes: Option<Binary>,
}

/// The `_id` of an event.
#[derive(Deserialize)]
pub(crate) struct EventId {
    id: bson::Uuid,
}

impl EventId {
    pub(crate) fn encode(context: ContextId, id: Uuid) -> Document {
        doc! { "context": long(context.0), "id": bson::Uuid::from_bytes(id.into_bytes()) }
    }

    pub(crate) fn uuid(&self) -> Uuid {
        Uuid::from_bytes(self.id.bytes())
    }
}

/// Returns the document of an event. JSON stays text, because BSON would change its numbers and repeated names.
pub(crate) fn encode(
    event: &Event,
    context: ContextId,
    position: Position,
    revision: Option<Revision>,
    recorded: DateTime,
) -> Document {
    let binary = || Binary { subtype: BinarySubtype::Generic, bytes: event.data.clone() };
    let fields = doc! {
        "_id": EventId::encode(context, event.id),
        "context": long(context.0),
        "position": long(position.0),
        "revision": revision.map(|revision| long(revision.0)),
        "recorded": recorded,
        "digest": long(event.digest()),
        "given_id": &event.given_id,
        "source": &event.source,
        "type": &event.kind,
        "stream": &event.stream,
        "key": &event.key,
        "tags": &event.tags,
        "time": &event.time,
        "content_type": &event.content_type,
        "schema": &event.schema,
        "extensions": event.extensions.iter().map(|(name, json)| vec![name, json]).collect::<Vec<_>>(),
        "key_id": long(event.key_id),
        "data": (event.data_kind == DataKind::Json).then(|| String::from_utf8_lossy(&event.data).into_owned()),
        "bytes": (event.data_kind == DataKind::Binary).then(binary),
    };
    fields.into_iter().filter(|(_, value)| value.as_null().is_none()).collect()
}

impl EventDocument {
    pub(crate) fn into_stored(self) -> Stored {
        let (data_kind, data) = match (self.data, self.bytes) {
            (Some(json), _) => (DataKind::Json, json.into_bytes()),
            (None, Some(binary)) => (DataKind::Binary, binary.bytes),
            (None, None) => (DataKind::None, Vec::new()),
        };
        let event = Event {
            id: self.id.uuid(),
            given_id: self.given_id,
            source: self.source,
            kind: self.r#type,
            stream: self.stream,
            key: self.key,
            tags: self.tags,
            time: self.time,
            content_type: self.content_type,
            schema: self.schema,
            extensions: self.extensions,
            key_id: self.key_id,
            data_kind,
            data,
        };
        Stored { position: self.position, revision: self.revision, recorded: timestamp(self.recorded), event }
    }
}

/// Converts to the integer of BSON. Positions, revisions and epochs are far below 2^63; digests use all bits.
pub(crate) fn long(number: impl Into<u64>) -> i64 {
    number.into().cast_signed()
}

pub(crate) fn timestamp(time: DateTime) -> Timestamp {
    Timestamp(time.timestamp_millis().cast_unsigned())
}
