//! Data at rest: backups of a cluster, in a directory, a file or a bucket, their restore, and verification of backups
//! and of the data of a stopped node; and accepting what a crash has destroyed of that.

mod accept_loss;
mod bucket_disk;
mod chunk_copy;
mod compare;
mod create;
mod directory;
mod files;
#[cfg(any(test, feature = "testing"))]
pub(crate) mod fuzz;
pub mod in_bucket;
mod kept;
mod location;
mod manifest;
mod name;
#[cfg(feature = "testing")]
pub mod on_disks;
mod options;
mod origin;
mod pruning;
mod repair_source;
mod report;
mod restore;
mod runs;
mod source;
mod stopped_node;
mod tar_file;
mod verify;

#[cfg(test)]
mod tests;

use std::{fs, path::Path, sync::Arc};

use evener_api::internal::Service;
use evener_store::{Disk, FileDisk, archive::Unavailable, error::OpenError, format::chunk::CHUNK_DIR};

use crate::{codes, error::ApiError};

use manifest::{MANIFEST, Manifest};
use tar_file::TarFile;

pub use accept_loss::{AcceptedLoss, accept_loss};
pub use compare::{Comparison, Difference, compare};
pub use create::{BACKUP_RATE, Backup, backup};
pub use directory::is_unused;
pub use evener_cluster::restore::{Losses, RestorePoint, RestoredProcessor};
pub use options::{BackupOptions, BackupOutcome};
pub use repair_source::RepairSource;
pub use report::{Damage, Positions, Report};
pub use restore::{Restore, RestoreDetails, RestoreOptions, RestoreOutcome, restore_with_options};
pub use tar_file::is_tar;
pub use verify::{verify, verify_with};

/// The files of a backup, and which of their bytes belong to it.
type OpenBackup = (Arc<dyn Disk>, Manifest);

/// Does what [`backup`](fn@backup) does, with all options. With `keep`, it backs up into a new subdirectory of
/// `target`, and then deletes all but the latest `keep` backups of that cluster there.
///
/// # Errors
///
/// The same, the directory for kept backups is itself a backup, or the cluster seems to be a clone of the one that the
/// directory is for.
pub async fn backup_with_options(
    service: &dyn Service,
    target: &Path,
    options: &BackupOptions,
) -> Result<BackupOutcome, ApiError> {
    match options.keep {
        Some(_) => kept::add(service, target, options).await,
        None => create::update(service, target, options).await,
    }
}

/// Opens the backup in a directory or a tar file, to read it; returns `None` for a directory without a manifest.
///
/// # Errors
///
/// The manifest is damaged or of a newer version, a file is a link out of the directory, or the tar file is damaged.
fn open_backup(directory: &Path) -> Result<Option<OpenBackup>, ApiError> {
    if directory.is_file() {
        let (tar, manifest) = TarFile::open(directory)?;
        return Ok(Some((Arc::new(tar), manifest)));
    }
    let disk = FileDisk::open_read_only(directory).map_err(not_read)?;
    let Some(manifest) = Manifest::read(&disk)? else { return Ok(None) };
    let files = manifest.files.iter().map(|entry| entry.file.as_str());
    for name in [MANIFEST, CHUNK_DIR].into_iter().chain(files) {
        if fs::symlink_metadata(directory.join(name)).is_ok_and(|metadata| metadata.is_symlink()) {
            let message =
                format!("{name} in {} is a symbolic link, which a backup never contains", directory.display());
            return Err(
                ApiError::new(&codes::BACKUP_DAMAGED, message).hint("copy the files themselves, not links to them")
            );
        }
    }
    Ok(Some((Arc::new(disk), manifest)))
}

/// Converts the error of reading a directory.
fn not_read(error: OpenError) -> ApiError {
    match &error {
        _ if Unavailable::of(&error).is_some() => without_archive(&error.to_string()),
        OpenError::Locked { .. } => ApiError::new(&codes::DATA_LOCKED, error.to_string())
            .hint("stop the node first; on running nodes, use `evener cluster verify` or `evener backup`"),
        OpenError::Damaged(_) => ApiError::new(&codes::DAMAGED, error.to_string()),
        OpenError::ChunkBytes { .. } | OpenError::Setting(_) | OpenError::Io { .. } => {
            ApiError::new(&codes::FILE, error.to_string())
        }
    }
}

/// Returns the error for archived chunks of a stopped node that cannot be read.
fn without_archive(why: &str) -> ApiError {
    let hint =
        "pass the cluster's archive with --archive s3://BUCKET/PREFIX, and set the AWS variables as on its nodes";
    ApiError::new(&codes::BUCKET, why).hint(hint)
}
