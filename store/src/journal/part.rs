//! Reading the files of the log as they are on disk, to copy them elsewhere.

use std::io;

use evener_core::common::LogIndex;

use super::Journal;
use crate::{format::chunk::chunk_file, log::Phase};

/// Consecutive bytes of a chunk's file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChunkPart {
    /// The first index of the chunk.
    pub chunk: LogIndex,
    /// The offset of the first byte.
    pub offset: u64,
    /// The bytes; none at the end.
    pub bytes: Vec<u8>,
    /// The end of the bytes that belong to the copy: of its frames, or of the file if it is sealed.
    pub end: u64,
    /// Whether the copy has the whole file, which never changes again.
    pub sealed: bool,
    /// The next chunk with frames that belong to the copy.
    pub next: Option<LogIndex>,
}

impl Journal {
    /// Starts to load bytes of a chunk's file that will be read soon.
    pub fn prefetch_chunk(&self, chunk: LogIndex, offset: u64, len: u64) {
        self.inner.disk.prefetch(&chunk_file(chunk), offset, len);
    }

    /// Reads as [`read_chunk`](Self::read_chunk) does, but a whole sealed chunk in the form in which it is stored.
    pub fn read_stored_chunk(
        &self,
        chunk: LogIndex,
        offset: u64,
        last: LogIndex,
        bytes_max: usize,
    ) -> io::Result<Option<ChunkPart>> {
        let _held = self.hold_chunks();
        let Some((part, end)) =
            self.read_chunk(chunk, offset, last, 0)?.filter(|part| part.sealed).zip(self.form(chunk)?.stored_bytes())
        else {
            return self.read_chunk(chunk, offset, last, bytes_max);
        };
        let len = end.saturating_sub(offset).min(bytes_max as u64) as usize;
        let bytes = self.inner.disk.read_stored(&chunk_file(chunk), offset.min(end), len)?;
        Ok(Some(ChunkPart { bytes, end, ..part }))
    }

    /// Reads at most `bytes_max` bytes of a chunk's file from `offset` on, for a copy of the log up to frame `last`,
    /// which must be applied and durable. Returns `None` if there is no such chunk.
    pub fn read_chunk(
        &self,
        chunk: LogIndex,
        offset: u64,
        last: LogIndex,
        bytes_max: usize,
    ) -> io::Result<Option<ChunkPart>> {
        let (end, sealed, next) = {
            let writer = self.inner.writer.lock();
            let chunks = &writer.log.chunks;
            let Ok(at) = chunks.binary_search_by_key(&chunk, |chunk| chunk.first) else { return Ok(None) };
            let found = &chunks[at];
            let (end, sealed) = match found.phase {
                Phase::Sealed(sealed) if sealed.next <= last.next() => (Ok(sealed.bytes), true),
                _ => (found.start_of(last.next().clamp(found.first, found.next())), false),
            };
            (end, sealed, chunks.get(at + 1).map(|next| next.first).filter(|next| *next <= last))
        };
        let end = match end {
            Ok(end) => end,
            Err(sealed) => self.inner.page(&sealed, last)?.offsets().start_of(last.next()),
        };
        let left = usize::try_from(end.saturating_sub(offset)).unwrap_or(usize::MAX);
        let bytes = match left.min(bytes_max) {
            0 => Vec::new(),
            len => self.inner.disk.read(&chunk_file(chunk), offset, len)?,
        };
        Ok(Some(ChunkPart { chunk, offset, bytes, end, sealed, next }))
    }
}
