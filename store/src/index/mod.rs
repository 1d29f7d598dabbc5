//! The index of all events: by stream, tag, type, id and position.
//!
//! It consists of parts, each for consecutive entries of the log. The newest part is in memory; the others are in files
//! that never change. Eight files of one size are merged into a larger one, so that a search reads some twenty files at
//! most, however long the log is.
//!
//! Reads and [`HistorySearch`](crate::events::history::HistorySearch) use it. It is derived from the log alone: what a
//! start does not find in files is built from apply results and payloads, and `apply` extends it. Readers lock it for
//! short steps in memory only, so that no search delays the log. Entries in it never change, so an [`IndexView`], which
//! stores the heads at one moment, always sees the same history.

use std::{
    collections::{BTreeMap, VecDeque},
    fmt, io,
    ops::Range,
    sync::Arc,
};

use evener_core::{
    command::{Entry, Outcome},
    common::{ContextId, LogIndex, Position, Revision, Timestamp},
    erasure::compaction::Compaction,
    events::{EventContent, append::Appended},
};
use parking_lot::{Mutex, RwLock, RwLockUpgradableReadGuard};

use crate::{
    cache::load_cache::{self, Key, LoadCache},
    encoding::{
        codec::{DecodeError, EncodedEvent},
        payload::Payload,
    },
};

use self::{
    file::{FileContext, FilePart},
    files::Files,
    memory::{IndexedAppend, MemoryPart},
    merged::{Cursor, KnownMerged},
    name::{Name, NameKind},
    part::Part,
};

pub use self::{
    file::filter_budget::FILTER_BYTES_MAX,
    files::{PART_EVENTS, PART_NAMES, verify_files},
    listing::{Listed, Listing},
    merged::MergedContexts,
    select::{BackwardSearch, PROBES_MAX, Selected, Wanted},
    tables::locations::EventLocation,
    view::IndexView,
};
pub(crate) use self::{
    file::{catalog_entries, entries_in},
    hidden::Names,
    lost::Remains,
    name::{ALIAS_BYTES, UNKNOWN_NAME, is_alias, stream_alias},
    tables::{
        pages::{DIRECTORY, UNFINISHED},
        table::PREFETCH_READS_MIN,
    },
};

mod file;
mod files;
mod hidden;
mod listing;
mod lost;
mod memory;
mod merged;
mod name;
mod part;
mod search;
mod select;
mod starts;
pub(crate) mod tables;
mod view;

#[cfg(test)]
mod tests;

/// The levels of files that are merged: together they have more events than a log ever will.
const LEVELS: usize = 12;
/// A longer append is taken for an import, and does not enter the cache.
const DECIDED_EVENTS_MAX: usize = 16;

/// The index of all contexts. Clones refer to the same index.
#[derive(Clone, Default)]
pub struct Index(Arc<Shared>, OnDamage);

/// What a query does if it finds damage in a file.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum OnDamage {
    /// It builds the file again, which may take minutes.
    #[default]
    Repair,
    Fail,
}

#[derive(Default)]
struct Shared {
    parts: RwLock<Parts>,
    /// Where complete parts are written; `None` if all parts stay in memory.
    files: Option<Files>,
    /// Where readers of merged contexts have ended.
    cursors: Mutex<VecDeque<Cursor>>,
    hidden: hidden::Hidden,
    cache: Arc<LoadCache>,
    /// Held while parts in memory are written.
    writing: Mutex<()>,
    /// One for each level of files: held while such files are merged or built again, which may take minutes.
    merging: [Mutex<()>; LEVELS],
    /// Held while filters are loaded and freed.
    fitting: Mutex<()>,
    /// Held while catalogs are built from the log.
    cataloguing: Mutex<()>,
    /// The damaged file of another index, if this one only builds that again.
    rebuilds: Option<Arc<FilePart>>,
}

#[derive(Default)]
struct Parts {
    /// The position of the next event of each context.
    heads: BTreeMap<ContextId, Position>,
    /// The contexts that have the events of others.
    merged: KnownMerged,
    /// The parts that do not change any more, the oldest first.
    complete: Arc<[CompletePart]>,
    recent: MemoryPart,
    /// Which events are dropped. The parts may still have any of them.
    compaction: Compaction,
}

/// A part that does not change any more.
#[derive(Clone)]
enum CompletePart {
    /// A part that is not written yet.
    Memory(Arc<MemoryPart>),
    File(Arc<FilePart>),
}

impl CompletePart {
    /// Returns its first entry.
    fn first(&self) -> LogIndex {
        match self {
            Self::Memory(part) => part.first,
            Self::File(part) => part.contents.first,
        }
    }

    fn context(&self, context: ContextId) -> Option<&dyn Part> {
        match self {
            Self::Memory(part) => part.contexts.get(&context).map(|part| part as &dyn Part),
            Self::File(part) => part.context(context).map(|part| part as &dyn Part),
        }
    }

    const fn file(&self) -> Option<&Arc<FilePart>> {
        if let Self::File(part) = self { Some(part) } else { None }
    }

    fn file_context(&self, context: ContextId) -> Option<&FileContext> {
        self.file()?.context(context)
    }
}

impl fmt::Debug for Index {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = self.0.parts.read();
        f.debug_struct("Index").field("heads", &parts.heads).field("complete", &parts.complete.len()).finish()
    }
}

/// Why an apply result cannot be indexed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// Events before it are missing.
    #[error(
        "failed to index entry {index}: its events begin at position {first} of context {context}, \
         but the index ends at {head}: the events between are missing"
    )]
    Gap {
        /// The index of the entry.
        index: LogIndex,
        /// The context.
        context: ContextId,
        /// The position of its first event.
        first: Position,
        /// The head of the index.
        head: Position,
    },
    /// The apply result accepts a command that cannot hold events.
    #[error("failed to index entry {index}: its apply result accepts command {command}, which holds no events")]
    HoldsNoEvents {
        /// The index of the entry.
        index: LogIndex,
        /// The number of the command.
        command: u32,
    },
    /// The payload cannot be read.
    #[error("failed to index entry {index}")]
    Payload {
        /// The index of the entry.
        index: LogIndex,
        /// The cause.
        #[source]
        source: DecodeError,
    },
}

impl Index {
    /// Adds the events of the entry that `apply` stored, which has this payload. `recorded` is the state's time after
    /// it. An entry that is already indexed changes nothing, so that a log can be replayed from an older checkpoint.
    ///
    /// # Panics
    ///
    /// If events before it are missing, because the caller applied entries out of order.
    pub fn apply(
        &self,
        index: LogIndex,
        recorded: Timestamp,
        entry: &Entry<impl EventContent>,
        payload: &[u8],
        outcomes: &[Outcome],
    ) {
        debug_assert_eq!(entry.commands.len(), outcomes.len(), "every command has its outcome");
        let mut stored = Vec::new();
        for (command, (value, outcome)) in (0..).zip(entry.commands.iter().zip(outcomes)) {
            let (Some(append), Outcome::Appended(at)) = (value.append(), outcome) else { continue };
            if let Appended { first, repeated: false, .. } = *at
                && !append.events.is_empty()
            {
                debug_assert_eq!(at.next.0 - first.0, append.events.len() as u64, "an append is all or nothing");
                stored.push(IndexedAppend { first, command, events: &append.events });
                if !append.conditions.is_empty() || !append.expect.is_empty() {
                    self.0.cache.load(|| cache_events(index, payload, command));
                }
            }
        }
        self.add(index, recorded, entry.context, payload, &stored)
            .expect("entries are applied in the order of the log");
    }

    /// Adds the events of a payload that an apply result accepts, without evaluating the conditions again.
    ///
    /// # Errors
    ///
    /// The payload cannot be decoded or does not match the apply result, or events before it are missing.
    pub fn apply_accepted(
        &self,
        index: LogIndex,
        recorded: Timestamp,
        first: Position,
        accepted: &[u32],
        payload: &[u8],
    ) -> Result<(), ApplyError> {
        let broken = |source| ApplyError::Payload { index, source };
        let (bytes, payload) = (payload, Payload::parse(payload).map_err(broken)?);
        let mut appends: Vec<(u32, Vec<EncodedEvent<'_>>)> = Vec::with_capacity(accepted.len());
        for &command in accepted {
            let found = payload.events(command as usize).map_err(broken)?;
            let found = found.ok_or(ApplyError::HoldsNoEvents { index, command })?;
            if !found.is_empty() {
                let events = (0..found.len()).map(|nth| found.read(nth)).collect::<Result<_, _>>();
                appends.push((command, events.map_err(broken)?));
            }
        }
        let mut next = first;
        let stored = appends.iter().map(|(command, events)| {
            let first = next;
            next = Position(first.0 + events.len() as u64);
            IndexedAppend { first, command: *command, events }
        });
        let stored: Vec<_> = stored.collect();
        self.add(index, recorded, payload.context, bytes, &stored)
    }

    fn add(
        &self,
        index: LogIndex,
        recorded: Timestamp,
        context: ContextId,
        payload: &[u8],
        stored: &[IndexedAppend<'_, impl EventContent>],
    ) -> Result<(), ApplyError> {
        let (Some(first), Some(last)) = (stored.first(), stored.last()) else { return Ok(()) };
        // Appends are checked against the index meanwhile, so it is locked for writing only as long as it changes.
        let mut parts = self.0.parts.upgradable_read();
        let mut head = parts.heads.get(&context).copied().unwrap_or_default();
        if first.first > head && first.first <= parts.first(context) && !parts.recent.contexts.contains_key(&context) {
            head = first.first;
        }
        if first.first > head {
            return Err(ApplyError::Gap { index, context, first: first.first, head });
        }
        if first.first == head {
            if !parts.recent.contexts.contains_key(&context) {
                let floor = parts.floor_at(context, index);
                parts.with_upgraded(|parts| parts.recent.begin_context(context, head, floor));
            }
            let checksums: Vec<_> = tables::checksums::of_payload(index, payload).collect();
            let additions = parts.recent.contexts[&context].prepare(stored);
            let mut parts = RwLockUpgradableReadGuard::upgrade(parts);
            parts.recent.add(index, recorded, context, stored, &additions);
            parts.recent.checksums.extend(checksums);
            parts.heads.insert(context, Position(last.first.0 + last.events.len() as u64));
        }
        Ok(())
    }

    /// Returns the cache of loads.
    #[must_use]
    pub fn cache(&self) -> &Arc<LoadCache> {
        &self.0.cache
    }

    /// Returns the head of a context: the position of its next event.
    #[must_use]
    pub fn head(&self, context: ContextId) -> Position {
        let parts = self.0.parts.read();
        merged::head(&parts.merged, &parts.heads, context)
    }

    /// Returns a view of the current history. Later additions are not visible in it.
    #[must_use]
    pub fn view(&self) -> IndexView<'_> {
        IndexView::new(self, &self.0.parts.read().heads)
    }

    /// Returns a view of one context, whose cost does not grow with the number of contexts. The others seem empty.
    #[must_use]
    pub fn view_of(&self, context: ContextId) -> IndexView<'_> {
        IndexView::new(self, self.0.parts.read().heads.get_key_value(&context))
    }

    /// Selects matching events from one end of the range, as far as one search step goes.
    ///
    /// # Errors
    ///
    /// The disk fails.
    pub fn select(&self, wanted: &Wanted<'_>, from: Position, to: Position, max: usize) -> io::Result<Selected> {
        let to = to.min(self.head(wanted.context));
        if from >= to || max == 0 {
            return Ok(Selected::nothing(if wanted.backwards { to } else { from }));
        }
        let first = self.first(wanted.context);
        if to <= first {
            return Ok(Selected::nothing(if wanted.backwards { from } else { to }));
        }
        let from = from.max(first);
        let start = if wanted.backwards { Position(to.0 - 1) } else { from };
        self.in_part(wanted.context, start, |part| select::select(part, wanted, from, to, max))
    }

    /// Returns the positions of the first `max` events that have this [cause](evener_core::events::causation::key).
    pub(crate) fn effects(&self, context: ContextId, cause: &str, max: usize) -> io::Result<Vec<Position>> {
        let (mut from, head, mut found) =
            (self.first(context).max(self.start(context)), self.head(context), Vec::new());
        while from < head && found.len() < max {
            let name = || Name::new(NameKind::Cause, cause);
            let step = self.in_part(context, from, |part| select::named(part, name(), from, max - found.len()))?;
            found.extend(step.locations.iter().map(|location| location.position));
            from = step.reached;
        }
        Ok(found)
    }

    /// Returns the locations of at most `max` consecutive events from `from`: fewer if the rest is in another part.
    /// Dropped events have no location, but count as being in the entry of the last one, so that searches work.
    ///
    /// # Errors
    ///
    /// The disk fails.
    pub fn run(&self, context: ContextId, from: Position, max: usize) -> io::Result<Vec<EventLocation>> {
        if let Some(found) = self.merged_run(context, from, max)? {
            return Ok(found);
        }
        let to = self.head(context).min(Position(from.0.saturating_add(max as u64)));
        if from >= to {
            return Ok(Vec::new());
        }
        if let Some(floor) = self.floor(context).filter(|floor| from < floor.position) {
            let (index, recorded) = (floor.last_entry, floor.recorded);
            return Ok(vec![EventLocation { position: from, index, command: u32::MAX, nth: 0, recorded }]);
        }
        self.in_part(context, from, |part| {
            let (first, to) = (part.first().0, to.min(part.head()));
            part.locations(&mut (tables::postings::ordinal(from.0 - first)..tables::postings::ordinal(to.0 - first)))
        })
    }

    /// Returns the revision of each `(stream, position)`: the number of earlier events of the stream.
    ///
    /// # Errors
    ///
    /// The disk fails.
    pub fn revisions<'s, S: AsRef<[u8]> + ?Sized + 's>(
        &self,
        context: ContextId,
        events: impl Iterator<Item = Option<(&'s S, Position)>> + Clone,
    ) -> io::Result<Vec<Option<Revision>>> {
        self.repairing(|| {
            let complete = self.0.parts.read().complete.clone();
            let mut near = None::<(&FileContext, _)>;
            let mut revision = |(stream, at): (&S, Position)| {
                let holds = |part: &&FileContext| part.first() <= at && at < part.head();
                if !near.as_ref().is_some_and(|(file, _)| holds(file)) {
                    let file = complete.iter().rev().filter_map(|part| part.file_context(context)).find(holds);
                    near = file.map(|file| (file, file.revisions.list()));
                }
                let Some((file, revisions)) = &mut near else {
                    let name = Name::new(NameKind::Stream, str::from_utf8(stream.as_ref()).map_err(io::Error::other)?);
                    return Ok(self.stream_events(context, &name, at.next())?.checked_sub(1).map(Revision));
                };
                revisions.get(at.0 - file.first().0).map(|found| Some(Revision(found.0)))
            };
            let start = (context, self.start(context));
            let mut own =
                |(stream, at): (&S, Position)| self.revision_since(start, stream.as_ref(), revision((stream, at))?);
            events.clone().map(|event| event.map_or(Ok(None), &mut own)).collect()
        })
    }

    /// Starts to load the revision of an event and, if its entry is long, the checksums of that.
    pub(crate) fn prefetch(&self, context: ContextId, event: &EventLocation, is_long: bool) {
        let complete = self.0.parts.read().complete.clone();
        let Some(CompletePart::File(file)) = complete.iter().rfind(|part| part.first() <= event.index) else { return };
        let Some(part) = file.context(context).filter(|part| event.position < part.head()) else { return };
        part.revisions.prefetch(event.position.0 - part.first().0);
        if is_long {
            file.checksums.prefetch_key(event.index.0);
        }
    }

    /// Returns the number of events of a stream before `bound`.
    fn stream_events(&self, context: ContextId, stream: &Name<'_>, bound: Position) -> io::Result<u64> {
        let (recent, first, complete, floor) = {
            let parts = self.0.parts.read();
            let known = parts.recent.contexts.get(&context);
            let recent = known.and_then(|known| known.stream_events(stream.text, bound));
            (
                recent.map(|(events, known)| (events, known.earlier())),
                parts.recent.first,
                parts.complete.clone(),
                parts.first(context),
            )
        };
        let (events, earlier) = match recent {
            None => return events_in(&complete, context, stream, floor..bound),
            Some((events, Some(earlier))) => return Ok(events + earlier),
            Some((events, None)) => (events, events_in(&complete, context, stream, floor..Position(u64::MAX))?),
        };
        let parts = self.0.parts.read();
        let recent = parts.recent.contexts.get(&context).filter(|_| parts.recent.first == first);
        if let Some((_, known)) = recent.and_then(|recent| recent.stream_events(stream.text, bound)) {
            known.set_earlier(earlier);
        }
        Ok(events + earlier)
    }

    /// Calls `query` with the part that holds the event at `at`, which must exist. Only the newest part is locked
    /// meanwhile.
    fn in_part<R>(
        &self,
        context: ContextId,
        at: Position,
        query: impl Fn(&dyn Part) -> io::Result<R>,
    ) -> io::Result<R> {
        self.repairing(|| {
            let complete = {
                let parts = self.0.parts.read();
                if let Some(recent) = parts.recent.contexts.get(&context).filter(|recent| recent.first() <= at) {
                    return query(recent);
                }
                parts.complete.clone()
            };
            let mut older = complete.iter().rev().filter_map(|part| part.context(context));
            let dropped = || io::Error::other(format!("the event at position {at} was dropped during the read"));
            query(older.find(|part| part.first() <= at && at < part.head()).ok_or_else(dropped)?)
        })
    }
}

/// Caches the events of a conditional append, which the next decision will load, unless they are too many for one.
fn cache_events(entry: LogIndex, payload: &[u8], command: u32) -> Option<()> {
    let payload = Payload::parse(payload).ok()?;
    let events = payload.events(command as usize).ok()?.filter(|events| events.len() <= DECIDED_EVENTS_MAX)?;
    for nth in 0..events.len() {
        load_cache::put(
            Key::Event(entry, command, nth as u32),
            &[&payload.context.0.to_le_bytes(), events.bytes(nth).ok()?],
        );
    }
    Some(())
}

/// Returns the number of events of a stream before the end of `within` in these parts, which begin with the oldest one.
/// A stream without an event in that range has none: it begins again once all of its events are dropped.
fn events_in(
    parts: &[CompletePart],
    context: ContextId,
    stream: &Name<'_>,
    within: Range<Position>,
) -> io::Result<u64> {
    for (nth, part) in parts.iter().enumerate().rev() {
        match part {
            CompletePart::Memory(part) => {
                let baseline = &part.revisions;
                let Some(part) = part.contexts.get(&context) else { continue };
                let Some((events, known)) = part.stream_events(stream.text, within.end) else { continue };
                if part.first().0 + u64::from(known.postings[events as usize - 1]) < within.start.0 {
                    break;
                }
                let in_baseline = || part.earlier_in_baseline(&baseline.lock(), context, &known.postings);
                let earlier = match known.earlier().or_else(in_baseline) {
                    Some(earlier) => earlier,
                    None => events_in(&parts[..nth], context, stream, part.floor..Position(u64::MAX))?,
                };
                known.set_earlier(earlier);
                return Ok(events + earlier);
            }
            CompletePart::File(part) => {
                let found = part.context(context).map(|part| part.stream_events(stream, &within)).transpose()?;
                if let Some(events) = found.flatten() {
                    return Ok(events);
                }
            }
        }
    }
    Ok(0)
}
