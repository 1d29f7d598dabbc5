//! Finds damaged index files, and builds them again from the log.

use std::{
    io,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use evener_core::{common::LogIndex, erasure::compaction::Floors};
use parking_lot::Mutex;

use super::READ_BYTES;
use crate::{
    disk::Disk,
    error::Damage,
    index::{
        CompletePart, Index, OnDamage, Parts, Shared,
        file::{FilePart, FileRange, entries_in, entries_of},
        memory::MemoryPart,
        tables::pages::{self, DIRECTORY},
    },
};

impl Index {
    /// Returns the same index, whose queries fail instead of repairing a file or reading one without its filters.
    pub(crate) fn without_repairs(&self) -> Self {
        Self(self.0.clone(), OnDamage::Fail)
    }

    /// Runs a query. If it finds damage in an index file, that file is built again from the log, and the query
    /// repeated.
    pub(in crate::index) fn repairing<R>(&self, query: impl Fn() -> io::Result<R>) -> io::Result<R> {
        let mut last = None;
        loop {
            let error = match query() {
                Err(error) if self.1 == OnDamage::Repair => error,
                found => return found,
            };
            let Some(file) = Damage::of(&error).map(|damage| damage.file.clone()) else { return Err(error) };
            let Some(range) = entries_in(&file).filter(|_| last.as_ref() != Some(&file)) else { return Err(error) };
            tracing::warn!(%error, "an index file is damaged; building it again from the log");
            self.rebuild(range)?;
            last = Some(file);
        }
    }

    /// Checks the next pages of the files, from `offset` on as if all were one file, and builds a damaged file again.
    /// Returns the number of bytes that were checked, 0 after the last file, and the name of the damaged file.
    ///
    /// # Errors
    ///
    /// The disk fails, or the log cannot be read.
    pub fn scrub(&self, mut offset: u64) -> io::Result<(u64, Option<String>)> {
        use io::ErrorKind::{InvalidData, NotFound, UnexpectedEof};
        use pages::{CONTENT_BYTES, PAGE_BYTES, PageFile};

        let complete = self.0.parts.read().complete.clone();
        for part in complete.iter() {
            let (Some(files), CompletePart::File(part)) = (&self.0.files, part) else { break };
            if offset >= part.bytes() {
                offset -= part.bytes();
                continue;
            }
            let FileRange { first, next, .. } = part.contents;
            let (file, page) = (crate::index::file::file_name(first, next), PAGE_BYTES as u64);
            let bytes = (part.bytes() - offset).min(READ_BYTES as u64);
            let content = |bytes: u64| bytes / page * CONTENT_BYTES as u64;
            let opened = PageFile::open(files.disk.clone(), file.clone());
            return match opened.and_then(|pages| pages.read(content(offset), content(bytes) as usize)) {
                Err(error) if matches!(error.kind(), InvalidData | NotFound | UnexpectedEof) => {
                    tracing::warn!(file, "an index file is damaged; building it again from the log");
                    self.rebuild((first, next)).map(|()| (bytes, Some(file)))
                }
                read => read.map(|_| (bytes, None)),
            };
        }
        Ok((0, None))
    }

    /// Builds the file of these entries again.
    fn rebuild(&self, range: (LogIndex, LogIndex)) -> io::Result<()> {
        let Some(files) = &self.0.files else { return Ok(()) };
        let file_of = |complete: &[CompletePart]| {
            complete.iter().enumerate().find_map(|(nth, part)| {
                let part = part.file()?;
                ((part.contents.first, part.contents.next) == range).then(|| (nth, part.clone()))
            })
        };
        let Some((_, part)) = file_of(&self.0.parts.read().complete) else { return Ok(()) };
        let _not_merged = self.0.merging.get(usize::from(part.contents.level)).map(Mutex::lock);
        let complete = self.0.parts.read().complete.clone();
        let found = file_of(&complete);
        // Another query may have found the same damage, or the file was merged meanwhile.
        let len = files.disk.len(&crate::index::file::file_name(range.0, range.1))?;
        let found = found.filter(|(_, part)| len != Some(part.bytes()) || part.verify().is_err());
        let Some((nth, damaged)) = found else { return Ok(()) };
        let (first, next) = range;
        let heads = damaged.contexts.iter().map(|context| (context.contents.context, context.contents.first));
        let recent = MemoryPart::starting_at(first);
        let compaction = self.0.parts.read().compaction.clone();
        let rebuilds = Some(damaged.clone());
        let parts =
            Parts { compaction, heads: heads.collect(), complete: complete[..nth].into(), recent, ..Parts::default() };
        let again = Self(
            Arc::new(Shared { parts: parts.into(), files: Some(files.clone()), rebuilds, ..Shared::default() }),
            OnDamage::Repair,
        );
        let revisions = again.index_entries(first, next)?;
        // The new file lacks the dropped events, from which the parts in memory would count their revisions.
        for part in self.0.parts.read().complete.iter().filter(|_| !revisions.is_empty()) {
            if let CompletePart::Memory(part) = part {
                *part.revisions.lock() = revisions.clone();
            }
        }
        again.end_part(next);
        again.write_complete_parts()?;
        let pieces = again.0.parts.read().complete[nth..].to_vec();
        let pieces: Vec<&Arc<FilePart>> = pieces.iter().filter_map(CompletePart::file).collect();
        let file = match pieces[..] {
            [piece] if piece.contents.next == next => FilePart::open(files.disk.clone(), first, next)?,
            _ => {
                damaged.retire();
                let file = files.merge(&pieces, first, damaged.contents.level, &Floors::new())?;
                pieces.iter().for_each(|piece| piece.remove_later());
                file
            }
        };
        match damaged.is_beyond_budget.load(Relaxed) {
            true => file.is_beyond_budget.store(true, Relaxed),
            false => file.load_filters()?,
        }
        self.replace(Arc::new(file));
        Ok(())
    }
}

/// Reads every byte of the index files on a disk; returns their number, their bytes, and all damage.
///
/// # Errors
///
/// The files cannot be listed.
pub fn verify_files(disk: &dyn Disk) -> io::Result<(u64, u64, Vec<Damage>)> {
    let (mut files, mut bytes, mut damaged) = (0, 0, Vec::new());
    for name in disk.list(DIRECTORY)?.into_iter().filter(|name| entries_of(name).is_some()) {
        let file = format!("{DIRECTORY}/{name}");
        files += 1;
        match pages::verify(disk, &file) {
            Ok(len) => bytes += len,
            Err(error) => damaged.push(Damage::of_read(file, error)),
        }
    }
    Ok((files, bytes, damaged))
}
