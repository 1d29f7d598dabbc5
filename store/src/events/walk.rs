//! Searches that may end at any event.

use std::io;

use evener_core::common::{ContextId, LogIndex, Position};

use super::{EventReader, LogEvent, Query, ReadError, Stored};
use crate::index::{EventLocation, Wanted};

impl EventReader {
    /// Returns the events of a query. Its limit is only that of the first page, and each further one is twice as long.
    pub fn walk<'w>(&'w self, mut query: Query<'w>) -> impl Iterator<Item = Result<Stored, ReadError>> + 'w {
        let mut has_more = true;
        let pages = std::iter::from_fn(move || {
            let page = match std::mem::take(&mut has_more).then(|| self.read(&query))? {
                Ok(page) => page,
                Err(error) => return Some(vec![Err(error)]),
            };
            (has_more, query.limit) = (page.more, query.limit.saturating_mul(2));
            (query.from, query.to) =
                if query.backwards { (query.from, Some(page.next)) } else { (page.next, query.to) };
            Some(page.events.into_iter().map(Ok).collect())
        });
        pages.flatten()
    }

    /// Returns the first result of a query from the index alone. The context must not be a merged one.
    pub fn locate(&self, query: &Query<'_>) -> io::Result<Option<EventLocation>> {
        let Query { context, criteria, stream, backwards, .. } = *query;
        let mut from = query.from.max(self.index.start(context)).max(self.first(context));
        let mut to = query.to.unwrap_or(Position(u64::MAX)).min(self.head(context));
        while from < to {
            let found = self.index.select(&Wanted { context, criteria, stream, backwards }, from, to, 1)?;
            if let Some(first) = found.locations.first() {
                return Ok(Some(*first));
            }
            (from, to) = if backwards { (from, found.reached) } else { (found.reached, to) };
        }
        Ok(None)
    }

    /// Returns the positions of the first `max` events that have this [cause](evener_core::events::causation::key). The
    /// context must not be a merged one.
    pub fn effects(&self, context: ContextId, cause: &str, max: usize) -> io::Result<Vec<Position>> {
        self.index.effects(context, cause, max)
    }

    /// Returns the position that an event of the context `own` has in `context`, which may merge that one.
    pub fn position_in(&self, context: ContextId, own: ContextId, at: Position) -> io::Result<Option<Position>> {
        self.index.position_in(context, own, at)
    }

    /// Returns where the event at a position is in the log.
    pub fn location(&self, context: ContextId, position: Position) -> io::Result<Option<EventLocation>> {
        self.index.location(context, position)
    }

    /// Returns the context that stores an event of `context`, which may be a merged one.
    pub fn source_of(&self, context: ContextId, event: &LogEvent) -> io::Result<ContextId> {
        event.source_context().map_or_else(|| self.source_at(context, event.position), Ok)
    }

    /// Does the same for the event at a position.
    pub fn source_at(&self, context: ContextId, position: Position) -> io::Result<ContextId> {
        let Some(location) = self.index.location(context, position)? else { return Ok(context) };
        Ok(self.index.source_at(context, location.index)?.unwrap_or(context))
    }

    /// Returns the event with an id. The context must not be a merged one.
    pub fn with_id(&self, context: ContextId, id: uuid::Uuid) -> Result<Option<Stored>, ReadError> {
        let candidates = self.view_of(context).with_ids(context, &[id])?;
        let mut events = candidates.into_iter().filter_map(|(_, position)| self.get(context, position).transpose());
        events.find(|found| found.as_ref().map_or(true, |it| it.event.id == id)).transpose()
    }

    /// Returns the position of a context's first event in an entry or after it.
    pub fn position_at(&self, context: ContextId, entry: LogIndex) -> io::Result<Position> {
        self.index.partition(context, |event| event.index < entry)
    }
}
