//! The history at one moment, which conditions of appends are checked against.

use std::io;

use evener_core::{
    common::{ContextId, Position, Revision},
    events::{Criterion, Event},
};
use smallvec::SmallVec;
use uuid::Uuid;

use super::{
    CompletePart, Index, OnDamage,
    name::{Name, NameKind},
    part::Part,
    select::{self, BackwardSearch},
    tables::id_key::WantedId,
};

/// The ids that a thread which must not wait searches for in a file without its filters: each takes a read.
const UNFILTERED_IDS_MAX: usize = 4;

/// A view of the index up to the heads at its creation. Later additions are not visible, and each query locks the index
/// only briefly, so a view can be kept for any time.
#[derive(Clone, Debug)]
pub struct IndexView<'i> {
    index: &'i Index,
    /// In the order of the contexts. Each append takes a view of one.
    heads: SmallVec<(ContextId, Position), 2>,
}

impl<'i> IndexView<'i> {
    pub(super) fn new<'h>(index: &'i Index, heads: impl IntoIterator<Item = (&'h ContextId, &'h Position)>) -> Self {
        Self { index, heads: heads.into_iter().map(|(context, head)| (*context, *head)).collect() }
    }

    /// Returns the head of a context: the position of its next event.
    #[must_use]
    pub fn head(&self, context: ContextId) -> Position {
        self.heads.binary_search_by_key(&context, |(context, _)| *context).map_or(Position(0), |at| self.heads[at].1)
    }

    /// Returns the revision of a stream's last event, if any.
    ///
    /// # Errors
    ///
    /// The disk fails.
    pub fn stream_head(&self, context: ContextId, stream: &str) -> io::Result<Option<Revision>> {
        let (name, head) = (Name::new(NameKind::Stream, stream), self.head(context));
        let events = self.index.repairing(|| self.index.stream_events(context, &name, head))?;
        let (start, last) = ((context, self.index.start(context)), events.checked_sub(1).map(Revision));
        self.index.repairing(|| self.index.revision_since(start, stream.as_bytes(), last))
    }

    /// Searches for the last event in `[from, to)` that `item` matches, in one search step.
    ///
    /// # Errors
    ///
    /// The disk fails.
    pub fn search_backward(
        &self,
        context: ContextId,
        item: &Criterion,
        from: Position,
        to: Position,
    ) -> io::Result<BackwardSearch> {
        let to = to.min(self.head(context));
        let first = from.max(self.index.first(context));
        if first >= to {
            return Ok(BackwardSearch { found: None, reached: from, probes: 0 });
        }
        self.index.in_part(context, Position(to.0 - 1), |part| select::search_backward(part, item, first, to))
    }

    /// Returns whether an event has an id that cannot be derived from a source and a given id. Usually none has.
    #[must_use]
    pub fn has_underived_ids(&self, context: ContextId) -> bool {
        let parts = self.index.0.parts.read();
        parts.recent.contexts.get(&context).is_some_and(Part::has_underived_ids)
            || parts.complete.iter().filter_map(|part| part.context(context)).any(Part::has_underived_ids)
    }

    /// Returns for each id whether an event may have it. It reads no file, and so reports a few ids wrongly.
    #[must_use]
    pub fn may_have_ids(&self, context: ContextId, ids: &[Uuid]) -> Vec<bool> {
        let ids: Vec<_> = ids.iter().copied().map(WantedId::new).collect();
        let (mut flags, parts) = (vec![false; ids.len()], self.index.0.parts.read());
        let recent = parts.recent.contexts.get(&context).map(|part| part as &dyn Part);
        let complete = parts.complete.iter().filter_map(|part| part.context(context));
        complete.chain(recent).for_each(|part| part.flag_ids(&ids, &mut flags));
        flags
    }

    /// Returns the events that may have one of these ids, each with the number of the id. The newest part of the index
    /// is locked while it is searched for all of them. Others are seldom among them, so their ids must be compared.
    ///
    /// # Errors
    ///
    /// The disk fails.
    pub fn with_ids(&self, context: ContextId, ids: &[Uuid]) -> io::Result<Vec<(usize, Position)>> {
        let (head, has_derived) = (self.head(context), ids.iter().any(|id| Event::may_be_derived(*id)));
        let ids: &SmallVec<_, 1> = &ids.iter().copied().map(WantedId::new).collect();
        let mut found = self.index.repairing(|| {
            let (mut found, complete) = {
                let (parts, mut found) = (self.index.0.parts.read(), Vec::new());
                if let Some(recent) = parts.recent.contexts.get(&context) {
                    recent.with_ids(ids, &mut found)?;
                }
                (found, parts.complete.clone())
            };
            // Files beyond the budget are read all the same: on other threads, appends would overtake each other.
            let awaits = |part: &_| matches!(part, CompletePart::File(file) if file.awaits_filters(context));
            if self.index.1 == OnDamage::Fail && ids.len() > UNFILTERED_IDS_MAX && complete.iter().any(awaits) {
                return Err(io::Error::new(io::ErrorKind::WouldBlock, "the filters of an index file are not loaded"));
            }
            for part in complete.iter().filter_map(|part| part.context(context)) {
                if has_derived || part.has_underived_ids() {
                    part.with_ids(ids, &mut found)?;
                }
            }
            Ok(found)
        })?;
        found.retain(|(_, position)| (self.index.first(context)..head).contains(position));
        Ok(found)
    }
}
