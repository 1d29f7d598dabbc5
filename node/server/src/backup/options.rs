//! The options of a backup, and what it has deleted or replaced.

use std::num::NonZeroUsize;

use serde::Serialize;

use super::Backup;

/// How to take a backup.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct BackupOptions {
    /// The most bytes that are copied per second; 0 sets no limit.
    pub rate: u64,
    /// The number of backups to keep; `None` updates a single one.
    pub keep: Option<NonZeroUsize>,
    /// The URLs of the cluster. With them, a cluster at entirely other addresses is refused as a clone.
    pub servers: Vec<String>,
    /// Whether a cluster that looks like a clone is accepted, because it has moved.
    pub has_moved: bool,
    /// Whether to write nothing.
    pub dry_run: bool,
}

/// What a backup has done, or would do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct BackupOutcome {
    /// The new backup. After a dry run, its files and bytes are 0.
    #[serde(flatten)]
    pub backup: Backup,
    /// Whether nothing was written.
    pub dry_run: bool,
    /// The files of the previous backup that this one has in versions without erased events.
    pub replaced_files: Vec<String>,
    /// The older backups that were deleted.
    pub deleted_backups: Vec<String>,
    /// Why older backups stay although more than enough are kept.
    pub spared: Vec<String>,
}

impl BackupOutcome {
    pub(super) const fn of(backup: Backup) -> Self {
        Self { backup, dry_run: false, replaced_files: Vec::new(), deleted_backups: Vec::new(), spared: Vec::new() }
    }
}
