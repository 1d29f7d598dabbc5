//! The pages of a read or a tail, in whatever form they are sent. Each is fetched when the client has taken the one
//! before it, and counts against a budget ([`ANSWERS_BYTES_MAX`](super::body::ANSWERS_BYTES_MAX)).

use evener_api::internal::{check_history, extend_history, history_of_length};
use evener_api::{
    History,
    internal::{ReadEvents, Service},
};
use evener_cluster::tenant::PoolPermit;
use evener_core::common::Position;

use super::{
    Caller,
    body::{Share, StreamKind},
};
use crate::{
    api::{Consistency, Page, Read},
    codes,
    error::ApiError,
    event::PackedEvents,
};

/// Part of the budget that must become free before a page is fetched again.
const ROOM_BYTES: usize = 2 << 20;

/// A page with this many events is written on another thread, because short requests would wait for it.
const LONG_PAGE_EVENTS: usize = 128;

/// The remaining pages of a read or a tail.
pub(super) struct Pages {
    caller: Caller,
    /// What is left to read.
    pub request: ReadEvents,
    /// The marker of a backwards read. Later pages are of a range that ends earlier.
    marker: Option<Position>,
    /// Whether this node is known to continue the client's history. It cannot change while the node runs.
    is_checked: bool,
    /// Whether the events are sent as they are stored, so that writing a page takes no time.
    pub is_packed: bool,
    _permit: PoolPermit,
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
    /// Returns the pages of a read or a tail. They fail unless this node continues the request's history, which each
    /// page extends.
    pub(super) fn new(caller: &Caller, request: ReadEvents) -> Result<Self, ApiError> {
        if request.is_tail && request.read.until.is_some() {
            let why = "a tail has no `until`: read the events instead, or set `to`";
            return Err(ApiError::new(&codes::BAD_QUERY, why));
        }
        let _permit = caller.stream(if request.is_tail { StreamKind::Tail } else { StreamKind::Other })?;
        Ok(Self { caller: caller.clone(), request, marker: None, is_checked: false, is_packed: false, _permit })
    }

    /// Exchanges its permit for a tail with one for a tail of another protocol.
    pub(super) fn into_protocol_tail(self) -> Result<Self, ApiError> {
        let permit = self.caller.stream(StreamKind::ProtocolTail)?;
        Ok(Self { _permit: permit, ..self })
    }

    /// Makes the pages fail if they begin beyond the head, for a protocol that resumes after an event and has no
    /// history.
    pub(super) fn resumed(mut self) -> Self {
        self.request.history = Some(history_of_length(self.request.read.from));
        self
    }

    /// Returns the next page as `write` writes it, which also returns its number of bytes. If the budget has no room
    /// for it, it is dropped, and fetched again once there is room.
    pub(super) async fn next<T: Send + 'static, W>(&mut self, mut wait: Wait, write: W) -> Result<Written<T>, ApiError>
    where
        W: Fn(Page<PackedEvents>, bool, Option<History>) -> Result<(T, usize), ApiError> + Clone + Send + 'static,
    {
        loop {
            let page = self.fetch_in_history(wait).await?;
            let left = self.request.read.limit.map(|left| left.saturating_sub(page.events.len() as u64));
            let last = page.end || left == Some(0);
            let place = Page { events: PackedEvents::default(), snapshot: None, ..page };
            let (history, write) = (self.request.history, write.clone());
            let is_long = !self.is_packed && page.events.len() >= LONG_PAGE_EVENTS;
            // The page counts against the budget while it waits for that thread.
            let (page, bytes) = match is_long.then(|| self.caller.budget().answer_share(ROOM_BYTES)).flatten() {
                Some(_share) => self.caller.apart(move || write(page, last, history)).await??,
                None => write(page, last, history)?,
            };
            let Some(share) = self.caller.budget().answer_share(bytes) else {
                drop(page);
                self.caller.budget().room(bytes.max(ROOM_BYTES)).await?;
                wait = Wait::Not;
                continue;
            };
            self.request.read.limit = left;
            self.advance_past(&place);
            return Ok(Written { page, last, share });
        }
    }

    async fn fetch_in_history(&mut self, wait: Wait) -> Result<Page<PackedEvents>, ApiError> {
        let Some(history) = self.request.history else { return self.fetch(wait).await };
        let (caller, context) = (&self.caller, self.request.read.context);
        if !self.is_checked {
            match check_history(history, context, |read| decoded_page(caller, read)).await {
                // A tail outlasts the loss of a majority if it gets its first page. The next one repeats the check.
                Err(error) if error.is(&codes::NO_LEADER) && self.request.is_tail && wait == Wait::Not => {
                    return Ok(Page { next: self.request.read.from, ..Page::default() });
                }
                checked => checked?,
            }
            self.is_checked = true;
        }
        let page = self.fetch(wait).await?;
        self.request.history =
            Some(extend_history(history, page.to, context, |read| decoded_page(caller, read)).await?);
        Ok(page)
    }

    async fn fetch(&self, wait: Wait) -> Result<Page<PackedEvents>, ApiError> {
        let waits = self.request.is_tail && wait == Wait::ForEvents;
        // A tail sends what this node has, unless the others may have erased that meanwhile.
        let is_first = self.request.is_tail && !waits;
        let is_held = is_first && self.request.read.consistency != Consistency::Local && self.caller.is_cut_off();
        let request = || {
            let mut request = ReadEvents { is_tail: waits, ..self.request.to_fetch() };
            if is_first {
                request.read.consistency = Consistency::Local;
                request.read.limit = is_held.then_some(0).or(request.read.limit);
            }
            request
        };
        let page = match self.caller.get(request()).await {
            // A node that is catching up may not know the context yet, and this error ends a tail for good.
            Err(error) if is_first && error.is(&codes::UNKNOWN_CONTEXT) => {
                let mut fresh = request();
                fresh.read.consistency = Consistency::Linearizable;
                self.caller.get(fresh).await?
            }
            page => page?,
        };
        let mut page = self.request.select(page)?;
        if is_held {
            page.next = self.request.read.from;
        }
        // Otherwise the client would take a node that is cut off for an idle cluster. The first page is always sent, so
        // a client that repeats the tail outlasts the loss of a majority.
        let has_waited = waits && page.events.is_empty() && !page.end;
        if has_waited {
            self.caller.check_current()?;
        }
        if let Some(since) = self.request.read.since.filter(|_| self.request.is_tail) {
            // It may be a time in the future.
            page.events = page.events.since(since);
        }
        // A tail continues after the existing events.
        let end = if self.request.is_tail { self.request.read.to.is_some_and(|to| page.next >= to) } else { page.end };
        Ok(Page { end, marker: self.marker.unwrap_or(page.marker), ..page })
    }

    /// Continues after this page.
    fn advance_past(&mut self, page: &Page<PackedEvents>) {
        let read = &mut self.request.read;
        read.continues = true;
        if !self.request.is_tail {
            read.consistency = Consistency::Local;
        }
        if read.backwards {
            self.marker = Some(page.marker);
            read.to = Some(page.next);
        } else {
            read.from = page.next;
            read.to = if self.request.is_tail { read.to } else { Some(page.to) };
        }
    }
}

/// Returns a page with its stubs.
pub(super) async fn decoded_page(caller: &Caller, read: Read) -> Result<Page, ApiError> {
    caller.get(ReadEvents::read(read).with_stubs()).await?.unpack()
}
