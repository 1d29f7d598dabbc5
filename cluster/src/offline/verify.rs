//! Verification of the data directory of a stopped node: reads every byte, applies the log, and compares the result
//! with the stored checkpoints and footers. Changes nothing.

use std::collections::BTreeMap;

use evener_core::common::{LogIndex, Position};
use evener_store::{
    Checkpoint, Damage, Disk, Frame, Identity, JournalSettings, OpenError, TornWrite,
    format::frame::FrameLocation,
    index::verify_files,
    recovery::{
        self,
        verify::{Damaged, LogReport, chunk_bytes, verify_checkpoints, verify_log},
    },
    state::baseline::Baseline,
};

use super::replay::Replay;
use crate::{applied::recovery::state_of, raft::check_membership};

/// The other files of the directory, all with checksums.
const SMALL_FILES: [&str; 5] = ["identity", "vote", "watermark", "checkpoint", "checkpoint.previous"];

/// The result of verifying a data directory.
#[derive(Clone, Debug)]
pub struct DirectoryReport {
    /// The identity of its node; `None` if it is damaged.
    pub identity: Option<Identity>,
    /// The log, and all damage in the directory.
    pub log: LogReport,
    /// The number of the events of users, if the log was applied to its end.
    pub events: Option<u64>,
    /// The checkpoints that were compared with the log, by their last frames.
    pub checkpoints: Vec<LogIndex>,
    /// A write that a crash tore: the next start truncates it.
    pub torn: Option<TornWrite>,
    /// The end of its last intact entry; `None` if it has none.
    pub end: Option<FrameLocation>,
}

/// The result of verifying a copy of a log.
#[derive(Clone, Debug)]
pub struct CopyReport {
    /// The log and its damage.
    pub log: LogReport,
    /// The positions of the next events after its last applied entry, by the names of their contexts.
    pub heads: BTreeMap<String, Position>,
    /// The number of the events of users up to there.
    pub events: u64,
}

/// Verifies the copy of a log on `disk`, which is complete: it has no torn write.
///
/// # Errors
///
/// The directory cannot be read. Damage is part of the report.
pub fn verify_copy(disk: &dyn Disk, chunk_bytes: u64) -> Result<CopyReport, OpenError> {
    let replay = replay_of(disk, chunk_bytes);
    let mut log =
        verify_log(disk, chunk_bytes, replay.replaced.clone(), &mut |_, frame: &Frame| replay.apply(frame).map(Some))?;
    log.damage.extend(log.tail.take());
    let state = replay.state();
    Ok(CopyReport { log, heads: state.heads(), events: state.events_of_users() })
}

/// Verifies the data directory on `disk`; returns `None` if it holds no node.
///
/// # Errors
///
/// The directory cannot be read. Damage is part of the report.
pub fn verify_directory(disk: &dyn Disk) -> Result<Option<DirectoryReport>, OpenError> {
    let (identity, mut damage) = match Identity::read(disk) {
        Ok(Some(identity)) => (Some(identity), Vec::new()),
        Ok(None) => return Ok(None),
        Err(OpenError::Damaged(damage)) => (None, vec![damage]),
        Err(error) => return Err(error),
    };
    let (checkpoints, damaged) = verify_checkpoints(disk);
    damage.extend(damaged);
    let of_chunks = || chunk_bytes(disk).unwrap_or(JournalSettings::default().chunk_bytes);
    let chunk_bytes = identity.as_ref().map_or_else(of_chunks, |identity| identity.chunk_bytes);

    let replay = replay_of(disk, chunk_bytes);
    let (mut compared, mut end) = (Vec::new(), None);
    let mut log = verify_log(disk, chunk_bytes, replay.replaced.clone(), &mut |location, frame: &Frame| {
        let apply_result = replay.apply(frame)?;
        end = Some(FrameLocation { offset: location.offset + frame.bytes() as u64, ..location });
        for (file, checkpoint) in checkpoints.iter().filter(|(_, checkpoint)| checkpoint.index == frame.index) {
            match replay.matches(checkpoint) {
                true => compared.push(checkpoint.index),
                false => damage.push(other_state(file, checkpoint)),
            }
        }
        Ok(Some(apply_result))
    })?;
    log.damage.extend(damage.into_iter().map(Damaged::from));
    let is_applied = log.damage.is_empty();
    for file in SMALL_FILES {
        let bytes = disk.len(file).map_err(OpenError::io(format!("read {file} in {}", disk.name())))?;
        (log.files, log.bytes) = (log.files + u64::from(bytes.is_some()), log.bytes + bytes.unwrap_or(0));
    }
    let indexed = verify_files(disk).map_err(OpenError::io(format!("list the index files in {}", disk.name())))?;
    (log.files, log.bytes) = (log.files + indexed.0, log.bytes + indexed.1);
    log.damage.extend(indexed.2.into_iter().map(Damaged::from));
    let torn = examine(disk, chunk_bytes, identity.as_ref(), &mut log)?;
    let events = is_applied.then(|| replay.state().events_of_users());
    Ok(Some(DirectoryReport { identity, log, events, checkpoints: compared, torn, end }))
}

/// Returns a replay that begins after the latest baseline. If that cannot be read, the verification finds out why.
fn replay_of(disk: &dyn Disk, chunk_bytes: u64) -> Replay {
    Baseline::find(disk, chunk_bytes, |_| false).and_then(Replay::after).unwrap_or_default()
}

fn other_state(file: &str, checkpoint: &Checkpoint) -> Damage {
    let found = "the state that it records does not match the log".to_owned();
    Damage { file: file.to_owned(), offset: 0, frame: Some(checkpoint.index), found }
}

/// Checks what a start would: the vote, the watermark, and whether the end of the log is a torn write, which is
/// returned, or damage.
fn examine(
    disk: &dyn Disk,
    chunk_bytes: u64,
    identity: Option<&Identity>,
    log: &mut LogReport,
) -> Result<Option<TornWrite>, OpenError> {
    let settings = JournalSettings { chunk_bytes, ..JournalSettings::default() };
    let mut accept = |checkpoint: &Checkpoint| match identity {
        Some(identity) => state_of(identity.cluster, checkpoint, check_membership).map(drop),
        None => Ok(()),
    };
    let damage = match recovery::examine(disk, settings, &mut accept) {
        Ok(recovered) => return Ok(recovered.and_then(|recovered| recovered.torn)),
        Err(OpenError::Damaged(damage)) => damage,
        Err(error) => return Err(error),
    };
    // Without an intact watermark, a torn write at the end cannot be distinguished from damage.
    log.damage.extend(log.tail.take());
    let same = |known: &Damaged| (&known.damage.file, known.damage.offset) == (&damage.file, damage.offset);
    if !log.damage.iter().any(same) {
        log.damage.push(damage.into());
    }
    Ok(None)
}

impl DirectoryReport {
    /// Returns whether the log has compacted entries without their baseline: see
    /// [`add_baseline`](super::restore::add_baseline).
    #[must_use]
    pub fn lacks_baseline(&self) -> bool {
        self.log.compacted.is_some()
    }
}
