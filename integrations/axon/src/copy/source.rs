//! Reads a context of Axon Server, as its own clients do.

use std::time::Duration;

use evener::{Position, codes, error::ApiError};
use futures::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use tokio::{sync::mpsc, time::timeout};
use tonic::{Code, Response, Status};

use crate::{
    channel::Channel,
    mapping::{
        dcb,
        event::{self, Mapped},
    },
    proto::event::{
        Event, GetAggregateSnapshotsRequest, GetEventsRequest, GetLastTokenRequest,
        dcb::{
            GetHeadRequest, GetTagsRequest, SequencedEvent, StreamEventsRequest, TaggedEvent,
            dcb_event_store_client::DcbEventStoreClient,
        },
        event_store_client::EventStoreClient,
    },
};

/// The permits that are granted at a time. Twice as many are granted at first.
const PERMITS: i64 = 1_000;
/// DCB reads have no tags, so each event takes a call. This many are in flight.
const TAG_CALLS: usize = 64;
/// Far more than an event may have here, so that the refusal comes from the destination and names the event.
const MESSAGE_BYTES_MAX: usize = 64 << 20;
const ANSWER_WAIT: Duration = Duration::from_secs(15);

/// Events in their stored form, with their tokens.
type Events<E> = BoxStream<'static, Result<(i64, Mapped), E>>;

pub(super) enum Source {
    Aggregates(EventStoreClient<Channel>),
    Dcb(DcbEventStoreClient<Channel>),
}

impl Source {
    pub(super) fn new(channel: Channel, is_dcb: bool) -> Self {
        if is_dcb {
            Self::Dcb(DcbEventStoreClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX))
        } else {
            Self::Aggregates(EventStoreClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX))
        }
    }

    pub(super) async fn head(&mut self) -> Result<Position, ApiError> {
        let head = match self {
            Self::Aggregates(client) => {
                answer(client.get_last_token(GetLastTokenRequest {})).await.map(|last| last.token.saturating_add(1))
            }
            Self::Dcb(client) => answer(client.get_head(GetHeadRequest {})).await.map(|head| head.sequence),
        };
        Ok(Position(head.map_err(failed)?.try_into().unwrap_or(0)))
    }

    /// Returns the events from a position on. The stream ends only with an error.
    pub(super) async fn follow(self, from: Position) -> Result<Events<ApiError>, ApiError> {
        let events = match self {
            Self::Aggregates(client) => of_aggregates(client, from.0.cast_signed()).await,
            Self::Dcb(client) => with_tags(client, from.0.cast_signed()).await,
        };
        let end = stream::iter([Err(Status::unavailable("it has closed the stream"))]);
        Ok(events.map_err(failed)?.chain(end).map_err(failed).boxed())
    }
}

/// Returns the latest snapshot of an aggregate.
pub(super) async fn snapshot(channel: &Channel, aggregate_id: String) -> Result<Option<Event>, ApiError> {
    let mut client = EventStoreClient::new(channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX);
    let request =
        GetAggregateSnapshotsRequest { aggregate_id, max_sequence: i64::MAX, max_results: 1, ..Default::default() };
    let first = async {
        let mut all = client.list_aggregate_snapshots(request).await?.into_inner();
        let first = all.message().await?;
        // A call that is dropped before its end is reset, and servers limit resets.
        while all.message().await?.is_some() {}
        Ok(Response::new(first))
    };
    answer(first).await.map_err(failed)
}

async fn of_aggregates(mut client: EventStoreClient<Channel>, from: i64) -> Result<Events<Status>, Status> {
    let first = GetEventsRequest {
        tracking_token: from,
        number_of_permits: 2 * PERMITS,
        client_id: "evener-copy".into(),
        component_name: "evener".into(),
        force_read_from_leader: true,
        ..GetEventsRequest::default()
    };
    let (grant, mut granted) = mpsc::unbounded_channel();
    let requests = stream::iter([first]).chain(stream::poll_fn(move |cx| granted.poll_recv(cx)));
    let events = client.list_events(requests).await?.into_inner().map_ok(move |message| {
        if message.token % PERMITS == 0 {
            let _ = grant.send(GetEventsRequest { number_of_permits: PERMITS, ..GetEventsRequest::default() });
        }
        (message.token, event::to_stored(message.event.unwrap_or_default()))
    });
    Ok(events.boxed())
}

async fn with_tags(mut client: DcbEventStoreClient<Channel>, from: i64) -> Result<Events<Status>, Status> {
    let events = client.stream(StreamEventsRequest { from_sequence: from, criterion: Vec::new() }).await?;
    let tagged = events.into_inner().map_ok(move |message| {
        let (mut client, SequencedEvent { sequence, event }) = (client.clone(), message.event.unwrap_or_default());
        async move {
            let tag = answer(client.get_tags(GetTagsRequest { sequence })).await?.tag;
            Ok((sequence, dcb::to_stored(TaggedEvent { event, tag })))
        }
    });
    Ok(tagged.try_buffered(TAG_CALLS).boxed())
}

async fn answer<T>(call: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, Status> {
    let late = |_| Status::unavailable(format!("no answer within {ANSWER_WAIT:?}"));
    timeout(ANSWER_WAIT, call).await.map_err(late)?.map(Response::into_inner)
}

fn failed(status: Status) -> ApiError {
    let (code, hint) = match status.code() {
        Code::PermissionDenied | Code::Unauthenticated => {
            (&codes::UNAUTHORIZED, "give its access token with --source-token-file, and use axons:// for TLS")
        }
        // Axon Server reports an election as NOT_FOUND.
        Code::NotFound | Code::Unimplemented | Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange
            if !status.message().contains("AXONIQ-2100") =>
        {
            (&codes::USAGE, "check the port and the context in its URL, and give --dcb only for a DCB context")
        }
        _ => (&codes::NOT_READY, "check its address, --dcb, and for TLS axons:// and --source-ca; then run this again"),
    };
    let message = format!("failed to read the source: {} ({:?})", status.message(), status.code());
    ApiError::new(code, message).hint(hint)
}
