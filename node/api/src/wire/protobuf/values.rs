//! The messages of `evener.v1` as requests to the engine, and its answers as messages.

use std::{borrow::Cow, mem};

use evener_core::{
    common::{ContextId, Position, Revision, Timestamp},
    events::{
        Criteria, Criterion, DataKind, Event, EventContent,
        append::{self, Appended, Expect, Expected},
        context,
        tracking::Tracking,
    },
};
use prost::Message;
use serde_json::value::RawValue;

use super::{
    borrowed,
    generated::evener::{self, event::Data, expectation},
};
use crate::{
    api::{BorrowedEvent, Consistency, Page, Read, SaveSnapshot},
    cloudevent::{self, derived_id, extension, given, unique_tags},
    codes::{self, Code},
    error::ApiError,
    event::{PackedEvents, Stored},
    model::{reset::time, snapshot::Snapshot},
};

/// The most events for which memory is taken before they are known to be valid.
const RESERVED_EVENTS_MAX: usize = 1_024;

/// Returns the context of this name; an empty name stands for the default context.
pub fn context(name: &str) -> ContextId {
    if name.is_empty() { ContextId::DEFAULT } else { context::of(name) }
}

/// Parses the read version of a decision.
pub fn read_version(text: Option<&str>) -> Result<Option<evener_core::events::ReadVersion>, ApiError> {
    text.map(str::parse).transpose().map_err(|why| ApiError::new(&codes::BAD_BODY, why))
}

/// Returns the append that is requested.
pub fn append(request: &evener::AppendRequest) -> Result<append::Request, ApiError> {
    let events = request.events.iter().enumerate().map(|(n, event)| {
        encoded_event(event).map_err(|(code, why)| ApiError::new(code, format!("event {n} of the append: {why}")))
    });
    with_events(request, events.collect::<Result<_, _>>()?)
}

/// Returns the append that is requested without copying its events; `None` if that takes [`append()`].
pub fn borrowed_append(request: &evener::AppendRequest) -> Option<append::Request<BorrowedEvent<'_>>> {
    let mut events = Vec::with_capacity(request.events.len().min(RESERVED_EVENTS_MAX));
    for event in &request.events {
        events.push(borrowed::event(event)?);
    }
    with_events(request, events).ok()
}

/// Decodes and checks the message `Event`.
pub(crate) fn encoded_event(message: &[u8]) -> Result<Event, (&'static Code, String)> {
    let message = evener::Event::decode(message).map_err(|error| (&codes::BAD_BODY, error.to_string()))?;
    event(message).map_err(|error| (&codes::BAD_EVENT, error.to_string()))
}

fn with_events<E: EventContent>(
    request: &evener::AppendRequest,
    events: Vec<E>,
) -> Result<append::Request<E>, ApiError> {
    let evener::AppendRequest { events: _, conditions, expectations, context: name, tracking, basis: _ } = request;
    Ok(append::Request {
        context: context(name),
        request: cloudevent::request_id(&events),
        conditions: conditions.iter().map(condition).collect(),
        expect: expectations.iter().map(expect).collect::<Result<_, _>>()?,
        events,
        tracking: tracking.clone().map(|tracking| Tracking { source: tracking.source, position: tracking.position }),
    })
}

pub(super) fn condition(condition: &evener::Condition) -> append::Condition {
    append::Condition { criteria: criteria(condition.criteria.clone()), marker: Position(condition.marker) }
}

pub(super) fn expect(expectation: &evener::Expectation) -> Result<Expect, ApiError> {
    let at = match expectation.expected {
        None => Expected::Any,
        Some(expectation::Expected::Revision(revision)) => Expected::At(Revision(revision)),
        Some(expectation::Expected::NoStream(true)) => Expected::NoStream,
        Some(expectation::Expected::NoStream(false)) => {
            let message = "`no_stream` of an expectation is false: leave it out to accept any revision";
            return Err(ApiError::new(&codes::BAD_BODY, message));
        }
    };
    Ok(Expect { stream: expectation.stream.clone(), at })
}

fn criteria(items: Vec<evener::Criterion>) -> Criteria {
    Criteria(items.into_iter().map(|item| Criterion { types: item.types, tags: item.tags }).collect())
}

/// Returns an event that a worker emits. It needs no id and no source.
pub fn emitted(event: evener::Event) -> Result<Event, cloudevent::Error> {
    let source = Some(&event.source).filter(|source| !source.is_empty()).cloned();
    let source = given("source", source)?.unwrap_or_default();
    identified(event, String::new(), source)
}

/// Returns the event of a timer. Its id and its source may be empty.
pub(super) fn of_timer(mut event: evener::Event) -> Result<Event, cloudevent::Error> {
    let id = given("id", Some(mem::take(&mut event.id)).filter(|id| !id.is_empty()))?;
    emitted(event).map(|event| Event { given_id: Some(id.unwrap_or_default()), ..event })
}

fn event(mut event: evener::Event) -> Result<Event, cloudevent::Error> {
    let id = required("id", mem::take(&mut event.id))?;
    let source = required("source", mem::take(&mut event.source))?;
    identified(event, id, source)
}

/// Returns an event that a node sends. It is not checked, as it may have been stored under other rules.
pub(crate) fn stored(stored: evener::StoredEvent) -> Result<Stored, ApiError> {
    let position = Position(stored.position);
    let missing = || ApiError::new(&codes::NOT_EVENER, format!("the node sent no event for position {position}"));
    Ok(Stored {
        position,
        revision: stored.revision.map(Revision),
        recorded: Timestamp(stored.recorded_ms),
        event: stored.event.ok_or_else(missing)?.into(),
    })
}

/// Checks a text that must not be empty: proto3 does not distinguish an empty text from none.
fn required(name: &'static str, text: String) -> Result<String, cloudevent::Error> {
    if text.is_empty() {
        return Err(cloudevent::Error::Missing(name));
    }
    given(name, Some(text)).map(Option::unwrap_or_default)
}

fn identified(mut message: evener::Event, id: String, source: String) -> Result<Event, cloudevent::Error> {
    if message.erased {
        // The clients of 0.5.0 send a stub with empty JSON.
        message.data.take_if(|data| *data == Data::Json(Vec::new()));
        if message.data.is_some() || !message.extensions.is_empty() {
            return Err(cloudevent::Error::wrong("erased", "is set, but a stub has no data and no extensions"));
        }
    }
    let tags = unique_tags(mem::take(&mut message.tags).into_iter().map(|tag| Ok(Cow::Owned(tag))))?;
    let mut extensions = Vec::with_capacity(message.extensions.len());
    for (name, json) in mem::take(&mut message.extensions) {
        let value = RawValue::from_string(json).map_err(|error| cloudevent::Error::wrong(&name, not_json(&error)))?;
        extensions.extend(extension(&name, &value)?);
    }
    let event = Event::from(evener::Event { id, source, ..message });
    let event = Event {
        data: if event.data_kind == DataKind::Json { cloudevent::json_data(event.data)? } else { event.data },
        kind: required("type", event.kind)?,
        stream: given("subject", event.stream)?,
        key: given("key", event.key)?,
        tags,
        time: given("time", event.time)?,
        content_type: given("datacontenttype", event.content_type)?,
        schema: given("dataschema", event.schema)?,
        extensions,
        ..event
    };
    cloudevent::check(&event)?;
    Ok(event)
}

fn not_json(error: &serde_json::Error) -> String {
    format!("has a value that is not valid JSON ({error}): strings need double quotes")
}

/// Returns the snapshot to save that is requested.
pub fn save_snapshot(request: evener::SaveSnapshotRequest) -> Result<SaveSnapshot, ApiError> {
    use evener::save_snapshot_request::Data;
    let evener::SaveSnapshotRequest { stream, name, position, data, context: of, shape } = request;
    let (data_kind, data) = match data {
        None => (DataKind::None, Vec::new()),
        Some(Data::Json(json)) => {
            let json = cloudevent::json_data(json);
            (DataKind::Json, json.map_err(|why| ApiError::new(&codes::BAD_BODY, why.to_string()))?)
        }
        Some(Data::Binary(bytes)) => (DataKind::Binary, bytes),
    };
    Ok(SaveSnapshot { context: context(&of), stream, name, position: Position(position), data_kind, data, shape })
}

/// Returns the read that is requested.
pub fn read(request: evener::ReadRequest) -> Result<Read, ApiError> {
    let consistency = match evener::Consistency::try_from(request.consistency) {
        Ok(evener::Consistency::Linearizable) => Consistency::Linearizable,
        Ok(evener::Consistency::Local) => Consistency::Local,
        Err(_) => {
            let message = format!("the consistency {} is unknown", request.consistency);
            return Err(ApiError::new(&codes::BAD_BODY, message));
        }
    };
    Ok(Read {
        context: context(&request.context),
        from: Position(request.from),
        to: request.to.map(Position),
        since: request.since.as_deref().map(time).transpose()?,
        until: request.until.as_deref().map(time).transpose()?,
        limit: request.limit,
        criteria: criteria(request.criteria),
        stream: stream(request.stream)?,
        snapshot: given("snapshot", request.snapshot)
            .map_err(|why| ApiError::new(&codes::BAD_BODY, why.to_string()))?,
        backwards: request.backwards,
        consistency,
        continues: false,
    })
}

/// Returns the read that a tail is.
pub fn tail(request: evener::TailRequest) -> Result<Read, ApiError> {
    let evener::TailRequest { from, to, limit, criteria, stream, context, since, .. } = request;
    read(evener::ReadRequest { from, to, limit, criteria, stream, context, since, ..evener::ReadRequest::default() })
}

fn stream(name: Option<String>) -> Result<Option<String>, ApiError> {
    if name.as_deref() == Some("") {
        let message = "`stream` is empty: name the stream, or leave it out to read all of them";
        return Err(ApiError::new(&codes::BAD_BODY, message));
    }
    Ok(name)
}

/// Returns a page of a read as a message.
pub fn read_response(mut page: Page<PackedEvents>, last: bool, packed: bool) -> Result<evener::ReadResponse, ApiError> {
    let snapshot = page.snapshot.take().map(Into::into);
    let evener::TailResponse { events, next, marker, packed_events, history } = tail_response(page, packed)?;
    let marker = last.then_some(marker);
    Ok(evener::ReadResponse { events, next, marker, snapshot, packed_events, history, by_time: false, basis: None })
}

/// Returns a page of a tail as a message.
pub fn tail_response(page: Page<PackedEvents>, packed: bool) -> Result<evener::TailResponse, ApiError> {
    let empty = evener::TailResponse { next: page.next.0, marker: page.marker.0, ..Default::default() };
    if packed {
        return Ok(evener::TailResponse { packed_events: page.events.into_bytes(), ..empty });
    }
    Ok(evener::TailResponse { events: page.unpack()?.events.into_iter().map(Into::into).collect(), ..empty })
}

impl From<Appended> for evener::AppendResponse {
    fn from(appended: Appended) -> Self {
        Self { first: appended.first.0, next: appended.next.0, already_stored: appended.repeated }
    }
}

impl From<Snapshot> for evener::Snapshot {
    fn from(snapshot: Snapshot) -> Self {
        use evener::snapshot::Data;
        let Snapshot { name, position, revision, data_kind, data, shape } = snapshot;
        let data = match data_kind {
            DataKind::None => None,
            DataKind::Json => Some(Data::Json(data)),
            DataKind::Binary => Some(Data::Binary(data)),
        };
        Self { name, position: position.0, revision: revision.0, data, shape }
    }
}

impl From<evener::Snapshot> for Snapshot {
    fn from(snapshot: evener::Snapshot) -> Self {
        use evener::snapshot::Data;
        let evener::Snapshot { name, position, revision, data, shape } = snapshot;
        let (data_kind, data) = match data {
            None => (DataKind::None, Vec::new()),
            Some(Data::Json(json)) => (DataKind::Json, json),
            Some(Data::Binary(bytes)) => (DataKind::Binary, bytes),
        };
        Self { name, position: Position(position), revision: Revision(revision), data_kind, data, shape }
    }
}

impl From<Stored> for evener::StoredEvent {
    fn from(stored: Stored) -> Self {
        let Stored { position, revision, recorded, event } = stored;
        Self {
            position: position.0,
            revision: revision.map(|revision| revision.0),
            recorded_ms: recorded.0,
            event: Some(event.into()),
        }
    }
}

impl From<Event> for evener::Event {
    fn from(event: Event) -> Self {
        let erased = event.is_erased();
        let data = match event.data_kind {
            DataKind::None => None,
            DataKind::Json => Some(Data::Json(event.data)),
            DataKind::Binary => Some(Data::Binary(event.data)),
        };
        Self {
            id: event.given_id.unwrap_or_else(|| event.id.to_string()),
            source: event.source,
            r#type: event.kind,
            subject: event.stream,
            key: event.key,
            tags: event.tags,
            time: event.time,
            data_content_type: event.content_type,
            data_schema: event.schema,
            extensions: event.extensions.into_iter().collect(),
            data,
            erased,
        }
    }
}

impl From<evener::Event> for Event {
    fn from(event: evener::Event) -> Self {
        let (data_kind, data) = match event.data {
            None => (DataKind::None, Vec::new()),
            Some(Data::Json(json)) => (DataKind::Json, json),
            Some(Data::Binary(bytes)) => (DataKind::Binary, bytes),
        };
        Self {
            id: derived_id(&event.source, &event.id),
            given_id: Some(event.id),
            source: event.source,
            kind: event.r#type,
            stream: event.subject,
            key: event.key,
            tags: event.tags,
            time: event.time,
            content_type: event.data_content_type,
            schema: event.data_schema,
            extensions: event.extensions.into_iter().collect(),
            key_id: if event.erased { Self::ERASED_KEY } else { 0 },
            data_kind,
            data,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn both(json: &str, message: evener::Event) {
        let expected = cloudevent::from_json(json).map_err(|error| error.to_string());
        assert_eq!(event(message).map_err(|error| error.to_string()), expected, "{json}");
    }

    #[test]
    fn an_event_is_the_same_over_grpc_and_in_json() {
        let plain = |id: &str| evener::Event {
            id: id.into(),
            source: "/s".into(),
            r#type: "t".into(),
            ..evener::Event::default()
        };
        both(r#"{"id":"1","source":"/s","type":"t"}"#, plain("1"));
        let extensions = [("b", "\"\\u0041\""), ("a", "7"), ("gone", "null")];
        let full = evener::Event {
            subject: Some("s-1".into()),
            key: Some("k".into()),
            tags: vec!["x".into(), "y=1,2".into(), "x".into()],
            time: Some("2026-01-01T00:00:00Z".into()),
            data_content_type: Some("application/json".into()),
            data_schema: Some("urn:s".into()),
            extensions: extensions.map(|(name, json)| (name.into(), json.into())).into(),
            data: Some(Data::Json(b" {\"n\":\n1} ".to_vec())),
            ..plain("1")
        };
        let json = r#"{"id":"1","source":"/s","type":"t","subject":"s-1","key":"k","tags":"x,y=1%2C2,x",
            "time":"2026-01-01T00:00:00Z","datacontenttype":"application/json","dataschema":"urn:s",
            "b":"A","a":7,"gone":null,"data":{"n":
1}}"#;
        both(json, full.clone());
        let stored = event(full).unwrap();
        assert_eq!(event(stored.clone().into()).unwrap(), stored, "what is read can be appended");
        let bytes = evener::Event { data: Some(Data::Binary(vec![0, 255])), ..plain("1") };
        both(r#"{"id":"1","source":"/s","type":"t","data_base64":"AP8="}"#, bytes);
    }

    #[test]
    fn an_event_is_refused_for_the_same_reason_over_grpc_and_in_json() {
        let plain =
            evener::Event { id: "1".into(), source: "/s".into(), r#type: "t".into(), ..evener::Event::default() };
        both(r#"{"source":"/s","type":"t"}"#, evener::Event { id: String::new(), ..plain.clone() });
        both(r#"{"id":"1","source":"/s"}"#, evener::Event { r#type: String::new(), ..plain.clone() });
        let empty = evener::Event { subject: Some(String::new()), ..plain.clone() };
        both(r#"{"id":"1","source":"/s","type":"t","subject":""}"#, empty);
        let time = evener::Event { time: Some("noon".into()), ..plain.clone() };
        both(r#"{"id":"1","source":"/s","type":"t","time":"noon"}"#, time);
        let controls = evener::Event { r#type: "a\u{1}".into(), ..plain.clone() };
        both(r#"{"id":"1","source":"/s","type":"a\u0001"}"#, controls);
        let check = |change: evener::Event, part: &str| {
            let error = event(change).unwrap_err().to_string();
            assert!(error.contains(part), "{error}");
        };
        let extension = |name: &str, json: &str| evener::Event {
            extensions: [(name.to_owned(), json.to_owned())].into(),
            ..plain.clone()
        };
        check(extension("time", "1"), "`time` is reserved");
        check(extension("a", "text"), "`a` has a value that is not valid JSON");
        check(extension("A", "1"), "lower-case");
        check(evener::Event { data: Some(Data::Json(b"{".to_vec())), ..plain.clone() }, "`data` is not valid JSON");
        check(evener::Event { tags: vec![String::new()], ..plain.clone() }, "empty tag");
    }
}
