//! Synced frames that a power cut has garbled (P1). An append, like the footer of a chunk, rewrites the block that
//! holds the frames before it, so that block can be destroyed together with the write in flight, on several nodes at
//! once.
//!
//! A start reports this as damage, and the node copies the log from the others. If too few of them run for that, it
//! cuts the tail off like a torn write, and takes part with the mark of a [`LostTail`].

use std::io;

use evener_core::common::LogIndex;

use crate::{
    disk::{BLOCK_BYTES, Disk, Op},
    error::{Damage, OpenError},
    format::{
        chunk::{CHUNK_DIR, CHUNK_HEADER_BYTES, chunk_file, chunk_first, create, decode_header},
        footer::FOOTER_BYTES_MIN,
        frame::{FrameError, FrameLocation},
        scan::{Scan, ScanStep},
    },
    metadata::{lost_tail::LostTail, watermark::Watermark},
    recovery::{
        chunk_files,
        repair::{is_sealed, sealed_after},
    },
    state::checkpoint::SavedCheckpoint,
};

/// More than the bytes that a frame usually adds to a footer.
const ROW_BYTES: u64 = 16;

/// Damage at the end of the log that a write in flight explains, although the watermark or a checkpoint covers it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GarbledTail {
    /// The first frame that is lost.
    pub next: LogIndex,
    /// The last frame that the node knows to be committed. It may be among the lost ones.
    pub committed: Option<LogIndex>,
    location: FrameLocation,
    watermark: Watermark,
    chunk_bytes: u64,
    has_frames: bool,
}

impl GarbledTail {
    /// Returns the tail that has this damage, which prevents a start; `None` if the damage is of another kind.
    ///
    /// # Errors
    ///
    /// The disk fails.
    pub fn find(disk: &dyn Disk, chunk_bytes: u64, damage: &Damage) -> Result<Option<Self>, OpenError> {
        let (Some(&last), Ok(Some(watermark))) = (chunk_files(disk)?.last(), Watermark::read(disk)) else {
            return Ok(None);
        };
        let chunk = damage.file.rsplit('/').next().and_then(chunk_first).unwrap_or(last);
        if sealed_after(disk, chunk, chunk_bytes)?.is_some() {
            return Ok(None);
        }
        let action = || OpenError::io(format!("read the end of the log in {}", disk.name()));
        let Some(len) = disk.len(&chunk_file(chunk)).map_err(action())? else { return Ok(None) };
        let Some((scan, reach)) = end_of_frames(disk, chunk, len, chunk_bytes).map_err(action())? else {
            return Ok(None);
        };
        let (location, next, has_frames) = (scan.location, scan.next, !scan.is_full(chunk_bytes));
        let is_in_checkpoint = damage.file == SavedCheckpoint::FILES[0] && damage.frame >= Some(next);
        let is_last_write = watermark.end.is_none_or(|(synced, _)| {
            let block = synced.offset - synced.offset % BLOCK_BYTES as u64;
            synced.chunk < chunk || (synced.chunk == chunk && synced.offset <= len && reach > block)
        });
        let is_seal = !has_frames
            || (len >= chunk_bytes && reach + BLOCK_BYTES as u64 > chunk_bytes)
            || may_end_early(&scan, reach, chunk_bytes).map_err(action())?;
        let is_rewritten = if chunk == last { is_last_write } else { is_seal };
        if !is_rewritten || (damage.file != chunk_file(chunk) && !is_in_checkpoint) {
            return Ok(None);
        }
        let marked = LostTail::read(disk)?.and_then(|mark| mark.committed);
        let applied = SavedCheckpoint::read(disk).0.iter().map(|saved| saved.checkpoint.index).max();
        let committed = watermark.committed.max(applied).max(marked);
        Ok(Some(Self { next, committed, location, watermark, chunk_bytes, has_frames }))
    }

    /// Returns whether frames are lost. Otherwise only a footer is, which follows from the frames.
    #[must_use]
    pub const fn has_frames(&self) -> bool {
        self.has_frames
    }

    /// Marks the directory, and cuts the tail off. After a crash in between, a start finds the tail again.
    ///
    /// # Errors
    ///
    /// The disk fails.
    pub fn cut(self, disk: &dyn Disk) -> Result<(), OpenError> {
        let Self { next, committed, location, watermark, chunk_bytes, .. } = self;
        let (file, action) = (chunk_file(location.chunk), format!("cut off the end of the log in {}", disk.name()));
        let truncate = Op::Truncate { file: file.clone(), len: location.offset };
        if !self.has_frames() {
            return disk.perform(vec![truncate, Op::SyncData { file }]).map_err(OpenError::io(action));
        }
        let mut ops = LostTail::mark(disk, committed)?;
        for file in SavedCheckpoint::FILES {
            if SavedCheckpoint::read_from(disk, file).ok().flatten().is_some_and(|it| it.checkpoint.index >= next) {
                ops.extend([Op::Remove { file: file.into() }, Op::SyncDir { dir: String::new() }]);
            }
        }
        let base = watermark.base.filter(|base| *base < next);
        ops.extend(Watermark { base, end: None, committed }.write_and_sync());
        for later in chunk_files(disk)?.into_iter().rev().take_while(|first| *first > location.chunk) {
            ops.extend([Op::Remove { file: chunk_file(later) }, Op::SyncDir { dir: CHUNK_DIR.into() }]);
        }
        if next == location.chunk {
            ops.extend([Op::Remove { file }, Op::SyncDir { dir: CHUNK_DIR.into() }]);
        } else {
            ops.extend([truncate, create(location.chunk, chunk_bytes), Op::SyncData { file }]);
        }
        disk.perform(ops).map_err(OpenError::io(action))
    }
}

/// Returns whether the invalid bytes at which a scan has stopped may be the last block of a chunk that ended early:
/// no more than a footer follows that block.
fn may_end_early(scan: &Scan<'_>, reach: u64, chunk_bytes: u64) -> io::Result<bool> {
    let footer = BLOCK_BYTES as u64 + ROW_BYTES * (scan.next.0 - scan.location.chunk.0);
    let has_room = (reach + FOOTER_BYTES_MIN as u64..=chunk_bytes).contains(&scan.len);
    Ok(has_room && scan.last_written()? < Some(reach + BLOCK_BYTES as u64 + footer))
}

/// Returns a scan that has read the valid frames of a chunk, and the offset up to which the invalid bytes after them
/// belong together. Returns `None` if no torn write leaves such a chunk.
fn end_of_frames(disk: &dyn Disk, chunk: LogIndex, len: u64, chunk_bytes: u64) -> io::Result<Option<(Scan<'_>, u64)>> {
    let file = chunk_file(chunk);
    if is_sealed(disk, chunk, chunk_bytes)? {
        return Ok(None);
    }
    if decode_header(chunk, &disk.read(&file, 0, CHUNK_HEADER_BYTES.min(len as usize))?).is_err() {
        return Ok(Some((Scan::new(disk, chunk, len).starting_at_header(), CHUNK_HEADER_BYTES as u64)));
    }
    let mut scan = Scan::new(disk, chunk, len);
    while !scan.is_full(chunk_bytes) {
        match scan.step()? {
            ScanStep::Frame(..) => {}
            ScanStep::WrongIndex(_)
            | ScanStep::Invalid(FrameError::Version(_) | FrameError::Kind(_) | FrameError::Flags(_)) => {
                return Ok(None);
            }
            ScanStep::Invalid(_) => break,
        }
    }
    let reach = scan.declared_end()?;
    Ok(Some((scan, reach)))
}
