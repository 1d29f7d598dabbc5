//! Names and deletes kept backups, in a directory or a bucket.
//!
//! Backups are ordered by their last entries, so no clock decides which one goes. One is deleted only if the new backup
//! continues its log, and has an intact version of every file that goes with it.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
    time::Duration,
};

use evener_core::common::LogIndex;
use evener_store::Disk;
use jiff::Timestamp;

use super::{
    BackupOptions, BackupOutcome,
    chunk_copy::ChunkCopy,
    create::is_intact,
    manifest::{FileEntry, Manifest},
    name::{name_at, time_of},
};
use crate::{codes, error::ApiError};

/// The last files of a backup whose entries are compared. Two, because the last one may have no entry with a time.
const COMPARED_FILES: usize = 2;

/// A directory or a prefix with kept backups.
pub(super) trait Collection {
    /// Returns the path or the URL of a backup.
    fn location(&self, name: &str) -> String;
    fn open(&self, name: &str) -> Result<Arc<dyn Disk>, ApiError>;
    /// Returns whether a file that two backups name is stored only once.
    fn is_shared(&self, file: &str, backups: [&str; 2]) -> bool;
    /// Deletes a backup; returns `false` if it is in use.
    fn delete(&self, name: &str) -> io::Result<bool>;
}

/// One of several backups.
pub(super) struct Kept {
    pub name: String,
    pub manifest: Manifest,
    has_files: bool,
}

/// Returns the backups whose manifests can be read, those with the shortest logs first.
pub(super) fn read_kept(collection: &dyn Collection, names: &[String]) -> Vec<Kept> {
    let read = |name: &String| {
        let disk = collection.open(name).ok()?;
        let manifest = Manifest::read(&*disk).ok()??;
        Some(Kept { name: name.clone(), has_files: manifest.has_files_on(&*disk), manifest })
    };
    let mut kept: Vec<_> = names.iter().filter_map(read).collect();
    kept.sort_by_key(|backup| backup.manifest.entry());
    kept
}

/// Returns the name for a backup as of this time in RFC 3339, which is none of the `taken` ones. The log's time may
/// stand still, so the name follows that of the `latest` backup unless the time has gone back.
pub(super) fn new_name(recorded: &str, latest: Option<&Kept>, taken: &[String]) -> String {
    let mut time: Timestamp = recorded.parse().unwrap_or_default();
    let is_earlier = |it: &&Kept| it.manifest.cut.as_ref().and_then(|cut| cut.recorded.parse().ok()) <= Some(time);
    time = latest.filter(is_earlier).and_then(|latest| time_of(&latest.name)).map_or(time, |named| time.max(named));
    while taken.contains(&name_at(time)) {
        time += Duration::from_millis(1);
    }
    name_at(time)
}

/// Splits the other backups of a cluster into the surplus and those that stay. Those that lack files go first.
fn split(mut others: Vec<Kept>, options: &BackupOptions) -> (Vec<Kept>, Vec<Kept>) {
    others.sort_by_key(|backup| backup.has_files);
    let staying = others.split_off(options.keep.map_or(0, |keep| (others.len() + 1).saturating_sub(keep.get())));
    (others, staying)
}

/// Adds to a dry run the backups of its cluster that it may delete.
pub(super) fn preview(collection: &dyn Collection, own: Vec<Kept>, options: &BackupOptions, done: &mut BackupOutcome) {
    // The log may grow before the real run, so even the latest backup counts as an older one.
    let (surplus, _) = split(own, options);
    done.deleted_backups = surplus.iter().map(|backup| collection.location(&backup.name)).collect();
    done.backup.deleted = surplus.len() as u64;
}

/// Deletes the surplus of a cluster's `own` backups, after the new one with this name and manifest is complete.
pub(super) fn prune(
    collection: &dyn Collection,
    mut own: Vec<Kept>,
    (name, manifest): (String, Manifest),
    options: &BackupOptions,
    done: &mut BackupOutcome,
) -> Result<(), ApiError> {
    own.retain(|backup| backup.name != name);
    let ((surplus, staying), new) = (split(own, options), Kept { name, manifest, has_files: true });
    let mut evidence = Evidence {
        collection,
        disk: collection.open(&new.name)?,
        files: new.manifest.files.iter().map(|entry| (entry.chunk(), (entry, false))).collect(),
        new: &new,
    };
    for old in surplus {
        let location = collection.location(&old.name);
        let failed = |error| ApiError::new(&codes::FILE, format!("failed to delete {location}: {error}"));
        if !evidence.covers(&old, staying.first().unwrap_or(&new))? {
            done.spared.push(format!("{location} has entries that the new backup lacks"));
        } else if collection.delete(&old.name).map_err(failed)? {
            done.deleted_backups.push(location);
        } else {
            done.spared.push(format!("{location} is being read"));
        }
    }
    done.backup.deleted = done.deleted_backups.len() as u64;
    Ok(())
}

/// The new backup, as the evidence that older ones are not needed.
struct Evidence<'e> {
    collection: &'e dyn Collection,
    new: &'e Kept,
    disk: Arc<dyn Disk>,
    /// Its files by their chunks, and whether each was found intact.
    files: BTreeMap<Option<LogIndex>, (&'e FileEntry, bool)>,
}

impl Evidence<'_> {
    /// Returns whether no entry is lost with `old` while `staying` is kept. Fails if the new backup is damaged.
    fn covers(&mut self, old: &Kept, staying: &Kept) -> Result<bool, ApiError> {
        let (old_disk, chunk_bytes) = (self.collection.open(&old.name)?, old.manifest.chunk_bytes);
        let (named, mut compared) = (staying.manifest.names().collect::<BTreeSet<_>>(), 0);
        for entry in old.manifest.files.iter().rev() {
            if named.contains(&entry.file) && self.collection.is_shared(&entry.file, [&old.name, &staying.name]) {
                continue;
            }
            let Some((own, is_checked)) = self.files.get_mut(&entry.chunk()) else { return Ok(false) };
            if !*is_checked && !is_intact(&*self.disk, own) {
                let message = format!("{} in {} is damaged, so older backups stay", own.file, self.disk.name());
                return Err(ApiError::new(&codes::BACKUP_DAMAGED, message).hint("delete that file, and back up again"));
            }
            *is_checked = true;
            if compared < COMPARED_FILES
                && own.hash != entry.hash
                && let Some(theirs) = ChunkCopy::load(&*old_disk, entry, chunk_bytes)
            {
                if ChunkCopy::load(&*self.disk, own, chunk_bytes).is_none_or(|own| own.contradicts(&theirs)) {
                    return Ok(false);
                }
                compared += 1;
            }
        }
        Ok(old.manifest.entry() <= self.new.manifest.entry())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Cut;

    #[test]
    fn p9_every_backup_gets_a_name_of_its_own_whatever_the_time_of_the_log() {
        let (mut manifest, name) = (Manifest::new(Default::default(), 4_096), "2030-01-01T000000.007Z".to_owned());
        manifest.cut =
            Some(Cut { entry: 1, recorded: "2030-01-01T00:00:00Z".into(), heads: BTreeMap::new(), level: 1 });
        let (taken, latest) = ([name.clone()], Kept { name, manifest, has_files: true });
        let names = [2029, 2030, 2031].map(|year| new_name(&format!("{year}-01-01T00:00:00Z"), Some(&latest), &taken));
        assert_eq!(names, ["2029-01-01T000000.000Z", "2030-01-01T000000.008Z", "2031-01-01T000000.000Z"]);
    }
}
