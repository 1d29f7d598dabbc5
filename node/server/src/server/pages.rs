//! The pages of a read or a tail, in whatever form they are sent. Each is fetched when the client has taken the one
//! before it, and counts against a budget ([`ANSWERS_BYTES_MAX`](super::body::ANSWERS_BYTES_MAX)).

use evener_core::id::Position;
use tokio::sync::OwnedSemaphorePermit;

use super::{Caller, body::Share};
use crate::{
    api::{Answers, Consistency, Erased, Page, PageSize, Read, Request, TimeRange, history::History},
    codes,
    error::ApiError,
    event::PackedEvents,
};

/// Part of the budget that must become free before a page is fetched again.
const ROOM_BYTES: usize = 2 << 20;

/// The remaining pages of a read or a tail.
pub(super) struct Pages {
    caller: Caller,
    read: Read,
    times: TimeRange,
    erased: Erased,
    left: Option<u64>,
    /// The marker of a backwards read. Later pages are of a range that ends earlier.
    marker: Option<Position>,
    tail: bool,
    /// The history that the client has seen, if it keeps track of it.
    history: Option<History>,
    /// Whether this node is known to continue that history. It cannot change while the node runs.
    is_checked: bool,
    _place: OwnedSemaphorePermit,
}

/// What to wait for if there are no events.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wait {
    Not,
    ForEvents,
}

/// A page in the form in which it is sent.
pub(super) struct Written<T> {
    pub page: T,
    pub last: bool,
    /// Its share of the budget, to be kept until the client has taken the page.
    pub share: Share,
}

impl Pages {
    /// Returns the pages of a read.
    pub(super) fn of_read(caller: &Caller, read: Read) -> Result<Self, ApiError> {
        let place = caller.budget().stream()?;
        let (caller, left, times) = (caller.clone(), read.limit, TimeRange::default());
        Ok(Self {
            caller,
            left,
            marker: None,
            read,
            times,
            erased: Erased::Fail,
            tail: false,
            history: None,
            is_checked: false,
            _place: place,
        })
    }

    /// Returns the pages of a tail: it sends what this node has, so it reads locally.
    pub(super) fn of_tail(caller: &Caller, read: Read) -> Result<Self, ApiError> {
        if read.until.is_some() {
            let why = "a tail has no `until`: read the events instead, or set `to`";
            return Err(ApiError::new(&codes::BAD_QUERY, why));
        }
        let read = Read { consistency: Consistency::Local, ..read };
        Ok(Self { tail: true, erased: Erased::Skip, ..Self::of_read(caller, read)? })
    }

    /// Gives up its place among the streams for one among the tails of other protocols.
    pub(super) fn into_protocol_tail(self) -> Result<Self, ApiError> {
        let place = self.caller.budget().protocol_tail()?;
        Ok(Self { _place: place, ..self })
    }

    /// Makes the pages fail unless this node continues the history, and extends it with each page.
    pub(super) fn in_history(self, history: Option<History>) -> Self {
        Self { history, ..self }
    }

    /// Selects the events by their producers' times.
    pub(super) fn within(self, times: TimeRange) -> Self {
        Self { times, ..self }
    }

    /// Sets what happens at an erased event, if the client has chosen that.
    pub(super) fn erased(self, erased: Option<Erased>) -> Self {
        Self { erased: erased.unwrap_or(self.erased), ..self }
    }

    /// Makes the pages fail if they begin beyond the head, for a protocol that resumes after an event and has no
    /// history.
    pub(super) fn resumed(self) -> Self {
        Self { history: Some(History::of_length(self.read.from)), ..self }
    }

    /// Returns the next page as `write` writes it, which also returns its number of bytes. If the budget has no room
    /// for it, it is dropped, and fetched again once there is room.
    pub(super) async fn next<T>(
        &mut self,
        mut wait: Wait,
        write: impl Fn(Page<PackedEvents>, bool, Option<History>) -> Result<(T, usize), ApiError>,
    ) -> Result<Written<T>, ApiError> {
        loop {
            let page = self.fetch_in_history(wait).await?;
            let left = self.left.map(|left| left.saturating_sub(page.events.len() as u64));
            let last = page.end || left == Some(0);
            let place = Page { events: PackedEvents::default(), snapshot: None, ..page };
            let (page, bytes) = write(page, last, self.history)?;
            let Some(share) = self.caller.budget().answer_share(bytes) else {
                drop(page);
                self.caller.budget().room(ROOM_BYTES).await?;
                wait = Wait::Not;
                continue;
            };
            self.left = left;
            self.advance_past(&place);
            return Ok(Written { page, last, share });
        }
    }

    async fn fetch_in_history(&mut self, wait: Wait) -> Result<Page<PackedEvents>, ApiError> {
        let Some(history) = self.history else { return self.fetch(wait).await };
        let (caller, context) = (&self.caller, self.read.context);
        if !self.is_checked {
            match history.check(context, |read| decoded_page(caller, read)).await {
                // A tail outlasts the loss of a majority if it gets its first page. The next one repeats the check.
                Err(error) if error.is(&codes::NO_LEADER) && self.tail && wait == Wait::Not => {
                    return Ok(Page { next: self.read.from, ..Page::default() });
                }
                checked => checked?,
            }
            self.is_checked = true;
        }
        let page = self.fetch(wait).await?;
        if caller.has_histories() {
            self.history = Some(history.extended(page.to, context, |read| decoded_page(caller, read)).await?);
        }
        Ok(page)
    }

    async fn fetch(&self, wait: Wait) -> Result<Page<PackedEvents>, ApiError> {
        let wanted = Read { limit: self.left, ..self.read.clone() };
        let read = self.erased.to_fetch(&wanted, self.times);
        let request = if self.tail && wait == Wait::ForEvents { Request::Tail(read) } else { Request::Read(read) };
        let page = match (self.caller.packed_page(&request, PageSize::SMALL).await, &request) {
            // A node that is catching up may not know the context yet, and this error ends a tail for good.
            (Err(error), Request::Read(read)) if self.tail && error.is(&codes::UNKNOWN_CONTEXT) => {
                let fresh = Request::Read(Read { consistency: Consistency::Linearizable, ..read.clone() });
                self.caller.packed_page(&fresh, PageSize::SMALL).await?
            }
            (page, _) => page?,
        };
        let mut page = self.erased.select(page, &wanted, self.times)?;
        // Otherwise the client would take a node that is cut off for an idle cluster. The first page is always sent, so
        // a client that repeats the tail outlasts the loss of a majority.
        let has_waited = matches!(request, Request::Tail(_)) && page.events.is_empty() && !page.end;
        if has_waited {
            self.caller.check_follows_log()?;
        }
        if let Some(since) = self.read.since.filter(|_| self.tail) {
            // It may be a time in the future.
            page.events = page.events.since(since);
        }
        // A tail continues after the existing events.
        let end = if self.tail { self.read.to.is_some_and(|to| page.next >= to) } else { page.end };
        Ok(Page { end, marker: self.marker.unwrap_or(page.marker), ..page })
    }

    /// Continues after this page.
    fn advance_past(&mut self, page: &Page<PackedEvents>) {
        let read = &mut self.read;
        (read.consistency, read.continues) = (Consistency::Local, true);
        if read.backwards {
            self.marker = Some(page.marker);
            read.to = Some(page.next);
        } else {
            read.from = page.next;
            read.to = if self.tail { read.to } else { Some(page.to) };
        }
    }
}

/// Returns a page with its stubs.
pub(super) async fn decoded_page(caller: &Caller, read: Read) -> Result<Page, ApiError> {
    caller.packed_page(&Request::Read(read), PageSize::SMALL).await?.unpack()
}
