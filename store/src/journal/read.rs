//! Reading frames, from memory or from the disk.

use std::io;

use evener_core::id::LogIndex;

use super::Journal;
use crate::{
    chunk::chunk_file,
    frame::{FRAME_HEADER_BYTES, Frame, FrameLocation},
    log::FrameSource,
    verdict::Verdict,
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
            FrameSource::Chunk { .. } => None,
        }
    }

    /// Reads one frame; returns `None` if it is not in the log or hidden.
    pub fn get(&self, index: LogIndex) -> io::Result<Option<Frame>> {
        Ok(self.read_some(index, index.next(), 0)?.pop().filter(|frame| frame.index == index))
    }

    /// Reads frames as [`Journal::read`] does, from memory or from one chunk.
    pub(crate) fn read_some(&self, from: LogIndex, to: LogIndex, bytes_max: usize) -> io::Result<Vec<Frame>> {
        loop {
            let (source, truncations) = {
                let writer = self.inner.writer.lock();
                (writer.log.source(from, to, bytes_max), writer.log.truncations)
            };
            let (location, len, first) = match source {
                FrameSource::Empty => return Ok(Vec::new()),
                FrameSource::Memory(frames) => return Ok(frames),
                FrameSource::Chunk { location, len, first } => (location, len, first),
            };
            let frames = self.inner.read_frames(location, len, first);
            // A concurrent truncation may have changed the bytes that were read: then the read is repeated.
            if frames.is_ok() || self.inner.writer.lock().log.truncations == truncations {
                return self.inner.noting_damage(location.chunk, frames);
            }
        }
    }

    /// Returns where the payload of an applied frame begins, and its length; `None` if the frame is in memory.
    pub(crate) fn payload_on_disk(&self, index: LogIndex) -> Option<(FrameLocation, usize)> {
        let source = self.inner.writer.lock().log.source(index, index.next(), 0);
        let FrameSource::Chunk { location, len, .. } = source else { return None };
        let offset = location.offset + FRAME_HEADER_BYTES as u64;
        Some((FrameLocation { offset, ..location }, len - FRAME_HEADER_BYTES))
    }

    /// Returns whether the start of a frame can be read without waiting for the device.
    pub(crate) fn is_cached(&self, index: LogIndex) -> bool {
        self.payload_on_disk(index).is_none_or(|(at, _)| self.inner.disk.is_cached(&chunk_file(at.chunk), at.offset))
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

    /// Reads the applied frames of `[from, to)` as [`Journal::read`] does, with their verdicts.
    pub fn read_applied(&self, from: LogIndex, to: LogIndex, bytes_max: usize) -> io::Result<Vec<(Frame, Verdict)>> {
        let frames = self.read(from, to, bytes_max)?;
        let mut with_verdicts = Vec::with_capacity(frames.len());
        for frame in frames {
            let Some(verdict) = self.verdict(frame.index)? else { break };
            with_verdicts.push((frame, verdict));
        }
        Ok(with_verdicts)
    }
}
