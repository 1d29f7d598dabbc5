//! Replaces a sealed chunk with another version of itself: blanked, packed or archived.

use std::io;

use evener_core::{common::LogIndex, erasure::compaction::Compacted};
use parking_lot::RecursiveRwLockReadGuard;
use xxhash_rust::xxh3::Xxh3;

use super::{Inner, Journal};
use crate::{
    disk::Form,
    error::Damage,
    format::{
        apply_result::ApplyResult,
        chunk::{CHUNK_HEADER_BYTES, chunk_file, encode_header},
        footer::{self, Footer},
        frame::{Frame, FrameKind, FrameLocation},
        packed::{Packed, Packer},
        scan::Scan,
        sealed::SealedChunk,
    },
    recovery::{
        patch::frame_at,
        read_footer,
        repair::{self, copy_file},
    },
};

/// How long a new version waits for readers that hold the chunks, and may be waiting for the archive.
const HOLD_WAIT: std::time::Duration = std::time::Duration::from_secs(5);

/// A version of a chunk that is not written yet.
pub struct Rewritten {
    /// Its file.
    pub packed: Packed,
    /// The hash in its footer.
    pub hash: u128,
}

impl Journal {
    /// Returns the form in which a chunk is stored.
    pub fn form(&self, chunk: LogIndex) -> io::Result<Form> {
        self.inner.disk.form(&chunk_file(chunk))
    }

    /// Returns whether reading an entry needs the archive.
    #[must_use]
    pub fn is_archived(&self, entry: LogIndex) -> bool {
        self.sealed_chunk_of(entry).is_some_and(|chunk| self.form(chunk.first).is_ok_and(Form::is_archived))
    }

    /// Returns the entry that follows the chunk of an entry, if that is sealed.
    #[must_use]
    pub fn end_of_sealed(&self, entry: LogIndex) -> Option<LogIndex> {
        self.sealed_chunk_of(entry).map(|chunk| chunk.next)
    }

    /// Keeps all chunks from being replaced by other versions until the result is dropped.
    #[must_use]
    pub fn hold_chunks(&self) -> impl Sized {
        self.inner.versions.read()
    }

    /// Returns the header and the footer of a sealed chunk, which need no archive.
    pub(crate) fn outline(&self, first: LogIndex) -> io::Result<(Vec<u8>, Footer)> {
        let _held = self.hold_chunks();
        let chunk = self.sealed_chunk_of(first).ok_or_else(|| io::Error::other("the chunk is not sealed"))?;
        Ok((encode_header(first, self.inner.chunk_bytes).to_vec(), chunk.read_footer(&*self.inner.disk)?.0))
    }

    /// Returns a sealed chunk with the payloads that `blank` returns, for the archive's `object` unless that is empty.
    /// With `mends`, frames are taken from the copy written by [`repair::write_copy`] where that has them. The
    /// entries that `compacted` covers are emptied.
    pub(crate) fn rewrite(
        &self,
        first: LogIndex,
        object: &str,
        mends: bool,
        compacted: &Compacted,
        mut blank: impl FnMut(&Frame, &ApplyResult) -> io::Result<Vec<u8>>,
    ) -> io::Result<Rewritten> {
        let (disk, _held) = (&*self.inner.disk, self.hold_chunks());
        let chunk = self.sealed_chunk_of(first).ok_or_else(|| io::Error::other("the chunk is not sealed"))?;
        if !mends {
            // The new hash must not vouch for damage.
            self.verify_chunk(first)?;
        }
        let own_footer = chunk.read_footer(disk).map(|(footer, _)| footer);
        let footer = own_footer.or_else(|error| if mends { self.footer_of_copy(&chunk) } else { Err(error) });
        let Footer { ends, terms, apply_results, .. } = footer?;
        let files = mends.then(|| copy_file(first)).into_iter().chain([chunk_file(first)]);
        let scan = |file: String| {
            let len = disk.len(&file)?.unwrap_or(0);
            Ok(Scan::of_file(disk, file, first, len).yielding())
        };
        let mut scans = files.map(scan).collect::<io::Result<Vec<_>>>()?;

        let header = encode_header(first, self.inner.chunk_bytes);
        let (mut hash, mut packer, mut bytes) = (Xxh3::new(), Packer::default(), Vec::new());
        hash.update(&header);
        let mut offset = CHUNK_HEADER_BYTES as u64;
        for (end, apply_result) in ends.iter().map(|end| u64::from(*end)).zip(&apply_results) {
            let (_, term) = terms[terms.partition_point(|(first, _)| *first <= apply_result.index) - 1];
            let fits = |frame: &Frame| frame.term == term && offset + frame.bytes() as u64 == end;
            let read = |scan| frame_at(scan, offset, apply_result.index).map(|frame| frame.filter(fits)).transpose();
            let lost = || Err(Damage::new(chunk_file(first), offset, "the frame is invalid").into());
            let mut frame = scans.iter_mut().find_map(read).unwrap_or_else(lost)?;
            if frame.kind == FrameKind::Commands {
                if !frame.ends_chunk() && compacted.covers(frame.index, apply_result.context, apply_result.positions())
                {
                    frame = Frame::compacted(frame.index, frame.term, frame.payload.len());
                }
                frame.payload = blank(&frame, apply_result)?.into();
            }
            assert!(fits(&frame), "blanking keeps the length of an entry");
            bytes.clear();
            frame.encode(FrameLocation { chunk: first, offset }, &mut bytes);
            hash.update(&bytes);
            packer.add_frame(&frame, &bytes);
            offset = end;
        }
        let (footer, hash) = footer::encode(first, &ends, &terms, &apply_results, hash).map_err(io::Error::other)?;
        Ok(Rewritten { packed: packer.finish(&header, &footer, object), hash })
    }

    /// Verifies the copy written by [`repair::write_copy`], and puts it in the place of its sealed chunk. It must have
    /// this hash. A crash leaves one version or the other.
    pub fn place_version(&self, first: LogIndex, hash: u128) -> io::Result<()> {
        let Inner { disk, chunk_bytes, .. } = &*self.inner;
        let chunk = self.sealed_chunk_of(first).ok_or_else(|| io::Error::other("the chunk is not sealed"))?;
        if self.footer_of_copy(&chunk)?.hash != hash {
            return Err(io::Error::other(format!("the copy of {} has another hash", chunk_file(first))));
        }
        repair::verify_copy(&**disk, first, *chunk_bytes)?;
        let _alone = self
            .inner
            .versions
            .try_write_for(HOLD_WAIT)
            .ok_or_else(|| io::Error::other("a long read holds the chunks"))?;
        let placed = repair::place_verified_copy(&**disk, first, *chunk_bytes);
        // The sync of the directory may have failed after the renaming.
        if placed.is_ok() || matches!(disk.len(&copy_file(first)), Ok(None)) {
            self.inner.writer.lock().log.rewritten(SealedChunk { hash, ..chunk });
            self.inner.damaged.lock().remove(&first);
        }
        placed
    }

    /// Checks that the copy written by [`repair::write_copy`] is intact, and that its entries have the same lengths,
    /// times and outcomes as those of its sealed chunk.
    pub fn check_copy(&self, first: LogIndex) -> io::Result<()> {
        let Inner { disk, chunk_bytes, .. } = &*self.inner;
        let chunk = self.sealed_chunk_of(first).ok_or_else(|| io::Error::other("the chunk is not sealed"))?;
        let (own, copy) = (chunk.read_footer(&**disk)?.0, self.footer_of_copy(&chunk)?);
        if (own.ends, own.apply_results) != (copy.ends, copy.apply_results) {
            return Err(io::Error::other("it has the entries of another history"));
        }
        repair::verify_copy(&**disk, first, *chunk_bytes)
    }

    /// Returns the footer of the copy of a chunk, which must have the same offsets and terms.
    fn footer_of_copy(&self, chunk: &SealedChunk) -> io::Result<Footer> {
        let (disk, file) = (&*self.inner.disk, copy_file(chunk.first));
        let len = disk.len(&file)?.unwrap_or(0);
        let terms = self.inner.writer.lock().log.terms_in(chunk.first, chunk.next);
        let expected = (chunk.bytes, chunk.end, chunk.next.0 - chunk.first.0, &terms);
        match read_footer(disk, &file, chunk.first, len, self.inner.chunk_bytes)? {
            Some((footer, bytes))
                if (len, len - bytes.len() as u64, footer.ends.len() as u64, &footer.terms) == expected =>
            {
                Ok(footer)
            }
            _ => Err(io::Error::other(format!("{file} is no version of its chunk"))),
        }
    }
}

impl Inner {
    /// Returns the present version of a chunk, which stays until the guard is dropped.
    pub(super) fn current(&self, chunk: &SealedChunk) -> (RecursiveRwLockReadGuard<'_, ()>, SealedChunk) {
        let held = self.versions.read();
        let current = self.writer.lock().log.chunk_of(chunk.first).and_then(|chunk| chunk.sealed());
        (held, current.unwrap_or(*chunk))
    }
}
