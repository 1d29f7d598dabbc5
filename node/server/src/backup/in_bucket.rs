//! Backups in a bucket. An object's name identifies its content, so kept backups share the objects.
//!
//! ```text
//! chunks/FIRST.VERSION.chunk            or .packed
//! backup.json                           the only backup; or, for each kept one:
//! 2026-01-31T080000.123Z/backup.json
//! runs/NUMBER…, writer                  what keeps overlapping backups apart
//! .origin-CLUSTER                       where the cluster runs
//! ```
//!
//! The order that survives an interruption: upload chunks and read them back, write the manifest, delete old manifests,
//! and then the chunks that no manifest names.

use std::{collections::BTreeSet, io, num::NonZeroUsize, path::Path, sync::Arc};

use evener_api::internal::Service;
use evener_core::common::Timestamp;
use evener_store::{Disk, archive::Bucket, disk::Op};

use super::{
    Backup, BackupOptions, BackupOutcome, OpenBackup, Report, RestoreOptions, RestoreOutcome,
    bucket_disk::{BucketDisk, WRITER, run_of},
    create::{Copy, Medium, not_written, report_completed, unnamed},
    location::Location,
    manifest::{MANIFEST, Manifest},
    name::is_name,
    origin::{self, BackupOrigin, ORIGIN},
    pruning::{self, Collection, new_name, prune, read_kept},
    restore::{Target, check_backup, check_empty, restore_as},
    runs::{Run, has_single, read_single},
    source::Source,
    verify::verify_backup,
};
use crate::{codes, error::ApiError};

/// Splits the URL of a backup into the prefix that it was made to and, if it is a kept one, its name.
#[must_use]
pub fn split_url(url: &str) -> (&str, Option<&str>) {
    let kept = url.trim_end_matches('/').rsplit_once('/').filter(|(_, last)| is_name(last));
    kept.map_or((url, None), |(prefix, name)| (prefix, Some(name)))
}

/// Backs up the cluster behind `service` as [`backup`](fn@super::backup) does, or with `keep` as
/// [`super::backup_with_options`] does. It blocks its thread while it waits for the bucket.
///
/// # Errors
///
/// The prefix holds something else, the bucket fails, another backup to it begins, or no node answers.
pub async fn backup(
    service: &dyn Service,
    bucket: Arc<dyn Bucket>,
    rate: u64,
    keep: Option<NonZeroUsize>,
) -> Result<Backup, ApiError> {
    let options = BackupOptions { rate, keep, ..BackupOptions::default() };
    backup_with_options(service, bucket, &options).await.map(|outcome| outcome.backup)
}

/// Does what [`backup`] does, with all options.
///
/// # Errors
///
/// The same, or the cluster seems to be a clone of the one that the prefix is for.
pub async fn backup_with_options(
    service: &dyn Service,
    bucket: Arc<dyn Bucket>,
    options: &BackupOptions,
) -> Result<BackupOutcome, ApiError> {
    let root = BucketDisk::open(bucket)?;
    check_target(&root, options.keep.is_some())?;
    let done = root.checked(write(service, &root, options).await)?;
    if !options.dry_run {
        report_completed(service, &done.backup).await;
    }
    Ok(done)
}

fn check_target(root: &BucketDisk, keeps: bool) -> Result<(), ApiError> {
    let objects = root.objects();
    let is_of_backup = |name: &String| name == WRITER || name == MANIFEST || run_of(name).is_some();
    let (found, hint) = match objects.first() {
        _ if keeps && has_single(root) => ("a single backup".into(), "use another prefix, or leave out --keep"),
        _ if !keeps && !kept(root).is_empty() => ("several backups".into(), "use another prefix, or add --keep"),
        Some(other) if !objects.iter().any(is_of_backup) => {
            (format!("{other}, and no backup"), "use a new prefix, or one that holds an earlier backup")
        }
        _ => return Ok(()),
    };
    Err(ApiError::new(&codes::OTHER_BACKUP, format!("{} holds {found}", root.name())).hint(hint))
}

async fn write(service: &dyn Service, root: &BucketDisk, options: &BackupOptions) -> Result<BackupOutcome, ApiError> {
    let failed = |error: io::Error| not_written(root, &error);
    // The manifests are read before the log is cut, so none of the same history is ahead of the cut.
    let (names, single) = (kept(root), read_single(root)?);
    let (mut own, source) = (read_kept(root, &names), Source::open(service, options.rate).await?);
    own.retain(|backup| backup.manifest.cluster == source.first.cluster);
    let mut name = options.keep.map(|_| new_name(&source.cut.recorded, own.last(), &names));
    let latest = root.of(own.last().map(|latest| latest.name.as_str()));
    let known = own.last().map(|latest| &latest.manifest).or(single.as_ref());
    // A cluster that is refused must not stop a backup that is running.
    let copy = Copy::begin(source, &latest, known, Medium::Bucket).await?;
    let origin = check_origin(service, root, options, known.is_some()).await?;
    if options.dry_run {
        let mut done = BackupOutcome { dry_run: true, ..copy.outcome() };
        done.backup.directory = root.of(name.as_deref()).name();
        pruning::preview(root, own, options, &mut done);
        return Ok(done);
    }
    let run = Run::begin(root).map_err(failed)?;
    if kept(root) != names || read_single(root)? != single {
        return Err(failed(root.overlap()));
    }
    origin.map_or(Ok(()), |(file, content)| root.write_all(file, content)).map_err(failed)?;
    let (manifest, mut done) = copy.finish(run.condemned.clone()).await?;
    assert!(manifest.names().all(|file| !run.condemned.contains(&file)), "a late deletion would damage the backup");
    // A lifecycle rule or another program may have deleted objects without an announcement.
    root.refresh().and_then(|()| root.check_writer()).map_err(failed)?;
    if !manifest.has_files_on(root) {
        let message = format!("objects were deleted from {} during the backup", root.name());
        return Err(ApiError::new(&codes::BUCKET, message).hint("run the backup again"));
    }
    // Only a manifest that was read has its hash.
    let same = own.last().filter(|it| it.manifest.encode() == manifest.encode() && kept(root).contains(&it.name));
    let written = match (same, &name) {
        // It has no copy, so a damaged upload over it could destroy the only backup.
        (Some(same), _) => {
            name = Some(same.name.clone());
            Ok(())
        }
        (None, Some(name)) => root.create(&format!("{name}/{MANIFEST}"), &manifest.encode().into()),
        (None, None) => run.replace_single(&manifest),
    };
    written.and_then(|()| root.check_writer()).map_err(failed)?;
    done.backup.directory = root.of(name.as_deref()).name();
    let mut needed: BTreeSet<_> = manifest.names().collect();
    if let Some(name) = name {
        prune(root, own, (name, manifest), options, &mut done)?;
    }
    for other in kept(root).iter().map(|name| root.of(Some(name))) {
        let unknown = |error: ApiError| {
            let doing = format!("{} is complete, but unused objects were not deleted", done.backup.directory);
            error.doing(doing).hint(format!("delete {}/{MANIFEST} if you do not need that backup", other.name()))
        };
        needed.extend(Manifest::read(&other).map_err(unknown)?.iter().flat_map(Manifest::names));
    }
    unnamed(root, &needed).and_then(|chunks| run.clean_up(chunks)).map_err(failed)?;
    Ok(done)
}

/// Refuses a clone. Returns the file that records the cluster's location and its content, if it has to be written.
async fn check_origin(
    service: &dyn Service,
    root: &BucketDisk,
    options: &BackupOptions,
    has_backup: bool,
) -> Result<Option<(String, Vec<u8>)>, ApiError> {
    let Some(origin) = BackupOrigin::of(service, options, true).await? else { return Ok(None) };
    // The damaged upload of a first run protects nothing.
    let recorded = read_origin(root, &origin.file)?.filter(|it| has_backup || Location::decode(it).is_some());
    Ok(origin.check(recorded.as_deref(), &root.name())?.map(|content| (origin.file, content)))
}

fn read_origin(disk: &dyn Disk, file: &str) -> Result<Option<Vec<u8>>, ApiError> {
    let read = |len| if len == 0 { Ok(Vec::new()) } else { disk.read(file, 0, len as usize) };
    let failed = |error| ApiError::new(&codes::BUCKET, format!("failed to read {file} in {}: {error}", disk.name()));
    disk.len(file).and_then(|len| len.map(read).transpose()).map_err(failed)
}

/// Returns the sorted names of the kept backups.
fn kept(root: &BucketDisk) -> Vec<String> {
    let objects = root.objects();
    let names = objects.iter().filter_map(|object| object.strip_suffix(MANIFEST)?.strip_suffix('/'));
    names.filter(|name| is_name(name)).map(String::from).collect()
}

impl Collection for BucketDisk {
    fn location(&self, name: &str) -> String {
        self.of(Some(name)).name()
    }

    fn open(&self, name: &str) -> Result<Arc<dyn Disk>, ApiError> {
        Ok(Arc::new(self.of(Some(name))))
    }

    fn is_shared(&self, _: &str, _: [&str; 2]) -> bool {
        true
    }

    fn delete(&self, name: &str) -> io::Result<bool> {
        self.of(Some(name)).perform(vec![Op::Remove { file: MANIFEST.into() }]).map(|()| true)
    }
}

/// Returns the URL of the longest kept backup of the cluster that has the last name.
fn latest(root: &BucketDisk) -> Option<String> {
    let backups = read_kept(root, &kept(root));
    let cluster = backups.iter().max_by_key(|backup| &backup.name)?.manifest.cluster;
    backups.iter().rfind(|backup| backup.manifest.cluster == cluster).map(|latest| root.location(&latest.name))
}

/// Passes the only backup, or the kept one with this name, to `work`.
pub(super) fn read<T>(
    bucket: Arc<dyn Bucket>,
    name: Option<&str>,
    work: impl FnOnce(OpenBackup) -> Result<T, ApiError>,
) -> Result<T, ApiError> {
    let disk = BucketDisk::open(bucket)?.of(name);
    let Some(manifest) = disk.checked(if name.is_some() { Manifest::read(&disk) } else { read_single(&disk) })? else {
        let latest = latest(&disk).map(|latest| format!("name one backup; the latest is {latest}"));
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
    read(bucket, name, |(disk, manifest)| {
        let is_copy = !Manifest::read(&*disk).is_ok_and(|found| found.as_ref() == Some(&manifest));
        let file = format!("{ORIGIN}{}", manifest.cluster);
        let recorded = read_origin(&*disk, &file)?;
        let mut report = verify_backup(disk, &manifest)?;
        origin::verify(file, recorded.as_deref(), &mut report);
        let note = || format!("{MANIFEST} is outdated or damaged, so its copy was used; the next backup replaces it");
        report.notes.extend(is_copy.then(note));
        Ok(report)
    })
}

/// Restores the only backup, or the kept one with this name.
///
/// # Errors
///
/// Those of [`super::restore_with_options`].
pub fn restore_with_options(
    bucket: Arc<dyn Bucket>,
    name: Option<&str>,
    data: &Path,
    options: &RestoreOptions,
) -> Result<RestoreOutcome, ApiError> {
    check_empty(data)?;
    options.check_archive()?;
    read(bucket, name, |backup| {
        check_backup(&backup.0, &backup.1)?;
        // It is not known how long after its last entry the backup was taken.
        restore_as(backup, options, Timestamp(0), options.new_cluster(), Target::Directory(data))
    })
}
