//! One chunk in memory, where a backup verifies and packs it before anything is written.

use std::{io, iter, sync::Arc, thread};

use bytes::Bytes;
use evener_core::common::LogIndex;
use evener_store::{
    ChunkDisk, Disk, Done, Frame,
    archive::Archive,
    disk::{Op, Space},
    format::{
        chunk::{CHUNK_HEADER_BYTES, chunk_file_bytes_max},
        frame::FrameLocation,
    },
    recovery::log_match::is_same_frame,
};

use super::{
    files::read_only,
    manifest::{FileEntry, PACKED, hex},
};

/// The last bytes of a sealed chunk, which begin with its hash.
pub(super) const FOOTER_END_BYTES: usize = 24;

/// The bytes of a chunk. As a disk, it has them under every name.
pub(super) struct ChunkCopy {
    pub first: LogIndex,
    pub bytes: Bytes,
    /// Whether they include the footer.
    pub sealed: bool,
    /// The next chunk of the backup.
    pub next: Option<u64>,
}

/// Returns the hash in the footer with which these bytes end.
pub(super) fn footer_hash(bytes: &[u8]) -> Option<String> {
    Some(hex(u128::from_le_bytes(*bytes.last_chunk::<FOOTER_END_BYTES>()?.first_chunk()?)))
}

impl ChunkCopy {
    /// Reads and unpacks what there is of a backup's file, without checking it.
    pub(super) fn load(disk: &dyn Disk, entry: &FileEntry, chunk_bytes: u64) -> Option<Self> {
        let (first, file) = (entry.chunk()?, &entry.file);
        let read = |disk: &dyn Disk, len_max: u64| {
            let len =
                Some(disk.len(file).ok()??.min(len_max)).filter(|len| *len <= chunk_file_bytes_max(chunk_bytes))?;
            Some(Self { first, bytes: disk.read(file, 0, len as usize).ok()?.into(), sealed: entry.sealed, next: None })
        };
        let stored = read(disk, entry.bytes)?;
        if !file.ends_with(PACKED) {
            return Some(stored);
        }
        read(&ChunkDisk::new(Arc::new(stored), Archive::default()), u64::MAX)
    }

    /// Returns whether another copy, which may be damaged, has another intact entry in the place of one of its own.
    pub(super) fn contradicts(&self, other: &Self) -> bool {
        let mut offset = CHUNK_HEADER_BYTES;
        self.frames().any(|own| {
            let theirs = other.frame_at(offset);
            offset += own.bytes();
            theirs.is_some_and(|theirs| !is_same_frame(&own, &theirs))
        })
    }

    fn frame_at(&self, offset: usize) -> Option<Frame> {
        let rest = self.bytes.slice(offset.min(self.bytes.len())..);
        Frame::decode(FrameLocation { chunk: self.first, offset: offset as u64 }, &rest).ok()
    }

    /// Returns the hash in its footer, which changes when an erasure rewrites it.
    pub(super) fn version(&self) -> Option<String> {
        footer_hash(&self.bytes).filter(|_| self.sealed)
    }

    /// Returns whether it begins with the entries of another copy. Either may have blanked ones.
    pub(super) fn continues(&self, earlier: &Self) -> bool {
        let mut own = self.frames();
        earlier.frames().all(|frame| own.next().is_some_and(|own| is_same_frame(&own, &frame)))
    }

    /// Returns whether nothing follows its frames. A verification takes zeros there for unused space.
    pub(super) fn ends_with_frame(&self) -> bool {
        self.frames_end() == self.bytes.len()
    }

    /// Returns the offset at which its frames end.
    pub(super) fn frames_end(&self) -> usize {
        CHUNK_HEADER_BYTES + self.frames().map(|frame| frame.bytes()).sum::<usize>()
    }

    fn frames(&self) -> impl Iterator<Item = Frame> {
        let mut offset = CHUNK_HEADER_BYTES;
        iter::from_fn(move || self.frame_at(offset).inspect(|frame| offset += frame.bytes()))
    }
}

/// Reads a range of a file that is in memory.
pub(super) fn read_range(bytes: &[u8], offset: u64, len: usize) -> io::Result<Vec<u8>> {
    Ok(bytes.get(offset as usize..).and_then(|rest| rest.get(..len)).ok_or(io::ErrorKind::UnexpectedEof)?.to_vec())
}

impl Disk for ChunkCopy {
    fn submit(&self, _: Vec<Op>, done: Done) {
        thread::spawn(|| done(Err(read_only())));
    }

    fn perform(&self, _: Vec<Op>) -> io::Result<()> {
        Err(read_only())
    }

    fn read(&self, _: &str, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        read_range(&self.bytes, offset, len)
    }

    fn len(&self, _: &str) -> io::Result<Option<u64>> {
        Ok(Some(self.bytes.len() as u64))
    }

    fn list(&self, _: &str) -> io::Result<Vec<String>> {
        Ok(Vec::new())
    }

    fn space(&self) -> io::Result<Space> {
        Ok(Space::default())
    }

    fn name(&self) -> String {
        "memory".into()
    }
}
