//! Gives a disk snapshot a baseline of its own, if its archived entries were compacted after it was taken.
//!
//! The baseline that replaces those entries lies beyond the snapshot's end. But a node drops a chunk only after its
//! checkpoint and its index cover it, and these two have all that a baseline needs.

use std::{io, sync::Arc};

use evener_core::{
    command::Command,
    common::{ContextId, LogIndex},
    erasure::{
        StorageChange,
        compaction::{BASELINE_END, BASELINE_PART, COMPACTED, CompactionChange, Floor, Floors, SEALING},
    },
};
use evener_store::{
    ChunkDisk, Disk, Identity, JournalSettings,
    archive::Archive,
    disk::{Op, overlay::Overlay},
    format::chunk::{CHUNK_DIR, chunk_file, chunk_first},
    index::Index,
    rebuild::derived::index_files,
    recovery::verify::hash,
    state::baseline::{Baseline, PART_BYTES, first_unsealed, for_each_until},
};

use super::{RestoreError, RestoredLog, wait};
use crate::{applied::recovery::AppliedState, offline::replay::Replay, raft::check_membership};

/// The small files that opening a journal reads, and may write.
const COPIED: [&str; 5] = ["identity", "vote", "watermark", "checkpoint", "checkpoint.previous"];

/// Returns the `files` of a node with a baseline at the end of the log. Whatever changes is on the empty disk
/// `scratch`.
///
/// # Errors
///
/// The checkpoint or the index does not cover the compacted entries, or a disk fails.
pub fn add_baseline(
    files: &Arc<dyn Disk>,
    identity: &Identity,
    archive: &Archive,
    scratch: Arc<dyn Disk>,
) -> Result<Arc<dyn Disk>, RestoreError> {
    let &Identity { cluster, chunk_bytes, .. } = identity;
    // The journal seals chunks in the background, so only the original files are a log at rest.
    let original = ChunkDisk::new(files.clone(), archive.clone());
    let files = writable(files, first_unsealed(&original, chunk_bytes)?, scratch)?;
    let disk = Arc::new(ChunkDisk::new(files.clone(), archive.clone()));
    let settings = JournalSettings { chunk_bytes, ..JournalSettings::default() };
    let (AppliedState { view, index, .. }, journal, _) =
        AppliedState::open(disk, settings, Default::default(), cluster, check_membership)?;
    let mut log = RestoredLog { journal, replay: Replay::from(view.fork()), index: Some(index.clone()) };
    log.replay()?;
    commit(&log, SEALING, CompactionChange::Seal)?;

    let (last, state) = (log.replay.checkpoint(), log.replay.state().clone());
    let (at, term, membership) = (last.index, last.term, last.membership.into());
    let mut baseline = Baseline { at, term, membership, state, ..Baseline::default() };
    if !baseline.state.drop_compacted(at, &compacted_floors(&original, chunk_bytes, &index, at)?) {
        return Err(RestoreError::Compacted);
    }
    index.end_part(at.next());
    index.write_complete_parts()?;
    index.set_compaction(baseline.state.safeguards.compaction.clone());
    baseline.revisions = index.revisions_at_floors()?;

    log.replay = Replay::after(Some(baseline.clone()))?;
    let (quotes, bytes) = (baseline.take_quotes(), baseline.encode()?);
    let parts = bytes.chunks(PART_BYTES).map(|part| CompactionChange::Part(at, part.to_vec()));
    quotes.into_iter().chain(parts).try_for_each(|change| commit(&log, BASELINE_PART, change))?;
    commit(&log, BASELINE_END, CompactionChange::Written(at, hash(&bytes)))?;
    // A baseline is found by its footer, which is written before any later entry.
    log.commit(Vec::new())?;
    wait(|done| log.journal.append(Vec::new(), done))?;
    Ok(files)
}

fn commit(log: &RestoredLog, context: ContextId, change: CompactionChange) -> io::Result<()> {
    log.commit_in(context, vec![Command::Storage(StorageChange::Compaction(change))])
}

/// Copies the files that may change to `scratch`, and returns that with the others.
fn writable(files: &Arc<dyn Disk>, unsealed: LogIndex, scratch: Arc<dyn Disk>) -> io::Result<Arc<dyn Disk>> {
    let chunks = files.list(CHUNK_DIR)?.into_iter().filter_map(|name| chunk_first(&name));
    let (sealed, open): (Vec<_>, Vec<_>) = chunks.partition(|first| *first < unsealed);
    for file in open.into_iter().map(chunk_file).chain(COPIED.map(String::from)) {
        let Some(len) = files.len(&file)? else { continue };
        let write = Op::Write { file: file.clone(), offset: 0, bytes: files.read(&file, 0, len as usize)?.into() };
        scratch.perform(vec![Op::Create { file, preallocate: 0 }, write])?;
    }
    let borrowed = sealed.into_iter().map(chunk_file).chain(index_files(&**files)?);
    Ok(Arc::new(Overlay::new(scratch, borrowed.map(|file| (file, files.clone())))))
}

/// Returns the floors that cover all compacted entries. That of [`COMPACTED`] only marks the first, which may have no
/// events.
fn compacted_floors(disk: &dyn Disk, chunk_bytes: u64, index: &Index, at: LogIndex) -> io::Result<Floors> {
    let mut floors = Floors::new();
    for_each_until(disk, chunk_bytes, at, |_, frame, apply_result| {
        let (position, recorded, entry) = (apply_result.positions().end, apply_result.recorded, frame.index);
        if frame.is_compacted() {
            floors.entry(COMPACTED).or_insert(Floor { first_entry: entry, ..Floor::default() });
        }
        if frame.is_compacted() && apply_result.events > 0 && position > index.first(apply_result.context) {
            floors.insert(apply_result.context, Floor { position, first_entry: entry, last_entry: entry, recorded });
        }
    })?;
    for (context, floor) in floors.iter_mut().filter(|(context, _)| **context != COMPACTED) {
        floor.first_entry = index.location(*context, index.first(*context))?.map_or(floor.first_entry, |it| it.index);
    }
    Ok(floors)
}
