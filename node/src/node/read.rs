//! Reading stored events and following new ones.

use std::{
    collections::VecDeque,
    future::IntoFuture,
    time::{Duration, SystemTime},
};

use evener_core::{
    criteria::Criteria,
    id::{ContextId, Position},
};
use futures::{
    FutureExt,
    future::{BoxFuture, OptionFuture},
};
use tokio_util::task::AbortOnDropHandle;

use super::{Node, operate::timestamp, unexpected_reply};
use crate::{
    client,
    engine::{Consistency, Page, PageSize, Read, Reply, Request},
    error::ApiError,
    event::{PackedEvents, Stored},
    handler::ContextRef,
};

/// The most events that a client reads at once.
const PAGE_EVENTS: usize = 512;
/// The delay before the next request if a server answers immediately without events.
const POLL_DELAY: Duration = Duration::from_millis(100);

/// A task that fetches a page.
type PageTask = AbortOnDropHandle<Result<Page<PackedEvents>, ApiError>>;

/// The builder of a read. Awaiting it reads everything; [`Self::next_page`] reads page by page, in one consistent view.
#[must_use = "nothing is read until this is awaited"]
pub struct Reading {
    node: Node,
    read: Read,
    /// The answer of a remote server, once it has begun.
    remote: Option<client::Reading>,
    /// The marker of the first page, if it reads backwards.
    marker: Option<Position>,
    /// The next page of a long read in this process, which is fetched while the caller works on the last one.
    ahead: Option<((Read, PageSize), PageTask)>,
    /// The error of a page that could not be decoded: to continue would omit its events.
    undecodable: Option<ApiError>,
    is_finished: bool,
}

impl Reading {
    pub(super) fn new(node: Node, criteria: Criteria) -> Self {
        Self {
            node,
            read: Read { criteria, ..Read::default() },
            remote: None,
            marker: None,
            ahead: None,
            undecodable: None,
            is_finished: false,
        }
    }

    /// Starts at this position; by default at the first event.
    pub fn from(mut self, from: Position) -> Self {
        self.read.from = from;
        self
    }

    /// Ends before this position; by default after the last event that is acknowledged when the read begins.
    pub fn to(mut self, to: Position) -> Self {
        self.read.to = Some(to);
        self
    }

    /// Starts with the first event that was recorded at this time or later.
    pub fn since(mut self, time: SystemTime) -> Self {
        self.read.since = Some(timestamp(time));
        self
    }

    /// Ends before the first event that was recorded at this time or later.
    pub fn until(mut self, time: SystemTime) -> Self {
        self.read.until = Some(timestamp(time));
        self
    }

    /// Limits the number of events; by default there is no limit.
    pub fn limit(mut self, limit: u64) -> Self {
        self.read.limit = Some(limit);
        self
    }

    /// Restricts it to this stream.
    pub fn stream(mut self, stream: impl Into<String>) -> Self {
        self.read.stream = Some(stream.into());
        self
    }

    /// Begins with the newest snapshot of the stream that has this name, and continues with the events after it. If
    /// there is none that can be read, all events are returned. See [`Node::snapshot`].
    pub fn snapshot(mut self, name: impl Into<String>) -> Self {
        self.read.snapshot = Some(name.into());
        self
    }

    /// Reads the newest events first.
    pub fn backwards(mut self) -> Self {
        self.read.backwards = true;
        self
    }

    /// Reads this node's state without asking the majority; the newest events may be missing.
    pub fn local(mut self) -> Self {
        self.read.consistency = Consistency::Local;
        self
    }

    /// Sets the context to read: `default` if none is set.
    pub fn context(self, name: impl ContextRef) -> Self {
        self.in_context(name.id_and_name().0)
    }

    pub(super) fn in_context(mut self, context: ContextId) -> Self {
        self.read.context = context;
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
            let remote = self.remote.get_or_insert_with(|| client.read(self.read.clone()));
            return remote.page().await;
        }
        let ahead = self.ahead.take().filter(|((read, of), _)| (read, *of) == (&self.read, size));
        let mut page = match OptionFuture::from(ahead.map(|(_, task)| task)).await {
            Some(Ok(page)) => page?,
            Some(Err(_)) | None => self.fetch(size).await?,
        };
        let Read { from, to, limit, backwards, consistency, continues, snapshot, .. } = &mut self.read;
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
        if !self.is_finished && self.node.0.running.is_some() {
            let mut next = Box::pin(self.fetch(size));
            // Started here: a task may not run before the caller waits again.
            let first_poll = (&mut next).now_or_never();
            let task = tokio::spawn(async { if let Some(page) = first_poll { page } else { next.await } });
            self.ahead = Some(((self.read.clone(), size), AbortOnDropHandle::new(task)));
        }
        Ok(Some(page))
    }

    fn fetch(&self, size: PageSize) -> impl Future<Output = Result<Page<PackedEvents>, ApiError>> + use<> {
        let (node, request) = (self.node.clone(), Request::Read(self.read.clone()));
        async move { node.retrying(|| node.0.answers.packed_page(&request, size)).await }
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

async fn page(node: &Node, request: Request) -> Result<Page, ApiError> {
    match node.ask(request).await? {
        Reply::Page(page) => Ok(page),
        _ => Err(unexpected_reply()),
    }
}

/// Returns a page of a client, with at most `limit` events. A client reads everything that was requested into one page,
/// and does not say whether the range continues beyond the limit.
pub(crate) async fn limited_page(node: &Node, read: Read, limit: u64) -> Result<Page, ApiError> {
    let to = match read.to {
        Some(to) => to,
        None => {
            let (context, consistency) = (read.context, read.consistency);
            let newest = Read { context, consistency, limit: Some(1), backwards: true, ..Read::default() };
            page(node, Request::Read(newest)).await?.to
        }
    };
    let (from, backwards) = (read.from, read.backwards);
    // Another server may answer than before, and have less of the log.
    let consistency = if read.continues { Consistency::Linearizable } else { read.consistency };
    let read = Read { to: Some(to), limit: Some(limit), consistency, ..read };
    let page = page(node, Request::Read(read)).await?;
    let continues = if backwards { page.next > from } else { page.next < to };
    Ok(Page { to, end: !continues || page.events.is_empty(), ..page })
}

/// Follows new events.
#[must_use = "nothing is followed until `next` is called"]
pub struct Tail {
    node: Node,
    read: Read,
    ready: VecDeque<Stored>,
    /// The answer of a remote server, which sends events as they arrive.
    remote: Option<client::Reading>,
}

impl Tail {
    pub(super) fn new(node: Node, from: Position) -> Self {
        Self {
            node,
            read: Read { from, limit: Some(PAGE_EVENTS as u64), ..Read::default() },
            ready: VecDeque::new(),
            remote: None,
        }
    }

    /// Restricts it to matching events.
    pub fn matching(mut self, criteria: Criteria) -> Self {
        self.read.criteria = criteria;
        self
    }

    /// Restricts it to this stream.
    pub fn stream(mut self, stream: impl Into<String>) -> Self {
        self.read.stream = Some(stream.into());
        self
    }

    /// Sets the context to read: `default` if none is set.
    pub fn context(mut self, name: impl ContextRef) -> Self {
        self.read.context = name.id_and_name().0;
        self
    }

    /// Returns the position that the tail has reached: no further event before it matches. The position also advances
    /// while [`next`](Self::next) waits, so that a program can store it from time to time, and resume there.
    #[must_use]
    pub fn position(&self) -> Position {
        self.ready.front().map_or(self.read.from, |stored| stored.position)
    }

    /// Waits for the next event and returns it.
    ///
    /// # Errors
    /// If the node cannot answer. The next call continues after the last returned event.
    pub async fn next(&mut self) -> Result<Stored, ApiError> {
        loop {
            if let Some(stored) = self.ready.pop_front() {
                return Ok(stored);
            }
            let page = self.next_page().await?;
            self.read.from = page.next.max(self.read.from);
            self.read.continues = true;
            self.ready.extend(page.events);
        }
    }

    async fn next_page(&mut self) -> Result<Page, ApiError> {
        if let Some(client) = &self.node.0.client {
            let read = || client.tail(Read { limit: None, ..self.read.clone() });
            let page = self.remote.get_or_insert_with(read).page().await?;
            // The server has passed this page, so it has to be asked for again.
            return page.expect("a tail without a limit has no end").unpack().inspect_err(|_| self.remote = None);
        }
        let page = page(&self.node, Request::Tail(self.read.clone())).await?;
        if page.events.is_empty() && page.end {
            tokio::time::sleep(POLL_DELAY).await;
        }
        Ok(page)
    }
}
