//! The history at one moment, which conditions of appends are checked against.
//!
//! A condition may refer to the whole history. The search runs in short steps and counts their probes. A search that
//! has exhausted its probes finds nothing more and reports this, so that the caller can repeat it with more of them off
//! the append path, or drop it.

use std::{
    cell::{Cell, RefCell},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use evener_core::{
    common::{ContextId, Position, Revision},
    erasure::compaction::DROPPED_TYPE,
    events::{Criterion, Event, EventContent, append::History},
};
use smallvec::SmallVec;
use uuid::Uuid;

use crate::{
    events::{EventReader, ReadError},
    index::IndexView,
};

/// The ids that are searched for together: few enough that this delays no other append.
const IDS_AT_ONCE: usize = 256;

/// Probes of a check that other requests wait for: about a millisecond.
pub const SHORT_CHECK_PROBES_MAX: usize = 8_192;

/// A bounded search in the history up to the heads at its creation. Events added later are not visible.
pub struct HistorySearch<'r> {
    view: IndexView<'r>,
    reader: &'r EventReader,
    probes_left: Cell<usize>,
    cancelled: Option<Arc<AtomicBool>>,
    error: RefCell<Option<ReadError>>,
    /// A context that has only derived ids.
    all_derived: Cell<Option<ContextId>>,
}

impl<'r> HistorySearch<'r> {
    /// Creates a search of the current history with at most `probes_max` probes.
    #[must_use]
    pub fn new(reader: &'r EventReader, probes_max: usize) -> Self {
        Self::in_view(reader, reader.view(), probes_max)
    }

    /// Creates such a search of one context: see [`Index::view_of`](crate::index::Index::view_of).
    #[must_use]
    pub fn of(context: ContextId, reader: &'r EventReader, probes_max: usize) -> Self {
        Self::in_view(reader, reader.view_of(context), probes_max)
    }

    fn in_view(reader: &'r EventReader, view: IndexView<'r>, probes_max: usize) -> Self {
        let probes_left = Cell::new(probes_max);
        Self { view, reader, probes_left, cancelled: None, error: RefCell::default(), all_derived: Cell::default() }
    }

    /// Makes it also end when `cancelled` is set.
    #[must_use]
    pub fn until(self, cancelled: Arc<AtomicBool>) -> Self {
        Self { cancelled: Some(cancelled), ..self }
    }

    /// Returns whether the search ended early, so that it may have missed matches.
    #[must_use]
    pub fn is_exhausted(&self) -> bool {
        self.probes_left.get() == 0 || self.cancelled.as_ref().is_some_and(|cancelled| cancelled.load(Relaxed))
    }

    /// Returns a result of this search, unless a part of the history could not be read.
    ///
    /// # Errors
    ///
    /// The first read that failed: the result may be wrong.
    pub fn checked<R>(&self, result: R) -> Result<R, ReadError> {
        self.error.take().map_or(Ok(result), Err)
    }

    /// Returns the position and the digest of the events with these ids, each with the number of its id.
    fn with_ids(&self, context: ContextId, ids: &[Uuid]) -> impl Iterator<Item = (usize, (Position, u64))> {
        let candidates = self.read(self.view.with_ids(context, ids)).unwrap_or_default();
        candidates.into_iter().filter_map(move |(nth, position)| {
            let event = self.event_at(context, position).filter(|event| event.id == ids[nth])?;
            Some((nth, (position, event.digest())))
        })
    }

    /// Returns what was read, or nothing after an error, which is kept for [`checked`](Self::checked).
    fn read<R>(&self, result: Result<R, impl Into<ReadError>>) -> Option<R> {
        match result {
            Ok(found) => Some(found),
            Err(error) => {
                self.error.borrow_mut().get_or_insert(error.into());
                None
            }
        }
    }
}

impl History for HistorySearch<'_> {
    fn head(&self, context: ContextId) -> Position {
        self.view.head(context)
    }

    fn stream_head(&self, context: ContextId, stream: &str) -> Option<Revision> {
        self.read(self.view.stream_head(context, stream))?
    }

    fn last_match(&self, context: ContextId, item: &Criterion, marker: Position) -> Option<(Position, String)> {
        let (from, mut to) = (marker.max(self.reader.index.start(context)), self.head(context));
        while from < to && !self.is_exhausted() {
            let step = self.read(self.view.search_backward(context, item, from, to))?;
            self.probes_left.set(self.probes_left.get().saturating_sub(step.probes));
            if let Some(position) = step.found {
                return Some(match self.reader.get(context, position) {
                    // The conflict is certain, and only its description lacks the type.
                    Err(error) if crate::archive::Unavailable::of(&error).is_some() => (position, "unknown".into()),
                    read => (position, self.read(read)??.event.kind),
                });
            }
            debug_assert!(step.reached < to, "every step makes progress");
            to = step.reached;
        }
        // The reader has not seen some dropped events, which may have matched. Marker 0 asks only for those that exist.
        let first = self.reader.first(context);
        (marker > Position(0) && from < first).then(|| (Position(first.0 - 1), DROPPED_TYPE.into()))
    }

    fn event_id(&self, context: ContextId, id: Uuid) -> Option<(Position, u64)> {
        // Most events are also searched for under the id that an earlier version would have given them.
        if !Event::may_be_derived(id)
            && (self.all_derived.get() == Some(context) || !self.view.has_underived_ids(context))
        {
            self.all_derived.set(Some(context));
            return None;
        }
        self.with_ids(context, &[id]).next().map(|(_, stored)| stored)
    }

    fn event_ids(&self, context: ContextId, events: &[impl EventContent]) -> Vec<(usize, (Position, u64))> {
        let mut found = Vec::new();
        for (first, events) in (0..).step_by(IDS_AT_ONCE).zip(events.chunks(IDS_AT_ONCE)) {
            let ids: SmallVec<Uuid, 4> = events.iter().map(EventContent::id).collect();
            found.extend(self.with_ids(context, &ids).map(|(nth, stored)| (first + nth, stored)));
        }
        found
    }

    fn event_at(&self, context: ContextId, position: Position) -> Option<Event> {
        self.read(self.reader.get(context, position))?.map(|stored| stored.event)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use evener_core::events::Event;

    use super::*;
    use crate::{
        index::PROBES_MAX,
        testing::samples::{Log, SampleCommand},
    };

    /// Returns a reader of `count` events, alternately with the tags `even` and `odd`.
    fn reader(count: usize) -> EventReader {
        let tags = |nth: usize| vec![if nth.is_multiple_of(2) { "even" } else { "odd" }.to_owned()];
        let event = |nth| Event { kind: "k".into(), tags: tags(nth), ..Event::default() };
        let events: Vec<Event> = (0..count).map(event).collect();
        let log = Log::new(vec![(0, vec![SampleCommand::Stored(events)])]);
        EventReader::new(log.journal(), log.index())
    }

    fn item(tags: &[&str]) -> Criterion {
        Criterion { types: vec![], tags: tags.iter().map(|tag| (*tag).to_owned()).collect() }
    }

    #[test]
    fn p10_a_short_check_ends_early_and_reports_it() {
        let reader = reader(8 * PROBES_MAX);
        let search =
            |past: &HistorySearch<'_>, tags: &[&str]| past.last_match(ContextId::DEFAULT, &item(tags), Position(0));
        let last = Position(8 * PROBES_MAX as u64 - 1);

        let short = HistorySearch::new(&reader, PROBES_MAX);
        assert_eq!((search(&short, &["odd"]), short.is_exhausted()), (Some((last, "k".into())), false));
        assert_eq!((search(&short, &["odd", "even"]), short.is_exhausted()), (None, true));
        assert_eq!(search(&short, &["odd"]), None, "an exhausted search finds nothing more");

        let cancelled = Arc::new(AtomicBool::new(false));
        let long = HistorySearch::new(&reader, usize::MAX).until(cancelled.clone());
        assert_eq!((search(&long, &["odd", "even"]), long.is_exhausted()), (None, false));
        cancelled.store(true, Relaxed);
        assert_eq!((search(&long, &["odd"]), long.is_exhausted()), (None, true));
    }
}
