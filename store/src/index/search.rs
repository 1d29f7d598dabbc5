//! Searches that need only the index, and so never wait for the archive.

use std::{io, ops::Range};

use evener_core::common::{ContextId, Position};

use super::{EventLocation, Index, Wanted};

/// The locations that are selected at a time.
const STEP_EVENTS: usize = 512;

impl Index {
    /// Returns the location of an event; `None` at or beyond the head.
    pub fn location(&self, context: ContextId, position: Position) -> io::Result<Option<EventLocation>> {
        Ok(self.run(context, position, 1)?.pop())
    }

    /// Returns the first position for which `is_before` is false, by binary search.
    pub fn partition(&self, context: ContextId, is_before: impl Fn(EventLocation) -> bool) -> io::Result<Position> {
        partition_point(Position(0)..self.head(context), |at| Ok(self.location(context, at)?.is_some_and(&is_before)))
    }

    /// Returns the matching events of a range in ascending order, some at a time.
    pub fn matches(
        &self,
        wanted: Wanted<'_>,
        range: Range<Position>,
    ) -> impl Iterator<Item = io::Result<Vec<EventLocation>>> {
        let (mut from, to) = (range.start, range.end.min(self.head(wanted.context)));
        std::iter::from_fn(move || {
            let found = (from < to).then(|| self.select(&wanted, from, to, STEP_EVENTS))?;
            from = found.as_ref().map_or(to, |found| found.reached);
            Some(found.map(|found| found.locations))
        })
        .filter(|found| !found.as_ref().is_ok_and(Vec::is_empty))
    }
}

/// Returns the first position of a range for which `is_before` is false, or the end of the range.
pub(super) fn partition_point(
    range: Range<Position>,
    is_before: impl Fn(Position) -> io::Result<bool>,
) -> io::Result<Position> {
    let (mut low, mut high) = (range.start.0, range.end.0);
    while low < high {
        let middle = low.midpoint(high);
        match is_before(Position(middle))? {
            true => low = middle + 1,
            false => high = middle,
        }
    }
    Ok(Position(low))
}
