//! The hashes of chunks, computed while they are written, so that a full chunk is sealed without reading it.

use std::collections::BTreeMap;

use bytes::Bytes;
use evener_core::common::LogIndex;
use xxhash_rust::xxh3::Xxh3;

use crate::format::frame::FrameLocation;

/// For each unsealed chunk that this process has written from its start without a truncation: its end, and the hash of
/// its bytes.
#[derive(Default)]
pub(crate) struct ChunkHashes(BTreeMap<LogIndex, (u64, Xxh3)>);

impl ChunkHashes {
    /// Adds bytes that are written at this location.
    pub(crate) fn add(&mut self, location: FrameLocation, parts: &[Bytes]) {
        if location.offset == 0 {
            // Later chunks were truncated.
            self.0.split_off(&location.chunk);
            self.0.insert(location.chunk, (0, Xxh3::new()));
        }
        match self.0.get_mut(&location.chunk) {
            Some((end, hash)) if *end == location.offset => {
                for part in parts {
                    hash.update(part);
                    *end += part.len() as u64;
                }
            }
            _ => drop(self.0.remove(&location.chunk)),
        }
    }

    /// Returns the hash of a chunk up to `end` if it is known, and forgets the chunks up to this one.
    pub(crate) fn take(&mut self, chunk: LogIndex, end: u64) -> Option<Xxh3> {
        let found = self.0.remove(&chunk);
        self.0 = self.0.split_off(&chunk);
        found.filter(|(written, _)| *written == end).map(|(_, hash)| hash)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p8_a_hash_is_known_only_for_bytes_that_were_written_once_and_in_order() {
        let hash = |writes: &[(u64, &'static str)], end| {
            let mut hashes = ChunkHashes::default();
            for (offset, text) in writes {
                hashes.add(FrameLocation { chunk: LogIndex(3), offset: *offset }, &[Bytes::from(*text)]);
            }
            hashes.take(LogIndex(3), end).map(|hash| hash.digest128())
        };
        let whole = Some(xxhash_rust::xxh3::xxh3_128(b"abcd"));
        assert_eq!(hash(&[(0, "ab"), (2, "cd")], 4), whole);
        assert_eq!(hash(&[(0, "xyz"), (0, "abcd")], 4), whole, "it was removed and begun again");
        assert_eq!(hash(&[(2, "cd")], 4), None, "an earlier process began it");
        assert_eq!(hash(&[(0, "abxy"), (2, "cd")], 4), None, "its end was replaced");
        assert_eq!(hash(&[(0, "abcdef")], 4), None, "its end was removed");
    }
}
