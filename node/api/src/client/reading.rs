//! A read or a tail that survives the failure of its server: the next server continues after the last event seen.

use std::collections::VecDeque;

use evener_core::{common::Position, events::ReadVersion};
use tokio::time::timeout;

use super::{
    ATTEMPT_TIMEOUT, Client,
    connection::{Connection, PageStream},
    liveness::{CHECK_AFTER, TAIL_CHECK_AFTER},
    retries::Retries,
};
use crate::{
    api::{Erased, Page, ReadEvents, TimeRange, Verb, history::History},
    cloudevent, codes,
    error::ApiError,
    event::PackedEvents,
    wire::snapshot,
};

/// A part of a read, in the JSON of the contract.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Line {
    /// The snapshot with which the read begins, with the position of the last event that it includes.
    Snapshot(Position, String),
    /// An event, with its position.
    Event(Position, String),
    /// The progress of the read: the last part of it, and from time to time a part of a tail.
    Progress {
        /// Position to continue from.
        next: Position,
        /// Marker for the conditions of an append: the read covers all events before it.
        marker: Position,
    },
}

/// A read in progress.
pub struct Reading {
    client: Client,
    request: ReadEvents,
    /// The server that is read from.
    server: String,
    stream: Option<(Connection, PageStream)>,
    retries: Option<Retries>,
    /// The position after the newest event that a backwards read has returned.
    newest_end: Position,
    /// Whether the last page of a read was returned.
    is_finished: bool,
    /// The lines of the last page that were not returned yet.
    lines: VecDeque<Line>,
    /// Whether the next page is the first one of a load, and probably the only one.
    may_be_short: bool,
    read_version: Option<ReadVersion>,
}

impl Reading {
    /// Begins a read or a tail. Nothing is sent yet.
    #[must_use]
    pub fn new(client: Client, request: ReadEvents) -> Self {
        let (server, lines) = (client.servers.current(), VecDeque::new());
        Self {
            client,
            request,
            server,
            stream: None,
            retries: None,
            newest_end: Position(0),
            is_finished: false,
            lines,
            may_be_short: false,
            read_version: None,
        }
    }

    /// Makes it fail unless the cluster continues the history of an earlier read.
    #[must_use]
    pub fn in_history(mut self, history: History) -> Self {
        self.request.history = Some(history);
        self
    }

    /// Selects the events of a read by their producers' times.
    #[must_use]
    pub fn within(mut self, times: TimeRange) -> Self {
        self.request.times = times;
        self
    }

    /// Sets what happens at an erased event.
    #[must_use]
    pub fn erased(mut self, erased: Erased) -> Self {
        self.request.erased = erased;
        self
    }

    /// Makes it a load. If that has more than one page, it may include events that were appended meanwhile.
    #[must_use]
    pub fn short(self, may_be_short: bool) -> Self {
        Self { may_be_short, ..self }
    }

    /// Returns the read version of the first page, if that is unconfirmed.
    #[must_use]
    pub const fn read_version(&self) -> Option<ReadVersion> {
        self.read_version
    }

    /// Returns the history that the positions so far belong to.
    #[must_use]
    pub const fn history(&self) -> History {
        if let Some(history) = self.request.history { history } else { History::EMPTY }
    }

    /// Returns the next line; `None` after the last of a read. A tail has no last line.
    pub async fn next(&mut self) -> Result<Option<Line>, ApiError> {
        while self.lines.is_empty() {
            let before = self.request.read.clone();
            let Some(page) = self.page().await? else { return Ok(None) };
            // The next call must not continue after a page that could not be decoded.
            let page = page
                .unpack()
                .inspect_err(|_| (self.request.read, self.stream, self.is_finished) = (before, None, false));
            self.lines.extend(lines(&page?));
        }
        Ok(self.lines.pop_front())
    }

    /// Returns the next events, as many as the server sends at once, which may be none; `None` after the last page of a
    /// read. In a tail each page that has its own marker counts as an end.
    pub async fn page(&mut self) -> Result<Option<Page<PackedEvents>>, ApiError> {
        while !self.is_finished {
            let access_version = self.client.access_version();
            if self.stream.as_ref().is_some_and(|(connection, _)| connection.access_version != access_version) {
                self.stream = None;
            }
            let error = match self.next_page().await {
                Ok(Some(mut page)) => {
                    self.retries = None;
                    self.advance_past(&mut page);
                    if let Some((connection, _)) = self.stream.take_if(|(_, pages)| pages.is_short()) {
                        self.client.pool.put(connection);
                    }
                    return Ok(Some(page));
                }
                Ok(None) if self.request.is_tail => self.disconnected("the stream of events ended"),
                Ok(None) => self.disconnected("the answer ended before its last page"),
                Err(error) => error,
            };
            self.stream = None;
            let retry_time = self.client.retry_time;
            let retries = self.retries.get_or_insert_with(|| Retries::new(retry_time));
            if let Err(error) = self.client.retry(retries, error, &self.server, access_version).await {
                // The next call has the whole time again.
                self.retries = None;
                return Err(error);
            }
        }
        self.finish().await;
        Ok(None)
    }

    /// Returns everything that is left of a read.
    pub async fn all(mut self) -> Result<Page, ApiError> {
        let mut all = Page::default();
        while let Some(page) = self.page().await? {
            all = all.with_next(page.unpack()?);
        }
        Ok(all)
    }

    /// Returns the next page of the open stream; `None` if it has ended.
    async fn next_page(&mut self) -> Result<Option<Page<PackedEvents>>, ApiError> {
        let Self { client, request, server, stream, retries, may_be_short, read_version, .. } = self;
        let (read, tail) = (&request.read, request.is_tail);
        if tail && (read.backwards || read.until.is_some() || read.snapshot.is_some()) {
            let why = "a tail has no `until` and no `snapshot`, and is not `backwards`: read the events instead";
            return Err(ApiError::new(&codes::BAD_QUERY, why));
        }
        if stream.is_none() {
            retries.get_or_insert_with(|| Retries::new(client.retry_time));
        }
        // The deadline is for the first page of an answer. A tail without events may send it late.
        let until = retries.as_ref().and_then(Retries::until).filter(|_| !tail);
        let (_, pages) = match stream {
            Some(open) => open,
            None => {
                *server = client.servers.current();
                stream.insert(Box::pin(client.read_from(server, until, request, *may_be_short)).await?)
            }
        };
        let page = timeout(ATTEMPT_TIMEOUT, pages.next());
        let waited = match until {
            Some(_) => client.answer_until(server, until, Verb::Read, page).await,
            None => client.answer_of(server, if tail { TAIL_CHECK_AFTER } else { CHECK_AFTER }, page).await,
        };
        (request.history, *read_version) = (Some(pages.history), read_version.or(pages.read_version));
        client.result_of(server, Verb::Read, waited)
    }

    /// Waits for the end of a call that has sent its last page, and keeps the connection for another request.
    async fn finish(&mut self) {
        let Some((connection, mut pages)) = self.stream.take() else { return };
        if matches!(timeout(CHECK_AFTER, pages.next()).await, Ok(Ok(None))) {
            self.client.pool.put(connection);
        }
    }

    fn disconnected(&self, why: &str) -> ApiError {
        ApiError::new(&codes::NO_SERVER, format!("lost {} while reading: {why}", self.server))
    }

    /// Records a page that was seen: another server continues after it.
    fn advance_past(&mut self, page: &mut Page<PackedEvents>) {
        // Another call may reach a node that is behind the read version, so the rest is linearizable.
        (self.may_be_short, self.request.for_decision) = (false, false);
        let read = &mut self.request.read;
        if read.backwards {
            read.to = Some(page.next);
            if let Some(Ok(newest)) = page.events.iter().next() {
                self.newest_end = self.newest_end.max(newest.position.next());
            }
            // A resumed call has a lower `to`, so its marker does not cover what earlier calls returned.
            page.marker = page.marker.max(self.newest_end);
        } else {
            read.from = read.from.max(page.next);
        }
        read.limit = read.limit.map(|limit| limit.saturating_sub(page.events.len() as u64));
        // Another server might have a newer snapshot, which includes events that were returned.
        read.snapshot = None;
        let has_all = read.limit == Some(0) || read.to.is_some_and(|to| read.from >= to);
        self.is_finished = if self.request.is_tail { has_all } else { page.end };
    }
}

/// Returns the lines of a page.
fn lines(page: &Page) -> impl Iterator<Item = Line> {
    let snapshot = page.snapshot.iter().map(|snapshot| Line::Snapshot(snapshot.position, snapshot::to_line(snapshot)));
    let events = page.events.iter().map(|stored| Line::Event(stored.position, cloudevent::stored_to_json(stored)));
    let progress = page.end.then_some(Line::Progress { next: page.next, marker: page.marker });
    snapshot.chain(events).chain(progress)
}
