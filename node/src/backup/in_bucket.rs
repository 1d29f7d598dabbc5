//! Backups in a bucket. An object's name identifies its content, so kept backups share the objects.
//!
//! ```text
//! chunks/FIRST.VERSION.chunk            or .packed
//! backup.json                           the only backup; or, for each kept one:
//! 2026-01-31T080000.123Z/backup.json
//! writer
//! ```
//!
//! The order that survives an interruption: upload chunks and read them back, write the manifest, delete old manifests,
//! and then the chunks that no manifest names.

use std::{collections::BTreeSet, io, num::NonZeroUsize, path::Path, sync::Arc};

use evener_cluster::restore::RestorePoint;
use evener_core::time::Timestamp;
use evener_store::{
    Disk,
    archive::{Archive, Bucket},
    disk::Op,
};

use super::{
    Backup, OpenBackup, Report, Restore,
    bucket_disk::{BucketDisk, WRITER},
    create::{Medium, copy_log, not_written, remove_unnamed, report_completed},
    files::log_of,
    kept::{is_name, name},
    manifest::{MANIFEST, Manifest},
    restore::{check_backup, check_empty, open_target, restore_to},
    source::Source,
    verify::verify_backup,
};
use crate::{api::Answers, codes, error::ApiError};

/// Splits the URL of a backup into the prefix that it was made to and, if it is a kept one, its name.
#[must_use]
pub fn split_url(url: &str) -> (&str, Option<&str>) {
    let kept = url.trim_end_matches('/').rsplit_once('/').filter(|(_, last)| is_name(last));
    kept.map_or((url, None), |(prefix, name)| (prefix, Some(name)))
}

/// Backs up the cluster that `answers` as [`backup`](fn@super::backup) does, or with `keep` as
/// [`backup_and_keep`](super::backup_and_keep) does. It blocks its thread while it waits for the bucket.
///
/// # Errors
///
/// The prefix holds something else, the bucket fails, another backup to it begins, or no node answers.
pub async fn backup(
    answers: &dyn Answers,
    bucket: Arc<dyn Bucket>,
    rate: u64,
    keep: Option<NonZeroUsize>,
) -> Result<Backup, ApiError> {
    let root = BucketDisk::open(bucket)?;
    check_target(&root, keep.is_some())?;
    let source = Source::open(answers, rate).await?;
    let done = root.checked(write(source, &root, keep).await)?;
    report_completed(answers, &done).await;
    Ok(done)
}

fn check_target(root: &BucketDisk, keeps: bool) -> Result<(), ApiError> {
    let objects = root.objects();
    let has = |name: &str| objects.iter().any(|object| object == name);
    let (found, hint) = match objects.first() {
        _ if keeps && has(MANIFEST) => ("a single backup".into(), "use another prefix, or leave out --keep"),
        _ if !keeps && !kept(root).is_empty() => ("several backups".into(), "use another prefix, or add --keep"),
        Some(other) if !has(WRITER) && !has(MANIFEST) => {
            (format!("{other}, and no backup"), "use a new prefix, or one that holds an earlier backup")
        }
        _ => return Ok(()),
    };
    Err(ApiError::new(&codes::OTHER_BACKUP, format!("{} holds {found}", root.name())).hint(hint))
}

async fn write(source: Source<'_>, root: &BucketDisk, keep: Option<NonZeroUsize>) -> Result<Backup, ApiError> {
    let failed = |error: io::Error| not_written(root, &error);
    root.take_over().map_err(failed)?;
    let (mut own, cluster) = (kept(root), source.first.cluster);
    own.retain(|backup| Manifest::read(backup).is_ok_and(|found| found.is_some_and(|it| it.cluster == cluster)));
    // Names are out of order if the log's time was reset.
    own.sort_by_cached_key(|backup| Some(Manifest::read(backup).ok()??.cut?.entry));
    let target = root.of(keep.map(|_| name(&source.cut.recorded)).as_deref());
    let latest = own.last().unwrap_or(root);
    let (manifest, done) = copy_log(source, latest, Manifest::read(latest)?, Medium::Bucket).await?;
    // The backup that this one has stopped may have had a deletion under way.
    root.refresh().map_err(failed)?;
    if let Some(lost) = manifest.files.iter().find(|entry| !matches!(root.len(&entry.file), Ok(Some(_)))) {
        let message = format!("{} was deleted from {} during the backup", lost.file, root.name());
        return Err(ApiError::new(&codes::BUCKET, message).hint("run the backup again"));
    }
    // A slow upload may have replaced the manifest of a later backup.
    manifest.write(&target).and_then(|()| root.check_writer()).map_err(failed)?;
    own.retain(|backup| backup.name() != target.name());
    own.truncate(keep.map_or(0, |keep| (own.len() + 1).saturating_sub(keep.get())));
    own.iter().try_for_each(|old| old.perform(vec![Op::Remove { file: MANIFEST.into() }])).map_err(failed)?;
    let mut needed: BTreeSet<_> = manifest.names().collect();
    for other in kept(root) {
        let unknown = |error: ApiError| {
            let doing = format!("{} is complete, but unused objects were not deleted", target.name());
            error.doing(doing).hint(format!("delete {}/{MANIFEST} if you do not need that backup", other.name()))
        };
        needed.extend(Manifest::read(&other).map_err(unknown)?.iter().flat_map(Manifest::names));
    }
    remove_unnamed(root, &needed).map_err(failed)?;
    Ok(Backup { directory: target.name(), deleted: own.len() as u64, ..done })
}

/// Returns the kept backups, oldest first.
fn kept(root: &BucketDisk) -> Vec<BucketDisk> {
    let objects = root.objects();
    let names = objects.iter().filter_map(|object| object.strip_suffix(MANIFEST)?.strip_suffix('/'));
    names.filter(|name| is_name(name)).map(|name| root.of(Some(name))).collect()
}

/// Passes the only backup, or the kept one with this name, to `work`.
pub(super) fn read<T>(
    bucket: Arc<dyn Bucket>,
    name: Option<&str>,
    work: impl FnOnce(OpenBackup) -> Result<T, ApiError>,
) -> Result<T, ApiError> {
    let disk = BucketDisk::open(bucket)?.of(name);
    let Some(manifest) = disk.checked(Manifest::read(&disk))? else {
        let latest = kept(&disk).pop().map(|latest| format!("name one backup; the latest is {}", latest.name()));
        let hint = latest.unwrap_or_else(|| "use the URL that `evener backup` has printed".into());
        return Err(ApiError::new(&codes::NO_BACKUP, format!("{} has no {MANIFEST}", disk.name())).hint(hint));
    };
    if let Some(open) = manifest.files.last().filter(|entry| !entry.sealed) {
        disk.pin(&open.file, open.bytes);
    }
    disk.checked(work((Arc::new(disk.clone()), manifest)))
}

/// Verifies the only backup, or the kept one with this name.
///
/// # Errors
///
/// The bucket fails, or has no such backup. Damage is part of the report.
pub fn verify(bucket: Arc<dyn Bucket>, name: Option<&str>) -> Result<Report, ApiError> {
    read(bucket, name, |(disk, manifest)| verify_backup(disk, &manifest))
}

/// Restores the only backup, or the kept one with this name.
///
/// # Errors
///
/// Those of [`restore`](fn@super::restore), or the bucket fails.
pub fn restore(
    bucket: Arc<dyn Bucket>,
    name: Option<&str>,
    data: &Path,
    to: RestorePoint,
    paused: bool,
) -> Result<Restore, ApiError> {
    check_empty(data)?;
    read(bucket, name, |(source, manifest)| {
        check_backup(&source, &manifest)?;
        let log = log_of(source, &manifest, Archive::default());
        // It is not known how long after its last entry the backup was taken.
        restore_to(&log, &manifest, to, Timestamp(0), paused, &open_target(data)?)
    })
}
