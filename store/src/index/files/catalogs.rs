//! Writes the [catalog](crate::index::file::catalog) of an index file: from a part in memory, from other catalogs, or
//! from the log.

use std::{collections::BTreeMap, io, mem, sync::Arc, sync::atomic::Ordering::Relaxed};

use evener_core::{
    common::{ContextId, Position},
    erasure::compaction::{Floors, first_position},
    events::EventContent,
};

use super::{Files, READ_BYTES};
use crate::{
    disk::Op,
    encoding::payload::Payload,
    format::apply_result::ApplyResult,
    index::{
        Index, PART_NAMES,
        file::{
            FilePart, FileRange,
            catalog::{self, Cursor, Entries, Entry, key, merged},
            catalog_name,
        },
        memory::MemoryPart,
        name::{NameKind, is_alias},
        tables::pages::UNFINISHED,
    },
};

/// The names that are written between two checks of the free space.
const CHECKED_NAMES: usize = 4_096;

impl Files {
    /// Opens the catalog of an index file at a key.
    pub(in crate::index) fn catalog(&self, range: &FileRange, from: &[u8]) -> io::Result<Cursor> {
        Cursor::open(&self.disk, (catalog_name(range.first, range.next), range), from)
    }

    fn write_catalog(&self, range: &FileRange, entries: impl Iterator<Item = io::Result<Entry>>) -> io::Result<()> {
        self.write_entries((catalog_name(range.first, range.next), range), entries)
    }

    /// Writes a catalog or a piece of one, as long as that leaves the log its space.
    fn write_entries(
        &self,
        file: (String, &FileRange),
        entries: impl Iterator<Item = io::Result<Entry>>,
    ) -> io::Result<()> {
        let checked = |(nth, entry): (usize, _)| {
            if nth.is_multiple_of(CHECKED_NAMES) { self.check_space().and(entry) } else { entry }
        };
        catalog::write(&*self.disk, &self.stopped, file, entries.enumerate().map(checked))
    }

    fn check_space(&self) -> io::Result<()> {
        let space = self.disk.space()?;
        let full =
            || io::Error::new(io::ErrorKind::StorageFull, "the lists of names need more space on this node's disk");
        // Half of the share is the default reserve, so names can be listed as long as events can be appended.
        if space.free >= self.space_for_log(space, 2) { Ok(()) } else { Err(full()) }
    }

    /// Writes the catalog of a part, if it can.
    pub(super) fn catalog_part(&self, range: &FileRange, part: &MemoryPart) {
        let entries = part.contexts.iter().flat_map(|(context, part)| {
            let names = (0..part.names.len()).map(|number| part.name(number));
            let mut names: Vec<_> =
                names.filter(|(kind, ..)| matches!(kind, NameKind::Stream | NameKind::Type)).collect();
            names.sort_unstable_by_key(|(kind, name, _)| (*kind as u8, *name));
            names.into_iter().map(|(kind, name, last)| Ok((key(*context, kind, name), last)))
        });
        postpone(self.write_catalog(range, entries.filter(is_listed)));
    }

    /// Merges the catalogs of files without the names that have only dropped events, if it can.
    pub(super) fn merge_catalogs(&self, range: &FileRange, parts: &[&Arc<FilePart>], floors: &Floors) {
        let open = |part: &&Arc<FilePart>| Ok(Box::new(self.catalog(&part.contents, &[])?) as Entries<'_>);
        let is_dropped = |(key, last): &Entry| *last < first_position(floors, catalog::parts(key).0);
        let lists = parts.iter().map(open).collect::<io::Result<_>>();
        let kept = lists.map(|lists| merged(lists).filter(|entry| !entry.as_ref().is_ok_and(is_dropped)));
        postpone(kept.and_then(|kept| self.write_catalog(range, kept)));
    }

    /// Builds a catalog from the log. `pieces` collects the files that it writes to bound its memory.
    fn build_catalog(&self, range: &FileRange, floors: &Floors, pieces: &mut Vec<String>) -> io::Result<()> {
        let (mut names, mut from) = (BTreeMap::new(), range.first);
        while from < range.next {
            let frames = self.journal.read_applied(from, range.next, READ_BYTES)?;
            let missing = || io::Error::other(format!("the log lacks entry {from} or its result"));
            from = frames.last().ok_or_else(missing)?.0.index.next();
            if self.stopped.load(Relaxed) {
                return Err(io::ErrorKind::Interrupted.into());
            }
            for (frame, apply_result) in frames.iter().filter(|(frame, it)| it.events > 0 && !frame.is_compacted()) {
                if apply_result.first >= first_position(floors, apply_result.context) {
                    add_names(&mut names, &frame.payload, apply_result)?;
                }
            }
            if names.len() >= PART_NAMES {
                // A start removes files with this ending.
                let piece = format!("{}.{}{UNFINISHED}", catalog_name(range.first, range.next), pieces.len());
                pieces.push(piece.clone());
                self.write_entries((piece, range), mem::take(&mut names).into_iter().map(Ok))?;
            }
        }
        let open = |piece: &String| Ok(Box::new(Cursor::open(&self.disk, (piece.clone(), range), &[])?) as Entries<'_>);
        let mut lists = pieces.iter().map(open).collect::<io::Result<Vec<_>>>()?;
        lists.push(Box::new(names.into_iter().map(Ok)));
        self.write_catalog(range, merged(lists).filter(is_listed))
    }
}

fn is_listed(entry: &io::Result<Entry>) -> bool {
    !entry.as_ref().is_ok_and(|(key, _)| catalog::parts(key).0 == ContextId::TIMERS || is_alias(catalog::parts(key).1))
}

/// The index works without a catalog, so a failure must not keep it from being written.
fn postpone(written: io::Result<()>) {
    if let Err(error) = written {
        tracing::debug!(%error, "a catalog of names is not written until it is needed");
    }
}

fn add_names(names: &mut BTreeMap<Vec<u8>, Position>, payload: &[u8], apply_result: &ApplyResult) -> io::Result<()> {
    let (payload, mut position) = (Payload::parse(payload).map_err(io::Error::other)?, apply_result.first);
    for command in &apply_result.accepted {
        let Some(events) = payload.events(*command as usize).map_err(io::Error::other)? else { continue };
        for nth in 0..events.len() {
            let event = events.read(nth).map_err(io::Error::other)?;
            let stream = event.stream().map(|stream| (NameKind::Stream, stream));
            for (kind, name) in stream.into_iter().chain([(NameKind::Type, event.kind())]) {
                names.insert(key(apply_result.context, kind, name.as_bytes()), position);
            }
            position = position.next();
        }
    }
    Ok(())
}

impl Index {
    /// Builds the missing catalogs from the log, unless another thread does. Takes up to minutes for a long log.
    ///
    /// # Errors
    ///
    /// The disk fails, or the log cannot be read.
    pub fn build_catalogs(&self) -> io::Result<()> {
        let (Some(files), Some(_one_at_a_time)) = (&self.0.files, self.0.cataloguing.try_lock()) else { return Ok(()) };
        for file in self.written() {
            let FileRange { first, next, .. } = file.contents;
            if files.disk.len(&catalog_name(first, next))?.is_none() {
                files.check_space()?;
                tracing::info!(%first, %next, "reading the log for the names of streams and types");
                let (floors, mut pieces) = (self.0.parts.read().compaction.floors.clone(), Vec::new());
                let built = files.build_catalog(&file.contents, &floors, &mut pieces);
                built.and(files.disk.perform(pieces.into_iter().map(|file| Op::Remove { file }).collect()))?;
            }
        }
        Ok(())
    }
}
