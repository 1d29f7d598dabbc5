//! Following new events.

use std::{
    collections::VecDeque,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use evener_api::internal::ReadEvents;
use evener_core::{common::Position, events::Criteria};
use futures::{FutureExt, Stream, future::BoxFuture};
use parking_lot::Mutex;
use tokio::task::JoinError;
use tokio_util::task::AbortOnDropHandle;

use super::{
    Node,
    read::{continued, initial_history},
};
use crate::{
    History,
    api::{Erased, Page, Read},
    client,
    error::ApiError,
    event::Stored,
};

/// The most events that a client reads at once.
const PAGE_EVENTS: u64 = 512;
/// The delay before the next request if a server answers immediately without events.
const POLL_DELAY: Duration = Duration::from_millis(100);

/// A request for the next events, which returns the cursor after them.
type Fetch = BoxFuture<'static, (Cursor, Result<Vec<Stored>, ApiError>)>;

/// Follows new events.
///
/// It is also a [`Stream`], which continues after a [temporary](ApiError::may_repeat) error and ends after any other.
/// `tail.next()` is the method below, which returns no `Option`; use `try_next` for the stream's item.
///
/// ```no_run
/// use evener::prelude::*;
/// use futures::{StreamExt, TryStreamExt};
///
/// # async fn example(node: Node) -> Result {
/// let first_ten: Vec<_> = node.tail(Position(0)).take(10).try_collect().await?;
/// # Ok(()) }
/// ```
#[must_use = "nothing is followed until `next` is called"]
pub struct Tail {
    cursor: Cursor,
    ready: VecDeque<Stored>,
    /// The stream's pending request. It advances a copy of the cursor, so dropping it loses no event. The mutex only
    /// keeps the tail `Sync`.
    fetch: Mutex<Option<Fetch>>,
    has_ended: bool,
}

impl Tail {
    pub(super) fn new(node: Node, from: Position) -> Self {
        let read = Read { from, limit: Some(PAGE_EVENTS), ..Read::default() };
        let request = ReadEvents { history: initial_history(&node), ..ReadEvents::tail(read) };
        let cursor = Cursor { node, request, remote: None };
        Self { cursor, ready: VecDeque::new(), fetch: Mutex::default(), has_ended: false }
    }

    /// Restricts it to matching events.
    pub fn matching(mut self, criteria: Criteria) -> Self {
        self.cursor().request.read.criteria = criteria;
        self
    }

    /// Restricts it to this stream.
    pub fn stream(mut self, stream: impl Into<String>) -> Self {
        self.cursor().request.read.stream = Some(stream.into());
        self
    }

    /// Sets what happens at an erased event; by default it is skipped.
    pub fn erased(mut self, erased: Erased) -> Self {
        self.cursor().request.erased = erased;
        self
    }

    /// Sets the context to read: `default` if none is set.
    pub fn context(mut self, name: &str) -> Self {
        self.cursor().request.read.context = evener_core::events::context::of(name);
        self
    }

    /// Fails with [`HISTORY_CHANGED`](crate::codes::HISTORY_CHANGED) unless the store continues this history of an
    /// earlier tail or read. Pass [`History::EMPTY`] on the first run.
    pub fn in_history(mut self, history: History) -> Self {
        self.cursor().request.history = Some(history);
        self
    }

    /// Returns the position that the tail has reached: no further event before it matches. The position also advances
    /// while [`next`](Self::next) waits, so that a program can store it from time to time, and resume there.
    #[must_use]
    pub fn position(&self) -> Position {
        self.ready.front().map_or(self.cursor.request.read.from, |stored| stored.position)
    }

    /// Returns the history to store with the [`position`](Self::position). On an embedded node it remains empty unless
    /// [`in_history`](Self::in_history) was called.
    #[must_use]
    pub fn history(&self) -> History {
        self.cursor.request.history.unwrap_or_default()
    }

    /// Waits for the next event and returns it.
    ///
    /// # Errors
    /// If the node cannot answer, or its history has changed. The next call continues after the last returned event.
    pub async fn next(&mut self) -> Result<Stored, ApiError> {
        loop {
            if let Some(stored) = self.ready.pop_front() {
                return Ok(stored);
            }
            self.ready = self.cursor().advance().await?.into();
        }
    }

    /// Returns the cursor, and cancels the request that would replace it.
    fn cursor(&mut self) -> &mut Cursor {
        *self.fetch.get_mut() = None;
        &mut self.cursor
    }
}

impl Stream for Tail {
    type Item = Result<Stored, ApiError>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let tail = self.get_mut();
        while tail.ready.is_empty() && !tail.has_ended {
            let fetch = tail.fetch.get_mut().get_or_insert_with(|| tail.cursor.fetch());
            let (cursor, events) = ready!(fetch.poll_unpin(context));
            *tail.cursor() = cursor;
            tail.ready = events.inspect_err(|error| tail.has_ended = !error.may_repeat())?.into();
        }
        Poll::Ready(tail.ready.pop_front().map(Ok))
    }
}

/// The place from which the next page is read.
struct Cursor {
    node: Node,
    request: ReadEvents,
    /// The answer of a remote server, which sends events as they arrive.
    remote: Option<client::Reading>,
}

impl Cursor {
    fn fetch(&mut self) -> Fetch {
        let mut copy = Self { node: self.node.clone(), request: self.request.clone(), remote: self.remote.take() };
        // In a task, since a stream that is not polled must not keep a transaction of a database open.
        let task = AbortOnDropHandle::new(tokio::spawn(async move {
            let events = copy.advance().await;
            (copy, events)
        }));
        Box::pin(async move {
            match task.await.map_err(JoinError::try_into_panic) {
                Ok(fetched) => fetched,
                Err(Ok(panic)) => std::panic::resume_unwind(panic),
                // The runtime is shutting down.
                Err(Err(_)) => std::future::pending().await,
            }
        })
    }

    async fn advance(&mut self) -> Result<Vec<Stored>, ApiError> {
        let page = self.next_page().await?;
        (self.request.read.from, self.request.read.continues) = (page.next.max(self.request.read.from), true);
        Ok(page.events)
    }

    async fn next_page(&mut self) -> Result<Page, ApiError> {
        if let Some(client) = &self.node.0.client {
            let remote = self.remote.get_or_insert_with(|| {
                let mut request = self.request.clone();
                request.read.limit = None;
                client::Reading::new(client.clone(), request)
            });
            let page = remote.page().await?;
            self.request.history = Some(remote.history());
            // The server has passed this page, so it has to be asked for again.
            return page.expect("a tail without a limit has no end").unpack().inspect_err(|_| self.remote = None);
        }
        let page = self.request.erased.apply(self.node.with_stubs(self.request.clone()).await?)?;
        if let Some(history) = self.request.history {
            self.request.history = Some(continued(&self.node, history, self.request.read.context, page.to).await?);
        }
        if page.events.is_empty() && page.end {
            tokio::time::sleep(POLL_DELAY).await;
        }
        Ok(page)
    }
}
