//! The external format of events: CloudEvents 1.0 in JSON, one object per event.
//!
//! | CloudEvents attribute | field of the event |
//! |---|---|
//! | `id` | `given_id`, unchanged; the event's own `id`, a UUID, is [`derived_id`] of `source` and this |
//! | `source`, `type`, `time`, `dataschema`, `datacontenttype` | the same, unchanged; `time` must be RFC 3339 |
//! | `subject` | the stream |
//! | `key` (extension) | the key that orders the event, if this is not its stream |
//! | `tags` (extension) | the tags, joined by commas; see [`join_tags`] |
//! | any other | an extension, with its JSON value; sorted by name |
//! | `data`, `data_base64` | the payload: the JSON text byte for byte, or bytes |
//!
//! Events that are read also have their place in the log: `position`, `recorded`, `stream` and `revision`. When events
//! are appended, a complete place is ignored, so that exported events can be imported again; a producer's own
//! attribute with such a name is refused. `stream` is used if there is no `subject`, and rejected if it differs from
//! it. An attribute that is `null` counts as absent. Line ends between JSON tokens become spaces, so that an event is
//! always one line.
//!
//! The stub of an erased event ends in `"erased":true,"data_erased":true`. Producers may have an extension `erased`,
//! but none of the second name. So that one identifies a stub.

mod identified;
mod mistakes;
mod read;
mod rules;
mod strict;
mod strings;
mod tags;
#[cfg(test)]
mod tests;

use std::{borrow::Cow, convert::identity};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use evener_core::{
    common::{Position, Revision, Timestamp},
    events::{DataKind, Event, EventContent, GivenId, append},
};
use serde_json::value::RawValue;
use sha1::{Digest as _, Sha1};
use uuid::{Builder, Uuid};

use self::read::{Identity, read, text};
pub use self::{
    identified::Identified,
    read::{extension, given},
    rules::check_emitted,
    tags::unique_tags,
};
pub use self::{
    mistakes::{check_meant, is_misplaced, likely_mistake, meant},
    read::{NAMES, misspelt},
    rules::check,
    strict::to_strict_json,
    strings::is_forbidden,
    tags::{join_tags, split_tags},
};
use crate::{codes, error::ApiError, event::Stored};

/// The media type of one CloudEvent in JSON.
pub const MEDIA_TYPE: &str = "application/cloudevents+json";
/// The media type of a JSON array of CloudEvents.
pub const BATCH_MEDIA_TYPE: &str = "application/cloudevents-batch+json";

/// The namespace of derived ids: the UUIDv5 of `urn:evener:cloudevents` in the URL namespace.
pub const NAMESPACE: Uuid = Event::NAMESPACE;

/// Maximum number of attributes of an event in JSON: the extensions that `event_extensions_max` allows at most, and
/// those that CloudEvents and Evener define.
pub const ATTRIBUTES_MAX: usize = 1_024 + 16;
/// Maximum nesting of arrays and objects in an event's data and in each of its extensions. Common parsers reject more
/// than 128 levels, and the input line of a handler program adds two.
pub const DATA_DEPTH_MAX: usize = 100;

/// The attribute that marks a stub.
const ERASED: &str = "erased";

/// The attribute that a stub has in place of its payload.
const DATA_ERASED: &str = "data_erased";

/// Why a JSON text is not a valid event. Each variant names the invalid attribute.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// It is not JSON, or not an object.
    #[error("not a JSON object: {0}")]
    Json(#[from] serde_json::Error),
    /// A required attribute is missing.
    #[error("the attribute `{0}` is missing")]
    Missing(&'static str),
    /// An attribute occurs more than once.
    #[error("the attribute `{0}` is given twice")]
    Twice(String),
    /// An attribute has an invalid value.
    #[error("the attribute `{name}` {why}")]
    Wrong {
        /// Its name.
        name: String,
        /// What is wrong with it.
        why: String,
    },
}

impl Error {
    pub fn wrong(name: &str, why: impl Into<String>) -> Self {
        Self::Wrong { name: name.to_owned(), why: why.into() }
    }
}

/// Parses an event, ignoring the attributes that only the log assigns.
///
/// # Errors
/// Names the attribute that is missing or wrong.
pub fn from_json(json: &str) -> Result<Event, Error> {
    let (event, log_attributes) = read(json, Identity::Needed)?;
    log_attributes.check()?;
    check(&event)?;
    Ok(event)
}

/// Parses an event that a handler program emits. It needs neither `id`, which is replaced, nor `source`, which is empty
/// then. It is checked once it has both.
///
/// # Errors
/// Names the attribute that is missing or wrong.
pub fn emitted_from_json(json: &str) -> Result<Event, Error> {
    let event = emitted_verbatim(json)?;
    check_meant(&event).map(|()| event)
}

/// Does the same, but takes every unknown attribute for an extension.
pub(crate) fn emitted_verbatim(json: &str) -> Result<Event, Error> {
    let (event, log_attributes) = read(json, Identity::Optional)?;
    log_attributes.check().map(|()| event)
}

/// Parses an event with its place in the log, as returned by a read.
///
/// # Errors
/// Names the attribute that is missing or wrong; `position` and `recorded` are required.
pub fn stored_from_json(json: &str) -> Result<Stored, Error> {
    let (event, log_attributes) = read(json, Identity::Needed)?;
    let number = |name: &str, raw: &RawValue| -> Result<u64, Error> {
        read::number(raw).ok_or_else(|| Error::wrong(name, "must be a non-negative integer"))
    };
    let position = log_attributes.position.ok_or(Error::Missing("position")).and_then(|raw| number("position", raw))?;
    let revision = log_attributes.revision.map(|raw| number("revision", raw)).transpose()?;
    let recorded = text("recorded", log_attributes.recorded.ok_or(Error::Missing("recorded"))?)?;
    let recorded = recorded.as_deref().ok_or(Error::Missing("recorded"))?;
    let recorded: jiff::Timestamp = recorded.parse().map_err(|_| Error::wrong("recorded", "must be RFC 3339"))?;
    let recorded = Timestamp(u64::try_from(recorded.as_millisecond()).unwrap_or(0));
    Ok(Stored { position: Position(position), revision: revision.map(Revision), recorded, event })
}

/// Encodes an event as its producer sent it.
#[must_use]
pub fn to_json(event: &Event) -> String {
    let mut out = String::with_capacity(event.size() + 256);
    write(&mut out, event, None, identity);
    out
}

/// Encodes an event with its place in the log.
#[must_use]
pub fn stored_to_json(stored: &Stored) -> String {
    let mut out = String::with_capacity(stored.event.size() + 384);
    write(&mut out, &stored.event, Some(stored), identity);
    out
}

/// Returns the UUID of the event with this source and id, which are used byte for byte: the UUIDv5 of the source, a
/// zero byte, and the id. In CloudEvents, source and id together identify an event: the same id from two sources means
/// two events, as do two ids that differ in case.
#[must_use]
pub fn derived_id(source: &str, given: &str) -> Uuid {
    uuid_v5([source.as_bytes(), &[0], given.as_bytes()])
}

/// Returns the UUIDv5 of the concatenated parts in [`NAMESPACE`]. The `sha1` crate uses the CPU's SHA instructions,
/// which is three times as fast as the implementation in `uuid`.
pub fn uuid_v5(parts: impl IntoIterator<Item: AsRef<[u8]>>) -> Uuid {
    let mut sha1 = Sha1::new_with_prefix(NAMESPACE);
    parts.into_iter().for_each(|part| sha1.update(part));
    let hash: [u8; 20] = sha1.finalize().into();
    let [first @ .., _, _, _, _] = hash;
    Builder::from_sha1_bytes(first).into_uuid()
}

/// Normalizes an event to what it would be after encoding and parsing: if it has only a UUID, this becomes the id that
/// its producer gave it.
pub fn identify(event: &mut Event) {
    if event.given_id.is_none() {
        let id = Identified::new(event).id();
        (event.id, event.given_id) = (id, Some(GivenId::Uuid(event.id).into()));
    }
}

/// Returns the request id of an append that has none: the UUIDv5 of the ids of its events.
#[must_use]
pub fn request_id(events: &[impl EventContent]) -> Uuid {
    uuid_v5(events.iter().map(EventContent::id))
}

/// Returns the request as stores accept it: its events are checked, and each has the id that follows from its source
/// and the id of its producer.
///
/// # Errors
/// If an event cannot be stored, or there is none to which the conditions apply.
pub fn prepared(mut request: append::Request) -> Result<append::Request, ApiError> {
    check_append(&mut request)?;
    identify_append(&mut request);
    Ok(request)
}

/// Checks the events of an append, after it has removed their empty attributes.
///
/// # Errors
/// If an event cannot be stored, or there is none to which the conditions apply.
pub fn check_append(request: &mut append::Request) -> Result<(), ApiError> {
    check_has_events(request)?;
    for (nth, event) in request.events.iter_mut().enumerate() {
        without_empty(event);
        check(event)
            .map_err(|error| ApiError::new(&codes::BAD_EVENT, format!("event {nth} of the append: {error}")))?;
    }
    Ok(())
}

/// Refuses conditions without events: there is nothing that they could prevent.
pub fn check_has_events(request: &append::Request<impl EventContent>) -> Result<(), ApiError> {
    if request.events.is_empty() && !(request.conditions.is_empty() && request.expect.is_empty()) {
        let why = "the append has conditions or expected revisions, but no events";
        return Err(ApiError::new(&codes::INVALID_APPEND, why));
    }
    Ok(())
}

/// Gives an append and its events their ids.
pub fn identify_append(request: &mut append::Request) {
    request.events.iter_mut().for_each(identify);
    if request.request.is_nil() {
        request.request = request_id(&request.events);
    }
}

/// Removes an empty stream or key, which a program may have made of an empty field: other encodings have none.
pub fn without_empty(event: &mut Event) {
    event.stream.take_if(|stream| stream.is_empty());
    event.key.take_if(|key| key.is_empty());
}

/// Returns the JSON text of a payload as it is stored.
///
/// # Errors
/// If it is not valid JSON.
pub(crate) fn json_data(data: Vec<u8>) -> Result<Vec<u8>, Error> {
    let json = serde_json::from_slice::<&RawValue>(&data)
        .map_err(|error| Error::wrong("data", format!("is not valid JSON: {error}")))?;
    let line = one_line(json.get());
    Ok(if line.len() == data.len() && matches!(line, Cow::Borrowed(_)) { data } else { line.into_owned().into_bytes() })
}

/// Returns whether a payload can be stored as JSON and is returned byte for byte.
pub fn is_json_line(data: &[u8]) -> bool {
    is_unchanged_json(data) && rules::depth(data) <= DATA_DEPTH_MAX
}

/// Returns whether [`json_data`] accepts a payload and leaves it as it is.
pub(crate) fn is_unchanged_json(data: &[u8]) -> bool {
    serde_json::from_slice::<&RawValue>(data).is_ok_and(|json| json.get().len() == data.len() && !has_line_end(data))
}

fn has_line_end(json: &[u8]) -> bool {
    memchr::memchr2(b'\n', b'\r', json).is_some()
}

/// Replaces line ends by spaces. JSON has raw line ends only between tokens.
fn one_line(json: &str) -> Cow<'_, str> {
    if has_line_end(json.as_bytes()) { Cow::Owned(json.replace(['\n', '\r'], " ")) } else { Cow::Borrowed(json) }
}

fn quoted(text: &str) -> String {
    serde_json::to_string(text).expect("a string is JSON")
}

/// Writes an event. `number` makes the JSON of a position or a revision from its digits.
fn write(out: &mut String, event: &Event, place: Option<&Stored>, number: fn(String) -> String) {
    let mut attribute = |name: &str, json: &str| {
        out.push(if out.is_empty() { '{' } else { ',' });
        out.push('"');
        out.push_str(name);
        out.push_str("\":");
        out.push_str(json);
    };
    attribute("specversion", "\"1.0\"");
    let id = event.given_id.as_deref().map_or_else(|| Cow::Owned(event.id.to_string()), Cow::Borrowed);
    attribute("id", &quoted(&id));
    attribute("source", &quoted(&event.source));
    attribute("type", &quoted(&event.kind));
    let texts = [
        ("subject", &event.stream),
        ("time", &event.time),
        ("datacontenttype", &event.content_type),
        ("dataschema", &event.schema),
        ("key", &event.key),
    ];
    for (name, text) in texts {
        if let Some(text) = text {
            attribute(name, &quoted(text));
        }
    }
    if !event.tags.is_empty() {
        attribute("tags", &quoted(&join_tags(&event.tags)));
    }
    for (name, json) in &event.extensions {
        attribute(name, &one_line(json));
    }
    if let Some(stored) = place {
        attribute("position", &number(stored.position.to_string()));
        attribute("recorded", &quoted(&rfc3339(stored.recorded)));
        if let Some(stream) = &event.stream {
            attribute("stream", &quoted(stream));
        }
        if let Some(revision) = stored.revision {
            attribute("revision", &number(revision.to_string()));
        }
    }
    match event.data_kind {
        DataKind::None if event.is_erased() => {
            attribute(ERASED, "true");
            attribute(DATA_ERASED, "true");
        }
        DataKind::None => {}
        DataKind::Json => attribute("data", &one_line(&String::from_utf8_lossy(&event.data))),
        DataKind::Binary => attribute("data_base64", &quoted(&BASE64_STANDARD.encode(&event.data))),
    }
    out.push('}');
}

/// Formats a time of the log in RFC 3339.
#[must_use]
pub fn rfc3339(at: Timestamp) -> String {
    let millis = i64::try_from(at.0).unwrap_or(i64::MAX);
    let at = jiff::Timestamp::from_millisecond(millis).unwrap_or(jiff::Timestamp::MAX);
    format!("{at:.3}")
}
