//! A read or a tail with all its options.

use evener_core::events::ReadVersion;

use super::{Erased, Page, PageSize, Read, TimeRange, history::History};
use crate::{error::ApiError, event::PackedEvents};

/// A read or a tail, with the options that [`Read`] has no field for.
///
/// A service answers it with one page. The times and the history span several pages, so the reader that requests those
/// applies them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadEvents {
    /// Which events to read.
    pub read: Read,
    /// Whether it waits for new events.
    pub is_tail: bool,
    /// The producers' times of the events.
    pub times: TimeRange,
    /// What happens at an erased event.
    pub erased: Erased,
    /// The history that the reader has seen, if it keeps track of it.
    pub history: Option<History>,
    /// The most that a page has.
    pub size: PageSize,
    /// Whether the node may skip the quorum, and return a read version instead.
    pub for_decision: bool,
    /// The read version of an earlier read, which must still hold.
    pub confirms: Option<ReadVersion>,
}

impl ReadEvents {
    /// Returns a read with the default options.
    #[must_use]
    pub fn read(read: Read) -> Self {
        Self {
            read,
            is_tail: false,
            times: TimeRange::default(),
            erased: Erased::Fail,
            history: None,
            size: PageSize::SMALL,
            for_decision: false,
            confirms: None,
        }
    }

    /// Returns a tail with the default options.
    #[must_use]
    pub fn tail(read: Read) -> Self {
        Self { is_tail: true, erased: Erased::Skip, ..Self::read(read) }
    }

    /// Makes it return the stubs of erased events.
    #[must_use]
    pub fn with_stubs(self) -> Self {
        Self { erased: Erased::Stubs, ..self }
    }

    /// Sets the options that a request has given as texts.
    ///
    /// # Errors
    /// If one is invalid.
    pub fn with_texts(
        self,
        history: Option<&str>,
        [since, until]: [Option<&str>; 2],
        erased: Option<&str>,
    ) -> Result<Self, ApiError> {
        Ok(Self {
            history: history.map(str::parse).transpose()?,
            times: TimeRange::parse(since, until)?,
            erased: erased.map_or(Ok(self.erased), str::parse)?,
            ..self
        })
    }

    /// Returns the request whose page [`select`](Self::select) takes.
    #[must_use]
    pub fn to_fetch(&self) -> Self {
        let read = self.erased.to_fetch(&self.read, self.times);
        Self { is_tail: self.is_tail, size: self.size, confirms: self.confirms, ..Self::read(read).with_stubs() }
    }

    /// Returns the events of a page that the reader wants.
    ///
    /// # Errors
    /// If one is erased, and the read fails at those.
    pub fn select(&self, page: Page<PackedEvents>) -> Result<Page<PackedEvents>, ApiError> {
        self.erased.select(page, &self.read, self.times)
    }
}
