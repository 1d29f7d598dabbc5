//! The service `umadb.v1.DCB`: UmaDB's protocol, for its clients.
//!
//! | there | here |
//! |---|---|
//! | `position`, from 1 | the position plus one, which is the marker after the event |
//! | `uuid` | the id, with the source `umadb` |
//! | `metadata` | the extension `metadata`, a JSON object |
//! | `tracking_info` | recorded in the same entry; and the extension `tracking` of its events, a JSON object |
//! | `data` | JSON if it is an object or an array, else bytes; returned as it was given |
//!
//! UmaDB stores events whose ids it has already, unless their condition fails: then it takes the append for a
//! repetition and returns the first answer. Ids are unique here, so such events are stored under the same id with a
//! suffix.
//!
//! Unlike there: an append without a condition that repeats an earlier one is stored once; a condition whose `after` is
//! beyond the head is refused; an append without events is answered with the head; and an append that is stored with
//! suffixes is not recognized when it is repeated.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use evener_core::{
    append::{self, Appended, Condition},
    criteria::{Criteria, Criterion},
    event::{DataKind, Event},
    id::{ContextId, Position},
    tracking::Tracking,
};
use futures::{StreamExt, future::ready, stream::BoxStream};
use prost::Message;
use tonic::{Code, Request, Response, Status};
use uuid::Uuid;

use super::{
    error::code,
    events::{head, messages},
    generated::umadb::{
        self, AppendRequest, AppendResponse, ErrorResponse, HeadRequest, HeadResponse, MetadataEntry, ReadRequest,
        ReadResponse, SequencedEvent, SubscribeRequest, SubscribeResponse, TrackingRequest, TrackingResponse,
        dcb_server::Dcb, error_response::ErrorType,
    },
};
use crate::{
    cloudevent::{self, derived_id, unique_tags},
    codes,
    engine::{Page, Read, Reply, Request as Asked},
    error::{ApiError, Class},
    event::Stored,
    http::{
        SharedApi,
        pages::{Pages, Wait, odd},
    },
};

/// The source of events that are appended here.
const SOURCE: &str = "umadb";
/// The extension that holds the metadata.
const METADATA: &str = "metadata";
/// The extension that holds the position of a source that was recorded with the event.
const TRACKING: &str = "tracking";
/// Separates an id from the suffix that makes it unique.
const SUFFIX: char = '#';

/// The service.
pub(super) struct Service(pub(super) SharedApi);

#[tonic::async_trait]
impl Dcb for Service {
    type ReadStream = BoxStream<'static, Result<ReadResponse, Status>>;
    type SubscribeStream = BoxStream<'static, Result<SubscribeResponse, Status>>;

    async fn read(&self, request: Request<ReadRequest>) -> Result<Response<Self::ReadStream>, Status> {
        self.pages(request.into_inner()).await.map(Response::new).map_err(|error| status(&error))
    }

    async fn subscribe(&self, request: Request<SubscribeRequest>) -> Result<Response<Self::SubscribeStream>, Status> {
        let SubscribeRequest { query, after, batch_size: _ } = request.into_inner();
        let read = Read { from: Position(after.unwrap_or(0)), criteria: criteria(query), ..Read::default() };
        let pages = Pages::of_tail(&self.0, read).map_err(|error| status(&error))?;
        let answers = messages(pages, Wait::ForEvents, |page, _| {
            Ok(SubscribeResponse { events: sequenced(page.unpack()?.events) })
        });
        // Clients may take an answer without events for the end.
        let answers = answers.filter(|answer| ready(answer.as_ref().map_or(true, |answer| !answer.events.is_empty())));
        Ok(Response::new(answers.boxed()))
    }

    async fn append(&self, request: Request<AppendRequest>) -> Result<Response<AppendResponse>, Status> {
        let appended = self.append_or_repeat(&request.into_inner()).await.map_err(|error| status(&error))?;
        Ok(Response::new(AppendResponse { position: appended.next.0 }))
    }

    async fn head(&self, _: Request<HeadRequest>) -> Result<Response<HeadResponse>, Status> {
        let head = head(&self.0, ContextId::DEFAULT).await.map_err(|error| status(&error))?;
        Ok(Response::new(HeadResponse { position: last(head) }))
    }

    async fn get_tracking_info(&self, request: Request<TrackingRequest>) -> Result<Response<TrackingResponse>, Status> {
        let asked = Asked::Tracked(ContextId::DEFAULT, request.into_inner().source);
        match self.0.answers.call(asked).await {
            Ok(Reply::Tracked(tracked)) => Ok(Response::new(TrackingResponse { position: tracked.position })),
            Ok(_) => Err(status(&odd())),
            Err(error) => Err(status(&error)),
        }
    }
}

impl Service {
    async fn pages(&self, request: ReadRequest) -> Result<BoxStream<'static, Result<ReadResponse, Status>>, ApiError> {
        let ReadRequest { query, start, backwards, limit, subscribe, batch_size: _ } = request;
        let backwards = backwards.unwrap_or(false);
        let read = Read {
            from: Position(if backwards { 0 } else { start.unwrap_or(0).saturating_sub(1) }),
            to: start.filter(|_| backwards).map(Position),
            limit: limit.map(u64::from),
            criteria: criteria(query),
            backwards,
            ..Read::default()
        };
        // The range of such a read may end before the head.
        let known = if read.to.is_some() { Some(head(&self.0, ContextId::DEFAULT).await?) } else { None };
        // The last event that was sent: the last page may have none.
        let reached = Arc::new(AtomicU64::new(0));
        let answer = move |page, _| {
            let page = Page::unpack(page)?;
            let head = if limit.is_some() {
                if let Some(end) = page.events.last().map(|stored| stored.position.next().0) {
                    reached.store(end, Relaxed);
                }
                last(reached.load(Relaxed))
            } else {
                last(known.unwrap_or(page.to.0))
            };
            Ok(ReadResponse { events: sequenced(page.events), head })
        };
        if subscribe.unwrap_or(false) && !backwards {
            return Ok(messages(Pages::of_tail(&self.0, read)?, Wait::ForEvents, answer));
        }
        Ok(messages(Pages::of_read(&self.0, read)?, Wait::Not, answer))
    }

    /// Appends events. If they are stored already, and a condition holds nevertheless, they are stored once more.
    async fn append_or_repeat(&self, request: &AppendRequest) -> Result<Appended, ApiError> {
        let first = match self.append_as(request, false).await {
            Ok(appended) if !appended.repeated || request.condition.is_none() => return Ok(appended),
            Ok(appended) => Some(appended),
            Err(error) if error.is(&codes::PARTLY_STORED) || error.is(&codes::OTHER_CONTENT) => None,
            Err(error) => return Err(error),
        };
        match (self.append_as(request, true).await, first) {
            (Err(error), Some(first)) if error.is(&codes::CONDITION) || error.is(&codes::TRACKED) => Ok(first),
            (answer, _) => answer,
        }
    }

    async fn append_as(&self, request: &AppendRequest, again: bool) -> Result<Appended, ApiError> {
        let uuids: BTreeSet<_> = request.events.iter().map(|event| &event.uuid).collect();
        let again = again || uuids.len() < request.events.len();
        let events = request.events.iter().enumerate().map(|(n, event)| {
            let wrong = |error| ApiError::new(&codes::BAD_EVENT, format!("event {n} of the append: {error}"));
            self::event(event, request.tracking_info.as_ref(), again).map_err(wrong)
        });
        let events = events.collect::<Result<Vec<_>, _>>()?;
        let condition = request.condition.clone().map(|condition| Condition {
            criteria: criteria(condition.fail_if_events_match),
            marker: Position(condition.after.unwrap_or(0)),
        });
        let tracking = request.tracking_info.clone();
        let append = append::Request {
            request: cloudevent::request_id(&events),
            conditions: condition.into_iter().collect(),
            tracking: tracking.map(|tracking| Tracking { source: tracking.source, position: tracking.position }),
            events,
            ..append::Request::default()
        };
        self.0.answers.append(&append).await
    }
}

/// Returns the position of the last event before this head; none if there is no event.
fn last(head: u64) -> Option<u64> {
    Some(head).filter(|head| *head > 0)
}

fn criteria(query: Option<umadb::Query>) -> Criteria {
    let items = query.unwrap_or_default().items;
    Criteria(items.into_iter().map(|item| Criterion { types: item.types, tags: item.tags }).collect())
}

/// Returns an event as it is stored; `again` if its id may belong to a stored event.
fn event(
    event: &umadb::Event,
    tracking: Option<&umadb::TrackingInfo>,
    again: bool,
) -> Result<Event, cloudevent::Error> {
    let uuid = match event.uuid.as_str() {
        "" => Uuid::nil(),
        uuid => Uuid::try_parse(uuid)
            .map_err(|_| cloudevent::Error::wrong("uuid", format!("is {uuid:?}, which is not a UUID")))?,
    };
    let mut id = event.uuid.clone();
    // Senders that give no ids send the nil UUID.
    if again || uuid.is_nil() {
        id = format!("{id}{SUFFIX}{}", Uuid::new_v4().simple());
    }
    let tags = unique_tags(event.tags.iter().map(|tag| Ok(tag.into())))?;
    let metadata: serde_json::Map<_, _> =
        event.metadata.iter().map(|entry| (entry.key.clone(), entry.value.clone().into())).collect();
    if metadata.len() < event.metadata.len() {
        return Err(cloudevent::Error::wrong(METADATA, "has a duplicate key".to_owned()));
    }
    let metadata = (!metadata.is_empty()).then(|| (METADATA.to_owned(), serde_json::Value::from(metadata).to_string()));
    let tracking = tracking.map(|tracking| {
        let json = serde_json::json!({"source": tracking.source, "position": tracking.position});
        (TRACKING.to_owned(), json.to_string())
    });
    let data_kind = match event.data.first() {
        None => DataKind::None,
        Some(b'{' | b'[') if cloudevent::is_json_line(&event.data) => DataKind::Json,
        Some(_) => DataKind::Binary,
    };
    let event = Event {
        id: derived_id(SOURCE, &id),
        given_id: Some(id),
        source: SOURCE.into(),
        kind: event.event_type.clone(),
        tags,
        extensions: metadata.into_iter().chain(tracking).collect(),
        data_kind,
        data: event.data.clone(),
        ..Event::default()
    };
    cloudevent::check(&event)?;
    Ok(event)
}

fn sequenced(events: Vec<Stored>) -> Vec<SequencedEvent> {
    let one = |stored: Stored| {
        let Event { id, given_id, source, kind, tags, extensions, data, .. } = stored.event;
        let event = umadb::Event {
            uuid: uuid(&source, given_id, id),
            metadata: metadata(&extensions),
            event_type: kind,
            tags,
            data,
        };
        SequencedEvent { position: stored.position.next().0, event: Some(event), tracking_info: tracking(&extensions) }
    };
    events.into_iter().map(one).collect()
}

/// Returns the id as it was given, or a UUID that follows from it if it is none.
fn uuid(source: &str, given: Option<String>, id: Uuid) -> String {
    let Some(given) = given else { return id.to_string() };
    match given.split_once(SUFFIX) {
        Some((uuid, _)) if source == SOURCE => uuid.to_owned(),
        _ if Uuid::try_parse(&given).is_ok() => given,
        _ => id.to_string(),
    }
}

/// Returns the JSON object in an extension; an empty one if there is none.
fn object(extensions: &[(String, String)], name: &str) -> serde_json::Map<String, serde_json::Value> {
    let json = extensions.iter().find(|(known, _)| known == name).map(|(_, json)| json);
    json.and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
}

fn tracking(extensions: &[(String, String)]) -> Option<umadb::TrackingInfo> {
    let object = object(extensions, TRACKING);
    let source = object.get("source")?.as_str()?.to_owned();
    Some(umadb::TrackingInfo { source, position: object.get("position")?.as_u64()? })
}

fn metadata(extensions: &[(String, String)]) -> Vec<MetadataEntry> {
    let entries = object(extensions, METADATA);
    let entry = |(key, value)| match value {
        serde_json::Value::String(value) => MetadataEntry { key, value },
        other => MetadataEntry { key, value: other.to_string() },
    };
    entries.into_iter().map(entry).collect()
}

/// Returns the status of an error as these clients read it.
fn status(error: &ApiError) -> Status {
    let (code, kind) = match (error.class, code(error)) {
        (Class::Conflict, _) => (Code::FailedPrecondition, ErrorType::Integrity),
        (_, Code::DataLoss) => (Code::DataLoss, ErrorType::Corruption),
        (Class::Invalid, _) => (Code::InvalidArgument, ErrorType::InvalidArgument),
        (Class::Unauthorized, code) => (code, ErrorType::Authentication),
        (Class::Overloaded | Class::Unknown, code) => (code, ErrorType::Io),
        (Class::Refused, _) => (Code::Internal, ErrorType::Internal),
    };
    let message = format!("{error}: {}", error.hint);
    let details = ErrorResponse { message: message.clone(), error_type: kind.into() };
    Status::with_details(code, message, details.encode_to_vec().into())
}

#[cfg(test)]
mod tests;
