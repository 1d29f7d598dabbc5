//! Whether an erasure that is repeated after a restore has taken all that its original took.

use std::io;

use evener_core::{
    common::{ContextId, Position},
    erasure::requests::{Mark, Selector},
    events::timer::transfer,
};

use super::{Planner, Selection, io_error, restored::records};
use crate::events::{EventReader, Query};

impl Planner {
    /// Returns the first readable event that the erasure with this mark may have taken in another log.
    ///
    /// The events that the backup lacked may have been imported. They are then the first matches after the restore.
    pub fn first_left(&self, reader: &EventReader, selector: &Selector, mark: &Mark) -> io::Result<Option<Position>> {
        let is_original = mark.origin.is_some_and(|origin| origin.cluster == self.cluster);
        if is_original || matches!(selector, Selector::Position(_) | Selector::SupersededSnapshots) {
            return Ok(None);
        }
        let (index, head) = (&reader.index, reader.position_at(self.context, self.next)?);
        let all = Selection::by(self.context, selector, index.start(self.context).min(head)..head);
        let end = self.shared_end(reader, &all, mark)?;
        let (shared, has_all) = (all.until(end), mark.origin.is_some_and(|origin| origin.end <= end));
        let kept = shared.count(index)?;
        let lost = if has_all { 0 } else { mark.events.saturating_sub(kept) };
        let (from, count) = match selector {
            // This log may have only an earlier snapshot, and so have kept some of the shared events.
            Selector::BeforeSnapshot(..) => (all.range.start, kept + lost),
            _ => (shared.range.end, lost),
        };
        let (criteria, stream) = (&all.criteria, all.stream.as_deref());
        let events = reader.walk(Query { from, to: Some(head), criteria, stream, ..Query::all(self.context) });
        let readable = events.take(count as usize).find(|it| !it.as_ref().is_ok_and(|it| it.event.is_erased()));
        Ok(readable.transpose().map_err(io_error)?.map(|it| it.position))
    }

    /// Returns the last readable record of an imported timer that the erasure with this mark may have taken in another
    /// log.
    pub fn last_imported(
        &self,
        reader: &EventReader,
        selector: &Selector,
        mark: &Mark,
    ) -> io::Result<Option<Position>> {
        let origin = mark.origin.filter(|origin| origin.cluster != self.cluster && self.schedule.is_some());
        let Some(origin) = origin else { return Ok(None) };
        let all = records(self.context, selector);
        let (criteria, stream) = (&all.criteria, all.stream.as_deref());
        let mut records = reader.walk(Query { criteria, stream, backwards: true, ..Query::all(ContextId::TIMERS) });
        let found =
            records.find(|it| it.as_ref().map_or(true, |it| transfer::was_pending_before(&it.event, origin.entry)));
        Ok(found.transpose().map_err(io_error)?.map(|it| it.position))
    }
}
