//! A client with the same requests and answers as an embedded node: it appends, reads and follows events over gRPC, and
//! sends everything else as JSON.
//!
//! It tries the next server when one fails, follows leader hints, and repeats requests whose outcome is
//! *unknown* with the same ids, so that its caller sees an error only when it has to decide something.

mod address;
mod credentials;

mod access;
mod transport;

mod connection;
mod liveness;
mod not_evener;
mod pool;
mod servers;
pub mod worker;

mod calls;
mod handshake;
mod retries;

mod batch_queue;
mod reading;

#[cfg(test)]
mod tls_tests;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use evener_core::{
    common::{ContextId, Position},
    events::{
        ReadVersion,
        append::{self, Appended},
    },
};
use futures::future::try_join_all;
use hyper::{Method, Response, StatusCode, body::Incoming};
use tokio::{
    sync::Semaphore,
    time::{Instant, timeout, timeout_at},
};

use crate::{
    api::{AnyReply, AnyRequest, Ask, Consistency, Effect, Page, Pending, Read, ReadEvents, Service, Verb},
    codes,
    connector::{BoxError, is_timeout, root_cause},
    error::ApiError,
    wire::{Call, decode_reply, protobuf::requests},
};

pub use access::{Access, AccessCell};
pub use address::without_secrets;
pub use batch_queue::{BATCH_APPENDS, BATCH_BYTES, BATCHES_IN_FLIGHT};
pub use credentials::Credentials;
pub use liveness::CHECK_AFTER;
pub use reading::{Line, Reading};
pub use transport::ATTEMPT_TIMEOUT;

use address::is_https;
use batch_queue::{Active, BatchQueue};
use liveness::NoAnswer;
use pool::Pool;
use retries::{Retries, RetryTime};
use servers::Servers;
use transport::{HttpError, Transport, body_of};

/// Hint for a server that accepts requests and does not answer.
const NO_ANSWER_HINT: &str = "its process may be stopped, or its machine overloaded: check it there; if --server names \
                           several, the next one is tried";
/// The default time for which a request is retried.
const RETRY_TIME: Duration = Duration::from_secs(15);
/// The most appends with conditions that are in flight; further ones wait. Each has a connection, of which a server has
/// a limited number for all clients.
pub const LONE_APPENDS_MAX: usize = 64;

/// Several servers of one cluster. A clone shares connections and batches.
#[derive(Clone, Debug)]
pub struct Client {
    transport: Arc<Transport>,
    pool: Pool,
    servers: Servers,
    retry_time: RetryTime,
    queue: Arc<std::sync::OnceLock<BatchQueue>>,
    /// Has [`LONE_APPENDS_MAX`] permits.
    alone: Arc<Semaphore>,
}

impl Client {
    /// Returns a client of the cluster that these servers belong to: `URL[,URL…]`. Sends nothing yet.
    ///
    /// # Errors
    /// If one is not an `http://` or `https://` address, or the [credentials](Credentials::from_env) cannot be read.
    pub fn connect(urls: &str) -> Result<Self, ApiError> {
        Self::connect_with(urls, Credentials::from_env())
    }

    /// Returns a client as [`connect`](Self::connect) does, with these credentials instead of the environment's.
    pub fn connect_with(urls: &str, credentials: Credentials) -> Result<Self, ApiError> {
        // With credentials, an address without a scheme defaults to TLS.
        let needs_scheme = |url: &str| credentials.are_given() && !url.is_empty() && !url.contains("://");
        let urls = urls
            .split(',')
            .map(str::trim)
            .map(|url| if needs_scheme(url) { format!("https://{url}") } else { url.into() });
        let servers = Servers::parse(&Vec::from_iter(urls).join(","))?;
        let credentials = if servers.all().iter().any(|url| is_https(url)) { credentials } else { Credentials::new() };
        Ok(Self {
            transport: Arc::new(Transport::new(&credentials)?),
            pool: Pool::default(),
            servers,
            retry_time: RetryTime::UpTo(RETRY_TIME),
            queue: Arc::default(),
            alone: Arc::new(Semaphore::new(LONE_APPENDS_MAX)),
        })
    }

    /// Returns a client of one member, whose URL is from the status of the cluster. It gets the credentials only if
    /// that status has certainly come over TLS.
    pub fn of_member(&self, url: &str) -> Result<Self, ApiError> {
        // During a migration, members advertise TLS and still serve plaintext.
        let url = if is_https(&self.server()) { url.to_owned() } else { url.replacen("https://", "http://", 1) };
        let mut member = Self::connect_with(&url, Credentials::new())?;
        if self.servers.all().iter().all(|url| is_https(url)) {
            member.transport = self.transport.clone();
        }
        Ok(member)
    }

    /// Sets the time for which a request is retried before it fails.
    #[must_use]
    pub fn with_retry_time(self, retry_time: Duration) -> Self {
        Self { retry_time: RetryTime::UpTo(retry_time), queue: Arc::default(), ..self }
    }

    /// Makes a request fail after exactly this time, even during an attempt, and not earlier, as servers may still
    /// start. An answer that has begun may take longer.
    #[must_use]
    pub fn within(self, time: Duration) -> Self {
        Self { retry_time: RetryTime::Exactly(time), queue: Arc::default(), ..self }
    }

    /// Sends a request as JSON, even an append, and retries it as long as that may help.
    // The future is boxed so that it is compiled here, and not in every crate that awaits it.
    pub fn over_http<'r>(&'r self, request: &'r AnyRequest) -> Pending<'r, AnyReply> {
        Box::pin(async { decode_reply(request.verb(), &self.send(request.verb(), &Call::of_request(request)).await?) })
    }

    /// Sends a request, and returns its typed reply.
    pub async fn get<A: Ask>(&self, request: A) -> Result<A::Reply, ApiError> {
        request.send(self).await
    }

    /// Appends, and retries as long as that may help. An append without conditions is sent in a batch with the other
    /// waiting ones of this client; one with conditions is sent alone, since checking them may take long.
    pub fn append(&self, request: &append::Request) -> impl Future<Output = Result<Appended, ApiError>> + use<'_> {
        self.append_on(None, request)
    }

    /// Appends the events of a decision.
    pub fn append_on(
        &self,
        read_version: Option<ReadVersion>,
        request: &append::Request,
    ) -> impl Future<Output = Result<Appended, ApiError>> + use<'_> {
        self.append_encoded(requests::append_on(read_version, request), !request.conditions.is_empty())
    }

    async fn append_encoded(&self, message: Bytes, has_conditions: bool) -> Result<Appended, ApiError> {
        let mut retries = Retries::new(self.retry_time);
        let queue = self.queue.get_or_init(|| BatchQueue::start(Self { queue: Arc::default(), ..self.clone() }));
        loop {
            let access_version = self.access_version();
            // The queue ends with the runtime on which it was first used.
            let active = (!has_conditions && queue.is_running()).then(|| queue.enter());
            let (server, answer) = match &active {
                Some(active) if active.is_lone => Box::pin(self.append_at_once(message.clone(), retries.until())).await,
                Some(_) => queue.append(message.clone(), retries.until()).await,
                None => Box::pin(self.append_alone(message.clone(), retries.until())).await,
            };
            active.into_iter().for_each(Active::end);
            match answer {
                Ok(appended) => return Ok(appended),
                Err(error) => Box::pin(self.retry(&mut retries, error, &server, access_version)).await?,
            }
        }
    }

    /// Sends an append once, when fewer than [`LONE_APPENDS_MAX`] others that avoid the queue are in progress.
    async fn append_alone(&self, message: Bytes, until: Option<Instant>) -> (Arc<str>, Result<Appended, ApiError>) {
        let latest = until.unwrap_or_else(|| Instant::now() + ATTEMPT_TIMEOUT);
        let Ok(_slot) = timeout_at(latest, self.alone.acquire()).await else {
            let why = format!("{LONE_APPENDS_MAX} other appends with conditions from this client are still pending");
            return (Arc::default(), Err(ApiError::new(&codes::OVERLOADED, why)));
        };
        self.append_at_once(message, until).await
    }

    /// Sends an append once, on a connection of its own; returns the server and the result.
    async fn append_at_once(&self, message: Bytes, until: Option<Instant>) -> (Arc<str>, Result<Appended, ApiError>) {
        let server: Arc<str> = self.servers.current().into();
        let answers = self.append_to(&server, until, message, 1).await;
        (server, answers.and_then(|mut answers| answers.pop().expect("each append is answered")))
    }

    /// Reads events, from one consistent view even if servers fail on the way.
    #[must_use]
    pub fn read(&self, read: Read) -> Reading {
        Reading::new(self.clone(), ReadEvents::read(read))
    }

    /// Follows events as they arrive, even if servers fail on the way.
    #[must_use]
    pub fn tail(&self, read: Read) -> Reading {
        Reading::new(self.clone(), ReadEvents::tail(read))
    }

    /// Answers a read or a tail with all existing events that it selects.
    async fn page(&self, mut request: ReadEvents) -> Result<Page, ApiError> {
        if request.is_tail {
            (request.is_tail, request.read.consistency) = (false, Consistency::Local);
        }
        Reading::new(self.clone(), request).all().await
    }

    /// Returns the position of the next event.
    pub async fn head(&self, context: ContextId, consistency: Consistency) -> Result<Position, ApiError> {
        // A read's marker covers what it has seen: only a read that begins at the head covers everything at once.
        let from = Position(u64::MAX >> 1);
        let mut reading = self.read(Read { context, from, limit: Some(0), consistency, ..Read::default() });
        let mut marker = Position(0);
        while let Some(page) = reading.page().await? {
            marker = page.marker;
        }
        Ok(marker)
    }

    /// Returns the URLs of all servers.
    pub fn servers(&self) -> Vec<String> {
        self.servers.all()
    }

    /// Returns the server for the next request.
    #[must_use]
    pub fn server(&self) -> String {
        self.servers.current()
    }

    /// Makes the next request use another server: this one has answered, and cannot help.
    pub fn use_next_server(&self) {
        self.servers.advance(&self.servers.current());
    }

    /// Returns which of the servers are not ready, and why; `None` if all are ready. All are checked concurrently, so
    /// that several unresponsive ones take no longer than one.
    pub async fn not_ready(&self) -> Option<String> {
        self.readiness().await.unwrap_or_else(|error| Some(error.message))
    }

    /// Returns the same as [`not_ready`](Self::not_ready), but fails if waiting would not help, as with a wrong CA.
    pub async fn readiness(&self) -> Result<Option<String>, ApiError> {
        let servers = self.servers.all();
        let reasons = try_join_all(servers.iter().map(|server| self.why_not_ready(server))).await?;
        let reasons: Vec<String> = reasons.into_iter().flatten().collect();
        Ok((!reasons.is_empty()).then(|| reasons.join("; ")))
    }

    async fn why_not_ready(&self, server: &str) -> Result<Option<String>, ApiError> {
        let answer = timeout(CHECK_AFTER, async {
            let response = self.request(server, Method::GET, "/readyz", Bytes::new()).await?;
            Ok((response.status(), body_of(response).await.unwrap_or_default()))
        });
        Ok(Some(match answer.await.unwrap_or(Err(HttpError::Timeout)) {
            Ok((status, _)) if status.is_success() => return Ok(None),
            Ok((StatusCode::SERVICE_UNAVAILABLE, why)) => format!("{server}: {}", String::from_utf8_lossy(&why).trim()),
            Ok((status, body)) => match serde_json::from_slice::<ApiError>(&body) {
                Ok(error) if error.may_repeat() => format!("{server}: {}", error.message),
                Ok(error) => return Err(error),
                Err(_) => not_evener::unexpected_status(server, status).message,
            },
            Err(HttpError::Connect(error)) => match handshake::error(server, &*error) {
                Some(error) => return Err(error),
                None => format!("{server}: {}", root_cause(&*error)),
            },
            Err(HttpError::Timeout) => {
                format!("{server}: it accepts connections and has not answered within {CHECK_AFTER:?}")
            }
            Err(HttpError::Broken(error)) => {
                format!("{server}: {}; {}", root_cause(&*error), not_evener::port_hint(server))
            }
        }))
    }

    async fn send(&self, verb: Verb, call: &Call) -> Result<Bytes, ApiError> {
        let mut retries = Retries::new(self.retry_time);
        loop {
            let server = self.servers.current();
            let (until, access_version) = (retries.until(), self.access_version());
            let error = match self.open(&server, until, verb, call).await {
                Ok(response) => match self.answer_until(&server, until, verb, body_of(response)).await {
                    Ok(Ok(body)) => return Ok(body),
                    // The request arrived; its outcome is not known.
                    Ok(Err(error)) => self.http_error(&server, verb, error).await,
                    Err(no_answer) => self.no_answer(&server, verb, &no_answer),
                },
                Err(error) => error,
            };
            self.retry(&mut retries, error, &server, access_version).await?;
        }
    }

    /// Returns the version of the credentials for the next attempt.
    fn access_version(&self) -> u64 {
        self.transport.access.current().version
    }

    /// Prepares the next attempt after one that began with this version of the credentials, or returns the error of the
    /// request.
    async fn retry(&self, retries: &mut Retries, error: ApiError, server: &str, version: u64) -> Result<(), ApiError> {
        if self.transport.access.has_replaced(version, &error) {
            return Ok(());
        }
        retries.next(error, server, &self.servers).await
    }

    /// Sends a request to `server`; an answer without a success status is an error.
    async fn open(
        &self,
        server: &str,
        until: Option<Instant>,
        verb: Verb,
        call: &Call,
    ) -> Result<Response<Incoming>, ApiError> {
        let method = verb.entry().method.parse().expect("the table has valid methods");
        let target = call.target(verb);
        let request = Box::pin(self.request(server, method, &target, call.body.clone().into()));
        let response = match self.answer_until(server, until, verb, request).await {
            Ok(Ok(response)) => response,
            Ok(Err(error)) => return Err(self.http_error(server, verb, error).await),
            Err(no_answer) => return Err(self.no_answer(server, verb, &no_answer)),
        };
        self.servers.mark_answered(server);
        if response.status().is_success() {
            return Ok(response);
        }
        let status = response.status();
        let body = body_of(response).await.unwrap_or_default();
        Err(serde_json::from_slice(&body).unwrap_or_else(|_| foreign_answer(server, verb, status)))
    }

    async fn request(
        &self,
        server: &str,
        method: Method,
        target: &str,
        json: Bytes,
    ) -> Result<Response<Incoming>, HttpError> {
        let authorization = self.transport.access.current().bearer(server).or_else(|| self.servers.basic_auth(server));
        self.transport.send(method, format!("{server}{target}"), authorization, json).await
    }

    async fn http_error(&self, server: &str, verb: Verb, error: HttpError) -> ApiError {
        match error {
            HttpError::Connect(error) => self.connect_error(server, &error),
            HttpError::Timeout => self.no_answer(server, verb, &NoAnswer(ATTEMPT_TIMEOUT)),
            HttpError::Broken(error) => {
                if !self.servers.ever_answered() && not_evener::speaks_no_http(&self.transport, server).await {
                    return not_evener::no_http_error(server);
                }
                lost_answer(verb, format!("lost {server} before it had answered: {}", root_cause(&*error)))
            }
        }
    }

    fn connect_error(&self, server: &str, error: &BoxError) -> ApiError {
        if is_timeout(&**error) {
            self.servers.mark_unresponsive(server);
        }
        self.servers.mark_unreachable(server);
        if let Some(error) = handshake::error(server, &**error) {
            return error;
        }
        ApiError::new(&codes::NO_SERVER, format!("failed to connect to {server}: {}", root_cause(&**error)))
    }

    /// Returns the error of a request that timed out, and marks the server as unresponsive.
    fn no_answer(&self, server: &str, verb: Verb, no_answer: &NoAnswer) -> ApiError {
        self.servers.mark_unresponsive(server);
        let seconds = (no_answer.0.as_secs_f64() * 10.0).round() / 10.0;
        let message = format!("{server} accepted the request and has not answered within {seconds} s");
        let error = lost_answer(verb, message);
        if is_read_only(verb) { error.hint(NO_ANSWER_HINT) } else { error }
    }
}

impl Service for Client {
    fn serve<'r>(&'r self, request: &'r AnyRequest) -> Pending<'r, AnyReply> {
        Box::pin(async move {
            match request {
                AnyRequest::Read(read) => self.page(read.clone()).await.map(|page| AnyReply::Read(page.pack())),
                AnyRequest::Append(append) => self.append(&append.0).await.map(AnyReply::Append),
                other => self.over_http(other).await,
            }
        })
    }

    fn append<'r>(&'r self, request: &'r append::Request) -> Pending<'r, Appended> {
        Box::pin(self.append(request))
    }
}

/// Returns the error of an answer that is not that of a node.
fn foreign_answer(server: &str, verb: Verb, status: StatusCode) -> ApiError {
    match status {
        // A proxy has lost the server, which may have received the request.
        StatusCode::BAD_GATEWAY | StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT => {
            lost_answer(verb, format!("a proxy at {server} answered {status}: it lost the server behind it"))
        }
        _ => not_evener::unexpected_status(server, status),
    }
}

/// Returns whether this verb only reads: then its request changed nothing if the answer is lost.
fn is_read_only(verb: Verb) -> bool {
    verb.entry().effect == Effect::Reads
}

/// Returns the error of a request whose answer is lost.
fn lost_answer(verb: Verb, message: String) -> ApiError {
    ApiError::new(if is_read_only(verb) { &codes::NO_SERVER } else { &codes::OUTCOME_UNKNOWN }, message)
}
