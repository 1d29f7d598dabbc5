//! Merged contexts: the locations of the events of several contexts in the order of the log. Nothing is stored for
//! them: a position is found by counting the events of the sources, and readers continue where the last ones ended.

use std::{
    collections::{BTreeMap, VecDeque},
    io,
    sync::Arc,
};

use evener_core::{
    common::{ContextId, LogIndex, Position},
    events::merge::{self, Source},
};

use super::{EventLocation, Index, search::partition_point};

/// The places that are remembered, so that a reader that continues need not search.
const CURSORS_MAX: usize = 64;
/// Locations read at a time of each source.
const RUN_EVENTS: usize = 512;

/// The merged contexts with their sources.
pub type MergedContexts = BTreeMap<ContextId, Arc<[Source]>>;

/// For a position of a merged context, the next event of each source.
#[derive(Debug)]
pub(super) struct Cursor {
    context: ContextId,
    position: Position,
    next: Vec<Position>,
    version: u64,
}

/// The merged contexts, as the index knows them.
#[derive(Default)]
pub(super) struct KnownMerged {
    contexts: BTreeMap<ContextId, (Arc<[Source]>, u64)>,
    /// The number of changes so far.
    changes: u64,
}

/// A merged context at one moment.
struct Merged {
    context: ContextId,
    sources: Arc<[Source]>,
    /// See [`Index::version`].
    version: u64,
    /// The end of each source.
    ends: Vec<Position>,
}

impl Index {
    /// Sets the merged contexts. Call it before the events after the change are added.
    pub fn set_merged(&self, merged: MergedContexts) {
        let known = &mut self.0.parts.write().merged;
        known.changes += 1;
        let versioned = |(context, sources)| {
            let same = known.contexts.get(&context).filter(|(before, _)| *before == sources);
            let version = same.map_or(known.changes, |(_, version)| *version);
            (context, (sources, version))
        };
        known.contexts = merged.into_iter().map(versioned).collect();
    }

    /// Returns a number that changes with the sources of a merged context: one that was deleted and created again has
    /// other events. It also changes with each erasure.
    pub(crate) fn version(&self, context: ContextId) -> u64 {
        let erasures = self.0.hidden.changes.load(std::sync::atomic::Ordering::SeqCst);
        erasures << 32 | self.0.parts.read().merged.contexts.get(&context).map_or(0, |(_, version)| *version)
    }

    /// Returns whether a context is a merged one.
    #[must_use]
    pub fn is_merged(&self, context: ContextId) -> bool {
        self.0.parts.read().merged.contexts.contains_key(&context)
    }

    /// Returns a merged context as it is now; `None` if `context` is none.
    fn merged(&self, context: ContextId) -> Option<Merged> {
        let parts = self.0.parts.read();
        let (sources, version) = parts.merged.contexts.get(&context)?.clone();
        let end = |source: &Source| source.end(parts.heads.get(&source.context).copied().unwrap_or_default());
        let ends = sources.iter().map(end).collect();
        Some(Merged { context, sources, version, ends })
    }

    /// Returns the locations of at most `max` events of a merged context from `from`, with their positions in it;
    /// `None` if `context` is no merged one.
    pub(super) fn merged_run(
        &self,
        context: ContextId,
        from: Position,
        max: usize,
    ) -> io::Result<Option<Vec<EventLocation>>> {
        let Some(merged) = self.merged(context) else { return Ok(None) };
        let total: u64 = merged.sources.iter().zip(&merged.ends).map(|(source, end)| end.0 - source.from.0).sum();
        let max = usize::try_from(total.saturating_sub(from.0)).unwrap_or(usize::MAX).min(max);
        if max == 0 {
            return Ok(Some(Vec::new()));
        }
        let mut next = match self.known_cursor(&merged, from) {
            Some(known) => known,
            None => self.seek(&merged, from)?,
        };
        let mut waiting: Vec<VecDeque<EventLocation>> = next.iter().map(|_| VecDeque::new()).collect();
        let mut found = Vec::with_capacity(max);
        while found.len() < max {
            for (nth, source) in merged.sources.iter().enumerate() {
                let left = usize::try_from(merged.ends[nth].0.saturating_sub(next[nth].0)).unwrap_or(usize::MAX);
                if waiting[nth].is_empty() && left > 0 {
                    let run = self.run(source.context, next[nth], left.min(max - found.len()).min(RUN_EVENTS))?;
                    next[nth].0 += run.len() as u64;
                    waiting[nth] = run.into();
                }
            }
            let first = waiting.iter_mut().filter(|run| !run.is_empty()).min_by_key(|run| run[0].index);
            let Some(location) = first.and_then(VecDeque::pop_front) else { break };
            found.push(EventLocation { position: Position(from.0 + found.len() as u64), ..location });
        }
        next.iter_mut().zip(&waiting).for_each(|(next, unread)| next.0 -= unread.len() as u64);
        let mut cursors = self.0.cursors.lock();
        if cursors.len() >= CURSORS_MAX {
            cursors.pop_front();
        }
        let position = Position(from.0 + found.len() as u64);
        cursors.push_back(Cursor { context, position, next, version: merged.version });
        Ok(Some(found))
    }

    /// Returns the position that an event of the context `own` has in `context`, if it has one there.
    pub(crate) fn position_in(&self, context: ContextId, own: ContextId, at: Position) -> io::Result<Option<Position>> {
        let Some(merged) = self.merged(context).filter(|_| context != own) else {
            return Ok((context == own).then_some(at));
        };
        let mut sources = merged.sources.iter().zip(&merged.ends);
        let Some(nth) = sources.position(|(source, end)| source.context == own && (source.from..*end).contains(&at))
        else {
            return Ok(None);
        };
        let mut next = self.before_entry(&merged, self.entry_of(own, at)?)?;
        next[nth] = at;
        Ok(Some(Position(next.iter().zip(merged.sources.iter()).map(|(next, source)| next.0 - source.from.0).sum())))
    }

    /// Returns the context to which the events that `context` has in an entry were appended, if the index knows it.
    pub(crate) fn source_at(&self, context: ContextId, entry: LogIndex) -> io::Result<Option<ContextId>> {
        let Some(merged) = self.merged(context) else { return Ok(Some(context)) };
        let (before, after) = (self.before_entry(&merged, entry)?, self.before_entry(&merged, entry.next())?);
        Ok((0..before.len()).find(|nth| before[*nth] < after[*nth]).map(|nth| merged.sources[nth].context))
    }

    fn known_cursor(&self, merged: &Merged, position: Position) -> Option<Vec<Position>> {
        let cursors = self.0.cursors.lock();
        let wanted = (merged.context, merged.version, position);
        let known = cursors.iter().rev().find(|known| (known.context, known.version, known.position) == wanted)?;
        Some(known.next.clone())
    }

    /// Returns the next event of each source at a position before the head, by binary search for the entry of the log
    /// that holds it.
    fn seek(&self, merged: &Merged, position: Position) -> io::Result<Vec<Position>> {
        let (mut low, mut high) = (LogIndex(0), LogIndex(0));
        for (source, end) in merged.sources.iter().zip(&merged.ends) {
            if source.from < *end {
                high = high.max(self.entry_of(source.context, Position(end.0 - 1))?);
            }
        }
        let counted = |next: &[Position]| -> u64 {
            next.iter().zip(merged.sources.iter()).map(|(next, source)| next.0 - source.from.0).sum()
        };
        // The last entry before which there are at most `position` events holds it.
        while low < high {
            let middle = LogIndex(low.0 + (high.0 - low.0).div_ceil(2));
            if counted(&self.before_entry(merged, middle)?) <= position.0 {
                low = middle;
            } else {
                high = LogIndex(middle.0 - 1);
            }
        }
        let mut next = self.before_entry(merged, low)?;
        let rest = position.0 - counted(&next);
        // All events of an entry are of one context.
        for (nth, source) in merged.sources.iter().enumerate() {
            if rest > 0 && next[nth] < merged.ends[nth] && self.entry_of(source.context, next[nth])? == low {
                next[nth].0 += rest;
                break;
            }
        }
        Ok(next)
    }

    /// Returns for each source its first event in an entry from `entry` on.
    fn before_entry(&self, merged: &Merged, entry: LogIndex) -> io::Result<Vec<Position>> {
        let first = |(source, end): (&Source, &Position)| {
            partition_point(source.from..*end, |at| Ok(self.entry_of(source.context, at)? < entry))
        };
        merged.sources.iter().zip(&merged.ends).map(first).collect()
    }

    /// Returns the entry that holds an event, which must exist.
    fn entry_of(&self, context: ContextId, position: Position) -> io::Result<LogIndex> {
        let found = self.run(context, position, 1)?;
        found.first().map(|location| location.index).ok_or_else(|| {
            io::Error::other(format!("the index has no event at position {position} of context {context}"))
        })
    }
}

/// Returns the head of a context, which may be a merged one.
pub(super) fn head(merged: &KnownMerged, heads: &BTreeMap<ContextId, Position>, context: ContextId) -> Position {
    let own = |context| heads.get(&context).copied().unwrap_or_default();
    merged.contexts.get(&context).map_or_else(|| own(context), |(sources, _)| merge::head(sources, own))
}
