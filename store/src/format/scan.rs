//! Reads and checks the frames of a chunk in order, in bounded memory.

use std::io;

use bytes::Bytes;
use evener_core::common::LogIndex;

use crate::{
    disk::{BLOCK_BYTES, Disk},
    format::{
        chunk::{CHUNK_HEADER_BYTES, chunk_file, is_full},
        frame::{FRAME_HEADER_BYTES, Frame, FrameError, FrameLocation},
    },
};

/// Bytes per read, unless a frame is longer.
const WINDOW_BYTES: usize = 2 << 20;
/// The bytes after which a [yielding](Scan::yielding) scan yields: about 0.15 ms.
const YIELD_BYTES: u64 = 256 << 10;
/// The bytes that are compared with zero together.
const ZERO_BLOCK_BYTES: usize = 512;

/// A scan of a chunk's file.
pub(crate) struct Scan<'a> {
    disk: &'a dyn Disk,
    file: String,
    /// The location of the next frame.
    pub location: FrameLocation,
    /// The expected index of the next frame.
    pub next: LogIndex,
    /// The length of the file.
    pub len: u64,
    window: Bytes,
    window_at: u64,
    yields: bool,
    /// Whether the frame that was read last ends the chunk early.
    has_ended: bool,
}

/// The result of a step of a scan.
pub(crate) enum ScanStep {
    /// A frame and its bytes.
    Frame(Frame, Bytes),
    /// A valid frame with another index than expected.
    WrongIndex(LogIndex),
    /// No valid frame.
    Invalid(FrameError),
}

impl<'a> Scan<'a> {
    /// Creates a scan that starts after the header of the chunk, whose file is `len` bytes long.
    pub(crate) fn new(disk: &'a dyn Disk, first: LogIndex, len: u64) -> Self {
        Self::of_file(disk, chunk_file(first), first, len)
    }

    /// Creates a scan of a chunk that is in another file than its own.
    pub(crate) fn of_file(disk: &'a dyn Disk, file: String, first: LogIndex, len: u64) -> Self {
        let location = FrameLocation { chunk: first, offset: CHUNK_HEADER_BYTES as u64 };
        Self {
            disk,
            file,
            location,
            next: first,
            len,
            window: Bytes::new(),
            window_at: 0,
            yields: false,
            has_ended: false,
        }
    }

    /// Starts the scan at the header instead, for a file whose header is invalid.
    pub(crate) fn starting_at_header(self) -> Self {
        Self { location: FrameLocation { offset: 0, ..self.location }, ..self }
    }

    /// Makes it leave the processor to threads that wait for it, from time to time. Chunks are checked while appends go
    /// on, and a whole one takes as long as fifty appends.
    pub(crate) fn yielding(self) -> Self {
        Self { yields: true, ..self }
    }

    /// Reads the next frame and moves behind it; does not move if there is no valid frame.
    pub(crate) fn step(&mut self) -> io::Result<ScanStep> {
        let mut bytes = self.window_here(4)?;
        if let Ok(length) = Frame::length(&bytes) {
            bytes = self.window_here(length)?;
        }
        match Frame::decode(self.location, &bytes) {
            Err(error) => Ok(ScanStep::Invalid(error)),
            Ok(frame) if frame.index != self.next => Ok(ScanStep::WrongIndex(frame.index)),
            Ok(frame) => {
                let bytes = bytes.slice(..frame.bytes());
                if self.yields && self.location.offset % YIELD_BYTES + bytes.len() as u64 >= YIELD_BYTES {
                    self.disk.yield_thread();
                }
                self.location.offset += bytes.len() as u64;
                (self.next, self.has_ended) = (self.next.next(), frame.ends_chunk());
                Ok(ScanStep::Frame(frame, bytes))
            }
        }
    }

    /// Returns whether the chunk can have no frame after those that were read.
    pub(crate) const fn is_full(&self, chunk_bytes: u64) -> bool {
        self.has_ended || is_full(self.location.offset, chunk_bytes)
    }

    /// Continues with the frame at `offset`, which is at or after the current one.
    pub(crate) fn skip_to(&mut self, offset: u64, next: LogIndex) {
        (self.location.offset, self.next) = (offset, next);
    }

    /// Returns at least `need` bytes from the current offset, or all remaining ones.
    fn window_here(&mut self, need: usize) -> io::Result<Bytes> {
        let skip = usize::try_from(self.location.offset - self.window_at).unwrap_or(usize::MAX);
        if self.window.len() < skip || self.window.len() - skip < need {
            let left = self.len.saturating_sub(self.location.offset);
            let take = usize::try_from(left).unwrap_or(usize::MAX).min(WINDOW_BYTES.max(need));
            self.window = self.disk.read(&self.file, self.location.offset, take)?.into();
            self.window_at = self.location.offset;
            return Ok(self.window.clone());
        }
        Ok(self.window.slice(skip..))
    }

    /// Returns where the invalid frame at the current offset says that it ends, or else the end of its header.
    pub(crate) fn declared_end(&mut self) -> io::Result<u64> {
        let length = Frame::length(&self.window_here(4)?);
        Ok(self.location.offset + length.unwrap_or(FRAME_HEADER_BYTES) as u64)
    }

    /// Returns whether the invalid bytes from the current offset to `end` are the first pages of a frame, as a kill
    /// leaves them. The space of such a frame is allocated, and it is not a whole one with a flipped bit in its length.
    pub(crate) fn has_partial_frame(&mut self, end: u64) -> io::Result<bool> {
        let declared_end = self.declared_end()?;
        if declared_end <= end.next_multiple_of(BLOCK_BYTES as u64) || declared_end > self.len {
            return Ok(false);
        }
        let length = (declared_end - self.location.offset) as u32;
        let rest = self.window_here(length as usize)?.slice(4..length as usize);
        let is_valid =
            |length: u32| Frame::decode(self.location, &[&length.to_le_bytes(), &rest[..]].concat().into()).is_ok();
        Ok(!(0..u32::BITS).map(|bit| length ^ (1 << bit)).filter(|other| *other < length).any(is_valid))
    }

    /// Returns the offset of the last nonzero byte from the current offset, or `None` if all are zero.
    pub(crate) fn last_written(&self) -> io::Result<Option<u64>> {
        let mut end = self.len;
        while end > self.location.offset {
            let start = end.saturating_sub(WINDOW_BYTES as u64).max(self.location.offset);
            let bytes = self.disk.read(&self.file, start, (end - start) as usize)?;
            if let Some(at) = last_nonzero(&bytes) {
                return Ok(Some(start + at as u64));
            }
            end = start;
        }
        Ok(None)
    }
}

/// Returns the place of the last byte that is not zero. Every start searches the unused part of a chunk: byte by byte,
/// that would take most of its time.
fn last_nonzero(bytes: &[u8]) -> Option<usize> {
    let block = bytes.chunks(ZERO_BLOCK_BYTES).rposition(|block| block.iter().fold(0, |all, byte| all | byte) != 0)?;
    bytes[..bytes.len().min((block + 1) * ZERO_BLOCK_BYTES)].iter().rposition(|byte| *byte != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_byte_that_is_not_zero_is_found_at_every_place() {
        for len in [0, 1, ZERO_BLOCK_BYTES, 2 * ZERO_BLOCK_BYTES + 7] {
            let mut bytes = vec![0; len];
            assert_eq!(last_nonzero(&bytes), None);
            for at in 0..len {
                bytes[at] = 1 << (at % 8);
                assert_eq!(last_nonzero(&bytes), Some(at));
            }
        }
    }
}
