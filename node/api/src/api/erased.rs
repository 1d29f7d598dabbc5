//! What readers get in place of erased events. Stores return stubs, and only a reader that asks for them sees one.

use std::str::FromStr;

use evener_core::{common::Position, erasure::compaction::DROPPED_TYPE, events::EventContent};
use serde::{Deserialize, Serialize};

use super::{Page, Read, TimeRange};
use crate::{
    codes,
    error::{ApiError, Conflict},
    event::PackedEvents,
};

/// What a read or a tail does at an erased event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[schemars(inline)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Erased {
    /// It fails with `EV0111`, so that nothing is decided on an incomplete history. This is the default of reads.
    Fail,
    /// It leaves the event out. This is the default of tails.
    Skip,
    /// It returns the event's stub, which has no payload and no extensions.
    Stubs,
}

impl Erased {
    /// Returns its name in requests.
    pub(crate) const fn word(self) -> &'static str {
        match self {
            Self::Fail => "fail",
            Self::Skip => "skip",
            Self::Stubs => "stubs",
        }
    }

    /// Returns the read whose page [`select`](Self::select) takes. After its first page, a read with a small limit
    /// would take very many more to pass a long run of stubs.
    pub(super) fn to_fetch(self, read: &Read, times: TimeRange) -> Read {
        let read = times.to_fetch(read);
        Read { limit: read.limit.filter(|limit| *limit == 0 || self != Self::Skip || !read.continues), ..read }
    }

    /// Returns the events of a page that are within a range of times, as the reader wants them.
    pub(super) fn select(
        self,
        mut page: Page<PackedEvents>,
        read: &Read,
        times: TimeRange,
    ) -> Result<Page<PackedEvents>, ApiError> {
        if self == Self::Skip && page.events.first_erased().is_some() {
            page.events = page.events.without_erased();
        }
        if page.events.len() == 1
            && let Some(Ok(only)) = page.events.iter().next()
        {
            self.check_dropped(only.position, &only.event)?;
        }
        let page = times.select(page, read)?;
        self.check(|| page.events.first_erased()).map(|()| page)
    }

    /// Returns a decoded page as the reader wants it.
    #[doc(hidden)]
    pub fn apply(self, mut page: Page) -> Result<Page, ApiError> {
        page.events.first().map_or(Ok(()), |first| self.check_dropped(first.position, &first.event))?;
        page.events.retain(|stored| self != Self::Skip || !stored.event.is_erased());
        self.check(|| Some(page.events.iter().find(|stored| stored.event.is_erased())?.position)).map(|()| page)
    }

    /// Explains the stub that stands for all dropped events, which is alone in its page.
    fn check_dropped(self, position: Position, event: &impl EventContent) -> Result<(), ApiError> {
        if self != Self::Fail || !event.is_erased() || event.kind() != DROPPED_TYPE {
            return Ok(());
        }
        let why = format!("the events up to position {position} have expired, and their stubs are dropped");
        let error = ApiError::new(&codes::ERASED, why).hint("read from a later position, or with `erased=skip`");
        Err(error.conflict(Conflict { position: Some(position.0), ..Conflict::default() }))
    }

    fn check(self, first_stub: impl FnOnce() -> Option<Position>) -> Result<(), ApiError> {
        let Some(position) = (self == Self::Fail).then(first_stub).flatten() else { return Ok(()) };
        let error = ApiError::new(&codes::ERASED, format!("the event at position {position} is erased"));
        Err(error.conflict(Conflict { position: Some(position.0), ..Conflict::default() }))
    }
}

impl FromStr for Erased {
    type Err = ApiError;

    fn from_str(word: &str) -> Result<Self, ApiError> {
        [Self::Fail, Self::Skip, Self::Stubs].into_iter().find(|erased| erased.word() == word).ok_or_else(|| {
            ApiError::new(&codes::BAD_QUERY, format!("`erased` is '{word}': it must be stubs, skip or fail"))
        })
    }
}
