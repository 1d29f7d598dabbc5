//! The builder of an append: its events and conditions.

use std::future::IntoFuture;

use evener_api::internal::NAMED_SOURCE;
use evener_core::{
    common::{ContextId, Position, Revision},
    events::{
        Criteria, ReadVersion,
        append::{Appended, Condition, Expect, Expected, Request},
        timer::TimerChange,
        tracking::Tracking,
    },
};
use futures::future::{self, BoxFuture, FutureExt};
use tokio::time::Instant;
use uuid::Uuid;

use super::Node;
use crate::{
    RawEvent,
    api::{FoundDecision, TimedAppend},
    cloudevent, codes,
    error::ApiError,
    handler::{Event, Timer, encode},
    trace::{self, AppendSpan},
};

/// Events to append: all or none. Awaiting it appends them. Appends that are awaited at the same time are stored in any
/// order.
#[must_use = "nothing is appended until this is awaited"]
pub struct Append {
    node: Node,
    stream: Option<String>,
    request: Request,
    timers: Vec<TimerChange>,
    /// The load that it confirms.
    pub(super) read_version: Option<ReadVersion>,
    error: Option<ApiError>,
}

/// Expects that a stream does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NoStream;

/// Accepts a stream at any revision, which is the default of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Any;

/// An expected state of a stream: [`NoStream`], the [`Revision`] of its last event, or [`Any`].
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a revision that a stream can be expected to have",
    note = "expect `NoStream`, `Revision(n)` of its last event, or `Any`"
)]
pub trait Expecting {
    /// Returns the expectation as the request encodes it.
    fn expected(self) -> Expected;
}

impl Expecting for NoStream {
    fn expected(self) -> Expected {
        Expected::NoStream
    }
}

impl Expecting for Any {
    fn expected(self) -> Expected {
        Expected::Any
    }
}

impl Expecting for Revision {
    fn expected(self) -> Expected {
        Expected::At(self)
    }
}

/// The revision that was read: `None` expects that the stream does not exist.
impl Expecting for Option<Revision> {
    fn expected(self) -> Expected {
        self.map_or(Expected::NoStream, Expected::At)
    }
}

impl Append {
    pub(super) fn of<E: Event>(node: Node, stream: String, events: impl IntoIterator<Item = E>) -> Self {
        let raw = |event: E| {
            encode(&event, Uuid::now_v7(), &node.0.source, Some(&stream)).map_err(|error| {
                let message = format!("failed to write a {} as JSON: {error}", event.name());
                ApiError::new(&codes::BAD_EVENT, message)
            })
        };
        let (events, error) = match events.into_iter().map(raw).collect() {
            Ok(events) => (events, None),
            Err(error) => (Vec::new(), Some(error)),
        };
        Self { error, stream: Some(stream), ..Self::raw(node, events) }
    }

    pub(super) fn raw(node: Node, events: Vec<RawEvent>) -> Self {
        Self {
            node,
            stream: None,
            request: Request { events, ..Request::default() },
            timers: Vec::new(),
            read_version: None,
            error: None,
        }
    }

    /// Fails with `EV0201` unless the stream is at this revision. The default is [`Any`].
    pub fn expecting(mut self, at: impl Expecting) -> Self {
        match &self.stream {
            Some(stream) => self.request.expect.push(Expect { stream: stream.clone(), at: at.expected() }),
            None => {
                let message = "raw events have their own streams: use `.expecting_stream(…)` instead";
                self.error = Some(ApiError::new(&codes::INVALID_APPEND, message));
            }
        }
        self
    }

    /// Adds an expectation about another stream; see [`Self::expecting`].
    pub fn expecting_stream(mut self, stream: impl Into<String>, at: impl Expecting) -> Self {
        self.request.expect.push(Expect { stream: stream.into(), at: at.expected() });
        self
    }

    /// Fails if a matching event exists at or after `marker`, which a read returns.
    pub fn unless(mut self, criteria: Criteria, marker: Position) -> Self {
        self.request.conditions.push(Condition { criteria, marker });
        self
    }

    /// Records that a source of your own, such as another event store, has been processed up to this position. Fails
    /// with `EV0207`, without storing anything, unless the recorded position is lower. This keeps two programs, or a
    /// restarted one, from processing any part of the source twice. [`Node::tracked`] returns the position to continue
    /// after.
    pub fn tracking(mut self, source: impl Into<String>, position: u64) -> Self {
        self.request.tracking = Some(Tracking { source: source.into(), position });
        self
    }

    /// Sets or cancels a timer of the context, if and only if the events are stored. Only a cluster has timers.
    pub fn timer(mut self, timer: Timer) -> Self {
        match timer.into_change() {
            Ok(change) => self.timers.push(change),
            Err(why) => self.error = Some(ApiError::new(&codes::INVALID_APPEND, why)),
        }
        self
    }

    /// Adds tags to all events, `key=value` by convention; they have none by default.
    pub fn tagged<T: Into<String>>(mut self, tags: impl IntoIterator<Item = T>) -> Self {
        let tags: Vec<String> = tags.into_iter().map(Into::into).collect();
        for event in &mut self.request.events {
            event.tags.extend(tags.iter().cloned());
        }
        self
    }

    /// Names the append. The ids of its events are derived from the name and their index, so that it is stored once
    /// even if several processes repeat it; their source is `/evener/client`, unless they have
    /// their own. Without a name every append is a new one.
    pub fn named(mut self, name: &str) -> Self {
        if self.request.events.is_empty() {
            self.request.request = cloudevent::derived_id(NAMED_SOURCE, name);
        }
        for (number, event) in self.request.events.iter_mut().enumerate() {
            // By default it is the node, and each node would store the events once.
            if event.source == self.node.0.source {
                event.source = NAMED_SOURCE.into();
            }
            event.given_id = Some(format!("{name}/{number}"));
            event.id = cloudevent::derived_id(&event.source, &format!("{name}/{number}"));
        }
        self
    }

    /// Sets the context that the events are appended to: `default` if none is set.
    pub fn context(self, name: &str) -> Self {
        self.in_context(evener_core::events::context::of(name))
    }

    /// Makes it the only decision with an idempotency key. Its timers must be added afterwards.
    pub(super) fn keyed(mut self, key: &FoundDecision) -> Self {
        self.request.request = key.request_id;
        if let Some(timer) = key.fingerprint_timer.as_ref().filter(|_| self.request.events.is_empty()) {
            self = self.timer(Timer::cancel(timer));
        }
        self.tagged(&key.tags).unless(key.criteria(), Position(key.next))
    }

    #[doc(hidden)]
    pub fn in_context(mut self, context: ContextId) -> Self {
        self.request.context = context;
        self
    }

    /// Returns the request instead of sending it, for example to append it within a transaction of your own.
    ///
    /// # Errors
    /// If an event cannot be stored.
    pub fn into_request(self) -> Result<Request, ApiError> {
        let Self { request, timers, error, .. } = self;
        if let Some(error) = error {
            return Err(error);
        }
        if !timers.is_empty() {
            return Err(ApiError::new(
                &codes::INVALID_APPEND,
                "a request cannot carry timers: await the append instead",
            ));
        }
        cloudevent::prepared(request)
    }
}

impl IntoFuture for Append {
    type Output = Result<Appended, ApiError>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let Self { node, request, timers, read_version, error, .. } = self;
        if !timers.is_empty() {
            debug_assert!(read_version.is_none(), "an append with timers confirms no load");
            let request = error.map_or_else(|| TimedAppend { append: request, timers }.prepared(), Err);
            return Box::pin(async move { node.get(request?).await.map(Into::into) });
        }
        Box::pin(async move {
            let mut request = error.map_or(Ok(request), Err)?;
            cloudevent::check_append(&mut request)?;
            let (inner, begun) = (&*node.0, Instant::now());
            // Other stores would refuse a retry that has another trace context.
            if trace::is_on() && (node.is_client() || node.is_embedded()) {
                return Box::pin(node.append_traced(request, read_version, begun)).await;
            }
            // Only inline handlers need the events once they are encoded.
            let is_needed = !inner.inline.is_empty();
            if let Some(client) = inner.client.as_ref().filter(|_| !is_needed) {
                let sent = Box::pin(client.append_on(read_version, &request));
                drop(request);
                return sent.await;
            }
            // An append with conditions may have to be checked several times.
            if let Some(running) = inner.running.as_ref().filter(|_| !is_needed && !request.is_guarded())
                && let Some(started) = running.start_append(begun, &request)
            {
                // Freeing its many blocks takes longer once they have left the cache, or on another thread.
                drop(request);
                return match started.await {
                    Ok(appended) => Ok(appended),
                    Err(failed) => Box::pin(node.append_prepared(&failed.0, None, begun, Some(&failed.1))).await,
                };
            }
            cloudevent::identify_append(&mut request);
            Box::pin(node.append_prepared(&request, read_version, begun, None)).await
        })
    }
}

impl Node {
    async fn append_traced(
        &self,
        mut request: Request,
        read_version: Option<ReadVersion>,
        begun: Instant,
    ) -> Result<Appended, ApiError> {
        cloudevent::identify_append(&mut request);
        let span = AppendSpan::begin(None, &mut request, &self.0.service.limits_in_force());
        let answer = self.append_prepared(&request, read_version, begun, None).await;
        span.end(&answer);
        answer
    }

    /// Appends, and waits for the inline handlers. `failed` is the error of an attempt that was made at `begun`.
    pub(super) async fn append_prepared(
        &self,
        request: &Request,
        read_version: Option<ReadVersion>,
        begun: Instant,
        failed: Option<&ApiError>,
    ) -> Result<Appended, ApiError> {
        let mut failed = failed.map(|error| future::err(error.clone()).boxed());
        let send = || match (read_version, &self.0.client, &self.0.running) {
            (Some(_), Some(client), _) => client.append_on(read_version, request).boxed(),
            (Some(read_version), _, Some(running)) => running.append_on(read_version, request),
            _ => self.0.service.append(request),
        };
        let attempt = || failed.take().unwrap_or_else(send);
        self.0.inline.wait(request, self.retrying_since(begun, attempt).await?).await
    }
}
