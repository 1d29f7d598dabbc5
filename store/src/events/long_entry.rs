//! A long entry on the disk, of which only some events are read. Each block that they are in is checked against the
//! [checksums](crate::index::checksums) of the index.

use std::ops::Range;

use bytes::Bytes;
use evener_core::id::LogIndex;

use crate::{
    frame::FrameLocation,
    index::{
        EventLocation, Index,
        checksums::{BLOCK_BYTES, LONG_PAYLOAD_BYTES},
    },
    journal::Journal,
    payload::read_event,
};

/// An entry, and the parts of it that were read.
pub(super) struct LongEntry<'j> {
    journal: &'j Journal,
    /// Where its payload begins, and its length.
    start: FrameLocation,
    len: usize,
    checksums: Vec<u32>,
    /// Consecutive blocks, with their offset in the payload.
    parts: Vec<(usize, Bytes)>,
}

impl<'j> LongEntry<'j> {
    /// Returns an entry of which this many events are wanted; `None` if reading all of it is as fast.
    pub(super) fn open(journal: &'j Journal, index: &Index, entry: LogIndex, events: usize) -> Option<Self> {
        let (start, len) = journal.payload_on_disk(entry).filter(|(_, len)| len / LONG_PAYLOAD_BYTES >= events)?;
        let checksums = index.checksums(entry).ok().filter(|found| found.len() == len.div_ceil(BLOCK_BYTES))?;
        Some(Self { journal, start, len, checksums, parts: Vec::new() })
    }

    /// Returns the bytes of an event. After `None`, a read of the whole entry tells what is wrong.
    pub(super) fn event(&mut self, location: &EventLocation) -> Option<Bytes> {
        read_event(|range| self.read(range), location.command as usize, location.nth as usize)
    }

    fn read(&mut self, Range { start, end }: Range<usize>) -> Option<Bytes> {
        if start > end || end > self.len {
            return None;
        }
        if let Some((from, part)) = self.parts.iter().find(|(from, part)| *from <= start && end <= from + part.len()) {
            return Some(part.slice(start - from..end - from));
        }
        let (first, to) = (start / BLOCK_BYTES, end.next_multiple_of(BLOCK_BYTES).min(self.len));
        let from = first * BLOCK_BYTES;
        let location = FrameLocation { offset: self.start.offset + from as u64, ..self.start };
        let part = Bytes::from(self.journal.read_unchecked(location, to - from).ok()?);
        let mut blocks = part.chunks(BLOCK_BYTES).zip(&self.checksums[first..]);
        if blocks.any(|(block, checksum)| crc32c::crc32c(block) != *checksum) {
            return None;
        }
        self.parts.push((from, part.clone()));
        Some(part.slice(start - from..end - from))
    }
}
