//! Searches that may end at any event.

use std::io;

use evener_core::id::{ContextId, LogIndex, Position};

use super::{EventReader, Query, ReadError, Stored};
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

    /// Returns the position of a context's first event in an entry or after it.
    pub fn position_at(&self, context: ContextId, entry: LogIndex) -> io::Result<Position> {
        self.index.partition(context, |event| event.index < entry)
    }
}
