//! The service `DcbEventStore`, whose appends have conditions on tags.

use std::sync::Arc;

use evener::engine::{Page, Read};
use futures::{StreamExt, TryStreamExt, stream};
use tonic::{Code, Request, Response, Status, Streaming};

use super::{
    log::{Log, position},
    time_index::TimeIndex,
    transaction::Transaction,
};
use crate::{
    error::coded,
    mapping::dcb::{criteria, from_stored, tag, to_stored},
    proto::event::dcb::{
        AppendEventsRequest, AppendEventsResponse, GetHeadRequest, GetHeadResponse, GetSequenceAtRequest,
        GetSequenceAtResponse, GetTagsRequest, GetTagsResponse, GetTailRequest, GetTailResponse, SourceEventsRequest,
        SourceEventsResponse, StreamEventsRequest, StreamEventsResponse, dcb_event_store_server::DcbEventStore,
        source_events_response::Result as Sourced,
    },
    service::{Answer, Items},
};

pub(super) struct Service {
    pub times: Arc<TimeIndex>,
}

#[tonic::async_trait]
impl DcbEventStore for Service {
    type SourceStream = Items<SourceEventsResponse>;
    type StreamStream = Items<StreamEventsResponse>;

    async fn append(&self, request: Request<Streaming<AppendEventsRequest>>) -> Answer<AppendEventsResponse> {
        let appended = Transaction::run(Log::of(&request), request.into_inner(), add).await?;
        Ok(Response::new(AppendEventsResponse {
            sequence_of_the_first_event: appended.first.0.cast_signed(),
            transaction_size: (appended.next.0 - appended.first.0).try_into().unwrap_or(i32::MAX),
            consistency_marker: appended.next.0.cast_signed(),
        }))
    }

    async fn source(&self, request: Request<SourceEventsRequest>) -> Answer<Self::SourceStream> {
        let (log, request) = (Log::of(&request), request.into_inner());
        let read =
            Read { from: position(request.from_sequence), criteria: criteria(request.criterion), ..Read::default() };
        let messages = |page: Page| {
            let marker = page.end.then_some(Sourced::ConsistencyMarker(page.to.0.cast_signed()));
            let results = page.events.into_iter().map(from_stored).map(Sourced::Event).chain(marker);
            stream::iter(results).map(|result| Ok(SourceEventsResponse { result: Some(result) }))
        };
        Ok(Response::new(log.pages(read).await?.map_ok(messages).try_flatten().boxed()))
    }

    async fn stream(&self, request: Request<StreamEventsRequest>) -> Answer<Self::StreamStream> {
        let (log, request) = (Log::of(&request), request.into_inner());
        let events = log.follow(position(request.from_sequence), criteria(request.criterion)).await?;
        let messages = events.map_ok(|stored| StreamEventsResponse { event: Some(from_stored(stored)) });
        Ok(Response::new(log.until_ended(messages.boxed())))
    }

    async fn get_head(&self, request: Request<GetHeadRequest>) -> Answer<GetHeadResponse> {
        Ok(Response::new(GetHeadResponse { sequence: Log::of(&request).head().await?.0.cast_signed() }))
    }

    async fn get_tail(&self, request: Request<GetTailRequest>) -> Answer<GetTailResponse> {
        Log::of(&request).head().await.map(|_| Response::new(GetTailResponse { sequence: 0 }))
    }

    async fn get_sequence_at(&self, request: Request<GetSequenceAtRequest>) -> Answer<GetSequenceAtResponse> {
        let log = Log::of(&request);
        let first = self.times.first_since(&log, request.get_ref().timestamp, log.head().await?).await?;
        Ok(Response::new(GetSequenceAtResponse { sequence: first.0.cast_signed() }))
    }

    async fn get_tags(&self, request: Request<GetTagsRequest>) -> Answer<GetTagsResponse> {
        let sequence = request.get_ref().sequence;
        let Some(stored) = Log::of(&request).at(position(sequence)).await?.filter(|_| sequence >= 0) else {
            return Err(coded(Code::NotFound, "AXONIQ-0001", format!("there is no event at position {sequence}")));
        };
        Ok(Response::new(GetTagsResponse { tag: stored.event.tags.iter().map(|stored| tag(stored)).collect() }))
    }
}

fn add(transaction: &mut Transaction, message: AppendEventsRequest) -> Result<(), Status> {
    if let Some(condition) = message.condition {
        transaction.unless(criteria(condition.criterion), condition.consistency_marker)?;
    }
    message.event.into_iter().try_for_each(|event| transaction.push(to_stored(event)))
}
