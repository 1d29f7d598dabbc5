//! Reading stored events.

use std::{future::IntoFuture, time::SystemTime};

use evener_api::internal::{PageSize, ReadEvents, continue_history};
use evener_core::{
    common::{ContextId, Position},
    events::{Criteria, ReadVersion},
};
use futures::{
    FutureExt,
    future::{BoxFuture, OptionFuture},
};
use tokio_util::task::AbortOnDropHandle;

use super::{Node, operate::timestamp};
use crate::{
    History,
    api::{Consistency, Erased, Page, Read},
    client,
    error::ApiError,
    event::PackedEvents,
};

/// A task that fetches a page.
type PageTask = AbortOnDropHandle<Result<Page<PackedEvents>, ApiError>>;

/// The builder of a read. Awaiting it reads everything; [`Self::next_page`] reads page by page, in one consistent view.
#[must_use = "nothing is read until this is awaited"]
pub struct Reading {
    node: Node,
    request: ReadEvents,
    /// The answer of a remote server, once it has begun.
    remote: Option<client::Reading>,
    /// The marker of the first page, if it reads backwards.
    marker: Option<Position>,
    /// The next page of a long read in this process, which is fetched while the caller works on the last one.
    ahead: Option<((Read, PageSize), PageTask)>,
    /// The error of a page that could not be decoded: to continue would omit its events.
    undecodable: Option<ApiError>,
    is_finished: bool,
    is_load: bool,
    read_version: Option<ReadVersion>,
}

/// Who confirms that a load is up to date.
#[derive(Clone, Copy)]
pub(super) enum Confirmed {
    /// The quorum does, before the load. It also confirms the earlier load with this read version.
    Now(Option<ReadVersion>),
    /// The append of a decision does, unless the load returns no read version.
    Later,
}

impl Reading {
    pub(super) fn new(node: Node, criteria: Criteria) -> Self {
        Self {
            node,
            request: ReadEvents::read(Read { criteria, ..Read::default() }),
            remote: None,
            marker: None,
            ahead: None,
            undecodable: None,
            is_finished: false,
            is_load: false,
            read_version: None,
        }
    }

    /// Starts at this position; by default at the first event.
    pub fn from(mut self, from: Position) -> Self {
        self.request.read.from = from;
        self
    }

    /// Ends before this position; by default after the last event that is acknowledged when the read begins.
    pub fn to(mut self, to: Position) -> Self {
        self.request.read.to = Some(to);
        self
    }

    /// Starts with the first event that was recorded at this time or later.
    pub fn since(mut self, time: SystemTime) -> Self {
        self.request.read.since = Some(timestamp(time));
        self
    }

    /// Ends before the first event that was recorded at this time or later.
    pub fn until(mut self, time: SystemTime) -> Self {
        self.request.read.until = Some(timestamp(time));
        self
    }

    /// Returns only events whose `time`, which their producer gave them, is this one or later. An event without one
    /// counts by when it was recorded. These times have no index, so the node reads all events that match otherwise.
    pub fn time_since(mut self, time: SystemTime) -> Self {
        self.request.times.since = Some(time);
        self
    }

    /// Returns only events whose `time` is before this one. See [`time_since`](Self::time_since).
    pub fn time_until(mut self, time: SystemTime) -> Self {
        self.request.times.until = Some(time);
        self
    }

    /// Limits the number of events; by default there is no limit.
    pub fn limit(mut self, limit: u64) -> Self {
        self.request.read.limit = Some(limit);
        self
    }

    /// Restricts it to this stream.
    pub fn stream(mut self, stream: impl Into<String>) -> Self {
        self.request.read.stream = Some(stream.into());
        self
    }

    /// Begins with the newest snapshot of the stream that has this name, and continues with the events after it. If
    /// there is none that can be read, all events are returned. See [`Node::snapshot`].
    pub fn snapshot(mut self, name: impl Into<String>) -> Self {
        self.request.read.snapshot = Some(name.into());
        self
    }

    /// Sets what happens at an erased event; by default the read fails with [`ERASED`](crate::codes::ERASED).
    pub fn erased(mut self, erased: Erased) -> Self {
        self.request.erased = erased;
        self
    }

    /// Reads the newest events first.
    pub fn backwards(mut self) -> Self {
        self.request.read.backwards = true;
        self
    }

    /// Reads this node's state without asking the majority; the newest events may be missing.
    pub fn local(mut self) -> Self {
        self.request.read.consistency = Consistency::Local;
        self
    }

    /// Sets the context to read: `default` if none is set.
    pub fn context(self, name: &str) -> Self {
        self.in_context(evener_core::events::context::of(name))
    }

    /// Fails with [`HISTORY_CHANGED`](crate::codes::HISTORY_CHANGED) unless the store continues this history of an
    /// earlier read. Pass [`History::EMPTY`] on the first read.
    pub fn in_history(mut self, history: History) -> Self {
        self.request.history = Some(history);
        self
    }

    /// Returns the history that the pages so far belong to. Call [`in_history`](Self::in_history) before the first
    /// page, or it may remain empty.
    #[must_use]
    pub fn history(&self) -> History {
        self.remote.as_ref().map(client::Reading::history).or(self.request.history).unwrap_or_default()
    }

    /// Makes it the load of an aggregate.
    pub(super) fn load(mut self, confirmed: Confirmed) -> Self {
        match confirmed {
            Confirmed::Now(read_version) => self.request.confirms = read_version,
            Confirmed::Later => self.request.for_decision = true,
        }
        Self { is_load: true, ..self }
    }

    /// Returns the read version of its first page, if that is unconfirmed.
    pub(super) fn read_version(&self) -> Option<ReadVersion> {
        self.remote.as_ref().map_or(self.read_version, client::Reading::read_version)
    }

    #[doc(hidden)]
    pub fn in_context(mut self, context: ContextId) -> Self {
        self.request.read.context = context;
        self
    }

    /// Returns the next events, at most 512; `None` at the end. All pages together are one consistent view of the log.
    ///
    /// # Errors
    /// If the node cannot answer.
    pub async fn next_page(&mut self) -> Result<Option<Page>, ApiError> {
        let page = self.next_of(PageSize::SMALL).await?.map(Page::unpack).transpose();
        page.inspect_err(|error| self.undecodable = Some(error.clone()))
    }

    /// Returns the next events as [`next_page`](Self::next_page) does, at most 2,048, in the encoding of the log. It is
    /// several times as fast, since no string and no payload is copied out of the page.
    ///
    /// ```no_run
    /// use evener::{Criteria, Node, event::EventContent};
    ///
    /// # async fn sum(node: Node) -> Result<(), Box<dyn std::error::Error>> {
    /// let (mut reading, mut bytes) = (node.read(Criteria::ANY), 0);
    /// while let Some(page) = reading.next_packed_page().await? {
    ///     for stored in page.events.iter() {
    ///         bytes += stored?.event.data().1.len();
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// If the node cannot answer.
    pub async fn next_packed_page(&mut self) -> Result<Option<Page<PackedEvents>>, ApiError> {
        self.next_of(PageSize::LARGE).await
    }

    async fn next_of(&mut self, size: PageSize) -> Result<Option<Page<PackedEvents>>, ApiError> {
        if let Some(error) = &self.undecodable {
            return Err(error.clone());
        }
        if self.is_finished {
            return Ok(None);
        }
        if let Some(client) = &self.node.0.client {
            let read = || client::Reading::new(client.clone(), self.request.clone()).short(self.is_load);
            return self.remote.get_or_insert_with(read).page().await;
        }
        if std::mem::take(&mut self.request.for_decision)
            && let Some(running) = &self.node.0.running
            && let Some(read_version) = running.read_version().await
        {
            (self.read_version, self.request.read.consistency) = (Some(read_version), Consistency::Local);
        }
        let ahead = self.ahead.take().filter(|((read, of), _)| (read, *of) == (&self.request.read, size));
        let page = match OptionFuture::from(ahead.map(|(_, task)| task)).await {
            Some(Ok(page)) => page?,
            Some(Err(_)) | None => self.fetch(size).await?,
        };
        let mut page = self.request.select(page)?;
        let is_last = page.end || self.request.read.limit == Some(page.events.len() as u64);
        if let Some(history) = self.request.history.or_else(|| initial_history(&self.node).filter(|_| !is_last)) {
            self.request.history = Some(continued(&self.node, history, self.request.read.context, page.to).await?);
        }
        let Read { from, to, limit, backwards, consistency, continues, snapshot, .. } = &mut self.request.read;
        // The first page is linearizable; the others continue in its view.
        (*consistency, *continues, *snapshot) = (Consistency::Local, true, None);
        if *backwards {
            // The later pages are of a range that ends earlier.
            page.marker = *self.marker.get_or_insert(page.marker);
            *to = Some(page.next);
        } else {
            (*from, *to) = (page.next, Some(page.to));
        }
        if let Some(left) = limit {
            *left = left.saturating_sub(page.events.len() as u64);
        }
        self.is_finished = page.end || *limit == Some(0);
        if !self.is_finished && self.node.is_embedded() {
            let mut next = Box::pin(self.fetch(size));
            // Started here: a task may not run before the caller waits again.
            let first_poll = (&mut next).now_or_never();
            let task = tokio::spawn(async { if let Some(page) = first_poll { page } else { next.await } });
            self.ahead = Some(((self.request.read.clone(), size), AbortOnDropHandle::new(task)));
        }
        Ok(Some(page))
    }

    fn fetch(&self, size: PageSize) -> impl Future<Output = Result<Page<PackedEvents>, ApiError>> + use<> {
        let (node, request) = (self.node.clone(), ReadEvents { size, ..self.request.to_fetch() });
        async move { node.get(request).await }
    }
}

impl IntoFuture for Reading {
    type Output = Result<Page, ApiError>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(mut self) -> Self::IntoFuture {
        Box::pin(async move {
            let mut all = Page::default();
            while let Some(page) = self.next_page().await? {
                all = all.with_next(page);
            }
            Ok(all)
        })
    }
}

impl Node {
    /// Answers a read or a tail with the stubs of erased events.
    pub(crate) async fn with_stubs(&self, request: ReadEvents) -> Result<Page, ApiError> {
        self.get(request.with_stubs()).await?.unpack()
    }
}

/// Returns the history that a reader begins with if its store can be replaced between two pages. That of an embedded
/// node cannot.
pub(super) fn initial_history(node: &Node) -> Option<History> {
    node.0.store.is_some().then_some(History::EMPTY)
}

/// Checks a history after a page was read, and extends it to `end`.
pub(super) fn continued(
    node: &Node,
    history: History,
    context: ContextId,
    end: Position,
) -> BoxFuture<'_, Result<History, ApiError>> {
    Box::pin(continue_history(history, end, context, move |read| node.with_stubs(ReadEvents::read(read))))
}

/// Returns a page of a client, with at most `limit` events. A client reads everything that was requested into one page,
/// and does not say whether the range continues beyond the limit.
pub(super) async fn limited_page(node: &Node, read: Read, limit: u64) -> Result<Page, ApiError> {
    let to = match read.to {
        Some(to) => to,
        None => {
            let (context, consistency) = (read.context, read.consistency);
            let newest = Read { context, consistency, limit: Some(1), backwards: true, ..Read::default() };
            node.with_stubs(ReadEvents::read(newest)).await?.to
        }
    };
    let (from, backwards) = (read.from, read.backwards);
    // Another server may answer than before, and have less of the log.
    let consistency = if read.continues { Consistency::Linearizable } else { read.consistency };
    let read = Read { to: Some(to), limit: Some(limit), consistency, ..read };
    let page = node.with_stubs(ReadEvents::read(read)).await?;
    let continues = if backwards { page.next > from } else { page.next < to };
    Ok(Page { to, end: !continues || page.events.is_empty(), ..page })
}
