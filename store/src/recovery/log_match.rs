//! Compares a copy of a chunk with the log that it is to become part of, and places it as
//! [`evener_core::membership::log_match`] decides.

use std::io;

use evener_core::{
    common::LogIndex,
    membership::log_match::{Comparison, Placement},
};

use crate::{
    disk::{Disk, Op},
    encoding::payload::is_same_entry,
    error::OpenError,
    format::{
        chunk::chunk_file,
        frame::Frame,
        scan::{Scan, ScanStep},
    },
    metadata::{lost_tail::LostTail, watermark::Watermark},
    recovery::{
        chunk_files,
        patch::{frame_at, last_committed},
        repair::{self, copy_file},
    },
    state::checkpoint::SavedCheckpoint,
};

/// Returns the last frame of a log at rest that is known to be committed: by the watermark, the mark of a lost tail,
/// a footer or a checkpoint.
///
/// # Errors
///
/// The disk fails.
pub fn committed(disk: &dyn Disk, chunk_bytes: u64) -> Result<Option<LogIndex>, OpenError> {
    let action = || OpenError::io(format!("read the log in {}", disk.name()));
    let marked = LostTail::read(disk)?.and_then(|mark| mark.committed);
    let (mut committed, mut next) = (last_committed(disk).max(marked), None);
    for chunk in chunk_files(disk)?.into_iter().rev() {
        if repair::is_sealed(disk, chunk, chunk_bytes).map_err(action())? {
            let next = next.map_or_else(|| repair::end_of_frames(disk, chunk), Ok).map_err(action())?;
            committed = committed.max(Some(chunk.max(LogIndex(next.0.saturating_sub(1)))));
            break;
        }
        next = Some(chunk);
    }
    for SavedCheckpoint { checkpoint, .. } in SavedCheckpoint::read(disk).0 {
        if Some(checkpoint.index) <= committed {
            continue;
        }
        // The checkpoint may be that of another node, whose log has another entry there.
        let chunk = repair::chunk_at(disk, checkpoint.index)?;
        let mut scan = Scan::new(disk, chunk, disk.len(&chunk_file(chunk)).map_err(action())?.unwrap_or(0));
        while scan.location.offset < scan.len
            && let ScanStep::Frame(frame, _) = scan.step().map_err(action())?
        {
            if (frame.index, frame.term) == (checkpoint.index, checkpoint.term) {
                committed = Some(frame.index);
            }
        }
    }
    Ok(committed)
}

/// Returns whether two frames hold the same entry, of which either may be blanked, compacted or lost.
#[must_use]
pub fn is_same_frame(one: &Frame, other: &Frame) -> bool {
    if one.needs_baseline() || other.needs_baseline() {
        // The footer, from which a lost frame is made, does not have its kind.
        let shape = |frame: &Frame| (frame.index, frame.term, frame.bytes(), frame.ends_chunk());
        return shape(one) == shape(other);
    }
    *one == Frame { payload: one.payload.clone(), ..other.clone() } && is_same_entry(&one.payload, &other.payload)
}

/// Compares the valid frames at the start of a copy with the node's own. Up to the first difference, both have the same
/// offsets, so damage of the own chunk does not end the comparison. A frame that `is_own` rejects counts as damage.
fn compare_copy(
    disk: &dyn Disk,
    chunk: LogIndex,
    chunk_bytes: u64,
    is_own: impl Fn(&Frame) -> bool,
) -> io::Result<Comparison> {
    let next_chunk = chunk_files(disk).map_err(io::Error::other)?.into_iter().find(|first| *first > chunk);
    let mut found = Comparison { next_chunk, ..Comparison::default() };
    let Some(len) = disk.len(&chunk_file(chunk))? else { return Ok(found) };
    let mut own = Scan::new(disk, chunk, len).yielding();
    let mut copy = Scan::of_file(disk, copy_file(chunk), chunk, disk.len(&copy_file(chunk))?.unwrap_or(0));
    while !copy.is_full(chunk_bytes) {
        let (offset, index) = (copy.location.offset, copy.next);
        match (frame_at(&mut own, offset, index)?.filter(&is_own), frame_at(&mut copy, offset, index)?) {
            (own, None) => return Ok(Comparison { is_longer: own.is_some(), ..found }),
            (Some(own), Some(copied)) if !is_same_frame(&own, &copied) => {
                return Ok(Comparison { first_difference: Some(index), has_last: false, ..found });
            }
            (own, Some(_)) => found.has_last = own.is_some(),
        }
    }
    Ok(found)
}

/// Removes a copy of committed frames if it differs from the node's own, so that no frame is repaired from it. Returns
/// the first difference. `is_own` rejects frames that a lost write has left although they were truncated.
///
/// # Errors
///
/// The disk fails.
pub fn discard_if_different(
    disk: &dyn Disk,
    chunk: LogIndex,
    chunk_bytes: u64,
    is_own: impl Fn(&Frame) -> bool,
) -> io::Result<Option<LogIndex>> {
    let difference = compare_copy(disk, chunk, chunk_bytes, is_own)?.first_difference;
    if difference.is_some() {
        disk.perform(vec![Op::Remove { file: copy_file(chunk) }])?;
    }
    Ok(difference)
}

/// Returns whether the file of a chunk is an earlier version of itself: nothing in it is invalid, but it does not end
/// where the next chunk begins, or lacks what the watermark covers. It may have frames that were truncated since.
fn is_stale(disk: &dyn Disk, chunk: LogIndex, chunk_bytes: u64) -> io::Result<bool> {
    let Some(len) = disk.len(&chunk_file(chunk))? else { return Ok(false) };
    let synced = Watermark::read(disk).ok().flatten().and_then(|watermark| watermark.end);
    let mut lacks_synced = synced.filter(|(location, _)| location.chunk == chunk);
    let mut scan = Scan::new(disk, chunk, len);
    while scan.location.offset < len && matches!(scan.step()?, ScanStep::Frame(..)) {
        lacks_synced.take_if(|synced| *synced == (scan.location, scan.next));
    }
    let next = chunk_files(disk).map_err(io::Error::other)?.into_iter().find(|first| *first > chunk);
    let is_short = lacks_synced.is_some() || next.is_some_and(|next| next != scan.next);
    Ok(is_short && len >= chunk_bytes && scan.last_written()?.is_none())
}

/// Verifies a complete copy, and makes it part of a log at rest unless the rule forbids that. The log is known to be
/// committed up to `committed`. A crash at any point leaves a log of one history.
///
/// # Errors
///
/// The copy is damaged, or the disk fails.
pub fn place(disk: &dyn Disk, chunk: LogIndex, chunk_bytes: u64, committed: Option<LogIndex>) -> io::Result<Placement> {
    repair::verify_copy(disk, chunk, chunk_bytes)?;
    let is_stale = is_stale(disk, chunk, chunk_bytes)?;
    let comparison = compare_copy(disk, chunk, chunk_bytes, |_| !is_stale)?;
    let placement = comparison.placement(committed);
    match placement {
        Placement::Diverged(_) | Placement::TooShort => return Ok(placement),
        Placement::Replace => assert_eq!(comparison.first_difference, None, "later chunks would be of another history"),
        Placement::ReplaceSuffix => {
            assert!(comparison.next_chunk.is_none_or(|next| Some(next) > committed), "committed chunks are kept");
            // Some of what is removed may be acknowledged, if damage alone is why it goes.
            let mut ops = LostTail::mark(disk, committed).map_err(io::Error::other)?;
            ops.extend(Watermark { base: None, end: None, committed }.replace());
            disk.perform(ops)?;
            repair::remove_chunks_after(disk, chunk).map_err(io::Error::other)?;
        }
    }
    repair::place_verified_copy(disk, chunk, chunk_bytes).map(|()| placement)
}
