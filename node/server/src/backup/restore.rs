//! Makes a new cluster of a backup: its first node is started with the restored directory.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use evener_cluster::restore::{
    self, Losses, NewCluster, Plan, RestoreError, RestorePoint, Restored, RestoredProcessor,
};
use evener_core::common::{ClusterId, FeatureLevel, Incarnation, Timestamp};
use evener_store::{
    ChunkDisk, Disk, FileDisk,
    archive::{Archive, Bucket, wait_for_reply, waiting},
    disk::{Form, Space},
    error::OpenError,
    format::chunk::{CHUNK_DIR, chunk_file, chunk_first},
    recovery::verify::hash_file,
};
use serde::Serialize;
use uuid::Uuid;

use super::{
    OpenBackup,
    directory::entries,
    files::log_of,
    kept::several_backups,
    manifest::{FileEntry, MANIFEST, Manifest, hex},
    not_read, open_backup,
    stopped_node::StoppedNode,
    without_archive,
};
use crate::{
    api::Cut,
    codes,
    error::ApiError,
    model::{reset, webhook_target},
    text::describe::time_text,
};

/// The result of a restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Restore {
    /// The data directory of the first node.
    pub directory: String,
    /// The id of the new cluster.
    pub cluster: String,
    /// The id of the cluster that was backed up.
    pub backup_of: String,
    /// The moment that was restored.
    #[serde(flatten)]
    pub cut: Cut,
    /// The number of events in the backup that are later than that moment, for each context but `system` that has
    /// some. An event also counts for the contexts that its own is merged into.
    pub left_out: BTreeMap<String, u64>,
    /// Its processors with their progress.
    pub processors: Vec<RestoredProcessor>,
}

/// How to restore a backup.
#[derive(Clone)]
#[non_exhaustive]
pub struct RestoreOptions {
    /// The point of the log.
    pub to: RestorePoint,
    /// Whether the new cluster is paused, see [`restore_with_options`].
    pub paused: bool,
    /// The archive of the old cluster, if the backup is a stopped node.
    pub archive: Archive,
    /// The archive of the new cluster, which receives the old chunks instead of the disk.
    pub to_archive: Option<Arc<dyn Bucket>>,
    /// The most bytes of the newest chunks that stay on the disk then.
    pub local_bytes: u64,
    /// Whether to begin although the disk seems too small, as one that compresses files does.
    pub skips_space_check: bool,
    /// Whether to write nothing.
    pub dry_run: bool,
}

impl Default for RestoreOptions {
    fn default() -> Self {
        let (archive, to_archive, skips_space_check, dry_run) = Default::default();
        let local_bytes = evener_cluster::config::Storage::default().local_bytes;
        Self { to: RestorePoint::End, paused: true, archive, to_archive, local_bytes, skips_space_check, dry_run }
    }
}

/// What a restore has done, or would do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct RestoreOutcome {
    /// The new cluster. After a dry run, its id is empty.
    #[serde(flatten)]
    pub restore: Restore,
    /// Whether nothing was written.
    pub dry_run: bool,
    /// Whether the new cluster runs only with TLS, because the old one was secure.
    pub secure: bool,
    /// Whether a processor has a handler program, so that nodes need `--allow-exec`.
    pub runs_programs: bool,
    /// The hosts of the processors' webhooks, with their ports, which nodes need in `--webhook-hosts`.
    pub webhook_hosts: BTreeSet<String>,
    /// Its sizes and losses. They take another pass over the backup, which a whole restore onto a large disk saves.
    #[serde(flatten)]
    pub details: Option<RestoreDetails>,
}

/// The sizes and the losses of a restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct RestoreDetails {
    /// About how many bytes the node needs on its disk.
    pub disk_bytes: u64,
    /// About how many bytes go to the archive.
    pub archived_bytes: u64,
    /// What the new cluster lacks, apart from later events.
    pub missing: Losses,
}

/// Where a restore writes.
#[derive(Clone, Copy)]
pub(super) enum Target<'t> {
    /// A directory, which is created only when the restore begins.
    Directory(&'t Path),
    #[cfg(any(test, feature = "testing"))]
    Disk(&'t Arc<dyn Disk>),
}

/// Restores a backup, or the data directory of a stopped node, into an empty directory, up to a point of its log. With
/// `paused`, its processors are paused, so that no handler of the new cluster acts before an operator resumes them.
///
/// # Errors
///
/// The backup is damaged, incomplete, or of a newer version, it ends before the point, or the directory is not empty:
/// nothing is written then. Or the disk is too small, or a bucket fails.
pub fn restore_with_options(backup: &Path, data: &Path, options: &RestoreOptions) -> Result<RestoreOutcome, ApiError> {
    check_empty(data)?;
    options.check_archive()?;
    let mut node;
    let (source, manifest) = match open_backup(backup)? {
        Some((source, manifest)) => {
            check_backup(&source, &manifest)?;
            (source, manifest)
        }
        None => {
            node = StoppedNode::open(Arc::new(FileDisk::open_read_only(backup).map_err(not_read)?), &options.archive)?;
            open_node(&mut node, &options.archive)?
        }
    };
    let taken = taken_by(backup, &manifest);
    restore_as((source, manifest), options, taken, options.new_cluster(), Target::Directory(data))
}

impl RestoreOptions {
    pub(super) fn new_cluster(&self) -> NewCluster {
        NewCluster { cluster: ClusterId(Uuid::now_v7()), incarnation: Incarnation(Uuid::new_v4()), paused: self.paused }
    }

    /// Checks that the new archive answers, before the backup is read.
    pub(super) fn check_archive(&self) -> Result<(), ApiError> {
        let Some(bucket) = &self.to_archive else { return Ok(()) };
        wait_for_reply(Duration::MAX, |reply| bucket.list("probe", reply)).map(drop).map_err(|error| {
            ApiError::new(&codes::BUCKET, format!("failed to use {}: {error}; nothing was restored", bucket.location()))
        })
    }
}

impl Target<'_> {
    fn name(self) -> String {
        match self {
            Self::Directory(path) => path.display().to_string(),
            #[cfg(any(test, feature = "testing"))]
            Self::Disk(disk) => disk.name(),
        }
    }

    /// Returns the space of its file system, which is unlimited if it cannot be measured.
    fn space(self) -> Space {
        let measured = match self {
            Self::Directory(path) => {
                let existing = path.ancestors().find(|path| path.is_dir()).unwrap_or(Path::new("."));
                FileDisk::open_read_only(existing).ok().and_then(|disk| disk.space().ok())
            }
            #[cfg(any(test, feature = "testing"))]
            Self::Disk(disk) => disk.space().ok(),
        };
        measured.unwrap_or(Space { free: u64::MAX, total: u64::MAX })
    }

    fn open(self) -> Result<Arc<dyn Disk>, ApiError> {
        let files: Arc<dyn Disk> = match self {
            Self::Directory(path) => {
                let locked = FileDisk::open(path).map_err(not_read)?;
                // Another restore or a node may have used it while the backup was read.
                check_empty(path)?;
                Arc::new(locked)
            }
            #[cfg(any(test, feature = "testing"))]
            Self::Disk(disk) => disk.clone(),
        };
        Ok(Arc::new(ChunkDisk::new(files, Archive::default())))
    }
}

fn now() -> Timestamp {
    timestamp(SystemTime::now())
}

fn timestamp(time: SystemTime) -> Timestamp {
    Timestamp(time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis().try_into().unwrap_or(u64::MAX))
}

/// Returns the latest time at which a backup can have been taken. Its log only tells the time of the last entry, which
/// may be much earlier in an idle cluster. A stopped node has no manifest, and is current.
fn taken_by(backup: &Path, manifest: &Manifest) -> Timestamp {
    let written_last = if backup.is_file() { backup.to_owned() } else { backup.join(MANIFEST) };
    let written = fs::metadata(written_last).and_then(|file| file.modified()).ok().map(timestamp);
    // A manifest that was extracted from a tar file has the time of the last entry.
    let recorded = manifest.cut.as_ref().and_then(|cut| reset::time(&cut.recorded).ok());
    written.filter(|_| written > recorded).unwrap_or_else(now)
}

/// Opens the data directory of a stopped node as a backup with all of its log: what is left if a majority of the nodes
/// is lost.
pub(super) fn open_node(node: &mut StoppedNode, archive: &Archive) -> Result<OpenBackup, ApiError> {
    let (name, disk) = (node.files.name(), node.files.clone());
    let (directory, log) = (Path::new(&name), ChunkDisk::new(disk.clone(), archive.clone()));
    let report = node.report.take().ok_or_else(|| no_backup(directory))?;
    // The log alone is restored.
    if let Some(damaged) = report.log.damage.iter().find(|damaged| damaged.damage.file.starts_with(CHUNK_DIR)) {
        if report.log.unavailable.contains(&damaged.damage) {
            return Err(without_archive(&format!("{}: {}", damaged.damage.file, damaged.damage.found)));
        }
        let message = format!("{} is damaged: {}; nothing was restored", directory.display(), damaged.damage);
        return Err(
            ApiError::new(&codes::BACKUP_DAMAGED, message).hint("restore a backup, or another node's directory")
        );
    }
    let (Some(identity), Some(end)) = (report.identity, report.end) else { return Err(no_backup(directory)) };
    let mut manifest = Manifest::new(identity.cluster.0, identity.chunk_bytes);
    for chunk in disk.list(CHUNK_DIR).map_err(OpenError::io("list the chunks")).map_err(not_read)? {
        let Some(first) = chunk_first(&chunk) else { continue };
        let file = chunk_file(first);
        let bytes = match first == end.chunk && log.form(&file).is_ok_and(|form| form == Form::Plain) {
            true => end.offset,
            false => disk.len(&file).map_err(OpenError::io("read the log")).map_err(not_read)?.unwrap_or(0),
        };
        manifest.files.push(FileEntry { file, bytes, sealed: false, hash: String::new() });
    }
    manifest.files.retain(|entry| entry.chunk() <= Some(end.chunk));
    Ok((disk, manifest))
}

/// Returns the error for a directory without a manifest, which may have several backups in it.
fn no_backup(directory: &Path) -> ApiError {
    let message = format!("{} holds no backup: it has no backup.json", directory.display());
    several_backups(directory).unwrap_or_else(|| ApiError::new(&codes::NO_BACKUP, message))
}

/// Checks that a directory is empty, or does not exist. A refused restore may have left the files that it is locked by.
pub(super) fn check_empty(data: &Path) -> Result<(), ApiError> {
    let failed = |error| ApiError::new(&codes::FILE, format!("failed to read {}: {error}", data.display()));
    let names = |directory: &Path| entries(directory).map_err(failed);
    let mut there = names(data)?;
    there.retain(|name| name != "lock" && !FileDisk::DIRECTORIES.contains(&name.as_str()));
    for directory in FileDisk::DIRECTORIES.iter().filter(|name| !name.is_empty()) {
        there.extend(names(&data.join(directory))?);
    }
    let Some(first) = there.first() else { return Ok(()) };
    Err(ApiError::new(&codes::NOT_EMPTY, format!("{} is not empty: it has '{first}'", data.display())))
}

/// Checks that this build can restore the backup, and every byte of it.
pub(super) fn check_backup(source: &Arc<dyn Disk>, manifest: &Manifest) -> Result<(), ApiError> {
    let cut = manifest.complete(&**source)?;
    if cut.level > FeatureLevel::CURRENT.0 {
        let message = format!(
            "the backup in {} needs feature level {}, and this build has {}",
            source.name(),
            cut.level,
            FeatureLevel::CURRENT
        );
        return Err(ApiError::new(&codes::NO_BACKUP, message).hint("restore it with a newer version of evener"));
    }
    for entry in &manifest.files {
        let why = match hash_file(&**source, &entry.file, entry.bytes) {
            Ok(hash) if hex(hash) == entry.hash => continue,
            Ok(_) => "its bytes do not match the hash in the manifest".to_owned(),
            Err(error) => format!("it cannot be read: {error}"),
        };
        let message = format!("{} in {} is damaged: {why}; nothing was restored", entry.file, source.name());
        return Err(ApiError::new(&codes::BACKUP_DAMAGED, message));
    }
    Ok(())
}

/// Restores a verified backup, which has everything that was recorded until `taken`, as the cluster with these ids.
pub(super) fn restore_as(
    (files, manifest): OpenBackup,
    options: &RestoreOptions,
    taken: Timestamp,
    new: NewCluster,
    target: Target<'_>,
) -> Result<RestoreOutcome, ApiError> {
    let source: Arc<dyn Disk> = Arc::new(log_of(files, &manifest, options.archive.clone()));
    let (&RestoreOptions { to, dry_run, .. }, chunk_bytes) = (options, manifest.chunk_bytes);
    let failed = |error: RestoreError| {
        let uploads =
            options.to_archive.iter().map(|it| format!(", delete {}/{}/ if it exists", it.location(), new.cluster));
        let uploads: String = uploads.collect();
        let hint = format!("empty the directory{uploads}, and restore again; no node starts with an incomplete one");
        refusal(error, &*source).doing(format!("failed to restore into {}", target.name())).hint(hint)
    };
    let stored: u64 = manifest.files.iter().map(|entry| entry.bytes.max(chunk_bytes)).sum();
    let is_whole_backup = manifest.cut.is_some() && to == RestorePoint::End && options.to_archive.is_none();
    let (restored, left_out, details) = waiting((), || {
        if is_whole_backup && !dry_run && stored < target.space().free / 2 {
            let restored = restore::restore(&*source, chunk_bytes, to, &target.open()?, new).map_err(failed)?;
            return Ok((restored, BTreeMap::new(), None));
        }
        let plan = plan(&source, chunk_bytes, options, taken, target)?;
        let (disk_bytes, archived_bytes, left_out) = (plan.disk_bytes(), plan.archived_bytes(), plan.left_out.clone());
        let details = RestoreDetails { disk_bytes, archived_bytes, missing: plan.losses.clone() };
        let restored = if dry_run { plan.restored } else { plan.run(&target.open()?, new).map_err(failed)? };
        Ok::<_, ApiError>((restored, left_out, Some(details)))
    })?;
    let Restored { last, recorded, heads, processors, is_secure, runs_programs, webhooks } = restored;
    let targets = webhooks.iter().filter_map(|stored| webhook_target::parse(stored).ok());
    let webhook_hosts = targets.map(|target| webhook_target::host_and_port(&target)).collect();
    let heads = heads.into_iter().map(|(context, head)| (context, head.0)).collect();
    let restore = Restore {
        directory: target.name(),
        cluster: if dry_run { String::new() } else { new.cluster.to_string() },
        backup_of: manifest.cluster.to_string(),
        cut: Cut { entry: last.0, recorded: time_text(recorded), heads, level: FeatureLevel::CURRENT.0 },
        left_out,
        processors,
    };
    Ok(RestoreOutcome { restore, dry_run, secure: is_secure, runs_programs, webhook_hosts, details })
}

/// Plans a restore, and checks that it fits.
fn plan(
    source: &Arc<dyn Disk>,
    chunk_bytes: u64,
    options: &RestoreOptions,
    taken: Timestamp,
    target: Target<'_>,
) -> Result<Plan, ApiError> {
    let up_to = |to| Plan::new(source.clone(), chunk_bytes, to);
    let planned = match (up_to(options.to), options.to) {
        (Err(RestoreError::AfterEnd { .. }), RestorePoint::Time(time)) if time <= taken => up_to(RestorePoint::End),
        (planned, _) => planned,
    };
    let (mut plan, space) = (planned.map_err(|error| refusal(error, &**source))?, target.space());
    if let Some(bucket) = &options.to_archive {
        plan.archive_to(bucket.clone(), options.local_bytes, space);
    }
    let (needed, free, name) = (plan.disk_bytes(), space.free, target.name());
    if needed <= free || options.skips_space_check {
        return Ok(plan);
    }
    let message = format!("the log needs about {needed} bytes in {name}, and {free} are free; nothing was restored");
    let error = ApiError::new(&codes::RESTORE_TOO_LARGE, message);
    Err(match options.to_archive {
        Some(_) => error.hint("use a larger disk: it holds the index, and the first and the last chunks"),
        None => error,
    })
}

fn refusal(error: RestoreError, source: &dyn Disk) -> ApiError {
    match error {
        RestoreError::Open(error) => not_read(error),
        RestoreError::AfterEnd { head, recorded } => {
            let end = time_text(recorded);
            let message = format!("the backup in {} ends at position {head} and {end}", source.name());
            ApiError::new(&codes::USAGE, message).hint("name an earlier point, or leave it out; nothing was restored")
        }
        error @ RestoreError::Context(_) => {
            ApiError::new(&codes::UNKNOWN_CONTEXT, format!("in the backup in {}, {error}", source.name()))
                .hint("name one of them with --context, or use --to-time; nothing was restored")
        }
        error @ RestoreError::Compacted => {
            ApiError::new(&codes::USAGE, format!("in the backup in {}, {error}", source.name()))
                .hint("name a later point, or use an older backup; nothing was restored")
        }
        RestoreError::BeforeCreation => {
            let message = format!("the cluster of the backup in {} was created later", source.name());
            ApiError::new(&codes::USAGE, message).hint("name a later time; nothing was restored")
        }
    }
}
