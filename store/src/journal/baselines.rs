//! The [baselines](crate::state::baseline) of an open log.

use std::{io, ops::Range};

use evener_core::{common::LogIndex, erasure::compaction::BASELINE_END};

use super::Journal;
use crate::{
    error::Damage,
    format::{chunk::chunk_first, footer::has_context},
    log::Chunk,
    state::baseline::{self, Baseline},
};

impl Journal {
    /// Reads the latest baseline of one of these entries. It counts only if all chunks up to its end are sealed.
    pub fn baseline(&self, of: Range<LogIndex>) -> io::Result<Option<Baseline>> {
        let _held = self.hold_chunks();
        let mut chunks: Vec<_> = self.inner.writer.lock().log.chunks.iter().map_while(Chunk::sealed).collect();
        chunks.retain(|chunk| chunk.first > of.start);
        let found = Baseline::latest(&*self.inner.disk, &chunks, of);
        match found.as_ref().err().and_then(|error| chunk_first(Damage::of(error)?.file.rsplit('/').next()?)) {
            Some(damaged) => self.inner.noting_damage(damaged, found),
            None => found,
        }
    }

    /// Returns the latest baseline if its entry is not applied, and counts all entries up to that one as applied.
    pub fn skip_to_baseline(&self) -> io::Result<Option<Baseline>> {
        let baseline = self.baseline(self.applied_next().unwrap_or_default()..LogIndex(u64::MAX))?;
        if let Some(baseline) = &baseline {
            // The node applies the rest of the baseline even without a leader, and can then pass it on.
            self.save_committed(self.end_of_baseline(baseline.at)?);
            let mut writer = self.inner.writer.lock();
            assert!(writer.apply_results.is_empty(), "the footers have all apply results up to a baseline");
            writer.applied_next = Some(baseline.at.next());
        }
        Ok(baseline)
    }

    /// Returns the last entry of the complete baseline of an entry.
    fn end_of_baseline(&self, at: LogIndex) -> io::Result<LogIndex> {
        let mut last = at;
        while let Some(chunk) = self.sealed_chunk_of(last.next()) {
            last = LogIndex(chunk.next.0 - 1);
            if has_context(&chunk.read_summary(&*self.inner.disk)?.1, BASELINE_END) {
                break;
            }
        }
        Ok(last)
    }

    /// Marks the directory of a node that needs the content of a compacted entry, and returns why that node stops.
    #[must_use]
    pub fn lacks_baseline(&self) -> io::Error {
        baseline::set_needed(&*self.inner.disk, true).err().unwrap_or_else(|| io::Error::other(baseline::BEHIND))
    }
}
