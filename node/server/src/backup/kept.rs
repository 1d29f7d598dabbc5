//! Several backups in one directory, each in a subdirectory that is named after its time. They share the files of
//! sealed chunks by hard links, so that each takes little more space than what is new in it.
//!
//! ```text
//! backups/2026-01-31T080000.123Z/    a backup
//! backups/2026-01-31T090000.456Z/    a later one
//! backups/next/                      the one in progress
//! backups/.lock                      held from the beginning of a backup to its last deletion
//! ```
//!
//! A backup gets its name when it is complete, and only then are the oldest ones deleted. So an interruption never
//! leaves fewer backups than are to be kept.

use std::{
    fs::{self, File, TryLockError},
    io,
    os::unix::fs::{DirBuilderExt, MetadataExt},
    path::{Path, PathBuf},
    sync::Arc,
};

use evener_api::internal::Service;
use evener_store::{Disk, FileDisk, OpenError, disk::Op, format::chunk::CHUNK_DIR};

use super::{
    BackupOptions, BackupOutcome,
    create::{backup_in, check_target, preview, report_completed},
    manifest::{MANIFEST, Manifest},
    name::is_name,
    not_read, open_backup,
    pruning::{self, Collection, new_name, prune, read_kept},
};
use crate::{
    api::{Ask, ask},
    codes,
    error::ApiError,
};

/// The name of the backup in progress.
const NEXT: &str = "next";
/// The name of a backup while it is deleted.
const DELETED: &str = "being-deleted";

/// Backs up the cluster behind `service` into a new subdirectory of `directory`, and then deletes all but the latest
/// `options.keep` backups of that cluster there. Backups of other clusters, and those whose manifest cannot be read,
/// stay.
///
/// # Errors
///
/// The directory is itself a backup or cannot be written, or no node answers. No backup is deleted then.
pub(super) async fn add(
    service: &dyn Service,
    directory: &Path,
    options: &BackupOptions,
) -> Result<BackupOutcome, ApiError> {
    if directory.join(MANIFEST).exists() {
        let message = format!("{} is a single backup, not a directory of backups", directory.display());
        return Err(ApiError::new(&codes::OTHER_BACKUP, message).hint("use another directory, or leave out --keep"));
    }
    let failed = |error: io::Error| {
        ApiError::new(&codes::FILE, format!("failed to keep backups in {}: {error}", directory.display()))
    };
    let cluster = ask::ClusterStatus.send(service).await?;
    let next = directory.join(NEXT);
    check_target(&next)?;
    let _lock =
        if options.dry_run { None } else { Some(lock(directory).map_err(failed)?.ok_or_else(|| busy(directory))?) };
    let found = if directory.exists() { kept(directory).map_err(failed)? } else { Vec::new() };
    let names: Vec<_> = found.iter().filter_map(|backup| Some(backup.file_name()?.to_str()?.to_owned())).collect();
    // Those of another cluster may be all that is left of it, if this one was created after its disks were lost.
    let is_of_cluster = |manifest: &Manifest| manifest.cluster.to_string() == cluster.cluster;
    let mut own = read_kept(&directory, &names);
    own.retain(|backup| is_of_cluster(&backup.manifest));
    if options.dry_run {
        let latest = own.last().map(|latest| open_backup(&directory.join(&latest.name))).transpose()?.flatten();
        let mut done = preview(service, directory, latest, options).await?;
        done.backup.directory = directory.location(&new_name(&done.backup.cut.recorded, own.last(), &names));
        pruning::preview(&directory, own, options, &mut done);
        return Ok(done);
    }
    let disk = FileDisk::open(&next).map_err(not_read)?;
    let is_current = |it: Manifest| is_of_cluster(&it) && own.iter().all(|kept| kept.manifest.entry() <= it.entry());
    if !Manifest::read(&disk).is_ok_and(|begun| begun.is_some_and(is_current)) {
        clear(&disk).map_err(failed)?;
        if let Some(latest) = own.last() {
            let shared = share(&directory.join(&latest.name), &next, &latest.manifest);
            shared.and_then(|()| latest.manifest.write(&disk)).map_err(failed)?;
        }
    }
    let (manifest, mut done) = backup_in(service, directory, &disk, options).await?;
    // A chunk may have got its footer since, which only extends its file.
    let is_same = |other: &Manifest| other.cut == manifest.cut && other.names().eq(manifest.names());
    let same = own.last().filter(|latest| is_same(&latest.manifest)).map(|latest| latest.name.clone());
    let name = same.clone().unwrap_or_else(|| new_name(&done.backup.cut.recorded, own.last(), &names));
    let named = directory.join(&name);
    if same.is_some() { refresh(&named, &next, &manifest) } else { fs::rename(&next, &named) }.map_err(failed)?;
    File::open(directory).and_then(|directory| directory.sync_all()).map_err(failed)?;
    drop(disk);
    done.backup.directory = directory.location(&name);
    prune(&directory, own, (name, manifest), options, &mut done)?;
    remove_deleted(&directory.join(DELETED)).map_err(failed)?;
    report_completed(service, &done.backup).await;
    Ok(done)
}

/// Creates and locks a directory of backups; returns `None` if it is locked already.
fn lock(directory: &Path) -> io::Result<Option<Lock>> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    let file = File::create(directory.join(".lock"))?;
    match file.try_lock() {
        Ok(()) => Ok(Some(Lock(file))),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

struct Lock(File);

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing is not enough while a process that is being started has a copy of the descriptor.
        drop(self.0.unlock());
    }
}

fn busy(directory: &Path) -> ApiError {
    ApiError::new(&codes::DATA_LOCKED, format!("another backup is writing to {}", directory.display()))
        .hint("wait for that backup to finish")
}

impl Collection for &Path {
    fn location(&self, name: &str) -> String {
        self.join(name).display().to_string()
    }

    fn open(&self, name: &str) -> Result<Arc<dyn Disk>, ApiError> {
        let missing = || ApiError::new(&codes::NO_BACKUP, format!("{} has no {MANIFEST}", self.location(name)));
        Ok(open_backup(&self.join(name))?.ok_or_else(missing)?.0)
    }

    fn is_shared(&self, file: &str, backups: [&str; 2]) -> bool {
        let inodes = backups.map(|name| fs::metadata(self.join(name).join(file)).map(|it| (it.dev(), it.ino())));
        matches!(inodes, [Ok(one), Ok(other)] if one == other)
    }

    fn delete(&self, name: &str) -> io::Result<bool> {
        // A restore holds this lock. It is released first, because NFS cannot remove a directory with an open file.
        if matches!(FileDisk::open(self.join(name)), Err(OpenError::Locked { .. })) {
            return Ok(false);
        }
        delete(&self.join(name)).map(|()| true)
    }
}

/// Gives a backup the files of the same moment in `next`, which may be repairs, one by one, so that it stays complete.
fn refresh(backup: &Path, next: &Path, manifest: &Manifest) -> io::Result<()> {
    fs::create_dir_all(backup.join(CHUNK_DIR))?;
    for file in manifest.names() {
        fs::rename(next.join(&file), backup.join(&file))?;
    }
    File::open(backup.join(CHUNK_DIR))?.sync_all()?;
    fs::rename(next.join(MANIFEST), backup.join(MANIFEST))?;
    File::open(backup)?.sync_all()?;
    let deleted = next.with_file_name(DELETED);
    remove_deleted(&deleted).and_then(|()| fs::rename(next, deleted))
}

/// Returns the backups in a directory, in the order of their names.
pub(super) fn kept(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if is_name(&entry.file_name().to_string_lossy()) && entry.file_type()?.is_dir() {
            found.push(entry.path());
        }
    }
    found.sort_unstable();
    Ok(found)
}

/// Removes what an interrupted backup has left.
fn clear(disk: &dyn Disk) -> io::Result<()> {
    let chunks = disk.list(CHUNK_DIR)?.into_iter().map(|name| format!("{CHUNK_DIR}/{name}"));
    let manifest = disk.len(MANIFEST)?.map(|_| MANIFEST.to_owned());
    disk.perform(manifest.into_iter().chain(chunks).map(|file| Op::Remove { file }).collect())
}

/// Puts the files of the backup in `from` into the directory `to`, which has none. Those of sealed chunks never change,
/// so both backups can use the same. The backup copies those again that are missing or cannot be read.
fn share(from: &Path, to: &Path, manifest: &Manifest) -> io::Result<()> {
    for entry in &manifest.files {
        let (from, to) = (from.join(&entry.file), to.join(&entry.file));
        // Some file systems have no hard links.
        let is_linked = entry.sealed && fs::hard_link(&from, &to).is_ok();
        if !is_linked && fs::copy(&from, &to).is_ok() {
            File::open(&to)?.sync_all()?;
        }
    }
    Ok(())
}

/// Deletes a backup. It loses its name first, so that an interruption leaves no part of it there.
fn delete(backup: &Path) -> io::Result<()> {
    let deleted = backup.with_file_name(DELETED);
    remove_deleted(&deleted)?;
    fs::rename(backup, &deleted)?;
    remove_deleted(&deleted)
}

fn remove_deleted(deleted: &Path) -> io::Result<()> {
    match fs::remove_dir_all(deleted) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Returns the error for a directory of kept backups that was given in place of one of them; `None` if it has none.
pub(super) fn several_backups(directory: &Path) -> Option<ApiError> {
    let backups = kept(directory).ok()?;
    let cluster = |backup: &Path| Some(open_backup(backup).ok()??.1.cluster);
    let own = cluster(backups.last()?);
    let entry = |backup: &&PathBuf| open_backup(backup).ok()??.1.entry();
    let latest = backups.iter().filter(|backup| cluster(backup) == own).max_by_key(entry)?;
    let mut hint = format!("the latest is {}", latest.display());
    if let Some(other) = backups.iter().rfind(|backup| cluster(backup).is_some_and(|other| Some(other) != own)) {
        hint += &format!("; the latest of an earlier cluster is {}", other.display());
    }
    let message = format!("{} is not one backup: it has a subdirectory for each", directory.display());
    Some(ApiError::new(&codes::NO_BACKUP, message).hint(hint))
}
