//! Tells sequential readers of the archive from those that pick single events. What is cached cannot tell them apart:
//! each scattered read would land in the blocks that were fetched ahead of the one before it.

use std::{collections::VecDeque, ops::Range};

use crate::format::{frame::FRAME_BYTES_MAX, packed::BLOCK_BYTES};

/// The most bytes that are downloaded ahead of a reader. Up to this, it gets twice as many as it has read.
pub(super) const AHEAD_BYTES_MAX: u64 = 6 << 20;

/// The consecutive bytes after which a reader counts as sequential.
const SEQUENTIAL_BYTES: u64 = 4 * BLOCK_BYTES;

/// The bytes that a sequential reader may skip, such as entries without events.
const GAP_BYTES_MAX: u64 = BLOCK_BYTES / 4;

/// The runs that are remembered.
const RUNS_MAX: usize = 256;

/// The ranges that were read consecutively, each with the hash of its chunk's head; the latest one first.
#[derive(Default)]
pub(super) struct ReadAhead(VecDeque<(u128, Range<u64>)>);

impl ReadAhead {
    /// Records a read. Returns the offset up to which to download now, if a sequential reader has reached a new block.
    pub(super) fn after(&mut self, chunk: u128, read: &Range<u64>) -> Option<u64> {
        let is_continued = |(of, run): &(u128, Range<u64>)| {
            // A reader may read its last frame again.
            let earliest = run.start.max(run.end.saturating_sub(FRAME_BYTES_MAX as u64));
            *of == chunk && (earliest..=run.end + GAP_BYTES_MAX).contains(&read.start)
        };
        let known = self.0.iter().position(is_continued).and_then(|nth| self.0.remove(nth));
        let run = known.map_or(read.start..read.start, |(_, run)| run);
        self.0.push_front((chunk, run.start..run.end.max(read.end)));
        self.0.truncate(RUNS_MAX);
        let is_due = read.start - run.start >= SEQUENTIAL_BYTES && read.end / BLOCK_BYTES > run.end / BLOCK_BYTES;
        is_due.then(|| read.end + AHEAD_BYTES_MAX.min(2 * (read.end - run.start)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p10_only_a_sequential_reader_gets_a_bounded_read_ahead() {
        let (mut runs, mut ahead) = (ReadAhead::default(), None);
        for start in (0..1_000).map(|nth| nth * BLOCK_BYTES) {
            assert_eq!(runs.after(1, &(start..start + 200)), None);
            ahead = runs.after(2, &(start..start + BLOCK_BYTES));
            assert_eq!(ahead.is_some(), start >= SEQUENTIAL_BYTES);
        }
        assert_eq!((ahead, runs.0.len()), (Some(1_000 * BLOCK_BYTES + AHEAD_BYTES_MAX), RUNS_MAX));
    }
}
