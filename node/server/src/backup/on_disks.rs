//! Backup and restore on any [`Disk`] and without random ids, for simulations.

use std::sync::Arc;

use evener_api::internal::Service;
use evener_cluster::restore::NewCluster;
use evener_core::common::Timestamp;
use evener_store::{Disk, archive::Bucket};

use super::{
    Backup, OpenBackup, Restore, RestoreOptions,
    create::{Medium, backup_to},
    in_bucket,
    manifest::Manifest,
    restore::{Target, check_backup, open_node, restore_as},
};
use crate::{codes, error::ApiError};

/// Does what [`backup`](fn@super::backup) does with a directory.
///
/// # Errors
///
/// The disk holds another backup or cannot be written, or no node answers.
pub async fn backup(service: &dyn Service, disk: &dyn Disk, rate: u64) -> Result<Backup, ApiError> {
    backup_to(service, disk, rate, Medium::Directory).await
}

/// Verifies the backup on `source`, and restores all of it onto the empty `target`.
///
/// # Errors
///
/// The backup is missing, damaged or incomplete, or a disk fails.
pub fn restore(source: &Arc<dyn Disk>, target: &Arc<dyn Disk>, new: NewCluster) -> Result<Restore, ApiError> {
    let missing = || ApiError::new(&codes::NO_BACKUP, format!("{} holds no backup", source.name()));
    let manifest = Manifest::read(&**source)?.ok_or_else(missing)?;
    check_and_restore((source.clone(), manifest), target, new, &RestoreOptions::default())
}

/// Does what [`restore`] does with a backup that [`in_bucket::backup`] has made; `name` is that of a kept one.
///
/// # Errors
///
/// Those of [`restore`], the bucket fails, or the disk is too small.
pub fn restore_from_bucket_with(
    bucket: Arc<dyn Bucket>,
    name: Option<&str>,
    target: &Arc<dyn Disk>,
    new: NewCluster,
    options: &RestoreOptions,
) -> Result<Restore, ApiError> {
    in_bucket::read(bucket, name, |backup| check_and_restore(backup, target, new, options))
}

/// Restores the directory of a stopped node.
///
/// # Errors
///
/// It is damaged, or a disk or a bucket fails.
pub fn restore_node(
    source: Arc<dyn Disk>,
    target: &Arc<dyn Disk>,
    new: NewCluster,
    options: &RestoreOptions,
) -> Result<Restore, ApiError> {
    let mut node = super::stopped_node::StoppedNode::open(source, &options.archive)?;
    Ok(restore_as(open_node(&mut node, &options.archive)?, options, Timestamp(0), new, Target::Disk(target))?.restore)
}

fn check_and_restore(
    backup: OpenBackup,
    target: &Arc<dyn Disk>,
    new: NewCluster,
    options: &RestoreOptions,
) -> Result<Restore, ApiError> {
    check_backup(&backup.0, &backup.1)?;
    Ok(restore_as(backup, options, Timestamp(0), new, Target::Disk(target))?.restore)
}
