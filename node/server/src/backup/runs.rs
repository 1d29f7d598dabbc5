//! Makes the last request of a stopped backup harmless, however late it reaches the bucket.
//!
//! - A chunk's upload is harmless, because its name identifies its content.
//! - A kept backup's manifest has a new name, and is created conditionally.
//! - The only backup's manifest replaces `backup.json`. So each run first writes a copy under its own name, and readers
//!   take the longest log whose files exist.
//! - A deletion is announced first, and then the run checks that it is still the latest. So a later run sees the
//!   announcement, and stores those chunks under other names. It is withdrawn only when all deletions were answered.

use std::{collections::BTreeSet, io};

use evener_store::{Disk, disk::Op};

use super::{
    bucket_disk::{BucketDisk, run_of},
    manifest::{MANIFEST, Manifest},
};
use crate::{codes, error::ApiError};

/// The ends of the names of a run's manifest, and of its announcement.
const COPY: &str = ".json";
const DELETES: &str = ".deletes";

/// A backup that has taken over a prefix.
pub(super) struct Run<'r> {
    root: &'r BucketDisk,
    name: String,
    /// The objects that earlier runs may still delete.
    pub condemned: BTreeSet<String>,
}

impl<'r> Run<'r> {
    pub(super) fn begin(root: &'r BucketDisk) -> io::Result<Self> {
        let (name, mut condemned) = (root.take_over()?, BTreeSet::new());
        for announcement in of_runs(root, DELETES) {
            condemned.extend(String::from_utf8_lossy(&root.read_all(&announcement)?).lines().map(String::from));
        }
        Ok(Self { root, name, condemned })
    }

    /// Makes a manifest that of the only backup.
    pub(super) fn replace_single(&self, manifest: &Manifest) -> io::Result<()> {
        self.root.write_all(format!("{}{COPY}", self.name), manifest.encode())?;
        manifest.write(self.root)
    }

    /// Deletes what earlier runs have left, and these chunks, after its own manifest is stored.
    pub(super) fn clean_up(&self, chunks: Vec<String>) -> io::Result<()> {
        let mut files = of_runs(self.root, "");
        files.retain(|name| run_of(name) < run_of(&self.name) && !name.ends_with(DELETES));
        if !chunks.is_empty() {
            let announcement = format!("{}{DELETES}", self.name);
            self.root.write_all(announcement.clone(), (chunks.join("\n") + "\n").into())?;
            files.extend(chunks.into_iter().chain([announcement]));
        }
        self.root.perform(files.into_iter().map(|file| Op::Remove { file }).collect())
    }
}

fn of_runs(root: &BucketDisk, end: &str) -> Vec<String> {
    root.objects().into_iter().filter(|name| run_of(name).is_some() && name.ends_with(end)).collect()
}

/// Returns whether a prefix has a backup that is not one of several.
pub(super) fn has_single(root: &BucketDisk) -> bool {
    matches!(root.len(MANIFEST), Ok(Some(_))) || !of_runs(root, COPY).is_empty()
}

/// Returns the manifest of that backup.
///
/// # Errors
///
/// The bucket fails, or `backup.json` and all its copies are damaged.
pub(super) fn read_single(root: &BucketDisk) -> Result<Option<Manifest>, ApiError> {
    let (mut found, mut damage) = (Vec::new(), None);
    for file in [MANIFEST.to_owned()].into_iter().chain(of_runs(root, COPY)) {
        match Manifest::read_from(root, &file) {
            // A copy is read back before `backup.json` is written, so a damaged one alone was never a backup.
            Err(error) if error.is(&codes::BACKUP_DAMAGED) => damage = damage.or((file == MANIFEST).then_some(error)),
            read => found.extend(read?),
        }
    }
    let best = found.into_iter().max_by_key(|manifest| (manifest.has_files_on(root), manifest.entry()));
    damage.filter(|_| best.is_none()).map_or(Ok(best), Err)
}
