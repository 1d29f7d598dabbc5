//! Selects events by their producer's `time`. These times are in no order and have no index, so pages are filtered.

use std::time::{Duration, SystemTime};

use evener_core::{
    common::{Position, Timestamp, rfc3339},
    events::EventContent,
    processor::Definition,
};

use super::{Consistency, Page, Read};
use crate::{
    codes,
    error::ApiError,
    event::{PackedEvents, Stored},
};

/// The length of a time in RFC 3339 up to its nanoseconds.
const NANOSECONDS_END: usize = "2026-01-31T08:00:00.123456789".len();

/// A range of producers' times. An event without a `time` counts by when it was recorded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimeRange {
    /// The start (inclusive).
    pub since: Option<SystemTime>,
    /// The end (exclusive).
    pub until: Option<SystemTime>,
}

impl TimeRange {
    /// Parses its start and its end.
    ///
    /// # Errors
    /// If one is not in the format of RFC 3339.
    pub fn parse(since: Option<&str>, until: Option<&str>) -> Result<Self, ApiError> {
        let parse = |text: &str| {
            let wrong = |why: String| ApiError::new(&codes::BAD_QUERY, format!("the time '{text}' {why}"));
            rfc3339::check(text).map_err(|error| wrong(error.to_string()))?;
            instant(text).ok_or_else(|| wrong("is out of range".into()))
        };
        Ok(Self { since: since.map(parse).transpose()?, until: until.map(parse).transpose()? })
    }

    /// Returns whether it has a start or an end.
    pub const fn is_bounded(&self) -> bool {
        self.since.is_some() || self.until.is_some()
    }

    /// Returns its start and its end in the format of RFC 3339.
    pub(crate) fn texts(&self) -> [Option<String>; 2] {
        let text = |time: SystemTime| {
            let nearest = if time < SystemTime::UNIX_EPOCH { jiff::Timestamp::MIN } else { jiff::Timestamp::MAX };
            jiff::Timestamp::try_from(time).unwrap_or(nearest).to_string()
        };
        [self.since.map(text), self.until.map(text)]
    }

    /// Returns the read whose page [`select`](Self::select) takes: the limit counts only selected events.
    pub(crate) fn to_fetch(self, read: &Read) -> Read {
        Read { limit: read.limit.filter(|limit| *limit == 0 || !self.is_bounded()), ..read.clone() }
    }

    /// Returns a page with only the events in this range, up to the limit of the read.
    pub(crate) fn select(&self, mut page: Page<PackedEvents>, read: &Read) -> Result<Page<PackedEvents>, ApiError> {
        if !self.is_bounded() && read.limit.is_none_or(|limit| page.events.len() as u64 <= limit) {
            return Ok(page);
        }
        let mut selected = Vec::new();
        for stored in page.events.iter() {
            let Stored { position, revision, recorded, event } =
                stored.map_err(|error| ApiError::new(&codes::UNREADABLE, error.to_string()))?;
            if !self.contains(&event, recorded) {
                continue;
            }
            if read.limit == Some(selected.len() as u64) {
                (page.next, page.marker) =
                    if read.backwards { (position.next(), page.marker) } else { (position, position) };
                page.end = false;
                break;
            }
            selected.push(Stored { position, revision, recorded, event: event.into() });
        }
        Ok(Page { events: selected.into(), ..page })
    }

    /// Returns the position of a processor's first event whose `time` is this one or later. `fetch` reads a page.
    pub async fn first_since<E: Into<PackedEvents>, F: Future<Output = Result<Page<E>, ApiError>>>(
        time: &str,
        of: &Definition,
        fetch: impl Fn(Read) -> F,
    ) -> Result<Position, ApiError> {
        let range = Self::parse(Some(time), None).map_err(|it| ApiError::new(&codes::INVALID_CHANGE, it.message))?;
        let mut rest = Read { context: of.context, criteria: of.criteria.clone(), limit: Some(1), ..Read::default() };
        loop {
            let Page { events, next, to, end, .. } = fetch(range.to_fetch(&rest)).await?;
            let page = range.select(Page { events: events.into(), ..Page::default() }, &rest)?.unpack()?;
            if let Some(first) = page.events.first() {
                return Ok(first.position);
            }
            if end {
                let message = format!("no event of processor {} has the time {time} or a later one", of.name);
                return Err(ApiError::new(&codes::INVALID_CHANGE, message).hint("to skip all events, reset to `head`"));
            }
            rest = Read { from: next, to: Some(to), consistency: Consistency::Local, continues: true, ..rest };
        }
    }

    fn contains(&self, event: &impl EventContent, recorded: Timestamp) -> bool {
        let [time, ..] = event.descriptions();
        let time = time.and_then(instant).unwrap_or(SystemTime::UNIX_EPOCH + Duration::from_millis(recorded.0));
        self.since.is_none_or(|since| since <= time) && self.until.is_none_or(|until| time < until)
    }
}

/// Parses a valid time. RFC 3339 allows more digits than jiff does.
fn instant(text: &str) -> Option<SystemTime> {
    let parsed = text.parse::<jiff::Timestamp>().ok().or_else(|| {
        let (start, rest) = text.split_at_checked(NANOSECONDS_END)?;
        [start, rest.trim_start_matches(|c: char| c.is_ascii_digit())].concat().parse().ok()
    });
    parsed?.try_into().ok()
}
