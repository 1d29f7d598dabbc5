//! Repair of chunks with copies from other nodes (P8). Sealed chunks are the same on every node, so a copy replaces a
//! damaged one as it is. A copy is written into a file of its own and verified before it takes the place of the chunk.

use std::io;

use bytes::Bytes;
use evener_core::common::LogIndex;

use crate::{
    disk::{Disk, Op},
    error::{Damage, OpenError},
    format::{
        chunk::{CHUNK_DIR, chunk_file},
        scan::{Scan, ScanStep},
    },
    recovery::{UNFINISHED, chunk_files, read_footer, verify::verify_chunk_in},
};

/// Returns the file of the copy of a chunk.
#[must_use]
pub fn copy_file(chunk: LogIndex) -> String {
    chunk_file(chunk) + UNFINISHED
}

/// Returns the chunk from which the log must be copied to repair damage that prevents a start. Returns `None` if no
/// copy of the log can repair it: other nodes do not have this node's vote or identity.
///
/// # Errors
///
/// The chunks cannot be listed.
pub fn first_to_copy(disk: &dyn Disk, damage: &Damage) -> Result<Option<LogIndex>, OpenError> {
    let of_log = damage.file.starts_with(CHUNK_DIR) || ["watermark", "checkpoint"].contains(&&*damage.file);
    // Without a frame, the damage concerns the end of the log.
    let frame = damage.frame.unwrap_or(LogIndex(u64::MAX));
    let named = damage.file.rsplit('/').next().and_then(crate::format::chunk::chunk_first);
    let from = named.map_or(frame, |chunk| chunk.min(frame));
    Ok(if of_log { Some(chunk_at(disk, from)?) } else { None })
}

/// Returns the last chunk that starts at this frame or before it; the first one of every log if there is none.
///
/// # Errors
///
/// The chunks cannot be listed.
pub fn chunk_at(disk: &dyn Disk, frame: LogIndex) -> Result<LogIndex, OpenError> {
    Ok(chunk_files(disk)?.into_iter().rfind(|first| *first <= frame).unwrap_or_default())
}

/// Returns the index after the valid frames at the start of a chunk. Reads the whole chunk.
///
/// # Errors
///
/// The file cannot be read.
pub fn end_of_frames(disk: &dyn Disk, chunk: LogIndex) -> io::Result<LogIndex> {
    let Some(len) = disk.len(&chunk_file(chunk))? else { return Ok(chunk) };
    let mut scan = Scan::new(disk, chunk, len);
    while let ScanStep::Frame(..) = scan.step()? {}
    Ok(scan.next)
}

/// Returns the number of chunks.
///
/// # Errors
///
/// The chunks cannot be listed.
pub fn chunks(disk: &dyn Disk) -> Result<u64, OpenError> {
    Ok(chunk_files(disk)?.len() as u64)
}

/// Returns whether the file of a chunk has a valid footer: then all its frames were committed and synced here.
///
/// # Errors
///
/// The file cannot be read.
pub fn is_sealed(disk: &dyn Disk, chunk: LogIndex, chunk_bytes: u64) -> io::Result<bool> {
    let file = chunk_file(chunk);
    match disk.len(&file)? {
        Some(len) => Ok(read_footer(disk, &file, chunk, len, chunk_bytes)?.is_some()),
        None => Ok(false),
    }
}

/// Returns the first chunk after this one that is sealed: all entries before it were committed and synced here.
///
/// # Errors
///
/// The chunks cannot be listed or read.
pub fn sealed_after(disk: &dyn Disk, chunk: LogIndex, chunk_bytes: u64) -> Result<Option<LogIndex>, OpenError> {
    for later in chunk_files(disk)?.into_iter().filter(|first| *first > chunk) {
        if is_sealed(disk, later, chunk_bytes).map_err(OpenError::io("read a chunk"))? {
            return Ok(Some(later));
        }
    }
    Ok(None)
}

/// Writes a part of a copy. The first part, at offset 0, replaces what an interrupted copy has left.
///
/// # Errors
///
/// The disk fails.
pub fn write_copy(disk: &dyn Disk, chunk: LogIndex, offset: u64, bytes: Bytes) -> io::Result<()> {
    write_part(disk, copy_file(chunk), offset, bytes)
}

/// Writes a part of a file and syncs it. The part at offset 0 replaces an existing file.
pub(crate) fn write_part(disk: &dyn Disk, file: String, offset: u64, bytes: Bytes) -> io::Result<()> {
    let mut ops = Vec::new();
    if offset == 0 {
        ops.push(Op::Remove { file: file.clone() });
        ops.push(Op::Create { file: file.clone(), preallocate: 0 });
    }
    ops.push(Op::Write { file: file.clone(), offset, bytes });
    // A sync of the whole file at its end would delay whatever else uses the disk.
    ops.push(Op::SyncData { file });
    disk.perform(ops)
}

/// Returns the hash in the footer of a copy; `None` if it has no valid one.
pub(crate) fn hash_of_copy(disk: &dyn Disk, chunk: LogIndex, chunk_bytes: u64) -> io::Result<Option<u128>> {
    let file = copy_file(chunk);
    let len = disk.len(&file)?.unwrap_or(0);
    Ok(read_footer(disk, &file, chunk, len, chunk_bytes)?.map(|(footer, _)| footer.hash))
}

/// Verifies a complete copy, and puts it in the place of its chunk. The caller must know that it has the same entries;
/// otherwise see [`crate::recovery::log_match::place`].
///
/// # Errors
///
/// The copy is damaged, or the disk fails.
pub fn place_copy(disk: &dyn Disk, chunk: LogIndex, chunk_bytes: u64) -> io::Result<()> {
    verify_copy(disk, chunk, chunk_bytes)?;
    place_verified_copy(disk, chunk, chunk_bytes)
}

pub(crate) fn verify_copy(disk: &dyn Disk, chunk: LogIndex, chunk_bytes: u64) -> io::Result<()> {
    // The head has its own checksum, and the rest is checked whenever it is downloaded.
    if disk.form(&copy_file(chunk))?.is_archived() && hash_of_copy(disk, chunk, chunk_bytes)?.is_some() {
        return Ok(());
    }
    let first_damage = verify_chunk_in(disk, copy_file(chunk), chunk, chunk_bytes).into_iter().next();
    first_damage.map_or(Ok(()), |damage| Err(damage.into()))
}

pub(crate) fn place_verified_copy(disk: &dyn Disk, chunk: LogIndex, chunk_bytes: u64) -> io::Result<()> {
    let file = copy_file(chunk);
    // As by the journal, a chunk that accepts more frames has space for them.
    let is_open =
        disk.len(&file)?.is_none_or(|len| len < chunk_bytes) && hash_of_copy(disk, chunk, chunk_bytes)?.is_none();
    let preallocate = if is_open { chunk_bytes } else { 0 };
    disk.perform(vec![
        Op::Create { file: file.clone(), preallocate },
        Op::SyncData { file: file.clone() },
        Op::Rename { from: file, to: chunk_file(chunk) },
        Op::SyncDir { dir: CHUNK_DIR.into() },
    ])
}

/// Removes all chunks after this one.
///
/// # Errors
///
/// The disk fails.
pub fn remove_chunks_after(disk: &dyn Disk, last: LogIndex) -> Result<(), OpenError> {
    let later = chunk_files(disk)?.into_iter().filter(|first| *first > last);
    // Each removal is synced, so that a crash leaves no gap.
    let remove = |first| [Op::Remove { file: chunk_file(first) }, Op::SyncDir { dir: CHUNK_DIR.into() }];
    let ops = later.rev().flat_map(remove).collect();
    disk.perform(ops).map_err(OpenError::io(format!("remove chunks in {}", disk.name())))
}
