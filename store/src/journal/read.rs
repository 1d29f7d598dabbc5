//! Reading frames, from memory or from the disk.

use std::io;

use evener_core::common::LogIndex;

use super::{Inner, Journal};
use crate::{
    format::{
        apply_result::ApplyResult,
        chunk::chunk_file,
        frame::{FRAME_HEADER_BYTES, Frame, FrameLocation},
        sealed::SealedChunk,
    },
    log::{Chunk, Extent, FrameSource, offsets::Page},
};

impl Journal {
    /// Reads the visible frames of `[from, to)` in order and without gaps: at least one if there is any, then as many
    /// as `bytes_max` allows. Recent frames come from memory, older ones from the disk, with their checksums verified.
    pub fn read(&self, from: LogIndex, to: LogIndex, bytes_max: usize) -> io::Result<Vec<Frame>> {
        let mut frames: Vec<Frame> = Vec::new();
        let (mut from, mut left) = (from, bytes_max);
        while from < to {
            let more = self.read_some(from, to, left)?;
            let Some(last) = more.last() else { break };
            from = last.index.next();
            let taken: usize = more.iter().map(Frame::bytes).sum();
            if frames.is_empty() {
                frames = more;
            } else if taken <= left {
                frames.extend(more);
            } else {
                break;
            }
            left = left.saturating_sub(taken);
            if left == 0 {
                break;
            }
        }
        Ok(frames)
    }

    /// Reads frames as [`Journal::read`] does, unless the disk is needed for that.
    #[must_use]
    pub fn read_recent(&self, from: LogIndex, to: LogIndex, bytes_max: usize) -> Option<Vec<Frame>> {
        match self.inner.writer.lock().log.source(from, to, bytes_max) {
            FrameSource::Empty => Some(Vec::new()),
            FrameSource::Memory(frames) => Some(frames),
            FrameSource::Unsealed(_) | FrameSource::Sealed { .. } => None,
        }
    }

    /// Reads one frame; returns `None` if it is not in the log or hidden.
    pub fn get(&self, index: LogIndex) -> io::Result<Option<Frame>> {
        Ok(self.read_some(index, index.next(), 0)?.pop().filter(|frame| frame.index == index))
    }

    /// Reads frames as [`Journal::read`] does, from memory or with one read of a chunk. It may end early.
    pub(crate) fn read_some(&self, from: LogIndex, to: LogIndex, bytes_max: usize) -> io::Result<Vec<Frame>> {
        loop {
            let (source, truncations) = {
                let writer = self.inner.writer.lock();
                (writer.log.source(from, to, bytes_max), writer.log.truncations)
            };
            let extent = match source {
                FrameSource::Empty => return Ok(Vec::new()),
                FrameSource::Memory(frames) => return Ok(frames),
                FrameSource::Unsealed(extent) => extent,
                FrameSource::Sealed { chunk, from, to } => self.inner.sealed_extent(&chunk, from, to, bytes_max)?,
            };
            let frames = self.inner.read_frames(extent);
            // A concurrent truncation may have changed the bytes that were read: then the read is repeated.
            if frames.is_ok() || self.inner.writer.lock().log.truncations == truncations {
                return self.inner.noting_damage(extent.location.chunk, frames);
            }
        }
    }

    /// Returns where the payload of an applied frame begins, and its length; `None` if the frame is in memory, or
    /// if its offset cannot be read, which a read of the frame reports.
    pub(crate) fn payload_on_disk(&self, index: LogIndex) -> Option<(FrameLocation, usize)> {
        let source = self.inner.writer.lock().log.source(index, index.next(), 0);
        let Extent { location, len, .. } = match source {
            FrameSource::Empty | FrameSource::Memory(_) => return None,
            FrameSource::Unsealed(extent) => extent,
            FrameSource::Sealed { chunk, from, to } => self.inner.sealed_extent(&chunk, from, to, 0).ok()?,
        };
        let offset = location.offset + FRAME_HEADER_BYTES as u64;
        Some((FrameLocation { offset, ..location }, len - FRAME_HEADER_BYTES))
    }

    /// Returns whether the start of a frame can be read without waiting for the device.
    pub(crate) fn is_cached(&self, index: LogIndex) -> bool {
        if self.sealed_chunk_of(index).is_some_and(|chunk| !self.inner.offsets.is_loaded(&chunk, index)) {
            return self.get_recent(index).is_some();
        }
        self.payload_on_disk(index).is_none_or(|(at, _)| self.inner.disk.is_cached(&chunk_file(at.chunk), at.offset))
    }

    /// Starts to load the offset of a frame, for which [`Journal::prefetch`] waits.
    pub(crate) fn prefetch_offset(&self, index: LogIndex) {
        if let Some(chunk) = self.sealed_chunk_of(index) {
            self.inner.offsets.prefetch(&*self.inner.disk, &chunk, index);
        }
    }

    /// Prefetches the start of a frame. `wanted` gets the length of the payload, and returns the bytes to load.
    pub(crate) fn prefetch(&self, index: LogIndex, wanted: impl FnOnce(usize) -> usize) {
        if let Some((FrameLocation { chunk, offset }, len)) = self.payload_on_disk(index) {
            let header = FRAME_HEADER_BYTES as u64;
            self.prefetch_chunk(chunk, offset - header, header + wanted(len) as u64);
        }
    }

    /// Reads bytes of a chunk, which the caller must check.
    pub(crate) fn read_unchecked(&self, location: FrameLocation, len: usize) -> io::Result<Vec<u8>> {
        self.inner.disk.read(&chunk_file(location.chunk), location.offset, len)
    }

    /// Reads the applied frames of `[from, to)` as [`Journal::read`] does, with their apply results.
    pub fn read_applied(
        &self,
        from: LogIndex,
        to: LogIndex,
        bytes_max: usize,
    ) -> io::Result<Vec<(Frame, ApplyResult)>> {
        let frames = self.read(from, to, bytes_max)?;
        let mut with_apply_results = Vec::with_capacity(frames.len());
        for frame in frames {
            let Some(apply_result) = self.apply_result(frame.index)? else { break };
            with_apply_results.push((frame, apply_result));
        }
        Ok(with_apply_results)
    }

    pub(crate) fn sealed_chunk_of(&self, index: LogIndex) -> Option<SealedChunk> {
        self.inner.writer.lock().log.chunk_of(index).and_then(Chunk::sealed)
    }
}

impl Inner {
    /// Returns the offsets around a frame of a sealed chunk. May read the disk, so the writer must not be locked.
    pub(super) fn page(&self, chunk: &SealedChunk, index: LogIndex) -> io::Result<Page> {
        let (_held, chunk) = self.current(chunk);
        self.noting_damage(chunk.first, self.offsets.page(&*self.disk, &chunk, index))
    }

    fn sealed_extent(&self, chunk: &SealedChunk, from: LogIndex, to: LogIndex, bytes_max: usize) -> io::Result<Extent> {
        Ok(self.page(chunk, from)?.offsets().extent(chunk.first, from, to, bytes_max))
    }
}
