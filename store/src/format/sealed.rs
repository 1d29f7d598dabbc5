//! A sealed chunk: the few numbers that stay in memory, and reading its footer, which has everything else.

use std::io;

use evener_core::{
    common::{LogIndex, Term},
    erasure::compaction::{BASELINE_END, SEALING},
};

use crate::{
    disk::Disk,
    error::Damage,
    format::{
        chunk::{chunk_file, is_full, read_written},
        footer::{self, Footer, Summary, TRAILER_BYTES},
    },
};

/// A chunk that gets no more frames. An erasure changes its hash, but none of its offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SealedChunk {
    /// The index of its first frame.
    pub first: LogIndex,
    /// The index after its last frame.
    pub next: LogIndex,
    /// The end of its frames, where its footer begins.
    pub end: u64,
    /// The length of its file.
    pub bytes: u64,
    /// The hash in its footer.
    pub hash: u128,
}

/// The first index of each term.
type Terms = Vec<(LogIndex, Term)>;

impl SealedChunk {
    /// Returns the chunk in a file of `len` bytes, with its terms; `None` if the file has no valid footer. Verifies the
    /// checksum of the footer, but does not decode the rows of its frames.
    pub(crate) fn find(
        disk: &dyn Disk,
        first: LogIndex,
        len: u64,
        chunk_bytes: u64,
    ) -> io::Result<Option<(Self, Terms)>> {
        let Some((end, footer)) = read_footer_bytes(disk, &chunk_file(first), len, chunk_bytes)? else {
            return Ok(None);
        };
        let Ok(Summary { next, terms, hash, .. }) = footer::summarize(first, end, &footer) else { return Ok(None) };
        Ok(Some((Self { first, next, end, bytes: len, hash }, terms)))
    }

    /// Reads its footer, and returns it with its summary. Any other footer than that of this chunk is damage.
    pub(crate) fn read_summary(&self, disk: &dyn Disk) -> io::Result<(Summary, Vec<u8>)> {
        let bytes = read_written(disk, self.first, self.end, (self.bytes - self.end) as usize)?;
        let summary = footer::summarize(self.first, self.end, &bytes).map_err(|found| self.damaged_footer(found))?;
        if (summary.next, summary.hash) != (self.next, self.hash) {
            return Err(self.damaged_footer("its footer is that of another chunk"));
        }
        Ok((summary, bytes))
    }

    /// Reads and decodes its whole footer, and returns it with its bytes.
    pub(crate) fn read_footer(&self, disk: &dyn Disk) -> io::Result<(Footer, Vec<u8>)> {
        let (summary, bytes) = self.read_summary(disk)?;
        let footer = summary.decode(&bytes).map_err(|found| self.damaged_footer(found))?;
        Ok((footer, bytes))
    }

    pub(crate) fn damaged_footer(&self, found: impl Into<String>) -> io::Error {
        Damage::new(chunk_file(self.first), self.end, found).into()
    }
}

/// Returns the offset and the unchecked bytes of the footer in a file of `len` bytes; `None` if the file does not end
/// as a sealed chunk does.
pub(crate) fn read_footer_bytes(
    disk: &dyn Disk,
    file: &str,
    len: u64,
    chunk_bytes: u64,
) -> io::Result<Option<(u64, Vec<u8>)>> {
    let Some(trailer_at) = len.checked_sub(TRAILER_BYTES as u64) else { return Ok(None) };
    let Some(length) = footer::length(&disk.read(file, trailer_at, TRAILER_BYTES)?) else { return Ok(None) };
    let Some(end) = len.checked_sub(length as u64) else { return Ok(None) };
    let bytes = disk.read(file, end, length)?;
    let ends_early = [SEALING, BASELINE_END].into_iter().any(|context| footer::has_context(&bytes, context));
    Ok((is_full(end, chunk_bytes) || ends_early).then_some((end, bytes)))
}
