//! A long entry on the disk, of which only some events are read. Each block that they are in is checked against the
//! [checksums](crate::index::tables::checksums) of the index.

use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use evener_core::common::{ContextId, LogIndex};

use crate::{
    cache::load_cache::{self, Key},
    encoding::payload::locate_event,
    format::frame::FrameLocation,
    index::{
        EventLocation, Index,
        tables::checksums::{BLOCK_BYTES, LONG_PAYLOAD_BYTES},
    },
    journal::Journal,
};

/// The bytes at the start of an entry in which the tables that locate its events usually are.
pub(super) const HEAD_BYTES: usize = 2 * BLOCK_BYTES;

/// An entry, and the parts of it that were read.
pub(super) struct LongEntry<'j> {
    journal: &'j Journal,
    entry: LogIndex,
    /// Where its payload begins, and its length.
    start: FrameLocation,
    len: usize,
    checksums: Vec<u32>,
    /// Consecutive blocks, with their offset in the payload.
    parts: Vec<(usize, Bytes)>,
    /// The blocks that were prefetched.
    requested: Vec<Range<usize>>,
}

impl<'j> LongEntry<'j> {
    /// Returns an entry of which this many events are wanted; `None` if reading all of it is as fast.
    pub(super) fn open(journal: &'j Journal, index: &Index, entry: LogIndex, events: usize) -> Option<Self> {
        let (start, len) = journal.payload_on_disk(entry).filter(|(_, len)| len / LONG_PAYLOAD_BYTES >= events)?;
        let checksums = index.checksums(entry).ok().filter(|found| found.len() == len.div_ceil(BLOCK_BYTES))?;
        Some(Self { journal, entry, start, len, checksums, parts: Vec::new(), requested: Vec::new() })
    }

    /// Returns its context, which follows its time.
    pub(super) fn context(&mut self) -> Option<ContextId> {
        Some(ContextId(u32::from_le_bytes(*self.read(8..12)?.first_chunk()?)))
    }

    /// Returns the bytes of an event. After `None`, a read of the whole entry tells what is wrong.
    pub(super) fn event(&mut self, location: &EventLocation) -> Option<Bytes> {
        let event = locate_event(|range| self.read(range), location.command as usize, location.nth as usize)?;
        // With these blocks, another event of the entry takes one read. Those of the event itself would save none.
        for (from, part) in
            self.parts.iter().filter(|(from, part)| *from < HEAD_BYTES || from + part.len() <= event.start)
        {
            load_cache::put(Key::Blocks(self.entry, *from as u32, (from + part.len()) as u32), &[part]);
        }
        self.read(event)
    }

    /// Starts to load the next blocks on the way to an event, and waits only for those of earlier calls and for the
    /// [first ones](HEAD_BYTES). Ends with the bytes of the event once its own blocks are being loaded.
    pub(super) fn prefetch(&mut self, location: &EventLocation) -> ControlFlow<usize> {
        let mut missing = None;
        let read_requested = |range: Range<usize>| {
            let is_within = |blocks: &Range<usize>| blocks.start <= range.start && range.end <= blocks.end;
            if range.end <= HEAD_BYTES || self.requested.iter().any(is_within) {
                return self.read(range);
            }
            missing = Some(range);
            None
        };
        let event = locate_event(read_requested, location.command as usize, location.nth as usize);
        let Some(blocks) = event.as_ref().or(missing.as_ref()).and_then(|range| self.blocks_of(range)) else {
            return ControlFlow::Break(0);
        };
        self.journal.prefetch_chunk(self.start.chunk, self.start.offset + blocks.start as u64, blocks.len() as u64);
        self.requested.push(blocks);
        event.map_or(ControlFlow::Continue(()), |event| ControlFlow::Break(event.len()))
    }

    /// Extends a range to whole blocks; `None` if it is not in the payload.
    fn blocks_of(&self, &Range { start, end }: &Range<usize>) -> Option<Range<usize>> {
        (start <= end && end <= self.len)
            .then(|| start / BLOCK_BYTES * BLOCK_BYTES..end.next_multiple_of(BLOCK_BYTES).min(self.len))
    }

    fn read(&mut self, Range { start, end }: Range<usize>) -> Option<Bytes> {
        let Range { start: from, end: to } = self.blocks_of(&(start..end))?;
        if let Some((from, part)) = self.parts.iter().find(|(from, part)| *from <= start && end <= from + part.len()) {
            return Some(part.slice(start - from..end - from));
        }
        let cached = load_cache::get(Key::Blocks(self.entry, from as u32, to as u32));
        let part = cached.map(Bytes::from_owner).or_else(|| self.read_blocks(from..to))?;
        self.parts.push((from, part.clone()));
        Some(part.slice(start - from..end - from))
    }

    fn read_blocks(&self, blocks: Range<usize>) -> Option<Bytes> {
        let location = FrameLocation { offset: self.start.offset + blocks.start as u64, ..self.start };
        let part = self.journal.read_unchecked(location, blocks.len()).ok()?;
        let mut checked = part.chunks(BLOCK_BYTES).zip(&self.checksums[blocks.start / BLOCK_BYTES..]);
        checked.all(|(block, checksum)| crc32c::crc32c(block) == *checksum).then(|| part.into())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use evener_core::{
        common::{ClusterId, ContextId, Position},
        events::{DataKind, Event},
    };

    use super::*;
    use crate::{
        Damage, EventReader,
        disk::{Disk, MemoryDisk, Op},
        events::ReadError,
        format::chunk::chunk_file,
        testing::samples::{Log, SampleCommand},
    };

    /// The events of each of three entries.
    const EVENTS: u64 = 300;

    /// Returns a log whose entries have about 150 KB.
    fn log() -> Log {
        let event = |nth: u64| {
            let data = vec![nth as u8; if nth == 7 { 3 * BLOCK_BYTES } else { 450 }];
            Event { kind: "it".into(), data_kind: DataKind::Binary, data, ..Event::default() }
        };
        let append = |from: u64| SampleCommand::Stored((from..from + EVENTS / 2).map(event).collect());
        Log::new(vec![(0, vec![append(0), SampleCommand::NotAnAppend, append(EVENTS / 2)]); 3])
    }

    #[test]
    fn p8_an_event_of_a_long_entry_is_read_alone_and_only_if_its_blocks_are_intact() {
        let log = log();
        for is_in_file in [false, true] {
            let disk = Arc::new(MemoryDisk::new());
            let journal = log.journal_on(disk.clone());
            let index = Index::open(disk.clone(), ClusterId::default(), &journal).unwrap();
            if is_in_file {
                assert!(index.complete_recent_part(1));
                index.write_files().unwrap();
            }
            let reader = EventReader::new(journal.clone(), index);
            let is_read = |position: u64| match reader.get(ContextId::DEFAULT, Position(position)) {
                Ok(stored) => {
                    assert_eq!(stored.unwrap().event, log.history[0][position as usize].event);
                    true
                }
                Err(ReadError::Io { source, .. }) if Damage::of(&source).is_some() => false,
                Err(error) => panic!("{error:?}"),
            };
            assert!((0..3 * EVENTS).all(is_read));

            let (start, len) = journal.payload_on_disk(log.history[0][EVENTS as usize].index).unwrap();
            let (file, offset) = (chunk_file(start.chunk), start.offset + len as u64 * 3 / 4);
            let bytes = vec![disk.read(&file, offset, 1).unwrap()[0] ^ 1].into();
            disk.perform(vec![Op::Write { file, offset, bytes }]).unwrap();
            let unreadable = (0..3 * EVENTS).filter(|position| !is_read(*position)).count();
            assert!((1..=2 + BLOCK_BYTES / 450).contains(&unreadable), "only those of one block: {unreadable}");
            assert!(journal.damaged_chunks().contains(&start.chunk), "it is reported, to be repaired");
        }
    }
}
