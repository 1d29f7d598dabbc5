//! Chooses the index files that are written again without their dropped events.

use std::{io, ops::Range, sync::Arc};

use evener_core::erasure::compaction::{Floors, first_position};
use parking_lot::Mutex;

use super::FILE_EVENTS_MAX;
use crate::index::{
    CompletePart, Index,
    file::{FileContext, FilePart},
    part::Part,
};

/// A file is trimmed once one of this many of its events is dropped, so that the cost follows the dropped events.
const DROPPED_SHARE: u64 = 4;
/// A file with fewer events is always merged with a trimmed one after it.
const FEW_EVENTS: u64 = 4_096;

impl Index {
    /// Returns whether [`trim`](Self::trim) has work to do.
    #[must_use]
    pub fn needs_trim(&self) -> bool {
        let floors = self.removable();
        self.written().iter().any(|file| is_due(file, &floors))
    }

    /// Returns the number of its files.
    #[must_use]
    pub fn file_count(&self) -> usize {
        self.written().len()
    }

    /// Removes dropped events from the files, unless another thread is merging or the disk lacks space. The only file
    /// stays as it is: readers find a file by the name of its entries, so its replacement has to cover more of them.
    pub fn trim(&self) -> io::Result<()> {
        let Some(files) = &self.0.files else { return Ok(()) };
        self.repairing(|| {
            let Some(_alone) = self.0.merging.iter().map(Mutex::try_lock).collect::<Option<Vec<_>>>() else {
                return Ok(());
            };
            loop {
                let (floors, written) = (self.removable(), self.written());
                let Some(due) = choose(&written, &floors) else { return Ok(()) };
                let merged: Vec<_> = written[due].iter().collect();
                let events: u64 = merged.iter().map(|file| kept(file, &floors)).sum();
                let bytes = merged.iter().map(|file| file.bytes().div_ceil(file.events().max(1)) * kept(file, &floors));
                if events > FILE_EVENTS_MAX || !files.has_space_for(bytes.sum()) {
                    return Ok(());
                }
                let level = (events / files.sizes.part_events as u64).max(1).ilog(files.sizes.merged_files as u64);
                let file = Arc::new(files.merge(&merged, merged[0].contents.first, level as u8, &floors)?);
                self.fit_filters(Some(&file))?;
                self.replace(file);
                merged.iter().for_each(|file| file.remove_later());
            }
        })
    }

    /// Returns the floors below which files need no events. Unwritten parts still take their revisions from these.
    pub(super) fn removable(&self) -> Floors {
        let compacted = self.0.parts.read().compaction.compacted.clone();
        if self.written_next() > compacted.baseline.at { compacted.floors } else { Floors::new() }
    }

    pub(in crate::index) fn written(&self) -> Vec<Arc<FilePart>> {
        self.0.parts.read().complete.iter().map_while(CompletePart::file).cloned().collect()
    }
}

fn kept(file: &FilePart, floors: &Floors) -> u64 {
    let first = |part: &FileContext| part.first().max(first_position(floors, part.contents.context));
    file.contexts.iter().map(|part| part.head().0.saturating_sub(first(part).0)).sum()
}

fn is_due(file: &FilePart, floors: &Floors) -> bool {
    (file.events() - kept(file, floors)) * DROPPED_SHARE >= file.events().max(1)
}

/// Returns at least two adjacent files to merge. What earlier trims have left is included unless it is much larger, so
/// that the number of files stays logarithmic.
fn choose(files: &[Arc<FilePart>], floors: &Floors) -> Option<Range<usize>> {
    let size = |nth: usize| kept(&files[nth], floors);
    let mut start = files.iter().position(|file| is_due(file, floors))?;
    let end = start + files[start..].iter().take_while(|file| is_due(file, floors) || file.events() == 0).count();
    let mut events: u64 = (start..end).map(size).sum();
    while start > 0 && size(start - 1) <= 2 * events + FEW_EVENTS {
        start -= 1;
        events += size(start);
    }
    if end - start > 1 {
        return Some(start..end);
    }
    let neighbours = start.checked_sub(1).into_iter().chain((end < files.len()).then_some(end));
    neighbours.min_by_key(|nth| size(*nth)).map(|nth| start.min(nth)..end.max(nth + 1))
}
