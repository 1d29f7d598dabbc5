//! The offsets of the frames in sealed chunks. They are read from the footers on demand, so that memory does not grow
//! with the log.
//!
//! A footer has a row of variable length for each frame, megabytes in all, and one checksum. The first lookup in a
//! chunk reads all of it and makes its *directory*: where each *page* of [`PAGE_FRAMES`] rows is, and the checksum of
//! that page. Later lookups read and decode one page. A directory is a hundredth of the size of the offsets, so a
//! lookup costs a few kilobytes even if reads are scattered over a long log.
//!
//! Both are cached by the hash of the chunk, so that no repair makes a cached value stale. No lock is held during a
//! read.

use std::{io, ops::Range, sync::Arc};

use evener_core::common::LogIndex;
use parking_lot::Mutex;

use crate::{
    cache::{
        Cache,
        load_cache::{self, Key},
    },
    disk::Disk,
    format::{
        chunk::{CHUNK_HEADER_BYTES, chunk_file, read_written},
        footer::{INCONSISTENT, take_frame_bytes},
        sealed::SealedChunk,
    },
    log::FrameOffsets,
};

/// The frames of a page: their rows have about 4 KiB.
const PAGE_FRAMES: u64 = 512;
/// The memory for directories. Half of it holds those of 130 million frames.
const DIRECTORIES_BYTES_MAX: usize = 8 << 20;
/// The memory for decoded pages. Half of it holds the offsets of half a million frames.
const PAGES_BYTES_MAX: usize = 4 << 20;

/// The offsets of frames in sealed chunks.
pub(crate) struct SealedOffsets {
    directories: Mutex<Cache<u128, PagePlace>>,
    /// The start of the first frame of each page, then the end of each of its frames.
    pages: Mutex<Cache<(u128, u64), u32>>,
}

/// An entry of a directory.
struct PagePlace {
    /// The bytes of the rows within the footer.
    rows: Range<u32>,
    checksum: u32,
    /// The offset of the first frame in the chunk.
    start: u32,
}

/// The offsets of consecutive frames.
pub(crate) struct Page {
    first: LogIndex,
    bounds: Arc<[u32]>,
}

impl Page {
    pub(crate) fn offsets(&self) -> FrameOffsets<'_> {
        FrameOffsets { first: self.first, start: u64::from(self.bounds[0]), ends: &self.bounds[1..] }
    }
}

impl Default for SealedOffsets {
    fn default() -> Self {
        Self::with_bounds(DIRECTORIES_BYTES_MAX, PAGES_BYTES_MAX)
    }
}

impl SealedOffsets {
    fn with_bounds(directories_bytes_max: usize, pages_bytes_max: usize) -> Self {
        Self { directories: Cache::new(directories_bytes_max).into(), pages: Cache::new(pages_bytes_max).into() }
    }

    /// Returns the page with a frame of this chunk.
    pub(crate) fn page(&self, disk: &dyn Disk, chunk: &SealedChunk, index: LogIndex) -> io::Result<Page> {
        let number = page_number(chunk, index);
        let cached = self.pages.lock().get((chunk.hash, number));
        let bounds = cached.map_or_else(|| self.load_page(disk, chunk, number), Ok)?;
        let page = Page { first: LogIndex(chunk.first.0 + number * PAGE_FRAMES), bounds };
        assert!(index < page.offsets().next(), "a page has all of its frames");
        Ok(page)
    }

    /// Returns whether [`SealedOffsets::page`] reads nothing.
    pub(crate) fn is_loaded(&self, chunk: &SealedChunk, index: LogIndex) -> bool {
        self.pages.lock().get((chunk.hash, page_number(chunk, index))).is_some()
    }

    /// Starts to load what [`SealedOffsets::page`] reads.
    pub(crate) fn prefetch(&self, disk: &dyn Disk, chunk: &SealedChunk, index: LogIndex) {
        if self.is_loaded(chunk, index) {
            return;
        }
        let directory = self.directories.lock().get(chunk.hash);
        let rows = directory.map(|directory| directory[page_number(chunk, index) as usize].rows.clone());
        let (start, len) = rows.map_or((0, chunk.bytes - chunk.end), |rows| (rows.start.into(), rows.len() as u64));
        disk.prefetch(&chunk_file(chunk.first), chunk.end + start, len);
    }

    fn load_page(&self, disk: &dyn Disk, chunk: &SealedChunk, number: u64) -> io::Result<Arc<[u32]>> {
        let cached = self.directories.lock().get(chunk.hash);
        let directory = cached.map_or_else(|| self.load_directory(disk, chunk), Ok)?;
        let place = &directory[number as usize];
        let rows = load_cache::get_or_read(Key::Offsets(chunk.first, place.checksum, number as u32), || {
            let rows = read_written(disk, chunk.first, chunk.end + u64::from(place.rows.start), place.rows.len())?;
            if crc32c::crc32c(&rows) != place.checksum {
                return Err(chunk.damaged_footer("the checksum of its footer does not match"));
            }
            Ok(rows)
        })?;
        let (mut rest, mut end, mut bounds) = (&rows[..], place.start, vec![place.start]);
        while !rest.is_empty() {
            end = next_end(end, &mut rest).ok_or_else(|| chunk.damaged_footer(INCONSISTENT))?;
            bounds.push(end);
        }
        let bounds: Arc<[u32]> = bounds.into();
        self.pages.lock().insert((chunk.hash, number), bounds.clone());
        Ok(bounds)
    }

    fn load_directory(&self, disk: &dyn Disk, chunk: &SealedChunk) -> io::Result<Arc<[PagePlace]>> {
        let (summary, footer) = chunk.read_summary(disk)?;
        let directory = directory(chunk, &footer, summary.rows).ok_or_else(|| chunk.damaged_footer(INCONSISTENT))?;
        self.directories.lock().insert(chunk.hash, directory.clone());
        Ok(directory)
    }
}

fn page_number(chunk: &SealedChunk, index: LogIndex) -> u64 {
    assert!((chunk.first..chunk.next).contains(&index), "frame {index} is in chunk {}", chunk.first);
    (index.0 - chunk.first.0) / PAGE_FRAMES
}

/// Makes the directory of a footer whose frames have these `rows`; `None` if they do not add up to the chunk.
fn directory(chunk: &SealedChunk, footer: &[u8], rows: Range<usize>) -> Option<Arc<[PagePlace]>> {
    let (mut rest, mut end, mut places) = (&footer[rows.clone()], CHUNK_HEADER_BYTES as u32, Vec::new());
    for first in (chunk.first.0..chunk.next.0).step_by(PAGE_FRAMES as usize) {
        let (from, start) = (rows.end - rest.len(), end);
        for _ in 0..PAGE_FRAMES.min(chunk.next.0 - first) {
            end = next_end(end, &mut rest)?;
        }
        let to = rows.end - rest.len();
        places.push(PagePlace { rows: from as u32..to as u32, checksum: crc32c::crc32c(&footer[from..to]), start });
    }
    (rest.is_empty() && u64::from(end) == chunk.end).then(|| places.into())
}

fn next_end(start: u32, rows: &mut &[u8]) -> Option<u32> {
    start.checked_add(take_frame_bytes(rows)?)
}

#[cfg(test)]
mod tests;
