//! Checksums of the blocks of long entries. An entry has one checksum in the log, and up to a megabyte: with these, a
//! single event is read and checked without the others.

use std::io;

use evener_core::common::LogIndex;

use super::table::{Columns, Record, Table};
use crate::index::{CompletePart, Index};

/// The bytes of an entry's payload for each checksum.
pub(crate) const BLOCK_BYTES: usize = 4 << 10;
/// Payloads of this many bytes have checksums. Reading a shorter one takes no longer than reading its parts.
pub(crate) const LONG_PAYLOAD_BYTES: usize = 32 << 10;

/// The crc32c of a block of an entry.
#[derive(Clone, Copy, Debug)]
pub(in crate::index) struct BlockChecksum {
    pub entry: LogIndex,
    checksum: u32,
}

impl Record for BlockChecksum {
    const COLUMNS: usize = 2;

    fn columns(&self) -> Columns {
        [self.entry.0, u64::from(self.checksum), 0, 0]
    }

    fn from_columns([entry, checksum, ..]: Columns) -> Self {
        Self { entry: LogIndex(entry), checksum: checksum as u32 }
    }
}

/// Returns the checksums of an entry; none if it is short.
pub(in crate::index) fn of_payload(entry: LogIndex, payload: &[u8]) -> impl Iterator<Item = BlockChecksum> {
    let long = if payload.len() >= LONG_PAYLOAD_BYTES { payload } else { &[] };
    long.chunks(BLOCK_BYTES).map(move |block| BlockChecksum { entry, checksum: crc32c::crc32c(block) })
}

impl Index {
    /// Returns the checksums of the blocks of an entry with events; none if it is short.
    pub(crate) fn checksums(&self, entry: LogIndex) -> io::Result<Vec<u32>> {
        self.repairing(|| {
            let complete = {
                let parts = self.0.parts.read();
                if parts.recent.first <= entry {
                    return Ok(in_memory(&parts.recent.checksums, entry));
                }
                parts.complete.clone()
            };
            match complete.iter().rfind(|part| part.first() <= entry) {
                Some(CompletePart::Memory(part)) => Ok(in_memory(&part.checksums, entry)),
                Some(CompletePart::File(part)) => in_file(&part.checksums, entry),
                None => Ok(Vec::new()),
            }
        })
    }
}

fn in_memory(all: &[BlockChecksum], entry: LogIndex) -> Vec<u32> {
    let rest = &all[all.partition_point(|block| block.entry < entry)..];
    rest.iter().take_while(|block| block.entry == entry).map(|block| block.checksum).collect()
}

fn in_file(all: &Table<BlockChecksum>, entry: LogIndex) -> io::Result<Vec<u32>> {
    let (mut list, mut checksums) = (all.list(), Vec::new());
    for nth in list.lower_bound(0, all.len(), entry.0)?..all.len() {
        match list.get(nth)? {
            block if block.entry == entry => checksums.push(block.checksum),
            _ => break,
        }
    }
    Ok(checksums)
}
