//! Repair of single frames in their place (P8), for a chunk that no copy can replace: it still grows, or every copy is
//! damaged somewhere. A committed frame has the same bytes at the same offset on every node.
//!
//! Only invalid frames are overwritten, and only with valid ones, so an interrupted patch loses nothing.

use std::io;

use bytes::Bytes;
use evener_core::common::LogIndex;

use crate::{
    disk::{Disk, Form, Op},
    format::{
        chunk::{CHUNK_HEADER_BYTES, chunk_file, create, encode_header, is_full},
        frame::{Frame, FrameLocation},
        scan::{Scan, ScanStep},
    },
    metadata::watermark::Watermark,
    recovery::{
        patch_intent::Intent,
        repair::{copy_file, is_sealed},
    },
};

/// Returns the last frame that is both committed and synced according to the watermark, if that can be read.
#[must_use]
pub fn last_committed(disk: &dyn Disk) -> Option<LogIndex> {
    let Watermark { end, committed, .. } = Watermark::read(disk).ok()??;
    Some(committed?.min(LogIndex(end?.1.0.checked_sub(1)?)))
}

/// Repairs a chunk of a log that is not open from its copy, up to frame `last`, which is at most [`last_committed`].
/// Returns whether anything was repaired.
///
/// Damage that no intact frame follows is left: it may extend over acknowledged frames beyond the watermark, and a
/// start would no longer notice that they are missing.
///
/// # Errors
///
/// A write or a sync fails.
pub fn patch_at_rest(disk: &dyn Disk, chunk: LogIndex, chunk_bytes: u64, last: LogIndex) -> io::Result<bool> {
    // A chunk that cannot be read has to be replaced.
    let Ok(mut patch) = Patch::find(disk, chunk, chunk_bytes, last, &[], |_| None) else { return Ok(false) };
    patch.writes.truncate(patch.before_intact);
    let repairs = !patch.writes.is_empty();
    disk.perform(patch.into_ops())?;
    Ok(repairs)
}

/// The writes that repair a chunk.
pub(crate) struct Patch {
    chunk: LogIndex,
    /// The space that the file needs: none if it ends with a footer, which must stay at its end.
    preallocate: u64,
    /// The bytes with their offsets, in ascending order.
    writes: Vec<(u64, Bytes)>,
    /// The number of writes that precede the last intact frame.
    before_intact: usize,
}

impl Patch {
    /// Finds the invalid frames up to `last`, which must be committed, and takes each from memory or from the copy of
    /// the chunk. Ends at the first one that neither has. `ends` are the offsets at which the frames end, as far as
    /// they are known: a lost write may have left a frame that was truncated since, which has a valid checksum.
    pub(crate) fn find(
        disk: &dyn Disk,
        chunk: LogIndex,
        chunk_bytes: u64,
        last: LogIndex,
        ends: &[u32],
        in_memory: impl Fn(LogIndex) -> Option<Frame>,
    ) -> io::Result<Self> {
        let file = chunk_file(chunk);
        let len = disk.len(&file)?.ok_or(io::ErrorKind::NotFound)?;
        // Only a plain chunk has its frames at their offsets.
        if disk.form(&file)? != Form::Plain {
            return Ok(Self { chunk, preallocate: 0, writes: Vec::new(), before_intact: 0 });
        }
        let mut own = Scan::new(disk, chunk, len);
        let mut copy = Scan::of_file(disk, copy_file(chunk), chunk, disk.len(&copy_file(chunk))?.unwrap_or(0));
        let (mut writes, mut before_intact) = (Vec::new(), 0);
        let header = encode_header(chunk, chunk_bytes);
        if chunk <= last && disk.read(&file, 0, CHUNK_HEADER_BYTES.min(len as usize))? != header {
            writes.push((0, Bytes::copy_from_slice(&header)));
        }
        let (mut offset, mut index) = (CHUNK_HEADER_BYTES as u64, chunk);
        while index <= last && !is_full(offset, chunk_bytes) {
            let end = ends.get((index.0 - chunk.0) as usize);
            let fits = |frame: &Frame| end.is_none_or(|end| u64::from(*end) == offset + frame.bytes() as u64);
            let frame = if let Some(frame) = frame_at(&mut own, offset, index)?.filter(fits) {
                before_intact = writes.len();
                frame
            } else {
                let Some(frame) = frame_at(&mut copy, offset, index)?.filter(fits).or_else(|| in_memory(index)) else {
                    break;
                };
                let mut bytes = Vec::new();
                frame.encode(FrameLocation { chunk, offset }, &mut bytes);
                assert_eq!((frame.index, bytes.len()), (index, frame.bytes()), "a patch overwrites only its own frame");
                writes.push((offset, bytes.into()));
                frame
            };
            if frame.ends_chunk() {
                break;
            }
            (offset, index) = (offset + frame.bytes() as u64, index.next());
        }
        let preallocate = if is_sealed(disk, chunk, chunk_bytes).unwrap_or(false) { 0 } else { chunk_bytes };
        Ok(Self { chunk, preallocate, writes, before_intact })
    }

    /// Returns the operations that remove the copy and apply the patch.
    pub(crate) fn into_ops(self) -> Vec<Op> {
        let mut ops = vec![Op::Remove { file: copy_file(self.chunk) }];
        if let Some(((start, _), (last, bytes))) = self.writes.first().zip(self.writes.last()) {
            let intent = Intent { chunk: self.chunk, bytes: *start..last + bytes.len() as u64 };
            let file = chunk_file(self.chunk);
            ops.push(Op::Create { file: intent.file(), preallocate: 0 });
            // A truncated file gets its space back.
            ops.push(create(self.chunk, self.preallocate));
            ops.extend(self.writes.into_iter().map(|(offset, bytes)| Op::Write { file: file.clone(), offset, bytes }));
            ops.extend([Op::SyncData { file }, Op::Remove { file: intent.file() }]);
        }
        ops
    }
}

/// Returns the frame at an offset, if it is valid and has this index.
pub(crate) fn frame_at(scan: &mut Scan<'_>, offset: u64, index: LogIndex) -> io::Result<Option<Frame>> {
    if offset >= scan.len {
        return Ok(None);
    }
    scan.skip_to(offset, index);
    Ok(if let ScanStep::Frame(frame, _) = scan.step()? { Some(frame) } else { None })
}
