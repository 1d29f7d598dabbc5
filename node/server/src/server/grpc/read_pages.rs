//! The beginning of a read, and the calls that return only its first page.

use evener_api::{History, internal::ReadEvents};
use futures::{Stream, StreamExt, stream};
use prost::Message;
use tonic::{Status, Streaming};

use super::messages::Received;
use crate::{
    api::{Consistency, Page},
    error::ApiError,
    event::PackedEvents,
    server::{
        Caller,
        pages::{Pages, Wait, Written},
    },
    wire::protobuf::{
        error::status,
        generated::evener::{ReadRequest, ReadResponse},
        values,
    },
};

type Answer<T> = Result<T, ApiError>;

/// Returns the pages of a read, and what makes a message of one, given whether it is the last and its history.
pub(super) async fn begin(
    caller: &Caller,
    mut request: ReadRequest,
) -> Answer<(Pages, impl Fn(Page<PackedEvents>, bool, Option<String>) -> Answer<ReadResponse> + Clone + use<>)> {
    let ReadRequest { packed, for_decision, .. } = request;
    let (history, erased, confirms) = (request.history.take(), request.erased.take(), request.basis.take());
    let times = [request.time_since.take(), request.time_until.take()];
    let times = times.each_ref().map(Option::as_deref);
    let mut request =
        ReadEvents::read(values::read(request)?).with_texts(history.as_deref(), times, erased.as_deref())?;
    request.confirms = values::read_version(confirms.as_deref())?;
    let read_version = if for_decision && confirms.is_none() { caller.read_version().await } else { None };
    if read_version.is_some() {
        request.read.consistency = Consistency::Local;
    }
    let (by_time, mut pages) = (request.times.is_bounded(), Pages::new(caller, request)?);
    pages.is_packed = packed;
    Ok((pages, move |page, last, history| {
        let basis = read_version.map(|version| version.to_string());
        Ok(ReadResponse { history, by_time, basis, ..values::read_response(page, last, packed)? })
    }))
}

pub(super) async fn first(caller: &Caller, request: ReadRequest) -> Answer<Written<ReadResponse>> {
    let (mut pages, write) = begin(caller, request).await?;
    let write = move |page, last, history: Option<History>| {
        let message = write(page, last, history.map(|history| history.to_string()))?;
        let bytes = message.encoded_len();
        Ok((message, bytes))
    };
    pages.next(Wait::Not, write).await
}

/// Answers each request with its first page, which counts against the budget until more is wanted.
pub(super) fn each(
    caller: Caller,
    received: Received,
    requests: Streaming<ReadRequest>,
) -> impl Stream<Item = Result<ReadResponse, Status>> {
    // A client keeps its stream open, and the node would wait for it.
    let requests = requests.take_until(caller.stop().clone().cancelled_owned()).boxed();
    stream::try_unfold((caller, received, requests, None), |(caller, received, mut requests, share)| async move {
        drop(share);
        let Some(request) = requests.next().await.transpose()? else { return Ok(None) };
        let _request = received.take();
        caller.charge(1).map_err(|error| status(&error))?;
        let Written { page, share, .. } = first(&caller, request).await.map_err(|error| status(&error))?;
        Ok(Some((page, (caller, received, requests, Some(share)))))
    })
}
