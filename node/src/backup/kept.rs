//! Several backups in one directory, each in a subdirectory that is named after its time. They share the files of
//! sealed chunks by hard links, so that each takes little more space than what is new in it.
//!
//! ```text
//! backups/2026-01-31T080000.123Z/    a backup
//! backups/2026-01-31T090000.456Z/    a later one
//! backups/next/                      the one in progress
//! ```
//!
//! A backup gets its name when it is complete, and only then are the oldest ones deleted. So an interruption never
//! leaves fewer backups than are to be kept.

use std::{
    fs::{self, File},
    io,
    num::NonZeroUsize,
    path::{Path, PathBuf},
};

use evener_store::{Disk, FileDisk, chunk::CHUNK_DIR, disk::Op};

use super::{
    create::{Backup, Medium, backup_to, check_target, report_completed},
    manifest::{MANIFEST, Manifest},
    not_read, open_backup,
};
use crate::{
    api::{Answers, Ask, ask},
    codes,
    error::ApiError,
};

/// The name of the backup in progress.
const NEXT: &str = "next";
/// The name of a backup while it is deleted.
const DELETED: &str = "being-deleted";

/// Backs up the cluster that `answers` into a new subdirectory of `directory`, and then deletes all but the latest
/// `keep` backups of that cluster there. Backups of other clusters, and those whose manifest cannot be read, stay.
///
/// # Errors
///
/// The directory is itself a backup or cannot be written, or no node answers. No backup is deleted then.
pub async fn backup_and_keep(
    answers: &dyn Answers,
    directory: &Path,
    rate: u64,
    keep: NonZeroUsize,
) -> Result<Backup, ApiError> {
    if directory.join(MANIFEST).exists() {
        let message = format!("{} is a single backup, not a directory of backups", directory.display());
        return Err(ApiError::new(&codes::OTHER_BACKUP, message).hint("use another directory, or leave out --keep"));
    }
    let failed = |error: io::Error| {
        ApiError::new(&codes::FILE, format!("failed to keep backups in {}: {error}", directory.display()))
    };
    let cluster = ask::ClusterStatus.send(answers).await?;
    let next = directory.join(NEXT);
    check_target(&next)?;
    // It stays locked until the backup has its name.
    let disk = FileDisk::open(&next).map_err(not_read)?;
    let is_of_cluster = |manifest: &Manifest| manifest.cluster.to_string() == cluster.cluster;
    if !Manifest::read(&disk).is_ok_and(|begun| begun.as_ref().is_some_and(is_of_cluster)) {
        clear(&disk).map_err(failed)?;
        // One that cannot be read must not prevent new ones.
        let open = |backup: PathBuf| Some((open_backup(&backup).ok()??.1, backup));
        let backups = kept(directory).map_err(failed)?.into_iter().rev();
        if let Some((manifest, latest)) = backups.filter_map(open).find(|(manifest, _)| is_of_cluster(manifest)) {
            share(&latest, &next, &manifest).and_then(|()| manifest.write(&disk)).map_err(failed)?;
        }
    }
    let mut done = backup_to(answers, &disk, rate, Medium::Directory).await?;
    let named = directory.join(name(&done.cut.recorded));
    // It was made at the same time of the log, so the new one has everything that it has.
    delete(&named).and_then(|()| fs::rename(&next, &named)).map_err(failed)?;
    File::open(directory).and_then(|directory| directory.sync_all()).map_err(failed)?;
    done.directory = named.display().to_string();
    let mut others = kept(directory).map_err(failed)?;
    others.retain(|backup| *backup != named);
    // Those of another cluster may be all that is left of it, if this one was created after its disks were lost.
    let is_own =
        |backup: &PathBuf| open_backup(backup).is_ok_and(|open| open.is_some_and(|(_, it)| is_of_cluster(&it)));
    let mut old: Vec<_> = others.into_iter().filter(is_own).collect();
    // Names are out of order if the log's time was reset.
    old.sort_by_cached_key(|backup| Some(open_backup(backup).ok()??.1.cut?.entry));
    old.truncate((old.len() + 1).saturating_sub(keep.get()));
    old.iter().try_for_each(|backup| delete(backup)).map_err(failed)?;
    done.deleted = old.len() as u64;
    report_completed(answers, &done).await;
    Ok(done)
}

/// Returns the name of a backup as of this time in RFC 3339; names are in the order of their times.
pub(super) fn name(recorded: &str) -> String {
    let time = recorded.parse::<jiff::Timestamp>().unwrap_or_default();
    time.strftime("%Y-%m-%dT%H%M%S.%3fZ").to_string()
}

/// Returns whether a text has the form of a backup's [`name`].
pub(super) fn is_name(text: &str) -> bool {
    text.replace(|c: char| c.is_ascii_digit(), "0") == "0000-00-00T000000.000Z"
}

/// Returns the backups in a directory, oldest first.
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

/// Deletes a backup if it exists. It loses its name first, so that an interruption leaves no part of it there.
fn delete(backup: &Path) -> io::Result<()> {
    let deleted = backup.with_file_name(DELETED);
    for step in [fs::remove_dir_all(&deleted), fs::rename(backup, &deleted), fs::remove_dir_all(&deleted)] {
        match step {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// Returns the error for a directory of kept backups that was given in place of one of them; `None` if it has none.
pub(super) fn several_backups(directory: &Path) -> Option<ApiError> {
    let mut backups = kept(directory).ok()?;
    let cluster = |backup: &Path| Some(open_backup(backup).ok()??.1.cluster);
    let latest = backups.pop()?;
    let (mut hint, own) = (format!("the latest is {}", latest.display()), cluster(&latest));
    if let Some(other) = backups.iter().rfind(|backup| cluster(backup).is_some_and(|other| Some(other) != own)) {
        hint += &format!("; the latest of an earlier cluster is {}", other.display());
    }
    let message = format!("{} is not one backup: it has a subdirectory for each", directory.display());
    Some(ApiError::new(&codes::NO_BACKUP, message).hint(hint))
}
