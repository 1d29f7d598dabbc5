//! The last writes of an earlier process, whose syncs may have failed.
//!
//! After a failed sync, ext4 and XFS keep the pages and mark them clean. They can be read, and later syncs succeed, but
//! the device never gets them. So a start writes these bytes again before it relies on them. The writer has one group
//! in flight and stops at its first failure, which leaves two places: the end of the log, and the newest footer.
//! A patch can be anywhere, so it leaves an [`Intent`].

use std::io;

use super::patch_intent::Intent;
use crate::{
    disk::{Disk, Form, Op},
    format::chunk::{CHUNK_HEADER_BYTES, chunk_file},
    log::{Chunk, Log, writer::TORN_BYTES_MAX},
    metadata::{boot, watermark::Watermark},
    state::checkpoint::SavedCheckpoint,
};

/// Returns the operations that write and sync them again.
pub(super) fn rewrites(
    disk: &dyn Disk,
    log: &Log,
    watermark: Watermark,
    saved: Option<&SavedCheckpoint>,
) -> io::Result<Vec<Op>> {
    let intents = Intent::list(disk)?;
    let removals = intents.iter().map(|intent| Op::Remove { file: intent.file() });
    if boot::has_changed(disk) {
        return Ok(removals.collect());
    }
    let patches = intents.iter().filter_map(|Intent { chunk, bytes }| {
        let end = log.chunks.iter().find(|it| it.first == *chunk)?.end();
        Some((*chunk, bytes.start..bytes.end.min(end)))
    });
    let frames = log.chunks.last().filter(|chunk| !chunk.is_sealed()).map(|chunk| {
        let synced = watermark.end.filter(|(end, _)| end.chunk == chunk.first).map_or(0, |(end, _)| end.offset);
        let last_group = chunk.end().saturating_sub((TORN_BYTES_MAX + CHUNK_HEADER_BYTES) as u64);
        (chunk.first, synced.max(last_group)..chunk.end())
    });
    // A checkpoint has the apply results of a chunk until its footer is synced.
    let confirmed =
        saved.map(|it| it.open.first().map_or(it.checkpoint.index.next(), |apply_result| apply_result.index));
    let newest = log.chunks.iter().rev().find_map(Chunk::sealed).filter(|chunk| Some(chunk.next) > confirmed);
    let mut ops = Vec::new();
    for (chunk, range) in newest.map(|it| (it.first, it.end..it.bytes)).into_iter().chain(frames).chain(patches) {
        let (file, offset) = (chunk_file(chunk), range.start);
        // The other forms get their name after their sync.
        if !range.is_empty() && disk.form(&file)? == Form::Plain {
            let bytes = disk.read(&file, offset, (range.end - offset) as usize)?.into();
            ops.extend([Op::Write { file: file.clone(), offset, bytes }, Op::SyncData { file }]);
        }
    }
    ops.extend(removals);
    Ok(ops)
}
