//! A connection of the library's client, for appends and reads. It serves one batch or one read at a time: so an answer
//! that is read slowly delays no other, and a connection that stops answering is dropped with its request.

use std::convert::Infallible;

use bytes::Bytes;
use evener_core::{
    common::Position,
    events::{ReadVersion, append::Appended},
};
use futures::{FutureExt, StreamExt, channel::mpsc};
use http_body_util::{Full, StreamBody};
use hyper::{
    Request, StatusCode,
    body::Frame,
    client::conn::http2::{Builder, SendRequest},
    header::{AUTHORIZATION, HeaderValue},
};
use hyper_util::rt::TokioExecutor;
use prost::Message;
use tokio::runtime::{self, Handle};
use tonic::{Status, Streaming, body::Body, codec::Codec as _};

use super::transport::Transport;
use crate::{
    api::{Page, ReadEvents, history::History},
    codes,
    connector::BoxError,
    error::ApiError,
    event::PackedEvents,
    wire::protobuf::{
        codec::Codec,
        error::error_of,
        generated::evener::{AppendResponse, AppendStreamResponse, ReadResponse, append_stream_response::Answer},
        is_grpc, requests, values,
    },
};

/// The longest accepted message: a server sends at most 128 KiB of events, or a single one of 5 MB, or a snapshot.
const MESSAGE_BYTES_MAX: usize = 8 << 20;
/// The longest frame of HTTP/2 that the server may send: a page fits, since each frame costs a system call.
const FRAME_BYTES_MAX: u32 = 256 << 10;

/// Why a call has failed.
#[derive(Debug)]
pub(crate) enum CallError {
    /// The node has ended it with this error.
    Refused(ApiError),
    /// Another program has answered, with this status.
    Foreign(StatusCode),
    /// The connection or the call broke.
    Broken(BoxError),
}

impl From<Status> for CallError {
    fn from(status: Status) -> Self {
        error_of(&status).map_or_else(|| Self::Broken(status.into()), Self::Refused)
    }
}

/// A connection to one server.
#[derive(Debug)]
pub(crate) struct Connection {
    server: String,
    /// The version of the credentials with which it was opened.
    pub(super) access_version: u64,
    /// The runtime of its task.
    pub(super) runtime: runtime::Id,
    bearer: Option<HeaderValue>,
    sender: SendRequest<Body>,
    /// The call `AppendStream`, which stays open between batches.
    appends: Option<OpenCall<AppendStreamResponse>>,
    /// The call `ReadPages`, which stays open between reads.
    reads: Option<OpenCall<ReadResponse>>,
    /// Whether the server has refused that call.
    lacks_read_pages: bool,
}

/// The requests and the answers of a call.
type OpenCall<M> = (mpsc::UnboundedSender<Bytes>, Streaming<M>);

impl Connection {
    /// Connects to the server with this URL.
    pub(super) async fn open(transport: &Transport, server: &str) -> Result<Self, BoxError> {
        let url = server.parse()?;
        let access = transport.access.current();
        let stream = access.grpc.clone().connect(url).await?;
        let handshake = Builder::new(TokioExecutor::new()).max_frame_size(FRAME_BYTES_MAX).clone();
        let (sender, driver) = handshake.handshake(stream).await?;
        // It ends with the sender and its calls, which also report its errors.
        tokio::spawn(driver);
        let (access_version, bearer) = (access.version, access.bearer(server));
        Ok(Self {
            server: server.to_owned(),
            access_version,
            runtime: Handle::current().id(),
            bearer,
            sender,
            appends: None,
            reads: None,
            lacks_read_pages: false,
        })
    }

    /// Returns the URL of its server.
    pub(crate) fn server(&self) -> &str {
        &self.server
    }

    /// Returns whether the server is not known to have closed it since its last use.
    pub(crate) fn is_open(&mut self) -> bool {
        let has_ended = self.appends.as_mut().is_some_and(|(_, answers)| answers.next().now_or_never().is_some());
        self.reads.take_if(|(_, answers)| answers.next().now_or_never().is_some());
        !has_ended && !self.sender.is_closed()
    }

    /// Starts the stream of appends, unless it is open. A failure has no effect on the log.
    pub(crate) async fn begin_appends(&mut self) -> Result<(), CallError> {
        if self.appends.is_none() {
            self.appends = Some(Box::pin(self.open_call("AppendStream")).await?);
        }
        Ok(())
    }

    async fn open_call<M: Message + Default + 'static>(&mut self, method: &str) -> Result<OpenCall<M>, CallError> {
        let (requests, sent) = mpsc::unbounded();
        let body = StreamBody::new(sent.map(|messages| Ok::<_, Infallible>(Frame::data(messages))));
        Ok((requests, self.call(method, Body::new(body)).await?))
    }

    /// Sends `count` [encoded appends](requests::append), and returns the answer to each.
    pub(crate) async fn append(
        &mut self,
        batch: Bytes,
        count: usize,
    ) -> Result<Vec<Result<Appended, ApiError>>, CallError> {
        self.begin_appends().await?;
        let (batches, stream) = self.appends.as_mut().expect("the stream was begun");
        // If the call has ended, its answers say why.
        let _ = batches.unbounded_send(batch);
        let mut answers = Vec::with_capacity(count);
        while answers.len() < count {
            match stream.message().await.map(|message| message?.answer).map_err(CallError::from) {
                Ok(Some(Answer::Appended(AppendResponse { first, next, already_stored: repeated }))) => {
                    answers.push(Ok(Appended { first: Position(first), next: Position(next), repeated }));
                }
                Ok(Some(Answer::Error(error))) => answers.push(Err(error.into())),
                Ok(None) => return Err(CallError::Broken("the stream of appends ended".into())),
                Err(CallError::Refused(error)) if error.may_repeat() => answers.resize(count, Err(error)),
                Err(CallError::Refused(error)) => {
                    // The server has read nothing after the append that it refuses.
                    let unread = ApiError::new(&codes::OVERLOADED, "another append of its batch has ended the stream");
                    answers.push(Err(error));
                    answers.resize(count, Err(unread));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(answers)
    }

    /// Starts a read, or a tail. One that `may_be_short` ends after its first page, which saves a call.
    pub(crate) async fn read(&mut self, request: &ReadEvents, may_be_short: bool) -> Result<PageStream, CallError> {
        let ReadEvents { is_tail, history, .. } = *request;
        let (request, history) = (requests::read(request), history.unwrap_or_default());
        let only = if may_be_short { self.read_page(request.clone()).await? } else { None };
        let pages = match only {
            Some(_) => None,
            None => Some(self.call(if is_tail { "Tail" } else { "Read" }, Body::new(Full::new(request))).await?),
        };
        Ok(PageStream { pages, only, is_tail, history, read_version: None })
    }

    /// Returns the first page of a read, unless the server does not take it this way.
    async fn read_page(&mut self, request: Bytes) -> Result<Option<ReadResponse>, CallError> {
        if self.reads.is_none() && !self.lacks_read_pages {
            self.reads = Box::pin(self.open_call("ReadPages")).await.ok();
            self.lacks_read_pages = self.reads.is_none();
        }
        let Some((requests, answers)) = &mut self.reads else { return Ok(None) };
        // If the call has ended, its answers say why.
        let _ = requests.unbounded_send(request);
        Ok(answers.message().await?)
    }

    /// Calls a method of `Events`, and waits until its answer begins.
    async fn call<M: Message + Default + 'static>(
        &mut self,
        method: &str,
        body: Body,
    ) -> Result<Streaming<M>, CallError> {
        let mut request = Request::post(format!("{}/evener.v1.Events/{method}", self.server));
        if let Some(bearer) = &self.bearer {
            request = request.header(AUTHORIZATION, bearer);
        }
        let request = request.header("content-type", "application/grpc").header("te", "trailers").body(body);
        let response = self.sender.send_request(request.map_err(|error| CallError::Broken(error.into()))?).await;
        let (head, body) = response.map_err(|error| CallError::Broken(error.into()))?.into_parts();
        if let Some(status) = Status::from_header_map(&head.headers) {
            return Err(status.into());
        }
        if !is_grpc(&head.headers) {
            return Err(CallError::Foreign(head.status));
        }
        let decoder = Codec::<(), M>::default().decoder();
        Ok(Streaming::new_response(decoder, body, head.status, None, Some(MESSAGE_BYTES_MAX)))
    }
}

/// The answer to a read or a tail.
pub(crate) struct PageStream {
    /// A `TailResponse` has fields of a `ReadResponse`, with the same numbers.
    pages: Option<Streaming<ReadResponse>>,
    /// The page of an answer that has no call of its own.
    only: Option<ReadResponse>,
    is_tail: bool,
    /// The history of the last page.
    pub history: History,
    /// The read version of the last page, if it is unconfirmed.
    pub read_version: Option<ReadVersion>,
}

impl PageStream {
    /// Returns whether it has only the first page of its read.
    pub(crate) const fn is_short(&self) -> bool {
        self.pages.is_none()
    }

    /// Returns the next page; `None` if the call has ended. Each page of a tail counts as an end.
    pub(crate) async fn next(&mut self) -> Result<Option<Page<PackedEvents>>, CallError> {
        let page = match &mut self.pages {
            Some(pages) => pages.message().await?,
            None => self.only.take(),
        };
        let Some(page) = page else { return Ok(None) };
        let ReadResponse { next, marker, snapshot, packed_events, history, basis, .. } = page;
        self.read_version = values::read_version(basis.as_deref()).map_err(CallError::Refused)?;
        if let Some(history) = history {
            self.history = history.parse().map_err(CallError::Refused)?;
        }
        let events = PackedEvents::from_bytes(packed_events)
            .map_err(|error| CallError::Refused(ApiError::new(&codes::NOT_EVENER, error.to_string())))?;
        let marker = marker.or(self.is_tail.then_some(0));
        let seen = Position(marker.unwrap_or(next));
        let (snapshot, next) = (snapshot.map(Into::into), Position(next));
        Ok(Some(Page { snapshot, events, next, marker: seen, to: seen, end: marker.is_some() }))
    }
}
