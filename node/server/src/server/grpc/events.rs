//! The service `evener.v1.Events`: the log.

use std::{sync::Arc, task::Poll};

use evener_api::{
    History,
    internal::{ReadEvents, mismatch},
};
use evener_core::events::append::{self, Appended};
use futures::{FutureExt, Stream, StreamExt, stream, stream::BoxStream};
use prost::Message;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::{Request, Response, Status, Streaming};

use super::{caller, messages::Received, read_pages};
use crate::{
    api::{Page, Read, Role, ask},
    codes,
    error::ApiError,
    event::PackedEvents,
    server::{
        Caller,
        body::StreamKind,
        gate::AppendOptions,
        pages::{Pages, Wait, Written},
        traces,
    },
    trace,
    wire::protobuf::{
        error::status,
        generated::evener::{
            self, AppendRequest, AppendResponse, AppendStreamResponse, AppendWithTimersRequest, EraseRequest,
            EraseResponse, HeadRequest, HeadResponse, ListRequest, ListStreamsResponse, ListTypesResponse,
            ListedStream, ListedType, ReadRequest, ReadResponse, SaveSnapshotRequest, SaveSnapshotResponse,
            TailRequest, TailResponse, TrackedRequest, TrackedResponse, append_stream_response::Answer,
            events_server::Events,
        },
        values,
    },
};

/// The most appends of a stream that enter the log together, because they have arrived together.
const GROUP_APPENDS_MAX: usize = 256;
/// A group also ends after this many received bytes: it is decoded before it waits for room.
const GROUP_KIB_MAX: usize = 256;
/// Such groups of one stream that are in progress at a time. More are read when the first of them is answered.
const GROUPS_IN_PROGRESS_MAX: usize = 256;
/// The bytes of these, as the budget counts them: so no stream fills the queue of the log alone.
const IN_PROGRESS_KIB_MAX: usize = 8 << 10;
/// The least that an append counts for, so that at most 1,024 are in progress.
const APPEND_KIB_MIN: usize = 8;

/// The service.
pub(super) struct Service;

#[tonic::async_trait]
impl Events for Service {
    type AppendStreamStream = BoxStream<'static, Result<AppendStreamResponse, Status>>;
    type ReadStream = BoxStream<'static, Result<ReadResponse, Status>>;
    type ReadPagesStream = Self::ReadStream;
    type TailStream = BoxStream<'static, Result<TailResponse, Status>>;

    async fn append(&self, request: Request<AppendRequest>) -> Result<Response<AppendResponse>, Status> {
        let caller = caller(&request);
        let answer = if trace::is_on() {
            let append = owned(request.get_ref()).map_err(|error| status(&error))?;
            traces::append(&caller, request.metadata().as_ref(), append).await
        } else {
            append_all(&caller, vec![request.into_inner()]).await.pop().unwrap_or_else(|| Err(mismatch()))
        };
        answer.map(|appended| Response::new(appended.into())).map_err(|error| status(&error))
    }

    async fn append_with_timers(
        &self,
        request: Request<AppendWithTimersRequest>,
    ) -> Result<Response<AppendResponse>, Status> {
        let caller = caller(&request);
        let changed = async { caller.get(crate::wire::protobuf::timers::timed_append(request.into_inner())?).await };
        changed.await.map(|it| Response::new(Appended::from(it).into())).map_err(|error| status(&error))
    }

    async fn append_stream(
        &self,
        request: Request<Streaming<AppendRequest>>,
    ) -> Result<Response<Self::AppendStreamStream>, Status> {
        let caller = caller(&request);
        let place = caller
            .require(Role::Append)
            .and_then(|()| caller.stream(StreamKind::Appends))
            .map_err(|error| status(&error))?;
        let received = request.extensions().get::<Received>().cloned().unwrap_or_default();
        let (caller, room) = (caller.clone(), Arc::new(Semaphore::new(IN_PROGRESS_KIB_MAX)));
        // A client keeps its stream open, and the node would wait for it.
        let stop = caller.stop().clone();
        let counted = received.clone();
        let groups = groups(request.into_inner(), move || counted.kib()).take_until(stop.clone().cancelled_owned());
        let admitted = groups.then(move |group| {
            let (room, share) = (room.clone(), received.take());
            async move {
                let kib = share.as_ref().map_or(0, OwnedSemaphorePermit::num_permits);
                let wanted = kib.clamp(group.len() * APPEND_KIB_MIN, IN_PROGRESS_KIB_MAX);
                let held = room.acquire_many_owned(wanted as u32).await.expect("the semaphore is never closed");
                (group, (share, held))
            }
        });
        let answers = admitted.map(move |(group, held)| append_group(caller.clone(), group).inspect(|_| drop(held)));
        let stopped = async move {
            stop.is_cancelled().then(|| Err(status(&ApiError::new(&codes::STOPPING, "this node is stopping"))))
        };
        let answers = answers.buffered(GROUPS_IN_PROGRESS_MAX).flat_map(stream::iter);
        Ok(Response::new(with(place, answers.chain(stream::once(stopped).flat_map(stream::iter))).boxed()))
    }

    async fn read(&self, request: Request<ReadRequest>) -> Result<Response<Self::ReadStream>, Status> {
        let (pages, write) =
            read_pages::begin(&caller(&request), request.into_inner()).await.map_err(|error| status(&error))?;
        Ok(Response::new(messages_with_history(pages, Wait::Not, write)))
    }

    async fn read_page(&self, request: Request<ReadRequest>) -> Result<Response<ReadResponse>, Status> {
        let Written { page, share, .. } =
            read_pages::first(&caller(&request), request.into_inner()).await.map_err(|error| status(&error))?;
        let mut response = Response::new(page);
        response.extensions_mut().insert(Arc::new(share));
        Ok(response)
    }

    async fn read_pages(
        &self,
        request: Request<Streaming<ReadRequest>>,
    ) -> Result<Response<Self::ReadPagesStream>, Status> {
        let (caller, received) =
            (caller(&request), request.extensions().get::<Received>().cloned().unwrap_or_default());
        let place = caller
            .require(Role::Read)
            .and_then(|()| caller.stream(StreamKind::Loads))
            .map_err(|error| status(&error))?;
        Ok(Response::new(with(place, read_pages::each(caller, received, request.into_inner())).boxed()))
    }

    async fn tail(&self, request: Request<TailRequest>) -> Result<Response<Self::TailStream>, Status> {
        let caller = caller(&request);
        let TailRequest { packed, ref history, ref erased, .. } = *request.get_ref();
        let options = ReadEvents::tail(Read::default()).with_texts(history.as_deref(), [None; 2], erased.as_deref());
        let mut pages = pages(&caller, options, values::tail(request.into_inner())).map_err(|error| status(&error))?;
        pages.is_packed = packed;
        Ok(Response::new(messages_with_history(pages, Wait::ForEvents, move |page, _, history| {
            Ok(TailResponse { history, ..values::tail_response(page, packed)? })
        })))
    }

    async fn save_snapshot(
        &self,
        request: Request<SaveSnapshotRequest>,
    ) -> Result<Response<SaveSnapshotResponse>, Status> {
        let caller = caller(&request);
        let saved = async {
            let request = values::save_snapshot(request.into_inner())?;
            Ok(SaveSnapshotResponse { revision: caller.get(ask::SaveSnapshot(request)).await?.revision })
        };
        saved.await.map(Response::new).map_err(|error: ApiError| status(&error))
    }

    async fn erase(&self, request: Request<EraseRequest>) -> Result<Response<EraseResponse>, Status> {
        let caller = caller(&request);
        super::erase::answer(&caller, request.into_inner()).await.map(Response::new).map_err(|error| status(&error))
    }

    async fn tracked(&self, request: Request<TrackedRequest>) -> Result<Response<TrackedResponse>, Status> {
        let caller = caller(&request);
        let TrackedRequest { source, context } = request.into_inner();
        let tracked = caller.get(ask::Tracked(values::context(&context), source)).await;
        Ok(Response::new(TrackedResponse { position: tracked.map_err(|error| status(&error))?.position }))
    }

    async fn list_streams(&self, request: Request<ListRequest>) -> Result<Response<ListStreamsResponse>, Status> {
        let (caller, ListRequest { context, prefix, after, limit }) = (caller(&request), request.into_inner());
        let context = Some(context).filter(|name| !name.is_empty());
        let request = crate::api::ListStreams { context, prefix: Some(prefix), after, limit };
        let page = caller.get(request).await.map_err(|error| status(&error))?;
        let streams = page.streams.into_iter().map(|it| ListedStream { stream: it.stream, revision: it.revision });
        Ok(Response::new(ListStreamsResponse { streams: streams.collect(), next: page.next }))
    }

    async fn list_types(&self, request: Request<ListRequest>) -> Result<Response<ListTypesResponse>, Status> {
        let (caller, ListRequest { context, prefix, after, limit }) = (caller(&request), request.into_inner());
        let context = Some(context).filter(|name| !name.is_empty());
        let request = crate::api::ListTypes { context, prefix: Some(prefix), after, limit };
        let page = caller.get(request).await.map_err(|error| status(&error))?;
        let types = page.types.into_iter().map(|it| ListedType { r#type: it.kind, count: it.count });
        Ok(Response::new(ListTypesResponse { types: types.collect(), next: page.next }))
    }

    async fn find_decision(
        &self,
        request: Request<evener::FindDecisionRequest>,
    ) -> Result<Response<evener::FindDecisionResponse>, Status> {
        let caller = caller(&request);
        let evener::FindDecisionRequest { context, key, on, fingerprint } = request.into_inner();
        let (context, on) = (Some(context).filter(|name| !name.is_empty()), Some(on.into_iter().collect()));
        let request = crate::api::FindDecision { context, key, on, fingerprint };
        let found = caller.get(request).await.map_err(|error| status(&error))?;
        let criteria = found.criteria().0.into_iter().map(|it| evener::Criterion { types: it.types, tags: it.tags });
        Ok(Response::new(evener::FindDecisionResponse {
            decided: found.decided.then_some(AppendResponse {
                first: found.first,
                next: found.next,
                already_stored: true,
            }),
            condition: Some(evener::Condition { criteria: criteria.collect(), marker: found.next }),
            request_id: found.request_id.to_string(),
            tags: found.tags,
            fingerprint_timer: found.fingerprint_timer,
        }))
    }

    async fn head(&self, request: Request<HeadRequest>) -> Result<Response<HeadResponse>, Status> {
        let caller = caller(&request);
        let context = values::context(&request.into_inner().context);
        let head = head(&caller, context).await.map_err(|error| status(&error))?;
        Ok(Response::new(HeadResponse { head }))
    }
}

fn pages(
    caller: &Caller,
    options: Result<ReadEvents, ApiError>,
    read: Result<Read, ApiError>,
) -> Result<Pages, ApiError> {
    Pages::new(caller, ReadEvents { read: read?, ..options? })
}

fn owned(request: &AppendRequest) -> Result<(append::Request, AppendOptions), ApiError> {
    with_options(values::append(request)?, request)
}

fn with_options<A>(append: A, request: &AppendRequest) -> Result<(A, AppendOptions), ApiError> {
    let read_version = values::read_version(request.basis.as_deref())?;
    Ok((append, AppendOptions { read_version, ..AppendOptions::default() }))
}

/// Returns the answer to each of these appends.
async fn append_all(caller: &Caller, requests: Vec<AppendRequest>) -> Vec<Result<Appended, ApiError>> {
    let count = requests.len();
    if let Err(error) = caller.charge(count) {
        return vec![Err(error); count];
    }
    let borrow = |request| Some(with_options(values::borrowed_append(request)?, request));
    let answers = match requests.iter().map(borrow).collect() {
        Some(borrowed) => caller.append_all(borrowed).await,
        None => caller.append_all(requests.iter().map(owned).collect()).await,
    };
    answers.unwrap_or_else(|error| vec![Err(error); count])
}

/// Groups the messages that have arrived together; `kib` returns how much was received since the last group. Ends after
/// the first error: tonic would repeat it, or continue within the invalid message.
fn groups<T>(
    mut messages: impl Stream<Item = Result<T, Status>> + Unpin,
    kib: impl Fn() -> usize,
) -> impl Stream<Item = Vec<Result<T, Status>>> {
    let mut has_ended = false;
    stream::poll_fn(move |context| {
        let mut group = Vec::new();
        while !has_ended && (group.is_empty() || (group.len() < GROUP_APPENDS_MAX && kib() < GROUP_KIB_MAX)) {
            let Poll::Ready(next) = messages.poll_next_unpin(context) else { break };
            has_ended = !matches!(next, Some(Ok(_)));
            group.extend(next);
        }
        match group.is_empty() {
            false => Poll::Ready(Some(group)),
            true if has_ended => Poll::Ready(None),
            true => Poll::Pending,
        }
    })
}

/// Answers appends that have arrived together. A message that cannot be read ends the stream after those before it.
async fn append_group(
    caller: Caller,
    group: Vec<Result<AppendRequest, Status>>,
) -> Vec<Result<AppendStreamResponse, Status>> {
    let broken = group.iter().find_map(|request| request.as_ref().err().cloned());
    let answers = append_all(&caller, group.into_iter().map_while(Result::ok).collect()).await;
    let answers = answers.into_iter().map(|answer| match answer {
        Ok(appended) => Answer::Appended(appended.into()),
        Err(error) => Answer::Error((&error).into()),
    });
    answers.map(|answer| Ok(AppendStreamResponse { answer: Some(answer) })).chain(broken.map(Err)).collect()
}

/// Returns the position of the next event: what a read of no events has seen.
pub(super) async fn head(caller: &Caller, context: evener_core::common::ContextId) -> Result<u64, ApiError> {
    Ok(caller.get(ask::Read(Read { context, limit: Some(0), ..Read::default() })).await?.to.0)
}

/// Sends each page as a message. The first one has what exists; `wait` says what to wait for after it. A page counts
/// against the budget until more is wanted: the connection holds no more than a part of it then.
pub(super) fn messages<M: Message + 'static>(
    pages: Pages,
    wait: Wait,
    write: impl Fn(Page<PackedEvents>, bool) -> Result<M, ApiError> + Clone + Send + 'static,
) -> BoxStream<'static, Result<M, Status>> {
    messages_with_history(pages, wait, move |page, last, _| write(page, last))
}

/// Does what [`messages`] does, for a protocol that can carry the history of a page.
fn messages_with_history<M: Message + 'static>(
    pages: Pages,
    wait: Wait,
    write: impl Fn(Page<PackedEvents>, bool, Option<String>) -> Result<M, ApiError> + Clone + Send + 'static,
) -> BoxStream<'static, Result<M, Status>> {
    let write = move |page, last, history: Option<History>| {
        let message = write(page, last, history.map(|history| history.to_string()))?;
        let bytes = message.encoded_len();
        Ok((message, bytes))
    };
    let begin = Some((pages, Wait::Not, false, None));
    let messages = stream::unfold(begin, move |rest| {
        let write = write.clone();
        async move {
            let (mut pages, now, ended, share) = rest?;
            drop(share);
            if ended {
                return None;
            }
            Some(match pages.next(now, write).await {
                Ok(Written { page, last, share }) => (Ok(page), Some((pages, wait, last, Some(share)))),
                Err(error) => (Err(status(&error)), None),
            })
        }
    });
    messages.boxed()
}

/// Keeps `place` until the stream ends.
fn with<T>(place: impl Send, items: impl Stream<Item = T> + Send) -> impl Stream<Item = T> + Send {
    items.map(move |item| {
        let _ = &place;
        item
    })
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn p10_a_group_is_bounded_however_fast_its_messages_arrive() {
        for (each_kib, appends) in [(0, GROUP_APPENDS_MAX), (GROUP_KIB_MAX / 4, 4), (16 * GROUP_KIB_MAX, 1)] {
            let kib = Cell::new(0);
            let messages = stream::repeat(Ok(())).inspect(|_| kib.set(kib.get() + each_kib));
            assert_eq!(groups(messages, || kib.get()).next().await.unwrap().len(), appends);
        }
    }
}
