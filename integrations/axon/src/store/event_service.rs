//! The service `EventStore`, whose events belong to aggregates.

use std::sync::Arc;

use futures::{StreamExt, TryStreamExt};
use tonic::{Request, Response, Streaming};

use super::{aggregate::Aggregate, log::Log, permits, time_index::TimeIndex, transaction::Transaction};
use crate::{
    mapping::event::{from_stored, to_stored},
    proto::event::{
        Confirmation, Event, EventWithToken, GetAggregateEventsRequest, GetAggregateSnapshotsRequest, GetEventsRequest,
        GetFirstTokenRequest, GetLastTokenRequest, GetTokenAtRequest, ReadHighestSequenceNrRequest,
        ReadHighestSequenceNrResponse, TrackingToken, event_store_server::EventStore,
    },
    service::{Answer, Items},
};

pub(super) struct Service {
    pub times: Arc<TimeIndex>,
}

#[tonic::async_trait]
impl EventStore for Service {
    type ListAggregateEventsStream = Items<Event>;
    type ListAggregateSnapshotsStream = Items<Event>;
    type ListEventsStream = Items<EventWithToken>;

    async fn append_event(&self, request: Request<Streaming<Event>>) -> Answer<Confirmation> {
        let (log, events) = (Log::of(&request), request.into_inner());
        Transaction::run(log, events, |transaction, event| transaction.push(to_stored(event))).await?;
        Ok(Response::new(Confirmation { success: true }))
    }

    async fn append_snapshot(&self, request: Request<Event>) -> Answer<Confirmation> {
        let (log, snapshot) = (Log::of(&request), request.into_inner());
        Aggregate::new(log, &snapshot.aggregate_identifier).save(snapshot).await?;
        Ok(Response::new(Confirmation { success: true }))
    }

    async fn list_aggregate_events(&self, request: Request<GetAggregateEventsRequest>) -> Answer<Items<Event>> {
        let (log, request) = (Log::of(&request), request.into_inner());
        let last = if request.max_sequence > 0 { request.max_sequence } else { i64::MAX };
        let aggregate = Aggregate::new(log, &request.aggregate_id);
        aggregate.load(request.initial_sequence, last, request.allow_snapshots).await.map(Response::new)
    }

    async fn list_aggregate_snapshots(&self, request: Request<GetAggregateSnapshotsRequest>) -> Answer<Items<Event>> {
        let (log, request) = (Log::of(&request), request.into_inner());
        let count = usize::try_from(request.max_results).ok().filter(|count| *count > 0).unwrap_or(usize::MAX);
        // Here a `max_sequence` of 0 is a limit: a client that has rejected snapshot 1 asks for it.
        let aggregate = Aggregate::new(log, &request.aggregate_id);
        let snapshots = aggregate.snapshots(request.initial_sequence, request.max_sequence).await?;
        Ok(Response::new(snapshots.take(count).boxed()))
    }

    async fn list_events(&self, request: Request<Streaming<GetEventsRequest>>) -> Answer<Items<EventWithToken>> {
        let log = Log::of(&request);
        let events = permits::follow(log.clone(), request.into_inner()).map_ok(|stored| EventWithToken {
            token: stored.position.0.cast_signed(),
            event: Some(from_stored(stored)),
        });
        Ok(Response::new(log.until_ended(events.boxed())))
    }

    async fn read_highest_sequence_nr(
        &self,
        request: Request<ReadHighestSequenceNrRequest>,
    ) -> Answer<ReadHighestSequenceNrResponse> {
        let to_sequence_nr = Aggregate::new(Log::of(&request), &request.get_ref().aggregate_id).highest().await?;
        Ok(Response::new(ReadHighestSequenceNrResponse { to_sequence_nr }))
    }

    async fn get_first_token(&self, request: Request<GetFirstTokenRequest>) -> Answer<TrackingToken> {
        Log::of(&request).head().await.map(|_| Response::new(TrackingToken { token: 0 }))
    }

    async fn get_last_token(&self, request: Request<GetLastTokenRequest>) -> Answer<TrackingToken> {
        Ok(Response::new(TrackingToken { token: Log::of(&request).head().await?.0.cast_signed() - 1 }))
    }

    async fn get_token_at(&self, request: Request<GetTokenAtRequest>) -> Answer<TrackingToken> {
        let log = Log::of(&request);
        let head = log.head().await?;
        let first = self.times.first_since(&log, request.get_ref().instant, head).await?;
        Ok(Response::new(TrackingToken { token: if head.0 == 0 { -1 } else { first.0.cast_signed() } }))
    }
}
