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
//! UmaDB stores events whose ids it has already. Ids are unique here, so such events get a suffix. If a condition
//! fails, and the first events that break it have the ids of the append, the append is a repetition and is answered
//! with their position. An append with neither a condition nor tracking is stored once, unlike in UmaDB. The manual
//! lists all differences.

use std::collections::BTreeSet;

use evener_api::internal::{ReadEvents, Service as _};
use evener_core::{
    common::{ContextId, Position},
    events::{
        Criteria, Criterion, DataKind, Event,
        append::{self, Appended, Condition},
        tracking::Tracking,
    },
};
use futures::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use prost::Message;
use tonic::{Code, Request, Response, Status};
use uuid::Uuid;

use super::{
    caller,
    events::{head, messages},
};
use crate::{
    api::{Page, Read, Role, ask},
    cloudevent::{self, derived_id, unique_tags},
    codes,
    error::{ApiError, Class},
    event::Stored,
    server::{
        Caller,
        gate::AppendOptions,
        pages::{Pages, Wait, decoded_page},
    },
    wire::protobuf::{
        error::code,
        generated::umadb::{
            self, AppendRequest, AppendResponse, ErrorResponse, HeadRequest, HeadResponse, MetadataEntry, ReadRequest,
            ReadResponse, SequencedEvent, SubscribeRequest, SubscribeResponse, TrackingRequest, TrackingResponse,
            dcb_server::Dcb, error_response::ErrorType,
        },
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
pub(super) struct Service;

#[tonic::async_trait]
impl Dcb for Service {
    type ReadStream = BoxStream<'static, Result<ReadResponse, Status>>;
    type SubscribeStream = BoxStream<'static, Result<SubscribeResponse, Status>>;

    async fn read(&self, request: Request<ReadRequest>) -> Result<Response<Self::ReadStream>, Status> {
        Session(caller(&request)).pages(request.into_inner()).await.map(Response::new).map_err(|error| status(&error))
    }

    async fn subscribe(&self, request: Request<SubscribeRequest>) -> Result<Response<Self::SubscribeStream>, Status> {
        let caller = caller(&request);
        let SubscribeRequest { query, after, batch_size } = request.into_inner();
        let read = Read { from: Position(after.unwrap_or(0)), criteria: criteria(query), ..Read::default() };
        let pages = Pages::new(&caller, ReadEvents::tail(read)).map_err(|error| status(&error))?.resumed();
        let answers = answers(pages, Wait::ForEvents, None, batch_size);
        Ok(Response::new(answers.map_ok(|answer| SubscribeResponse { events: answer.events }).boxed()))
    }

    async fn append(&self, request: Request<AppendRequest>) -> Result<Response<AppendResponse>, Status> {
        let position =
            Session(caller(&request)).append_or_repeat(&request.into_inner()).await.map_err(|error| status(&error))?;
        Ok(Response::new(AppendResponse { position }))
    }

    async fn head(&self, request: Request<HeadRequest>) -> Result<Response<HeadResponse>, Status> {
        let caller = caller(&request);
        let head = head(&caller, ContextId::DEFAULT).await.map_err(|error| status(&error))?;
        Ok(Response::new(HeadResponse { position: last(head) }))
    }

    async fn get_tracking_info(&self, request: Request<TrackingRequest>) -> Result<Response<TrackingResponse>, Status> {
        let caller = caller(&request);
        let tracked = caller.get(ask::Tracked(ContextId::DEFAULT, request.into_inner().source)).await;
        Ok(Response::new(TrackingResponse { position: tracked.map_err(|error| status(&error))?.position }))
    }
}

/// The requests that one call makes on behalf of its caller.
struct Session(Caller);

impl Session {
    async fn pages(&self, request: ReadRequest) -> Result<BoxStream<'static, Result<ReadResponse, Status>>, ApiError> {
        let ReadRequest { query, start, backwards, limit, subscribe, batch_size } = request;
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
        let answers = if subscribe.unwrap_or(false) && !backwards {
            answers(Pages::new(&self.0, ReadEvents::tail(read))?, Wait::ForEvents, known, batch_size)
        } else {
            answers(Pages::new(&self.0, ReadEvents::read(read))?, Wait::Not, known, batch_size)
        };
        if limit.is_none() {
            return Ok(answers);
        }
        // A limited read has seen nothing beyond its last event.
        let limited =
            |answer: ReadResponse| ReadResponse { head: answer.events.last().map(|last| last.position), ..answer };
        Ok(answers.map_ok(limited).boxed())
    }

    /// Appends events, unless the append is a repetition. Returns the position of the last event; 0 if there is none.
    async fn append_or_repeat(&self, request: &AppendRequest) -> Result<u64, ApiError> {
        self.0.require(Role::Append)?;
        if request.events.is_empty() {
            return self.append_nothing(request).await.map(|()| 0);
        }
        match self.store(request).await {
            Ok(appended) => Ok(appended.next.0),
            Err(error) if error.is(&codes::CONDITION) => self.repeated_at(request).await?.ok_or(error),
            Err(error) => Err(error),
        }
    }

    /// Checks the condition of an append without events, and records its tracking.
    async fn append_nothing(&self, request: &AppendRequest) -> Result<(), ApiError> {
        if request.tracking_info.is_some() {
            let append = (converted(request, false)?, AppendOptions { may_be_empty: true, ..AppendOptions::default() });
            return self.0.append_all(vec![Ok(append)]).await?.into_iter().try_for_each(|answer| answer.map(drop));
        }
        let Some((position, _)) = self.conflicts(request, 1).await?.pop() else { return Ok(()) };
        Err(ApiError::new(&codes::CONDITION, format!("the event at position {position} matches the condition")))
    }

    /// Stores events if their condition and tracking allow it, even if their ids exist.
    async fn store(&self, request: &AppendRequest) -> Result<Appended, ApiError> {
        let is_guarded = request.condition.is_some() || request.tracking_info.is_some();
        let append = converted(request, false)?;
        let head = self.0.applied_head(append.context).unwrap_or_default();
        let (answer, is_unsure) = evener_cluster::resends::noting(self.0.append(&append)).await;
        match answer {
            Ok(appended) if !appended.repeated || !is_guarded => return Ok(appended),
            // After a change of leader, the cluster resends the append and may find its own first attempt. Events that
            // arrived during this call, while the condition held, must be neither refused nor stored again.
            Ok(appended) if is_unsure && head <= appended.first => {
                let conflicts = self.conflicts(request, 1).await;
                let conflicts = conflicts.map_err(|error| ApiError::new(&codes::OUTCOME_UNKNOWN, error.message))?;
                if conflicts.iter().all(|(position, _)| *position > appended.first.0) {
                    return Ok(appended);
                }
            }
            Err(error) if !error.is(&codes::PARTLY_STORED) && !error.is(&codes::OTHER_CONTENT) => return Err(error),
            _ => {}
        }
        self.0.append(&converted(request, true)?).await
    }

    /// Returns the position of an append's last event, if its events are the first ones that break its condition.
    async fn repeated_at(&self, request: &AppendRequest) -> Result<Option<u64>, ApiError> {
        let ids: Vec<_> = request.events.iter().map(|event| identity(&event.uuid)).collect();
        if ids.contains(&None) {
            return Ok(None);
        }
        let (mut positions, found): (Vec<_>, Vec<_>) = self.conflicts(request, ids.len()).await?.into_iter().unzip();
        Ok(positions.pop().filter(|_| found == ids))
    }

    /// Returns the positions (from 1) and ids of the first events that break the condition of an append.
    async fn conflicts(&self, request: &AppendRequest, limit: usize) -> Result<Vec<(u64, Option<Uuid>)>, ApiError> {
        let Some(Condition { criteria, marker }) = condition(request) else { return Ok(Vec::new()) };
        let mut read = Read { from: marker, criteria, ..Read::default() };
        let mut found = Vec::new();
        loop {
            read.limit = Some((limit - found.len()) as u64);
            let page = decoded_page(&self.0, read.clone()).await?;
            found.extend(page.events.into_iter().map(|Stored { position, event, .. }| {
                (position.next().0, identity(&uuid(&event.source, event.given_id, event.id)))
            }));
            if page.end || found.len() >= limit {
                return Ok(found);
            }
            (read.from, read.to) = (page.next, Some(page.to));
        }
    }
}

/// Returns the answers of a read, whose head is `known` or else the end of its pages.
fn answers(
    pages: Pages,
    wait: Wait,
    known: Option<u64>,
    batch_size: Option<u32>,
) -> BoxStream<'static, Result<ReadResponse, Status>> {
    let answer = move |page, _| {
        let page = Page::unpack(page)?;
        Ok(ReadResponse { head: last(known.unwrap_or(page.to.0)), events: sequenced(page.events) })
    };
    batches(messages(pages, wait, answer), batch_size)
}

/// Splits answers into batches. Clients take an empty batch for the end, so only a read that finds nothing has one.
fn batches(
    answers: BoxStream<'static, Result<ReadResponse, Status>>,
    size: Option<u32>,
) -> BoxStream<'static, Result<ReadResponse, Status>> {
    let size = size.unwrap_or(u32::MAX).max(1) as usize;
    let mut empty = Some(ReadResponse::default());
    let split = move |answer: Option<Result<ReadResponse, Status>>| match answer {
        Some(Ok(ReadResponse { events, head })) => {
            empty = (empty.is_some() && events.is_empty()).then(|| ReadResponse { events: Vec::new(), head });
            let (count, mut events) = (events.len().div_ceil(size), events.into_iter());
            (0..count).map(|_| Ok(ReadResponse { events: events.by_ref().take(size).collect(), head })).collect()
        }
        Some(Err(status)) => {
            empty = None;
            vec![Err(status)]
        }
        None => Vec::from_iter(empty.take().map(Ok)),
    };
    answers.map(Some).chain(stream::iter([None])).map(split).flat_map(stream::iter).boxed()
}

/// Returns an append as the log takes it; `again` if its ids may belong to stored events.
fn converted(request: &AppendRequest, again: bool) -> Result<append::Request, ApiError> {
    let uuids: BTreeSet<_> = request.events.iter().map(|event| &event.uuid).collect();
    let again = again || uuids.len() < request.events.len();
    let events = request.events.iter().enumerate().map(|(n, event)| {
        let wrong = |error| ApiError::new(&codes::BAD_EVENT, format!("event {n} of the append: {error}"));
        self::event(event, request.tracking_info.as_ref(), again).map_err(wrong)
    });
    let events = events.collect::<Result<Vec<_>, _>>()?;
    let tracking = request.tracking_info.clone();
    Ok(append::Request {
        request: cloudevent::request_id(&events),
        conditions: condition(request).into_iter().collect(),
        tracking: tracking.map(|tracking| Tracking { source: tracking.source, position: tracking.position }),
        events,
        ..append::Request::default()
    })
}

fn condition(request: &AppendRequest) -> Option<Condition> {
    let umadb::AppendCondition { fail_if_events_match, after } = request.condition.clone()?;
    Some(Condition { criteria: criteria(fail_if_events_match), marker: Position(after.unwrap_or(0)) })
}

/// Returns the UUID that identifies an event. Senders that give no ids send the nil UUID, so it identifies nothing.
fn identity(uuid: &str) -> Option<Uuid> {
    Uuid::try_parse(uuid).ok().filter(|uuid| !uuid.is_nil())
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
