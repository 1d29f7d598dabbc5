//! The whole blocks that an append writes. The real disk and the simulated disks share this rule.
//!
//! ```text
//!  block              block              block
//! |kept bytes|new bytes                |zeros|zeros ahead ...|
//! ```
//! The first block has the end of earlier appends, which may be synced and acknowledged, and is written again.
//!
//! Zeros are written ahead because a sync of blocks that were only allocated has to write metadata too, and takes twice
//! as long as one of blocks that were written before.

use std::io;

use bytes::Bytes;

/// The alignment of offsets, lengths and memory.
pub(crate) const BLOCK_BYTES: usize = 4 << 10;
/// Zeros are written ahead only while appends are shorter on average: they double the bytes that the disk writes, and
/// longer appends share the cost of metadata among more events.
pub(super) const SHORT_APPEND_BYTES: usize = 12 << 10;
/// The zeros that are written at a time.
const ZEROS_BYTES: u64 = 256 << 10;

/// Turns consecutive appends to one file into writes of whole blocks.
#[derive(Clone, Debug)]
pub(super) struct BlockAppender {
    /// The end of the last whole block of the file.
    len: u64,
    /// The end of the last append.
    end: u64,
    /// The bytes before `end` in the same block.
    last_block: Vec<u8>,
    /// The end of the blocks that were written.
    written: u64,
    /// The moving average of the bytes of an append.
    average: usize,
}

impl BlockAppender {
    /// Prepares appends from `end` on to a file of `len` bytes. `read` returns bytes of it by offset and length.
    pub(super) fn new(len: u64, end: u64, read: impl FnOnce(u64, usize) -> io::Result<Vec<u8>>) -> io::Result<Self> {
        let kept = end % BLOCK_BYTES as u64;
        let last_block = read(end - kept, kept as usize)?;
        Ok(Self { len: len - len % BLOCK_BYTES as u64, end, last_block, written: end, average: SHORT_APPEND_BYTES })
    }

    /// Returns the end of the last append.
    pub(super) fn end(&self) -> u64 {
        self.end
    }

    /// Returns the offset and the bytes of the blocks to write, aligned within `buffer`. Returns `None`, and changes
    /// nothing, if the file would grow. If the write fails, this appender must be dropped.
    pub(super) fn append<'a>(&mut self, parts: &[Bytes], buffer: &'a mut Vec<u8>) -> Option<(u64, &'a [u8])> {
        let bytes: usize = parts.iter().map(Bytes::len).sum();
        let (from, end) = (self.end - self.last_block.len() as u64, self.end + bytes as u64);
        let mut to = end.next_multiple_of(BLOCK_BYTES as u64);
        if to > self.len {
            return None;
        }
        self.average = (self.average * 15 + bytes) / 16;
        if to > self.written && self.average < SHORT_APPEND_BYTES {
            to = self.len.min(to + ZEROS_BYTES);
        }
        assert!(from.is_multiple_of(BLOCK_BYTES as u64) && to.is_multiple_of(BLOCK_BYTES as u64), "whole blocks");
        assert!(from <= self.end && end <= to, "the blocks have all appended bytes");
        let len = (to - from) as usize;
        buffer.clear();
        buffer.reserve(len + BLOCK_BYTES);
        let start = buffer.as_ptr().addr().wrapping_neg() % BLOCK_BYTES;
        buffer.resize(start, 0);
        buffer.extend_from_slice(&self.last_block);
        parts.iter().for_each(|part| buffer.extend_from_slice(part));
        self.last_block.clear();
        self.last_block.extend_from_slice(&buffer[buffer.len() - (end % BLOCK_BYTES as u64) as usize..]);
        buffer.resize(start + len, 0);
        (self.end, self.written) = (end, self.written.max(to));
        Some((from, &buffer[start..]))
    }
}
