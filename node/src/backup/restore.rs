//! Makes a new cluster of a backup: its first node is started with the restored directory.

use std::{
    collections::BTreeMap,
    fs,
    path::Path,
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use evener_cluster::{
    restore::{self, NewCluster, RestoreError, RestorePoint, Restored, RestoredProcessor},
    verify::verify_directory,
};
use evener_core::{
    context,
    id::{ClusterId, ContextId, FeatureLevel, Incarnation},
    time::Timestamp,
};
use evener_store::{
    ChunkDisk, Disk, FileDisk,
    archive::{Archive, waiting},
    chunk::{CHUNK_DIR, chunk_file, chunk_first},
    disk::Form,
    error::OpenError,
    verify::hash_file,
};
use serde::Serialize;
use uuid::Uuid;

use super::{
    OpenBackup,
    directory::entries,
    files::log_of,
    kept::several_backups,
    manifest::{FileEntry, MANIFEST, Manifest, hex},
    not_read, open_backup, without_archive,
};
use crate::{
    api::Cut,
    codes,
    error::{ApiError, is_of_archive},
    model::reset,
    text::describe::time_text,
};

/// The result of a restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Restore {
    /// The data directory of the first node.
    pub directory: String,
    /// The id of the new cluster.
    pub cluster: String,
    /// The id of the cluster that was backed up.
    pub backup_of: String,
    /// The moment that was restored.
    #[serde(flatten)]
    pub cut: Cut,
    /// The number of events in the backup that are later than that moment, for each context but `system` that has
    /// some. An event also counts for the contexts that its own is merged into.
    pub left_out: BTreeMap<String, u64>,
    /// Its processors with their progress.
    pub processors: Vec<RestoredProcessor>,
}

/// Restores a backup, or the data directory of a stopped node, into an empty directory, up to a point of its log. With
/// `paused`, its processors are paused, so that no handler of the new cluster acts before an operator resumes them.
///
/// # Errors
///
/// The backup is damaged, incomplete, or of a newer version, it ends before the point, or the directory is not empty.
/// Nothing is written then.
pub fn restore(backup: &Path, data: &Path, to: RestorePoint, paused: bool) -> Result<Restore, ApiError> {
    restore_with(backup, Archive::default(), data, to, paused)
}

/// Does what [`restore`](fn@restore) does, and reads a node's archived chunks from `archive`.
///
/// # Errors
///
/// The same, or archived chunks cannot be read.
pub fn restore_with(
    backup: &Path,
    archive: Archive,
    data: &Path,
    to: RestorePoint,
    paused: bool,
) -> Result<Restore, ApiError> {
    check_empty(data)?;
    let (source, manifest) = match open_backup(backup)? {
        Some((source, manifest)) => {
            check_backup(&source, &manifest)?;
            (source, manifest)
        }
        None => waiting((), || open_node(backup, archive.clone()))?,
    };
    let (log, target) = (log_of(source, &manifest, archive), open_target(data)?);
    waiting((), || restore_to(&log, &manifest, to, taken_by(backup, &manifest), paused, &target))
}

pub(super) fn open_target(data: &Path) -> Result<Arc<dyn Disk>, ApiError> {
    Ok(Arc::new(FileDisk::open(data).map_err(not_read)?))
}

fn now() -> Timestamp {
    timestamp(SystemTime::now())
}

fn timestamp(time: SystemTime) -> Timestamp {
    Timestamp(time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis().try_into().unwrap_or(u64::MAX))
}

/// Returns the latest time at which a backup can have been taken. Its log only tells the time of the last entry, which
/// may be much earlier in an idle cluster. A stopped node has no manifest, and is current.
fn taken_by(backup: &Path, manifest: &Manifest) -> Timestamp {
    let written_last = if backup.is_file() { backup.to_owned() } else { backup.join(MANIFEST) };
    let written = fs::metadata(written_last).and_then(|file| file.modified()).ok().map(timestamp);
    // A manifest that was extracted from a tar file has the time of the last entry.
    let recorded = manifest.cut.as_ref().and_then(|cut| reset::time(&cut.recorded).ok());
    written.filter(|_| written > recorded).unwrap_or_else(now)
}

/// Opens the data directory of a stopped node as a backup with all of its log: what is left if a majority of the nodes
/// is lost.
fn open_node(directory: &Path, archive: Archive) -> Result<OpenBackup, ApiError> {
    let disk: Arc<dyn Disk> = Arc::new(FileDisk::open_read_only(directory).map_err(not_read)?);
    let log = ChunkDisk::new(disk.clone(), archive);
    let report = verify_directory(&log).map_err(not_read)?.ok_or_else(|| no_backup(directory))?;
    // The log alone is restored.
    if let Some(damaged) = report.log.damage.iter().find(|damaged| damaged.damage.file.starts_with(CHUNK_DIR)) {
        if is_of_archive(&damaged.damage.found) {
            return Err(without_archive(&format!("{}: {}", damaged.damage.file, damaged.damage.found)));
        }
        let message = format!("{} is damaged: {}; nothing was restored", directory.display(), damaged.damage);
        return Err(
            ApiError::new(&codes::BACKUP_DAMAGED, message).hint("restore a backup, or another node's directory")
        );
    }
    let (Some(identity), Some(end)) = (report.identity, report.end) else { return Err(no_backup(directory)) };
    let mut manifest = Manifest::new(identity.cluster.0, identity.chunk_bytes);
    for chunk in disk.list(CHUNK_DIR).map_err(OpenError::io("list the chunks")).map_err(not_read)? {
        let Some(first) = chunk_first(&chunk) else { continue };
        let file = chunk_file(first);
        let bytes = match first == end.chunk && log.form(&file).is_ok_and(|form| form == Form::Plain) {
            true => end.offset,
            false => disk.len(&file).map_err(OpenError::io("read the log")).map_err(not_read)?.unwrap_or(0),
        };
        manifest.files.push(FileEntry { file, bytes, sealed: false, hash: String::new() });
    }
    manifest.files.retain(|entry| entry.chunk() <= Some(end.chunk));
    Ok((disk, manifest))
}

/// Returns the error for a directory without a manifest, which may have several backups in it.
fn no_backup(directory: &Path) -> ApiError {
    let message = format!("{} holds no backup: it has no backup.json", directory.display());
    several_backups(directory).unwrap_or_else(|| ApiError::new(&codes::NO_BACKUP, message))
}

/// Checks that a directory is empty, or does not exist. A refused restore may have left the files that it is locked by.
pub(super) fn check_empty(data: &Path) -> Result<(), ApiError> {
    let failed = |error| ApiError::new(&codes::FILE, format!("failed to read {}: {error}", data.display()));
    let names = |directory: &Path| entries(directory).map_err(failed);
    let mut there = names(data)?;
    there.retain(|name| name != "lock" && !FileDisk::DIRECTORIES.contains(&name.as_str()));
    for directory in FileDisk::DIRECTORIES.iter().filter(|name| !name.is_empty()) {
        there.extend(names(&data.join(directory))?);
    }
    let Some(first) = there.first() else { return Ok(()) };
    Err(ApiError::new(&codes::NOT_EMPTY, format!("{} is not empty: it has '{first}'", data.display())))
}

/// Checks that this build can restore the backup, and every byte of it.
pub(super) fn check_backup(source: &Arc<dyn Disk>, manifest: &Manifest) -> Result<(), ApiError> {
    let cut = manifest.complete(&**source)?;
    if cut.level > FeatureLevel::CURRENT.0 {
        let message = format!(
            "the backup in {} needs feature level {}, and this build has {}",
            source.name(),
            cut.level,
            FeatureLevel::CURRENT
        );
        return Err(ApiError::new(&codes::NO_BACKUP, message).hint("restore it with a newer version of evener"));
    }
    for entry in &manifest.files {
        let why = match hash_file(&**source, &entry.file, entry.bytes) {
            Ok(hash) if hex(hash) == entry.hash => continue,
            Ok(_) => "its bytes do not match the hash in the manifest".to_owned(),
            Err(error) => format!("it cannot be read: {error}"),
        };
        let message = format!("{} in {} is damaged: {why}; nothing was restored", entry.file, source.name());
        return Err(ApiError::new(&codes::BACKUP_DAMAGED, message));
    }
    Ok(())
}

/// Restores a verified backup, which has everything that was recorded until `taken`.
pub(super) fn restore_to(
    source: &ChunkDisk,
    manifest: &Manifest,
    to: RestorePoint,
    taken: Timestamp,
    paused: bool,
    target: &Arc<dyn Disk>,
) -> Result<Restore, ApiError> {
    let new = NewCluster { cluster: ClusterId(Uuid::now_v7()), incarnation: Incarnation(Uuid::new_v4()), paused };
    restore_as(source, manifest, to, taken, new, target)
}

/// Restores a verified backup as the cluster with these ids.
pub(super) fn restore_as(
    source: &ChunkDisk,
    manifest: &Manifest,
    to: RestorePoint,
    taken: Timestamp,
    new: NewCluster,
    target: &Arc<dyn Disk>,
) -> Result<Restore, ApiError> {
    let target: &Arc<dyn Disk> = &(Arc::new(ChunkDisk::new(target.clone(), Archive::default())) as _);
    let up_to = |to| restore::restore(source, manifest.chunk_bytes, to, target, new);
    let restored = match (up_to(to), to) {
        (Err(RestoreError::AfterEnd { .. }), RestorePoint::Time(time)) if time <= taken => up_to(RestorePoint::End),
        (restored, _) => restored,
    };
    let Restored { last, recorded, heads, processors } = restored.map_err(|error| match error {
        RestoreError::Open(error) => {
            let hint = "empty the directory, and restore again; no node starts with an incomplete one";
            not_read(error).doing(format!("failed to restore into {}", target.name())).hint(hint)
        }
        RestoreError::AfterEnd { head, recorded } => {
            let end = time_text(recorded);
            let message = format!("the backup in {} ends at position {head} and {end}", source.name());
            ApiError::new(&codes::USAGE, message).hint("name an earlier point, or leave it out; nothing was restored")
        }
        error @ RestoreError::Context(_) => {
            ApiError::new(&codes::UNKNOWN_CONTEXT, format!("in the backup in {}, {error}", source.name()))
                .hint("name one of them with --context, or use --to-time; nothing was restored")
        }
        error @ RestoreError::Compacted => {
            ApiError::new(&codes::USAGE, format!("in the backup in {}, {error}", source.name()))
                .hint("name a later point, or use an older backup; nothing was restored")
        }
        RestoreError::BeforeCreation => {
            let message = format!("the cluster of the backup in {} was created later", source.name());
            ApiError::new(&codes::USAGE, message).hint("name a later time; nothing was restored")
        }
    })?;
    let heads: BTreeMap<_, _> = heads.into_iter().map(|(context, head)| (context, head.0)).collect();
    let level = FeatureLevel::CURRENT.0;
    Ok(Restore {
        directory: target.name(),
        cluster: new.cluster.to_string(),
        backup_of: manifest.cluster.to_string(),
        left_out: manifest.cut.as_ref().map(|cut| left_out(&cut.heads, &heads)).unwrap_or_default(),
        cut: Cut { entry: last.0, recorded: time_text(recorded), heads, level },
        processors,
    })
}

/// Returns by how much the heads of users' contexts in a backup exceed the restored ones.
fn left_out(backed_up: &BTreeMap<String, u64>, restored: &BTreeMap<String, u64>) -> BTreeMap<String, u64> {
    let of_users = backed_up.iter().filter(|(name, _)| context::of(name) != ContextId::SYSTEM);
    let later = of_users.map(|(name, head)| (name.clone(), head.saturating_sub(*restored.get(name).unwrap_or(&0))));
    later.filter(|(_, events)| *events > 0).collect()
}
