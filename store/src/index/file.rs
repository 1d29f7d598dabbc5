//! A part of the index in a file that never changes. It is derived from the log: a file that is missing, damaged or of
//! another log is built again.
//!
//! For each context the file has the appends with their locations, the number of each event in its stream, the ids of
//! the events with a filter, the postings of all names, and the names with a filter. Then come the
//! [checksums](super::tables::checksums) of long entries, the contents, which list the offsets, and a last page that
//! locates the contents.
//!
//! All but the contents and the filters are [tables](super::tables::table). The filters are in memory, within a
//! [budget](self::filter_budget). They contain the ids and the streams, because those of each new event are looked up.
//! The filters of small files also contain the other names: there are many small files, and a lookup would read each.

pub(super) mod catalog;
pub(super) mod filter_budget;

use std::{
    io,
    ops::Range,
    sync::{
        Arc,
        atomic::{
            AtomicBool,
            Ordering::{Relaxed, SeqCst},
        },
    },
};

use evener_core::common::{ClusterId, ContextId, LogIndex, Position, Term, Timestamp};
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};

use super::{
    name::{Name, NameKey, NameKind},
    part::Part,
    tables::{
        checksums::BlockChecksum,
        filter::{Filter, FilterPlace},
        id_key::WantedId,
        locations::{AppendLocation, EventLocation},
        pages::{self, CONTENT_BYTES, DIRECTORY, PAGE_BYTES, PageFile, number},
        postings::{Ordinal, PostingsList},
        prefetch::prefetched,
        records::Sorted,
        table::{Columns, List, Record, Table, TableExtent},
    },
};
use crate::{
    disk::{Disk, Op},
    encoding::codec,
    error::Damage,
};

pub(super) const MAGIC: &[u8; 8] = b"EVNRINDX";
/// The version of the format. A file of another version is built again.
pub(super) const VERSION: u32 = 7;
const EXTENSION: &str = ".index";
const CATALOG_EXTENSION: &str = ".names";
/// Files that were merged less often have all their names in the filter. The others have most of the events, and there
/// are seldom more than ten.
const FILTERED_LEVELS: u8 = 2;

/// Returns the name of the file for the entries `[first, next)`.
pub(super) fn file_name(first: LogIndex, next: LogIndex) -> String {
    format!("{DIRECTORY}/{:020}-{:020}{EXTENSION}", first.0, next.0)
}

/// Returns the name of the [catalog](self::catalog) of that file.
pub(super) fn catalog_name(first: LogIndex, next: LogIndex) -> String {
    file_name(first, next).replace(EXTENSION, CATALOG_EXTENSION)
}

/// Removes the file for these entries, with its catalog.
pub(super) fn remove(disk: &dyn Disk, first: LogIndex, next: LogIndex) -> io::Result<()> {
    disk.perform([file_name(first, next), catalog_name(first, next)].map(|file| Op::Remove { file }).into())
}

/// Returns the entries that a catalog is for, by its name in the data directory.
pub(crate) fn catalog_entries(file: &str) -> Option<(LogIndex, LogIndex)> {
    entries_in(&format!("{}{EXTENSION}", file.strip_suffix(CATALOG_EXTENSION)?))
}

/// Returns the entries that a file is for, by its name in the directory.
pub(super) fn entries_of(name: &str) -> Option<(LogIndex, LogIndex)> {
    let (first, next) = name.strip_suffix(EXTENSION)?.split_once('-')?;
    let range = (LogIndex(first.parse().ok()?), LogIndex(next.parse().ok()?));
    (file_name(range.0, range.1).strip_prefix(DIRECTORY)?.strip_prefix('/')? == name).then_some(range)
}

/// Returns the same by its name in the data directory.
pub(crate) fn entries_in(file: &str) -> Option<(LogIndex, LogIndex)> {
    entries_of(file.strip_prefix(DIRECTORY)?.strip_prefix('/')?)
}

/// The contents of an index file.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Contents {
    /// The cluster whose log it indexes.
    pub cluster: ClusterId,
    /// The first entry.
    pub first: LogIndex,
    /// The entry after the last one.
    pub next: LogIndex,
    /// The term of the last entry: together with its index it identifies all entries before it.
    pub term: Term,
    /// How often its events were merged into a larger file.
    pub level: u8,
    pub contexts: Vec<ContextContents>,
    pub checksums: TableExtent,
}

/// The extents of the tables of one context.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ContextContents {
    pub context: ContextId,
    /// The position of the first event.
    pub first: Position,
    pub events: u64,
    pub has_underived_ids: bool,
    pub appends: TableExtent,
    /// The revisions, one for each event.
    pub revisions: TableExtent,
    pub ids: TableExtent,
    pub postings: TableExtent,
    pub names: TableExtent,
    pub id_filter: FilterPlace,
    pub name_filter: FilterPlace,
}

/// Returns whether the filters of a file of this level have its tags and types, too.
pub(super) const fn filters_names(level: u8) -> bool {
    level < FILTERED_LEVELS
}

impl Record for AppendLocation {
    const COLUMNS: usize = 4;

    fn columns(&self) -> Columns {
        [u64::from(self.first), self.index.0, u64::from(self.command), self.recorded.0]
    }

    fn from_columns([first, index, command, recorded]: Columns) -> Self {
        Self { first: first as Ordinal, index: LogIndex(index), command: command as u32, recorded: Timestamp(recorded) }
    }
}

/// The number of an event in its stream; zero if it has none.
#[derive(Clone, Copy, Debug)]
pub(super) struct EventRevision(pub u64);

impl Record for EventRevision {
    const COLUMNS: usize = 1;

    fn columns(&self) -> Columns {
        [self.0, 0, 0, 0]
    }

    fn from_columns([revision, ..]: Columns) -> Self {
        Self(revision)
    }
}

/// The [key](super::tables::id_key) of an event's id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct IdRecord {
    pub key: u64,
    pub at: Ordinal,
}

impl Record for IdRecord {
    const COLUMNS: usize = 2;

    fn columns(&self) -> Columns {
        [self.key, u64::from(self.at), 0, 0]
    }

    fn from_columns([key, at, ..]: Columns) -> Self {
        Self { key, at: at as Ordinal }
    }
}

impl Sorted for IdRecord {
    fn order(&self) -> u128 {
        self.key.into()
    }
}

/// A name and the number of its first posting; the next name's first posting ends its postings.
#[derive(Clone, Copy, Debug)]
pub(super) struct NameRecord {
    pub key: NameKey,
    pub start: u64,
    /// The events of a stream in this part and all earlier ones; zero for other names.
    pub stream_events: u64,
}

impl Record for NameRecord {
    const COLUMNS: usize = 4;

    fn columns(&self) -> Columns {
        [self.key.0, u64::from(self.key.1), self.start, self.stream_events]
    }

    fn from_columns([high, low, start, stream_events]: Columns) -> Self {
        Self { key: NameKey(high, low as u32), start, stream_events }
    }
}

impl Sorted for NameRecord {
    fn order(&self) -> u128 {
        self.key.number()
    }
}

/// An open index file.
pub(super) struct FilePart {
    file: Arc<PageFile>,
    pub contents: FileRange,
    pub contexts: Vec<FileContext>,
    pub checksums: Table<BlockChecksum>,
    /// The checksum of the extents that were read when it was opened.
    layout: u32,
    /// Whether a larger file replaces it.
    obsolete: AtomicBool,
    /// Whether its filters stay on the disk, and are not just about to be loaded.
    pub is_beyond_budget: AtomicBool,
}

/// What an index file covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FileRange {
    pub cluster: ClusterId,
    pub first: LogIndex,
    pub next: LogIndex,
    pub term: Term,
    pub level: u8,
}

impl FilePart {
    /// Opens the file for the entries `[first, next)` and checks what it reads of it. Until its filters are
    /// [loaded](Self::load_filters), each lookup reads the file.
    pub(super) fn open(disk: Arc<dyn Disk>, first: LogIndex, next: LogIndex) -> io::Result<Self> {
        let file = Arc::new(PageFile::open(disk, file_name(first, next))?);
        let damage = |found: &str| io::Error::from(Damage::new(&file.file, 0, found));
        let end = file.read((file.pages - 1) * CONTENT_BYTES as u64, 28)?;
        if &end[..8] != MAGIC || number(&end[8..12]) != u64::from(VERSION) {
            return Err(damage("its format is unknown to this build"));
        }
        let (offset, len) = (number(&end[12..20]), number(&end[20..28]));
        if len > codec::MESSAGE_BYTES_MAX as u64 {
            return Err(damage("its contents are too long"));
        }
        let contents = file.read(offset, len as usize)?;
        let layout = crc32c::crc32c(&contents);
        let contents: Contents = codec::take("the contents of an index file", &contents).map_err(io::Error::other)?;
        let Contents { cluster, first: from, next: to, term, level, contexts, checksums } = contents;
        if (from, to) != (first, next) {
            return Err(damage("it is the index of other entries"));
        }
        let contexts = contexts.into_iter().map(|contents| FileContext::open(&file, contents, level));
        let contexts = contexts.collect::<io::Result<_>>()?;
        let contents = FileRange { cluster, first, next, term, level };
        let checksums = Table::open(&file, checksums)?;
        Ok(Self { file, contents, contexts, checksums, layout, obsolete: false.into(), is_beyond_budget: false.into() })
    }

    /// Reads those of its filters that are not in memory, unless a larger file has replaced it.
    pub(super) fn load_filters(&self) -> io::Result<()> {
        for context in self.contexts.iter().filter(|context| !context.has_filters() && !self.obsolete.load(Relaxed)) {
            let ContextContents { id_filter, name_filter, .. } = context.contents;
            let (ids, names) = (Filter::read(&self.file, id_filter)?, Filter::read(&self.file, name_filter)?);
            *context.filters.write() = Some(Arc::new(Filters { ids, names }));
        }
        Ok(())
    }

    /// Frees the memory of its filters, although searches that began earlier may still use the file.
    pub(super) fn unload_filters(&self) {
        self.contexts.iter().for_each(|context| *context.filters.write() = None);
    }

    /// Returns whether its filters of a context are about to be loaded.
    pub(super) fn awaits_filters(&self, context: ContextId) -> bool {
        self.context(context).is_some_and(|context| !context.has_filters()) && !self.is_beyond_budget.load(Relaxed)
    }

    /// Returns the bytes of its filters.
    pub(super) fn filter_bytes(&self) -> u64 {
        self.contexts.iter().map(|context| context.contents.id_filter.1 + context.contents.name_filter.1).sum()
    }

    /// Returns its events of a context.
    pub(super) fn context(&self, context: ContextId) -> Option<&FileContext> {
        let at = self.contexts.binary_search_by_key(&context, |known| known.contents.context);
        at.ok().map(|at| &self.contexts[at])
    }

    /// Returns the number of events in all contexts.
    pub(super) fn events(&self) -> u64 {
        self.contexts.iter().map(|context| context.contents.events).sum()
    }

    /// Returns the size of the file.
    pub(super) fn bytes(&self) -> u64 {
        self.file.pages * PAGE_BYTES as u64
    }

    /// Makes all reads fail as if they had found damage, before another file takes its name. That has other tables if
    /// events were dropped, or if an earlier release wrote this one.
    pub(super) fn retire(&self) {
        self.file.is_retired.store(true, SeqCst);
    }

    /// Removes the file once nobody reads it.
    pub(super) fn remove_later(&self) {
        self.obsolete.store(true, Relaxed);
    }

    /// Reads and checks every page of the file, and that it is still the one that was opened: an earlier file of the
    /// same entries has valid pages too, and may have its tables in other places.
    pub(super) fn verify(&self) -> io::Result<()> {
        pages::verify(&*self.file.disk, &self.file.file)?;
        let now = Self::open(self.file.disk.clone(), self.contents.first, self.contents.next)?;
        let replaced = || Damage::new(&self.file.file, 0, "another file has replaced it").into();
        if now.layout == self.layout && !self.file.is_retired.load(SeqCst) { Ok(()) } else { Err(replaced()) }
    }
}

impl Drop for FilePart {
    fn drop(&mut self) {
        if self.obsolete.load(Relaxed)
            && let Err(error) = remove(&*self.file.disk, self.contents.first, self.contents.next)
        {
            tracing::warn!(%error, "failed to remove an index file that was merged into a larger one");
        }
    }
}

/// The events of one context in an index file.
pub(super) struct FileContext {
    pub contents: ContextContents,
    pub appends: Table<AppendLocation>,
    /// The revisions of its events; those without a stream have 0.
    pub revisions: Table<EventRevision>,
    pub ids: Table<IdRecord>,
    /// The postings of all names, one name after the other.
    pub postings: Table<Ordinal>,
    pub names: Table<NameRecord>,
    filters: RwLock<Option<Arc<Filters>>>,
    filters_names: bool,
}

/// The filters of one context in a file.
struct Filters {
    ids: Filter,
    names: Filter,
}

impl FileContext {
    fn open(file: &Arc<PageFile>, contents: ContextContents, level: u8) -> io::Result<Self> {
        Ok(Self {
            appends: Table::open(file, contents.appends)?,
            revisions: Table::open(file, contents.revisions)?,
            ids: Table::open(file, contents.ids)?,
            postings: Table::open(file, contents.postings)?,
            names: Table::open(file, contents.names)?,
            filters: RwLock::new(None),
            filters_names: filters_names(level),
            contents,
        })
    }

    /// Returns whether its filters are in memory.
    pub(super) fn has_filters(&self) -> bool {
        self.filters.read().is_some()
    }

    /// Passes the number of each id that an event may have to `take`.
    fn filter_ids(&self, ids: &[WantedId], mut take: impl FnMut(usize)) {
        let filters = self.filters.read();
        let Some(filters) = &*filters else { return (0..ids.len()).for_each(take) };
        for (nth, id) in prefetched(ids, |id| filters.ids.prefetch(id.probe.key)).enumerate() {
            if filters.ids.may_match(&id.probe) {
                take(nth);
            }
        }
    }

    /// Returns the number of events of a stream before `within.end`, in this part and all earlier ones; `None` if
    /// this part has none in that range.
    pub(super) fn stream_events(&self, stream: &Name<'_>, within: &Range<Position>) -> io::Result<Option<u64>> {
        let (floor, bound) = (within.start, within.end);
        if bound >= self.head() {
            return self.search_names().stream_events(stream.key(), floor);
        }
        let mut events = Part::postings(self, stream)?;
        let before = events.rank(bound.0.saturating_sub(self.contents.first.0))?;
        let Some(last) = before.checked_sub(1) else { return Ok(None) };
        let last = events.get(last)?.expect("it is before another one");
        if self.first().0 + u64::from(last) < floor.0 {
            return Ok(None);
        }
        Ok(Some(self.revisions.list().get(u64::from(last))?.0 + 1))
    }

    /// Returns a search for several of its names.
    pub(super) fn search_names(&self) -> NameSearch<'_> {
        NameSearch { part: self, filters: self.filters.read().clone(), names: self.names.list() }
    }
}

/// Searches the names of a part. Names in ascending order of their keys are found faster.
pub(super) struct NameSearch<'f> {
    part: &'f FileContext,
    filters: Option<Arc<Filters>>,
    names: List<'f, NameRecord>,
}

impl NameSearch<'_> {
    /// Returns the number of events of a stream in this part and all earlier ones; `None` if this part has none from
    /// `floor` on.
    pub(super) fn stream_events(&mut self, key: NameKey, floor: Position) -> io::Result<Option<u64>> {
        let Some((nth, name)) = self.find(key, NameKind::Stream)? else { return Ok(None) };
        if self.part.first() < floor {
            let end = self.postings_end(nth)?;
            if self.part.first().0 + u64::from(self.part.postings.list().get(end - 1)?) < floor.0 {
                return Ok(None);
            }
        }
        Ok(Some(name.stream_events))
    }

    fn postings_end(&mut self, nth: u64) -> io::Result<u64> {
        Ok(if nth + 1 < self.names.len() { self.names.get(nth + 1)?.start } else { self.part.postings.len() })
    }

    /// Returns the number of a name and its record.
    pub(super) fn find(&mut self, key: NameKey, kind: NameKind) -> io::Result<Option<(u64, NameRecord)>> {
        let is_filtered = self.part.filters_names || kind == NameKind::Stream;
        if is_filtered && self.filters.as_ref().is_some_and(|filters| !filters.names.may_contain(key.0)) {
            return Ok(None);
        }
        let mut nth = self.names.lower_bound(0, self.names.len(), key.0)?;
        while nth < self.names.len() {
            let found = self.names.get(nth)?;
            if found.key >= key {
                return Ok((found.key == key).then_some((nth, found)));
            }
            nth += 1;
        }
        Ok(None)
    }
}

impl Part for FileContext {
    fn first(&self) -> Position {
        self.contents.first
    }

    fn head(&self) -> Position {
        Position(self.contents.first.0 + self.contents.events)
    }

    fn postings(&self, name: &Name<'_>) -> io::Result<PostingsList<'_>> {
        let mut search = self.search_names();
        let Some((nth, found)) = search.find(name.key(), name.kind)? else { return Ok(PostingsList::Memory(&[])) };
        Ok(PostingsList::File(self.postings.part(found.start, search.postings_end(nth)?)))
    }

    fn prefetch_locations(&self, ordinals: &mut dyn Iterator<Item = Ordinal>) {
        self.appends.prefetch_scattered(ordinals.map(|at| u64::from(at) + 1));
    }

    fn locations(&self, ordinals: &mut dyn Iterator<Item = Ordinal>) -> io::Result<Vec<EventLocation>> {
        let mut appends = self.appends.list();
        let mut locations = Vec::with_capacity(ordinals.size_hint().0);
        // The append found last, and the first event after it.
        let mut near: Option<(u64, AppendLocation, u64)> = None;
        for at in ordinals {
            let (nth, append, end) = match near {
                Some(near) if near.1.first <= at && u64::from(at) < near.2 => near,
                _ => {
                    let nth = match near {
                        Some((nth, _, end)) if end == u64::from(at) => nth + 1,
                        _ => appends.lower_bound(0, appends.len(), u64::from(at) + 1)? - 1,
                    };
                    let append = appends.get(nth)?;
                    let is_last = nth + 1 == appends.len();
                    let end = if is_last { self.contents.events } else { u64::from(appends.get(nth + 1)?.first) };
                    // The next append may be in the next block, and this one is not needed again.
                    (nth, append, end)
                }
            };
            near = Some((nth, append, end));
            locations.push(append.event(self.contents.first, at));
        }
        Ok(locations)
    }

    fn has_underived_ids(&self) -> bool {
        self.contents.has_underived_ids
    }

    fn flag_ids(&self, ids: &[WantedId], flags: &mut [bool]) {
        self.filter_ids(ids, |nth| flags[nth] = true);
    }

    fn with_ids(&self, ids: &[WantedId], found: &mut Vec<(usize, Position)>) -> io::Result<()> {
        let mut candidates = Vec::new();
        self.filter_ids(ids, |nth| candidates.push(nth));
        for nth in candidates {
            let (key, mut records) = (ids[nth].key, self.ids.list());
            let mut at = records.lower_bound(0, records.len(), key)?;
            while at < records.len() {
                let record = records.get(at)?;
                if record.key != key {
                    break;
                }
                found.push((nth, Position(self.contents.first.0 + u64::from(record.at))));
                at += 1;
            }
        }
        Ok(())
    }
}
