//! Seals full chunks with their footers, and checks that a sealed chunk still matches its footer.

use std::{collections::BTreeSet, io};

use evener_core::common::{LogIndex, Term};
use xxhash_rust::xxh3::Xxh3;

use super::{Inner, Journal};
use crate::{
    error::Damage,
    format::{
        apply_result::ApplyResult,
        chunk::{CHUNK_HEADER_BYTES, chunk_file, damaged_frame, read_written},
        footer,
        frame::FrameError,
        scan::{Scan, ScanStep},
        sealed::SealedChunk,
    },
    log::{
        Phase,
        writer::{Input, Writer},
    },
};

impl Journal {
    /// Seals the full chunks, the oldest first. May read them; the disk thread writes the footers. A chunk that is
    /// known to be damaged, and those after it, stay open until it is repaired.
    pub fn seal_full_chunks(&self) {
        let _in_order = self.inner.sealing.lock();
        loop {
            let damaged = self.damaged_chunks();
            let sealing = begin_sealing(&mut self.inner.writer.lock(), &damaged);
            let Some(sealing) = sealing else { return };
            let input = match self.inner.noting_damage(sealing.first, self.inner.footer_of(&sealing)) {
                Ok((footer, hash)) => Input::Seal { chunk: sealing.first, footer, hash },
                Err(error) if Damage::of(&error).is_some() => {
                    let mut writer = self.inner.writer.lock();
                    writer.log.chunk_mut(sealing.first).expect("a chunk being sealed stays").phase = Phase::Open;
                    return;
                }
                Err(error) => Input::Failed(format!("failed to seal {}: {error}", chunk_file(sealing.first))),
            };
            self.step(input);
        }
    }
}

impl Inner {
    /// Checks that a sealed chunk has exactly the footer that follows from its frames and apply results. Returns the
    /// damage that comes first in the file, which nodes compare.
    pub(super) fn verify_sealed(&self, chunk: &SealedChunk) -> io::Result<()> {
        let (_held, chunk) = self.current(chunk);
        let SealedChunk { first, next, end, .. } = chunk;
        self.disk.forget(&chunk_file(first));
        if self.disk.form(&chunk_file(first))?.is_archived() {
            return chunk.read_summary(&*self.disk).map(drop);
        }
        let footer = chunk.read_footer(&*self.disk);
        let (footer, read) = footer.or_else(|error| self.hash_frames(first, next, end, &[]).and(Err(error)))?;
        let sealing = SealInput {
            first,
            ends: footer.ends,
            terms: footer.terms,
            apply_results: footer.apply_results,
            hash: None,
        };
        let (made, _) = self.footer_of(&sealing)?;
        if made != read {
            return Err(chunk.damaged_footer("its footer does not match its frames"));
        }
        Ok(())
    }

    /// Encodes the footer of a chunk. Unless its hash is known, reads it and checks each frame.
    fn footer_of(&self, sealing: &SealInput) -> io::Result<(Vec<u8>, u128)> {
        let hash = sealing.hash.clone().map_or_else(|| self.hash_frames_ending(sealing.first, &sealing.ends), Ok)?;
        footer::encode(sealing.first, &sealing.ends, &sealing.terms, &sealing.apply_results, hash)
            .map_err(io::Error::other)
    }

    /// Reads and checks the header of a chunk and the frames that end at these offsets, and returns their hash.
    pub(super) fn hash_frames_ending(&self, first: LogIndex, ends: &[u32]) -> io::Result<Xxh3> {
        let end = ends.last().copied().unwrap_or(0);
        self.hash_frames(first, LogIndex(first.0 + ends.len() as u64), end.into(), ends)
    }

    /// Reads and checks the header of a chunk and its frames before `next`, which end at `end`, and returns their hash.
    /// `ends` are the offsets at which the frames end, as far as they are known.
    pub(super) fn hash_frames(&self, first: LogIndex, next: LogIndex, end: u64, ends: &[u32]) -> io::Result<Xxh3> {
        let file = chunk_file(first);
        let header = read_written(&*self.disk, first, 0, CHUNK_HEADER_BYTES)?;
        crate::format::chunk::decode_header(first, &header)?;
        let mut hash = Xxh3::new();
        hash.update(&header);
        let end = end.min(self.disk.len(&file)?.unwrap_or(0));
        let mut scan = Scan::new(&*self.disk, first, end).yielding();
        for number in 0..(next.0 - first.0) as usize {
            let (location, index) = (scan.location, scan.next);
            let damage = |error| Err(damaged_frame(first, location.offset, index, &error).into());
            match scan.step()? {
                ScanStep::Frame(_, bytes) => hash.update(&bytes),
                ScanStep::Invalid(error) => return damage(error),
                ScanStep::WrongIndex(_) => return damage(FrameError::Empty),
            }
            if ends.get(number).is_some_and(|end| scan.location.offset != u64::from(*end)) {
                let found = "the frame here had another length when it was written";
                return Err(Damage::new(file, location.offset, found).with_frame(index).into());
            }
        }
        Ok(hash)
    }
}

/// The input of a footer.
struct SealInput {
    first: LogIndex,
    ends: Vec<u32>,
    terms: Vec<(LogIndex, Term)>,
    apply_results: Vec<ApplyResult>,
    /// The hash of the header and the frames; `None` if they have to be read.
    hash: Option<Xxh3>,
}

/// Returns the number of the oldest chunk that is to be sealed.
pub(super) fn full_chunk(writer: &Writer) -> Option<usize> {
    let Writer { log, applied_next, .. } = writer;
    let ready = (*applied_next).min(log.durable.map(LogIndex::next)).unwrap_or_default();
    let open = log.chunks.iter().enumerate().filter(|(_, chunk)| !chunk.is_sealed());
    let mut full = open.take_while(|(_, chunk)| chunk.next() <= ready && chunk.is_full);
    full.find(|(_, chunk)| chunk.phase != Phase::Sealing).map(|(at, _)| at)
}

fn begin_sealing(writer: &mut Writer, damaged: &BTreeSet<LogIndex>) -> Option<SealInput> {
    let at = full_chunk(writer).filter(|at| !damaged.contains(&writer.log.chunks[*at].first))?;
    let Writer { log, apply_results, hashes, .. } = writer;
    let chunk = &mut log.chunks[at];
    chunk.phase = Phase::Sealing;
    let (first, next, ends) = (chunk.first, chunk.next(), chunk.ends.clone());
    let hash = hashes.take(first, chunk.end());
    let oldest = apply_results.front().map_or(first, |apply_result| apply_result.index);
    let skip = (first.0 - oldest.0) as usize;
    let apply_results = apply_results.iter().skip(skip).take(ends.len()).cloned().collect();
    Some(SealInput { first, ends, terms: log.terms_in(first, next), apply_results, hash })
}
