//! Reads a node's log from its chunk files. The node's own reader is not used: it would answer from memory, and a read
//! that finds damage would start a repair.

use bytes::Bytes;
use evener_core::common::{LogIndex, Term};
use evener_store::{
    Disk, Frame,
    format::{
        chunk::{CHUNK_HEADER_BYTES, chunk_file, is_full},
        frame::{FRAME_HEADER_BYTES, FrameLocation},
    },
};

/// A position between two entries of a log.
#[derive(Clone, Copy, Debug)]
pub struct LogCursor {
    /// The term of the entry before the cursor.
    pub previous: Option<Term>,
    location: FrameLocation,
    chunk_bytes: u64,
}

impl LogCursor {
    /// Creates a cursor before the first entry.
    #[must_use]
    pub fn new(chunk_bytes: u64) -> Self {
        Self { previous: None, location: start_of(LogIndex(0)), chunk_bytes }
    }

    /// Reads the next entry and moves past it. Returns `None` at the end of the log and at damage.
    pub fn read(&mut self, disk: &dyn Disk) -> Option<Frame> {
        let (file, offset) = (chunk_file(self.location.chunk), self.location.offset);
        let length = Frame::length(&disk.read(&file, offset, FRAME_HEADER_BYTES).ok()?).ok()?;
        let entry = Frame::decode(self.location, &Bytes::from(disk.read(&file, offset, length).ok()?)).ok()?;
        self.previous = Some(entry.term);
        self.location.offset += length as u64;
        if is_full(self.location.offset, self.chunk_bytes) || entry.ends_chunk() {
            self.location = start_of(entry.index.next());
        }
        Some(entry)
    }
}

fn start_of(chunk: LogIndex) -> FrameLocation {
    FrameLocation { chunk, offset: CHUNK_HEADER_BYTES as u64 }
}
