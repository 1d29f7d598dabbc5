//! The service `PersistentStreamService`.

use std::{cmp::Ordering, time::Duration};

use evener::{
    ResetAt, ResetOptions, ResetRequest, codes,
    engine::{Change, Processor, What},
    error::ApiError,
    integration::ask,
};
use futures::{StreamExt, stream};
use tokio::{sync::mpsc, time::timeout};
use tonic::{Request, Response, Status, Streaming};

use super::{
    consumer::{Assignments, Consumer},
    definition,
    policy::{self, Policy},
};
use crate::{
    bounds::shortened,
    proto::streams::{
        CreateResult, CreateStreamRequest, CreateStreamResponse, DeleteStreamRequest, InitializationProperties,
        ListStreamsRequest, Open, ResetStreamRequest, SegmentPosition, StreamRequest, StreamSignal, StreamStatus,
        UpdateStreamRequest, persistent_stream_service_server::PersistentStreamService,
        reset_stream_configuration::Type as ResetTo, stream_request::Request as FromClient,
    },
    service::{Answer, Items},
    session::Session,
};

/// How long a client may take to name its stream.
const OPEN_WAIT: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct Service {
    assignments: Assignments,
}

#[tonic::async_trait]
impl PersistentStreamService for Service {
    type OpenStreamStream = Items<StreamSignal>;
    type DeleteStreamStream = Items<()>;
    type UpdateStreamStream = Items<()>;
    type ListStreamsStream = Items<StreamStatus>;
    type ResetStreamStream = Items<()>;

    async fn create_stream(&self, request: Request<CreateStreamRequest>) -> Answer<CreateStreamResponse> {
        let (session, request) = (Session::of(&request).await?, request.into_inner());
        let properties = Some(request.initialization_properties.unwrap_or_default());
        let (_, result) = find(&session, &request.stream_id, properties).await.map_err(|it| session.status(it))?;
        Ok(Response::new(CreateStreamResponse { result: result.into() }))
    }

    async fn open_stream(&self, request: Request<Streaming<StreamRequest>>) -> Answer<Items<StreamSignal>> {
        let (session, mut inbound) = (Session::of(&request).await?, request.into_inner());
        let ((outbound, mut signals), assignments) = (mpsc::channel(1), self.assignments.clone());
        tokio::spawn(async move {
            let serving = async {
                let first = timeout(OPEN_WAIT, inbound.message()).await.unwrap_or(Ok(None))?;
                let Some(FromClient::Open(open)) = first.and_then(|first| first.request) else {
                    return Err(Status::invalid_argument("the first message must open a stream"));
                };
                let call = format!("OpenStream for the persistent stream {}", open.stream_id);
                let consumer = connect(&session, open, assignments).await.map_err(|error| {
                    if !error.may_repeat() {
                        session.record_refusal(&call, &error.message);
                    }
                    session.status(error)
                })?;
                session.refusals.clear(session.caller().connection(), &call);
                consumer.run(inbound, &outbound).await
            };
            if let Err(status) = serving.await {
                let _ = outbound.send(Err(status)).await;
            }
        });
        Ok(Response::new(stream::poll_fn(move |context| signals.poll_recv(context)).boxed()))
    }

    async fn delete_stream(&self, request: Request<DeleteStreamRequest>) -> Answer<Items<()>> {
        let session = Session::of(&request).await?;
        let name = existing(&session, &request.get_ref().stream_id).await?.name;
        done(&session, What::Delete(name).into()).await
    }

    /// A stream has no name beside its id, so only the number of segments changes.
    async fn update_stream(&self, request: Request<UpdateStreamRequest>) -> Answer<Items<()>> {
        let (session, request) = (Session::of(&request).await?, request.into_inner());
        let mut processor = existing(&session, &request.stream_id).await?;
        let wanted =
            usize::try_from(request.segments).ok().filter(|count| *count > 0).unwrap_or(processor.segments.len());
        for _ in 0..wanted.abs_diff(processor.segments.len()) {
            let what = match processor.segments.len().cmp(&wanted) {
                Ordering::Less => What::Split(processor.name, None),
                Ordering::Greater => What::Merge(processor.name, None),
                Ordering::Equal => break,
            };
            session.change(what.into()).await.map_err(|error| session.status(error))?;
            processor = existing(&session, &request.stream_id).await?;
        }
        Ok(Response::new(stream::empty().boxed()))
    }

    async fn list_streams(&self, request: Request<ListStreamsRequest>) -> Answer<Items<StreamStatus>> {
        let session = Session::of(&request).await?;
        let processors = session.caller().get(ask::Processors).await.map_err(|error| session.status(error))?;
        let status = |it: &Processor| {
            Some(Ok(StreamStatus { segments: self.segments(it), ..definition::status(&session, it)? }))
        };
        Ok(Response::new(stream::iter(Vec::from_iter(processors.iter().filter_map(status))).boxed()))
    }

    async fn reset_stream(&self, request: Request<ResetStreamRequest>) -> Answer<Items<()>> {
        let (session, request) = (Session::of(&request).await?, request.into_inner());
        let mut options = ResetOptions::default();
        let to = match request.options.and_then(|options| options.r#type) {
            Some(ResetTo::Head(())) => ResetAt::Head,
            Some(ResetTo::Tail(()) | ResetTo::Position(..=0)) => ResetAt::Beginning,
            Some(ResetTo::Position(position)) => ResetAt::Position(position.cast_unsigned()),
            Some(ResetTo::Datetime(millis)) => {
                options = options.producer_time();
                let time = jiff::Timestamp::from_millisecond(millis);
                ResetAt::Time(time.map_err(|error| Status::invalid_argument(error.to_string()))?.to_string())
            }
            None => return Err(Status::invalid_argument("a reset needs the head, the tail, a time or a position")),
        };
        let what = What::Reset(existing(&session, &request.stream_id).await?.name, ResetRequest::to(to));
        done(&session, Change { reset: options, ..what.into() }).await
    }
}

impl Service {
    fn segments(&self, processor: &Processor) -> Vec<SegmentPosition> {
        let assignments = self.assignments.lock();
        let own = Vec::from_iter(assignments.values().filter(|(name, ..)| *name == processor.name));
        let client = |id: u32| own.iter().find(|(.., segments)| segments.contains(&id)).map(|it| it.1.clone());
        let positions = processor.segments.iter().map(|it| SegmentPosition {
            segment: it.id.cast_signed(),
            position: it.token.cast_signed() - 1,
            client_id: client(it.id).unwrap_or_default(),
            error: it.reason.clone().filter(|_| it.state == evener::engine::SegmentState::Stalled).unwrap_or_default(),
        });
        positions.collect()
    }
}

async fn done(session: &Session, change: Change) -> Answer<Items<()>> {
    session.change(change).await.map_err(|error| session.status(error))?;
    Ok(Response::new(stream::empty().boxed()))
}

async fn existing(session: &Session, id: &str) -> Result<Processor, Status> {
    find(session, id, None).await.map(|(processor, _)| processor).map_err(|error| session.status(error))
}

/// Returns the processor of a stream. One that exists keeps its definition, and a new one gets these properties.
async fn find(
    session: &Session,
    id: &str,
    properties: Option<InitializationProperties>,
) -> Result<(Processor, CreateResult), ApiError> {
    let (name, mut result) = (definition::name(session, id), CreateResult::AlreadyExists);
    let mut found = session.caller().processor(&name).await;
    if found.as_ref().is_err_and(|error| error.is(&codes::UNKNOWN_PROCESSOR))
        && let Some(properties) = properties
    {
        match session.change(definition::request(session, id, properties)?.into()).await {
            Ok(done) if done.changed != Some(0) => result = CreateResult::Created,
            // Another instance was quicker.
            Err(error) if !error.is(&codes::EXISTS) => return Err(error),
            _ => {}
        }
        found = session.caller().processor(&name).await;
    }
    match found? {
        found if found.context() == session.context() => Ok((found, result)),
        _ => Err(ApiError::new(&codes::EXISTS, format!("processor {name} belongs to another context"))),
    }
}

async fn connect(session: &Session, open: Open, assignments: Assignments) -> Result<Consumer, ApiError> {
    let (found, _) = find(session, &open.stream_id, open.initialization_properties).await?;
    let (shown, client) = (definition::sequencing(&found), shortened(&open.client_id));
    let function = shown.strip_prefix("function:");
    let policy = function.map_or(Ok(Policy::PerAggregate), |_| Policy::parse(&policy::words(shown)));
    let policy = policy.map_err(|why| ApiError::new(&codes::INVALID_CHANGE, why))?;
    let worker = session.caller().work(&found, &client, function).await?;
    Ok(Consumer { session: session.clone(), processor: found.name, client, policy, worker, assignments })
}
