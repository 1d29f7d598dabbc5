//! The files of the index: which parts are written and merged, and what a start finds.

pub(super) mod catalogs;
mod floors;
mod repair;
mod source;
mod trim;
mod trimmed;
mod write;

use std::{
    cmp::Reverse,
    io, mem,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use evener_core::{
    common::{ClusterId, ContextId, LogIndex, Position},
    erasure::compaction::{Compaction, Floors, first_position},
};

use self::{
    source::{SortedContext, Source},
    trimmed::Kept,
    write::{Sources, write_file},
};
use super::{
    CompletePart, Index, OnDamage, Parts, Shared,
    file::{FilePart, FileRange, catalog_entries, entries_of, filter_budget::FILTER_BYTES_MAX, remove},
    memory::MemoryPart,
    name::NameKey,
    tables::{
        filter::PIECE_BYTES,
        pages::{DIRECTORY, UNFINISHED},
        records::Records,
    },
};
use crate::{
    disk::{Disk, Op, Space},
    journal::Journal,
    state::baseline::{Baseline, Revisions},
};

pub use self::repair::verify_files;

/// The events after which the newest part is written to a file: some twenty megabytes in memory.
pub const PART_EVENTS: usize = 128 << 10;
/// The names after which it is written in any case: they take most of the memory, about a hundred bytes each.
pub const PART_NAMES: usize = 192 << 10;
/// The files of one size that are merged into a larger one.
const MERGED_FILES: usize = 8;

/// When parts are written and merged.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sizes {
    /// The events after which a part that is read from the log is written to a file.
    pub part_events: usize,
    /// The files of one size that are merged into a larger one.
    pub merged_files: usize,
    /// The memory for the filters of all files.
    pub filter_bytes_max: u64,
}

pub(super) const SIZES: Sizes =
    Sizes { part_events: PART_EVENTS, merged_files: MERGED_FILES, filter_bytes_max: FILTER_BYTES_MAX };

/// The number of chunks of the log that fit into the space that a merge leaves free.
const FREE_CHUNKS: u64 = 4;
/// One part in this many of a disk stays free beside a merge: more than what is reserved by default.
const FREE_SHARE: u64 = 50;
/// The most bytes of that part, because the reserve has a bound too.
const FREE_BYTES_MAX: u64 = 8 << 30;
/// The most events in a file: smaller than what an ordinal can count.
pub(super) const FILE_EVENTS_MAX: u64 = 1 << 31;
/// Filters of more bytes are loaded only after those that they replace are freed.
const LARGE_FILTER_BYTES: u64 = 16 * PIECE_BYTES as u64;
/// The bytes of the log that are read at once to build the index.
pub(super) const READ_BYTES: usize = 1 << 20;

/// The place and the origin of index files.
#[derive(Clone)]
pub(super) struct Files {
    pub disk: Arc<dyn Disk>,
    cluster: ClusterId,
    pub journal: Journal,
    /// Whether the node stops, so that no file is completed.
    pub stopped: Arc<AtomicBool>,
    /// Whether the last merge that was due lacked space.
    lacks_space: Arc<AtomicBool>,
    pub sizes: Sizes,
}

impl Index {
    /// Opens the index of the applied entries of a log. Entries that no valid file covers are read from the log. Does
    /// not merge files, which takes long: [`write_files`](Self::write_files) does.
    ///
    /// # Errors
    ///
    /// The disk fails, or the log cannot be read.
    pub fn open(disk: Arc<dyn Disk>, cluster: ClusterId, journal: &Journal) -> io::Result<Self> {
        Self::open_with(disk, cluster, journal, SIZES, &Compaction::default())
    }

    pub(super) fn open_with(
        disk: Arc<dyn Disk>,
        cluster: ClusterId,
        journal: &Journal,
        sizes: Sizes,
        compaction: &Compaction,
    ) -> io::Result<Self> {
        let files = Files {
            disk,
            cluster,
            journal: journal.clone(),
            stopped: Arc::default(),
            lacks_space: Arc::default(),
            sizes,
        };
        let (first, applied) = (journal.first().map(|(first, _)| first), journal.applied_next().unwrap_or_default());
        let index = Self(Arc::new(Shared { files: Some(files.clone()), ..Shared::default() }), OnDamage::Repair);
        let mut next = first.unwrap_or_default();
        index.0.parts.write().recent = MemoryPart::starting_at(next);
        index.0.parts.write().compaction = compaction.clone();
        for (from, to) in files.found()? {
            // A file that ends before `next` was merged into a larger one. One that ends after the checkpoint from
            // which this start applies the log is ahead of the state.
            let part = if from < next || to > applied { None } else { files.usable(from, to) };
            let Some(part) = part else {
                remove(&*files.disk, from, to)?;
                continue;
            };
            index.index_entries(next, from)?;
            index.end_part(from);
            index.write_complete_parts()?;
            if index.adopt(part) {
                next = to;
            } else {
                remove(&*files.disk, from, to)?;
            }
        }
        index.repairing(|| index.fit_filters(None))?;
        index.index_entries(next, applied)?;
        index.0.parts.write().raise_heads();
        Ok(index)
    }

    /// Returns this index, which must be empty, with another journal.
    #[cfg(test)]
    pub(super) fn with_journal(self, journal: Journal) -> Self {
        let files = self.0.files.clone().map(|files| Files { journal, ..files });
        Self(Arc::new(Shared { files, ..Shared::default() }), OnDamage::Repair)
    }

    /// Adds the events of the applied entries `[from, to)`. Returns the revisions of the baseline, if it has used one.
    fn index_entries(&self, mut from: LogIndex, to: LogIndex) -> io::Result<Arc<Revisions>> {
        let Some(Files { journal, sizes, .. }) = &self.0.files else { return Ok(Arc::default()) };
        let dropped_at = self.0.parts.read().compaction.dropped_at;
        let has_drops = dropped_at > LogIndex(0) && from <= dropped_at && from < to;
        let applied = LogIndex(0)..journal.applied_next().unwrap_or_default();
        let baseline = if has_drops { journal.baseline(applied)?.unwrap_or_default() } else { Baseline::default() };
        let (floors, revisions) = (baseline.state.safeguards.compaction.floors, Arc::new(baseline.revisions));
        let mut has_aliases = false;
        while from < to {
            let frames = journal.read_applied(from, to, READ_BYTES)?;
            let missing = || io::Error::other(format!("failed to index entry {from}: the log lacks it or its result"));
            let (last, _) = frames.last().ok_or_else(missing)?;
            from = last.index.next();
            for (frame, apply_result) in &frames {
                if has_drops && frame.index == dropped_at {
                    self.end_part(dropped_at.next());
                    self.write_complete_parts()?;
                }
                if apply_result.events == 0 || apply_result.first < first_position(&floors, apply_result.context) {
                    continue;
                } else if frame.is_compacted() {
                    return Err(journal.lacks_baseline());
                } else if frame.index < dropped_at {
                    *self.0.parts.read().recent.revisions.lock() = revisions.clone();
                }
                has_aliases |= frame.is_lost();
                self.apply_accepted(
                    frame.index,
                    apply_result.recorded,
                    apply_result.first,
                    &apply_result.accepted,
                    &frame.payload,
                )
                .map_err(io::Error::other)?;
                if self.complete_recent_part(sizes.part_events) {
                    self.write_complete_parts()?;
                }
            }
        }
        if has_aliases && self.complete_recent_part(1) {
            self.write_complete_parts()?;
        }
        Ok(revisions)
    }

    /// Appends a file that a start has found; returns whether it continues the index.
    fn adopt(&self, part: FilePart) -> bool {
        let mut parts = self.0.parts.write();
        let continues = part.contexts.iter().all(|context| {
            let known = &context.contents;
            let head = parts.heads.get(&known.context).copied().unwrap_or_default();
            (head..=head.max(parts.first(known.context))).contains(&known.first)
        });
        if continues {
            for context in &part.contexts {
                let known = &context.contents;
                parts.heads.insert(known.context, Position(known.first.0 + known.events));
            }
            parts.recent = MemoryPart::starting_at(part.contents.next);
            parts.push(CompletePart::File(Arc::new(part)));
        }
        continues
    }

    /// Returns the entry from which on a start has to read the log, because no file has the index.
    #[must_use]
    pub fn written_next(&self) -> LogIndex {
        let parts = self.0.parts.read();
        let in_memory = parts.complete.iter().find(|part| matches!(part, CompletePart::Memory(_)));
        in_memory.map_or(parts.recent.first, CompletePart::first)
    }

    /// Returns the number of streams, tags and types in the newest part.
    #[must_use]
    pub fn recent_names(&self) -> usize {
        self.0.parts.read().recent.names()
    }

    /// Completes the newest part if it has at least this many events or too many names, and starts another one; returns
    /// whether it did.
    pub fn complete_recent_part(&self, events_min: usize) -> bool {
        let mut parts = self.0.parts.write();
        let is_full = parts.recent.events >= events_min.max(1) || parts.recent.names() >= PART_NAMES;
        let is_due = is_full && self.0.files.is_some();
        if is_due {
            let next = parts.recent.next;
            let part = mem::replace(&mut parts.recent, MemoryPart::starting_at(next));
            parts.push(CompletePart::Memory(Arc::new(part)));
        }
        is_due
    }

    /// Writes the complete parts in memory to files, and merges files. Takes up to minutes for a long log. The events
    /// of these parts must be covered by a checkpoint: a start ignores files that are newer.
    ///
    /// # Errors
    ///
    /// The disk fails. The parts stay in memory, and the next call tries again.
    pub fn write_files(&self) -> io::Result<()> {
        self.write_complete_parts()?;
        self.repairing(|| self.merge_files())
    }

    /// Ends a running [`write_files`](Self::write_files) with an error, and every later one.
    pub fn stop_writing(&self) {
        if let Some(files) = &self.0.files {
            files.stopped.store(true, Relaxed);
        }
    }

    /// Does the first half of [`write_files`](Self::write_files): it merges nothing.
    pub fn write_complete_parts(&self) -> io::Result<()> {
        self.repairing(|| self.write_parts())
    }

    fn write_parts(&self) -> io::Result<()> {
        let Some(files) = &self.0.files else { return Ok(()) };
        let _one_at_a_time = self.0.writing.lock();
        loop {
            let complete = self.0.parts.read().complete.clone();
            let in_memory = |part: &CompletePart| matches!(part, CompletePart::Memory(_));
            let Some(nth) = complete.iter().position(in_memory) else { return Ok(()) };
            let CompletePart::Memory(part) = &complete[nth] else { return Ok(()) };
            let is_replaced = |old: &&Arc<FilePart>| (old.contents.first, old.contents.next) == (part.first, part.next);
            self.0.rebuilds.iter().filter(is_replaced).for_each(|old| old.retire());
            let file = Arc::new(files.write_part(part, &complete[..nth])?);
            self.fit_filters(Some(&file))?;
            self.replace(file);
        }
    }

    /// Merges files as long as there are enough of one size, the smallest size first.
    fn merge_files(&self) -> io::Result<()> {
        let Some(files) = &self.0.files else { return Ok(()) };
        // Loading them may have failed after the last merge.
        self.fit_filters(None)?;
        let mut level = 0;
        while let Some(merging) = self.0.merging.get(usize::from(level)) {
            // Large files take minutes; meanwhile another thread merges smaller ones.
            let merged = match merging.try_lock() {
                Some(_one_at_a_time) => self.merge_level(files, level)?,
                None => false,
            };
            level = if merged { 0 } else { level + 1 };
        }
        Ok(())
    }

    /// Merges the oldest files of this level that follow each other, if there are enough. If newer ones were merged
    /// before them, they would remain between larger files, and be searched for ever.
    fn merge_level(&self, files: &Files, level: u8) -> io::Result<bool> {
        let complete = self.0.parts.read().complete.clone();
        let written: Vec<&Arc<FilePart>> = complete.iter().map_while(CompletePart::file).collect();
        let is_due = |parts: &&[&Arc<FilePart>]| {
            parts.iter().all(|part| part.contents.level == level)
                && parts.iter().map(|part| part.events()).sum::<u64>() <= FILE_EVENTS_MAX
        };
        let due = written.windows(files.sizes.merged_files).find(is_due);
        let Some(merged) = due.filter(|merged| files.has_space_to_merge(merged)) else { return Ok(false) };
        let file = Arc::new(files.merge(merged, merged[0].contents.first, level + 1, &self.removable())?);
        // Large filters would double the memory of all nodes at the same moment. Without them, lookups read the new
        // file, which is slower, for about a millisecond for each megabyte of them.
        let is_large = file.filter_bytes() > LARGE_FILTER_BYTES;
        if !is_large {
            self.fit_filters(Some(&file))?;
        }
        self.replace(file.clone());
        merged.iter().for_each(|part| part.remove_later());
        if is_large {
            merged.iter().for_each(|part| part.unload_filters());
            self.fit_filters(None)?;
        }
        Ok(true)
    }

    /// Puts a file in the place of the parts for the same entries.
    pub(super) fn replace(&self, file: Arc<FilePart>) {
        let FileRange { first, next, .. } = file.contents;
        let mut parts = self.0.parts.write();
        let (before, rest): (Vec<_>, Vec<_>) = parts.complete.iter().cloned().partition(|part| part.first() < first);
        let after = rest.into_iter().filter(|part| part.first() >= next);
        parts.complete = before.into_iter().chain([CompletePart::File(file)]).chain(after).collect();
    }
}

impl Parts {
    pub(super) fn push(&mut self, part: CompletePart) {
        self.complete = self.complete.iter().cloned().chain([part]).collect();
    }
}

/// Returns the number of events of each of these streams in files. The keys are in ascending order, so that each file
/// is read in its order: one by one, the streams would take longer than everything else that is done for their events.
pub(super) fn stream_events(
    files: &[CompletePart],
    context: ContextId,
    floor: Position,
    streams: &[NameKey],
) -> io::Result<Vec<u64>> {
    let (mut events, mut missing) = (vec![0; streams.len()], (0..streams.len()).collect::<Vec<_>>());
    for file in files.iter().rev().filter_map(|part| part.file_context(context)) {
        let (mut names, mut older) = (file.search_names(), Vec::new());
        for nth in missing {
            match names.stream_events(streams[nth], floor)? {
                Some(found) => events[nth] = found,
                None => older.push(nth),
            }
        }
        missing = older;
    }
    Ok(events)
}

impl Files {
    /// Returns the entries of the files in the directory: by their first entry, the largest file first.
    fn found(&self) -> io::Result<Vec<(LogIndex, LogIndex)>> {
        let names = self.disk.list(DIRECTORY)?;
        let mut found: Vec<_> = names.iter().filter_map(|name| entries_of(name)).collect();
        for name in names.iter().filter(|name| entries_of(name).is_none()) {
            let file = format!("{DIRECTORY}/{name}");
            match catalog_entries(&file) {
                Some(range) if found.contains(&range) => {}
                None if !name.ends_with(UNFINISHED) => {
                    tracing::warn!(name, "unexpected file in the directory of the index");
                }
                _ => self.disk.perform(vec![Op::Remove { file }])?,
            }
        }
        found.sort_by_key(|(first, next)| (*first, Reverse(*next)));
        Ok(found)
    }

    /// Opens a file; returns `None` if it is damaged or of another log.
    fn usable(&self, first: LogIndex, next: LogIndex) -> Option<FilePart> {
        let problem = match FilePart::open(self.disk.clone(), first, next) {
            Ok(part) => {
                let FileRange { cluster, term, .. } = part.contents;
                let last = self.journal.term_at(LogIndex(next.0.saturating_sub(1)));
                if cluster == self.cluster && last == Some(term) {
                    return Some(part);
                }
                "it is the index of another log".to_owned()
            }
            Err(error) => error.to_string(),
        };
        tracing::warn!(%first, %next, problem, "an index file cannot be used; building it again from the log");
        None
    }

    /// Writes a part that follows `earlier` ones.
    fn write_part(&self, part: &MemoryPart, earlier: &[CompletePart]) -> io::Result<FilePart> {
        let mut sorted: Vec<(ContextId, SortedContext<'_>)> = Vec::with_capacity(part.contexts.len());
        let baseline = part.revisions.lock().clone();
        for (context, known) in &part.contexts {
            let before = |streams: &[NameKey]| stream_events(earlier, *context, known.floor, streams);
            let in_baseline = |events: &[_]| known.earlier_in_baseline(&baseline, *context, events);
            sorted.push((*context, SortedContext::new(known, before, in_baseline)?));
        }
        let contexts = sorted.iter().map(|(context, sorted)| (*context, vec![sorted as &dyn Source]));
        let sources =
            Sources { contexts: contexts.collect(), checksums: vec![Records::of(part.checksums.iter().copied())] };
        let file = write_file(&self.disk, &self.stopped, self.range(part.first, part.next, 0)?, sources)?;
        drop(sorted);
        self.catalog_part(&file.contents, part);
        Ok(file)
    }

    /// Returns whether a file of this size leaves space for the next chunk.
    pub(super) fn has_space_for(&self, bytes: u64) -> bool {
        self.disk.space().is_ok_and(|space| space.free >= bytes + self.journal.chunk_bytes())
    }

    /// Returns the bytes that optional files leave free; those that a request needs leave `1 / part` of the share.
    pub(super) fn space_for_log(&self, space: Space, part: u64) -> u64 {
        (self.journal.chunk_bytes() * FREE_CHUNKS).max((space.total / FREE_SHARE).min(FREE_BYTES_MAX) / part)
    }

    /// Returns whether the disk has space for the merged file beside the merged ones, and as much again for the log. An
    /// index of more files is only slower, and a full disk would stop appends.
    fn has_space_to_merge(&self, parts: &[&Arc<FilePart>]) -> bool {
        let bytes = parts.iter().map(|part| part.bytes()).sum::<u64>();
        let Ok(space) = self.disk.space() else { return false };
        let (free, needed) = (space.free, bytes + bytes.max(self.space_for_log(space, 1)));
        let has_space = free >= needed;
        if self.lacks_space.swap(!has_space, Relaxed) == has_space && !has_space {
            tracing::warn!(free, needed, "files of the index are not merged: free space on the disk of this node");
        }
        has_space
    }

    /// Merges files that follow each other, without the events below these floors.
    pub(super) fn merge(
        &self,
        parts: &[&Arc<FilePart>],
        first: LogIndex,
        level: u8,
        floors: &Floors,
    ) -> io::Result<FilePart> {
        let next = parts.last().map_or(first, |part| part.contents.next);
        let range = self.range(first, next, level)?;
        let file = write_file(&self.disk, &self.stopped, range, Kept::of(parts, floors)?.sources()?)?;
        self.merge_catalogs(&file.contents, parts, floors);
        Ok(file)
    }

    fn range(&self, first: LogIndex, next: LogIndex, level: u8) -> io::Result<FileRange> {
        let last = LogIndex(next.0.saturating_sub(1));
        let term = self
            .journal
            .term_at(last)
            .ok_or_else(|| io::Error::other(format!("the index ends with entry {last}, which is not in the log")))?;
        Ok(FileRange { cluster: self.cluster, first, next, term, level })
    }
}
