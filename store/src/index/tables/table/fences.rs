//! The first record of each block of a table, by which a search finds its block. A large file keeps only some in
//! memory, and a search reads those between two from the file. Otherwise they would grow by 0.1 MB per million events.

use std::{io, ops::Range};

use crate::index::tables::pages::{PAGE_BYTES, PageFile, number};

/// The bytes of a fence.
const FENCE_BYTES: usize = 16;
/// The pages of the largest file that has all its fences in memory: about 20 million events.
const DENSE_PAGES_MAX: u64 = (512 << 20) / PAGE_BYTES as u64;
/// A larger one keeps one in this many.
const SPARSE_STRIDE: usize = 128;
/// The fences that are kept from each read when a table is opened.
const KEPT_PER_READ: usize = 512;
/// The fences beside the likely one in which a search looks first.
const NEAR: usize = 16;

/// The first record of a block.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fence {
    pub nth: u64,
    pub key: u64,
}

/// The fences of a table.
pub(super) struct Fences {
    offset: u64,
    count: usize,
    stride: usize,
    /// Those whose number is a multiple of the stride.
    pub kept: Vec<Fence>,
}

impl Fences {
    /// Returns one in how many fences of a file of this many pages are in memory.
    pub(super) const fn stride_for(pages: u64) -> usize {
        if pages > DENSE_PAGES_MAX { SPARSE_STRIDE } else { 1 }
    }

    pub(super) fn open(file: &PageFile, offset: u64, count: usize, stride: usize) -> io::Result<Self> {
        let mut fences = Self { offset, count, stride, kept: Vec::with_capacity(count.div_ceil(stride)) };
        let step = stride * KEPT_PER_READ;
        for first in (0..count).step_by(step) {
            let piece = fences.read(file, first, step)?;
            fences.kept.extend(piece.into_iter().step_by(stride));
        }
        Ok(fences)
    }

    /// Reads up to `count` fences.
    fn read(&self, file: &PageFile, first: usize, count: usize) -> io::Result<Vec<Fence>> {
        let bytes =
            file.look_up(self.offset + (first * FENCE_BYTES) as u64, count.min(self.count - first) * FENCE_BYTES)?;
        let fence = |fence: &[u8; FENCE_BYTES]| Fence { nth: number(&fence[..8]), key: number(&fence[8..]) };
        Ok(bytes.as_chunks().0.iter().map(fence).collect())
    }

    /// Returns them for a few lookups.
    pub(super) const fn search<'f>(&'f self, file: &'f PageFile) -> Search<'f> {
        Search { all: self, file, first: 0, run: Vec::new() }
    }
}

/// The fences of a table, with those that were read last.
pub(super) struct Search<'f> {
    all: &'f Fences,
    file: &'f PageFile,
    /// The number of the first fence in `run`.
    first: usize,
    run: Vec<Fence>,
}

impl Search<'_> {
    pub(super) const fn len(&self) -> usize {
        self.all.count
    }

    #[inline]
    pub(super) fn get(&mut self, nth: usize) -> io::Result<Option<Fence>> {
        match self.all.stride {
            1 => Ok(self.all.kept.get(nth).copied()),
            _ if nth >= self.all.count => Ok(None),
            stride if nth.is_multiple_of(stride) => Ok(Some(self.all.kept[nth / stride])),
            _ => Ok(Some(self.from(nth)?[0])),
        }
    }

    /// Returns the number of blocks that begin before this record.
    pub(super) fn before_record(&mut self, record: u64) -> io::Result<usize> {
        self.end_of(0..self.all.count, |fences| fences.partition_point(|fence| fence.nth < record))
    }

    /// Returns the first of these blocks that does not begin before this key, or their end. Their keys are sorted.
    pub(super) fn before_key(&mut self, blocks: Range<usize>, key: u64) -> io::Result<usize> {
        self.end_of(blocks, |fences| before_key(fences, key))
    }

    /// Returns the end of the leading blocks of a range, which `count` counts in any ascending selection of them.
    #[inline]
    fn end_of(&mut self, blocks: Range<usize>, count: impl Fn(&[Fence]) -> usize) -> io::Result<usize> {
        let Fences { stride, ref kept, .. } = *self.all;
        if stride == 1 {
            return Ok(blocks.start + count(&kept[blocks]));
        }
        let within = blocks.start.div_ceil(stride)..blocks.end.div_ceil(stride);
        let next = (within.start + count(&kept[within])) * stride;
        let (from, to) = (next.saturating_sub(stride).max(blocks.start), next.min(blocks.end));
        Ok(if from < to { from + count(&self.from(from)?[..to - from]) } else { to })
    }

    /// Returns the fences from one that exists up to the next one that is kept.
    fn from(&mut self, nth: usize) -> io::Result<&[Fence]> {
        if !(self.first..self.first + self.run.len()).contains(&nth) {
            let first = nth - nth % self.all.stride;
            (self.run, self.first) = (self.all.read(self.file, first, self.all.stride)?, first);
        }
        Ok(&self.run[nth - self.first..])
    }
}

/// Returns the number of fences before a key. Keys are hashes in most tables, so it looks first where the key would be
/// if they were evenly distributed: each step of a binary search in a large table waits for the memory.
pub(super) fn before_key(fences: &[Fence], key: u64) -> usize {
    let [first, .., last] = fences else { return fences.partition_point(|fence| fence.key < key) };
    let share = key.saturating_sub(first.key) as f64 / last.key.saturating_sub(first.key).max(1) as f64;
    let likely = ((share * fences.len() as f64) as usize).min(fences.len() - 1);
    let (from, to) = (likely.saturating_sub(NEAR), fences.len().min(likely + NEAR));
    let is_near = (from == 0 || fences[from].key < key) && (to == fences.len() || fences[to - 1].key >= key);
    let (from, to) = if is_near { (from, to) } else { (0, fences.len()) };
    from + fences[from..to].partition_point(|fence| fence.key < key)
}
