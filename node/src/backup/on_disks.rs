//! Backup and restore on any [`Disk`] and without random ids, for simulations.

use std::sync::Arc;

use evener_cluster::restore::{NewCluster, RestorePoint};
use evener_core::time::Timestamp;
use evener_store::{
    Disk,
    archive::{Archive, Bucket},
};

use super::{
    Backup, Restore,
    create::{Medium, backup_to},
    files::log_of,
    in_bucket,
    manifest::Manifest,
    restore::{check_backup, restore_as},
};
use crate::{api::Answers, codes, error::ApiError};

/// Does what [`backup`](fn@super::backup) does with a directory.
///
/// # Errors
///
/// The disk holds another backup or cannot be written, or no node answers.
pub async fn backup(answers: &dyn Answers, disk: &dyn Disk, rate: u64) -> Result<Backup, ApiError> {
    backup_to(answers, disk, rate, Medium::Directory).await
}

/// Verifies the backup on `source`, and restores all of it onto the empty `target`.
///
/// # Errors
///
/// The backup is missing, damaged or incomplete, or a disk fails.
pub fn restore(source: &Arc<dyn Disk>, target: &Arc<dyn Disk>, new: NewCluster) -> Result<Restore, ApiError> {
    let missing = || ApiError::new(&codes::NO_BACKUP, format!("{} holds no backup", source.name()));
    let manifest = Manifest::read(&**source)?.ok_or_else(missing)?;
    check_backup(source, &manifest)?;
    restore_as(
        &log_of(source.clone(), &manifest, Archive::default()),
        &manifest,
        RestorePoint::End,
        Timestamp(0),
        new,
        target,
    )
}

/// Does what [`restore`] does with a backup that [`in_bucket::backup`] has made; `name` is that of a kept one.
///
/// # Errors
///
/// Those of [`restore`], or the bucket fails.
pub fn restore_from_bucket(
    bucket: Arc<dyn Bucket>,
    name: Option<&str>,
    target: &Arc<dyn Disk>,
    new: NewCluster,
) -> Result<Restore, ApiError> {
    in_bucket::read(bucket, name, |(source, _)| restore(&source, target, new))
}
