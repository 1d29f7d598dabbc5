//! What readers get below the first position of a context.

use std::sync::Arc;

use evener_core::{
    common::{ContextId, Position, Revision},
    erasure::compaction::DROPPED_TYPE,
    events::{Criteria, Event},
};
use uuid::Uuid;

use super::{Block, BlockEvents, EventReader, PackedEvents, Page, Query, ReadError, Stored};
use crate::index::Wanted;

impl EventReader {
    /// Returns the first position of a context that is not dropped.
    #[must_use]
    pub fn first(&self, context: ContextId) -> Position {
        self.index.first(context)
    }

    /// Returns the stub that stands for the dropped events up to a position; `None` if that is not dropped.
    #[must_use]
    pub fn dropped(&self, context: ContextId, position: Position) -> Option<Stored> {
        let floor = self.index.floor(context).filter(|floor| position < floor.position)?;
        let id = Uuid::from_u64_pair(u64::MAX, position.0);
        let event = Event { id, source: "evener".into(), kind: DROPPED_TYPE.into(), ..Event::default() };
        Some(Stored { position, revision: None, recorded: floor.recorded, event: event.into_stub() })
    }

    /// Reads as [`read_packed`](Self::read_packed) does, but does not pass over dropped events silently: if any may
    /// have matched, one page has only the stub for [them](Self::dropped).
    pub fn read_or_dropped(&self, query: &Query<'_>, bytes_max: usize) -> Result<Page<PackedEvents>, ReadError> {
        loop {
            let first = self.first(query.context);
            let page = self.read_from(first, query, bytes_max);
            if first == self.first(query.context) {
                return page;
            }
        }
    }

    fn read_from(&self, first: Position, query: &Query<'_>, bytes_max: usize) -> Result<Page<PackedEvents>, ReadError> {
        let end = query.to.map_or(first, |to| to.min(first));
        if query.from.max(self.index.start(query.context)) >= end || query.limit == 0 || self.is_whole_stream(query)? {
            return self.read_packed(query, bytes_max);
        }
        let head = self.head(query.context);
        let to = query.to.unwrap_or(head).min(head);
        if query.backwards && to > first {
            return Ok(Page { more: true, ..self.read_packed(&Query { from: first, ..*query }, bytes_max)? });
        }
        let events = Vec::from_iter(self.dropped(query.context, Position(end.0 - 1))).into();
        Ok(Page { events, next: if query.backwards { query.from } else { end }, marker: end, head, more: end < to })
    }

    /// Returns whether a query reads a stream that has its first event. One without events counts as new, unless the
    /// reader continues from somewhere, such as a snapshot.
    fn is_whole_stream(&self, &Query { context, stream, from, .. }: &Query<'_>) -> Result<bool, ReadError> {
        let Some(name) = stream.filter(|_| from == Position(0)) else { return Ok(false) };
        let wanted = Wanted { context, criteria: &Criteria::ANY, stream, backwards: false };
        let Some(found) = self.index.matches(wanted, from..Position(u64::MAX)).next() else { return Ok(true) };
        Ok(self.index.revisions(context, [Some((name, found?[0].position))].into_iter())? == [Some(Revision(0))])
    }

    pub(super) fn dropped_block(&self, context: ContextId, from: Position) -> Option<Block> {
        let first = Some(self.first(context)).filter(|first| from < *first)?;
        Some(Block::new(Arc::new(BlockEvents::new(first, Vec::new(), (self.index.clone(), context))), first, 0, 0))
    }
}
