//! Copies the log of a running cluster into a directory: everything else follows from the log. A later backup into the
//! same directory copies only what is new, if the log of the cluster still has the end of what was copied before.
//!
//! The order of writes that survives an interruption: a chunk is verified in memory; its bytes are appended after those
//! that the manifest has or, if an erasure has changed those, go into a file with another name; the file is synced;
//! the manifest is replaced; files that it does not name are removed. So the directory always has the backup that its
//! manifest describes. A backup into one file is written from its beginning, and gets its name at the end.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::Path,
};

use evener_api::internal::Service;
use evener_core::common::LogIndex;
use evener_store::{
    Disk, FileDisk,
    archive::chunk_disk::pack,
    disk::Op,
    format::chunk::{CHUNK_DIR, chunk_file},
    recovery::{
        repair::is_sealed,
        verify::{hash, hash_file, verify_chunk},
    },
};
use serde::Serialize;

use super::{
    BackupOptions, BackupOutcome, OpenBackup,
    chunk_copy::ChunkCopy,
    directory::entries,
    manifest::{FileEntry, MANIFEST, Manifest, PACKED, PLAIN, chunk_in, hex, version_file},
    name::is_name,
    not_read, open_backup,
    origin::{BackupOrigin, ORIGIN},
    source::Source,
    tar_file::{TarFile, check_new, is_tar},
};
use crate::{
    api::{Ask, BackupRequest, Cut, ask},
    codes,
    error::ApiError,
};

/// The default of the bytes that are copied per second: `backup_rate`. A disk of a small server does several times as
/// much, so that appends continue.
pub const BACKUP_RATE: u64 = 64 << 20;

/// The bytes of earlier sealed chunks that a backup reads again, to find damage on its disk: a second of work.
const CHECKED_BYTES: u64 = 1 << 30;
const CHECKED_BYTES_IN_BUCKET: u64 = 64 << 20;

/// The bytes at the end of a backup that are compared with the cluster's log. This exceeds the longest entry, so it
/// includes an entry's timestamp, which differs between histories.
const COMPARED_BYTES: usize = 6 << 20;

/// What a backup is written to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Medium {
    /// An interrupted backup is continued, and a file can grow.
    Directory,
    /// It is written once.
    Tar,
    /// A file is written as a whole.
    Bucket,
}

/// The result of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Backup {
    /// The directory, the tar file, or the URL.
    pub directory: String,
    /// The id of the cluster.
    pub cluster: String,
    /// The moment that the backup has.
    #[serde(flatten)]
    pub cut: Cut,
    /// The number of its files.
    pub files: u64,
    /// The number of their bytes.
    pub bytes: u64,
    /// The number of bytes that were copied now.
    pub copied: u64,
    /// The number of older backups that were deleted.
    pub deleted: u64,
    /// Whether it may have bytes of events that were erased before it began, because that erasure is not complete.
    pub has_erased_bytes: bool,
}

/// Copies the log of the cluster behind `service` into a directory, or into a new file if `target` ends in `.tar`.
/// Copies at most `rate` bytes per second; 0 sets no limit.
///
/// # Errors
///
/// The directory holds anything else than a backup of this cluster, the file exists, the disk cannot be written, or no
/// node answers.
pub async fn backup(service: &dyn Service, target: &Path, rate: u64) -> Result<Backup, ApiError> {
    update(service, target, &BackupOptions { rate, ..BackupOptions::default() }).await.map(|outcome| outcome.backup)
}

/// Creates or updates a single backup.
pub(super) async fn update(
    service: &dyn Service,
    target: &Path,
    options: &BackupOptions,
) -> Result<BackupOutcome, ApiError> {
    let has_manifest = target.join(MANIFEST).exists();
    if is_tar(target) {
        check_new(target)?;
    } else {
        check_target(target)?;
        // A backup begins with its manifest, so these chunks may be all that is left of another log.
        if !has_manifest && entries(&target.join(CHUNK_DIR)).is_ok_and(|names| !names.is_empty()) {
            let message = format!("{} holds chunks, but no {MANIFEST}", target.display());
            return Err(ApiError::new(&codes::OTHER_BACKUP, message).hint("use a new directory"));
        }
    }
    let done = if options.dry_run {
        return preview(service, target, if has_manifest { open_backup(target)? } else { None }, options).await;
    } else if is_tar(target) {
        BackupOutcome::of(backup_to_tar(service, TarFile::create(target)?, options.rate).await?)
    } else {
        backup_in(service, target, &FileDisk::open(target).map_err(not_read)?, options).await?.1
    };
    report_completed(service, &done.backup).await;
    Ok(done)
}

/// Makes the checks of a backup into `target` that continues the `latest` one, and writes nothing.
pub(super) async fn preview(
    service: &dyn Service,
    target: &Path,
    latest: Option<OpenBackup>,
    options: &BackupOptions,
) -> Result<BackupOutcome, ApiError> {
    let source = Source::open(service, options.rate).await?;
    let outcome = match latest {
        Some((disk, known)) => Copy::begin(source, &*disk, Some(&known), Medium::Directory).await?.outcome(),
        None => BackupOutcome::of(source.describe(target.display().to_string())),
    };
    BackupOrigin::of(service, options, false).await?.map_or(Ok(()), |origin| origin.claim(target, true))?;
    Ok(BackupOutcome { dry_run: true, ..outcome })
}

/// Backs up the log to a locked directory, which is `target` or one in it.
pub(super) async fn backup_in(
    service: &dyn Service,
    target: &Path,
    disk: &dyn Disk,
    options: &BackupOptions,
) -> Result<(Manifest, BackupOutcome), ApiError> {
    let copy = begin_on(service, disk, options.rate, Medium::Directory).await?;
    BackupOrigin::of(service, options, false).await?.map_or(Ok(()), |origin| origin.claim(target, false))?;
    complete_on(copy).await
}

/// Tells the cluster of a backup, for its verdict. The backup is good even if this fails.
pub(super) async fn report_completed(service: &dyn Service, done: &Backup) {
    let part = BackupRequest { last: Some(done.cut.entry), offset: BackupRequest::COMPLETED, ..Default::default() };
    drop(ask::Backup(part).send(service).await);
}

async fn backup_to_tar(service: &dyn Service, tar: TarFile, rate: u64) -> Result<Backup, ApiError> {
    let copied = backup_to(service, &tar, rate, Medium::Tar).await;
    let done = copied.and_then(|done| tar.finish(&done.cut).map_err(|error| not_written(&tar, &error)).map(|()| done));
    if done.is_err() {
        // The error that ended the backup is reported. If this fails too, the next backup replaces the file.
        drop(tar.discard());
    }
    done
}

/// Checks that a directory is new, empty, or one that a backup has begun to fill.
pub(super) fn check_target(directory: &Path) -> Result<(), ApiError> {
    let failed = |error| ApiError::new(&codes::FILE, format!("failed to read {}: {error}", directory.display()));
    let names = entries(directory).map_err(failed)?;
    let begun = |name: &String| {
        name == "lock"
            || FileDisk::DIRECTORIES.contains(&name.as_str())
            || [MANIFEST, ORIGIN].iter().any(|own| name.starts_with(own))
    };
    let Some(other) = names.iter().find(|name| !begun(name)) else { return Ok(()) };
    if names.iter().any(|name| name == MANIFEST) {
        return Ok(());
    }
    if names.iter().any(|name| is_name(name)) {
        let message = format!("{} is a directory of backups, not a single backup", directory.display());
        return Err(ApiError::new(&codes::OTHER_BACKUP, message).hint("add --keep N, or use another directory"));
    }
    let message = format!("{} holds {other}, and no backup", directory.display());
    Err(ApiError::new(&codes::OTHER_BACKUP, message).hint("use a new directory, or one that holds an earlier backup"))
}

/// Backs up the log to a directory or a tar file.
pub(super) async fn backup_to(
    service: &dyn Service,
    disk: &dyn Disk,
    rate: u64,
    medium: Medium,
) -> Result<Backup, ApiError> {
    Ok(complete_on(begin_on(service, disk, rate, medium).await?).await?.1.backup)
}

async fn begin_on<'a>(
    service: &'a dyn Service,
    disk: &'a dyn Disk,
    rate: u64,
    medium: Medium,
) -> Result<Copy<'a>, ApiError> {
    let (known, source) = (Manifest::read(disk)?, Source::open(service, rate).await?);
    if known.is_none() && medium == Medium::Directory {
        let empty = Manifest::new(source.first.cluster, source.first.chunk_bytes);
        empty.write(disk).map_err(|error| not_written(disk, &error))?;
    }
    Copy::begin(source, disk, known.as_ref(), medium).await
}

async fn complete_on(copy: Copy<'_>) -> Result<(Manifest, BackupOutcome), ApiError> {
    let disk = copy.disk;
    let (manifest, done) = copy.finish(BTreeSet::new()).await?;
    let written = manifest.write(disk).and_then(|()| {
        let removals = unnamed(disk, &manifest.names().collect())?.into_iter().map(|file| Op::Remove { file });
        disk.perform(removals.chain([Op::SyncDir { dir: CHUNK_DIR.into() }]).collect())
    });
    written.map(|()| (manifest, done)).map_err(|error| not_written(disk, &error))
}

/// Returns the files of chunks that are not `needed`: replaced versions, and what interrupted backups have left.
pub(super) fn unnamed(disk: &dyn Disk, needed: &BTreeSet<String>) -> io::Result<Vec<String>> {
    Ok(chunk_files(disk)?.into_iter().map(|(_, file)| file).filter(|file| !needed.contains(file)).collect())
}

fn chunk_files(disk: &dyn Disk) -> io::Result<BTreeSet<(LogIndex, String)>> {
    let files = disk.list(CHUNK_DIR)?.into_iter().map(|name| format!("{CHUNK_DIR}/{name}"));
    Ok(files.filter_map(|file| Some((chunk_in(&file)?, file))).collect())
}

/// A copy in progress.
pub(super) struct Copy<'a> {
    source: Source<'a>,
    disk: &'a dyn Disk,
    medium: Medium,
    /// The files of the backup so far.
    files: BTreeMap<LogIndex, FileEntry>,
    /// The chunks whose earlier files are missing, too short or damaged.
    unusable: BTreeSet<LogIndex>,
    /// All files that were there at the beginning.
    found: BTreeSet<(LogIndex, String)>,
    /// The files that another backup may still delete.
    condemned: BTreeSet<String>,
    has_erased_bytes: bool,
}

impl<'a> Copy<'a> {
    /// Checks that the log continues the `known` backup. Writes nothing.
    pub(super) async fn begin(
        source: Source<'a>,
        disk: &'a dyn Disk,
        known: Option<&Manifest>,
        medium: Medium,
    ) -> Result<Self, ApiError> {
        let files = known.iter().flat_map(|it| &it.files).filter_map(|it| Some((it.chunk()?, it.clone()))).collect();
        let (has_erased_bytes, (unusable, found, condemned)) = (source.rewrites.is_pending, Default::default());
        let mut copy = Self { source, disk, medium, files, unusable, found, condemned, has_erased_bytes };
        if let Some(known) = known {
            copy.check_history(known).await?;
        }
        Ok(copy)
    }

    /// Describes the backup, before anything is copied.
    pub(super) fn outcome(&self) -> BackupOutcome {
        let outdated = self.files.iter().filter(|(first, entry)| !self.is_current(**first, entry));
        let replaced_files = outdated.map(|(_, entry)| entry.file.clone()).collect();
        BackupOutcome { replaced_files, ..BackupOutcome::of(self.source.describe(self.disk.name())) }
    }

    /// Copies what the known backup lacks, and returns the new manifest, which is not written yet and names no
    /// `condemned` file.
    pub(super) async fn finish(mut self, condemned: BTreeSet<String>) -> Result<(Manifest, BackupOutcome), ApiError> {
        let (disk, mut done, mut next) = (self.disk, self.outcome(), Some(self.source.first.chunk));
        let failed = |error: io::Error| not_written(disk, &error);
        (self.found, self.condemned) = (chunk_files(disk).map_err(failed)?, condemned);
        self.find_unusable().map_err(failed)?;
        while let Some(chunk) = next {
            next = self.chunk(LogIndex(chunk)).await?;
        }
        let Self { source: Source { first, cut, copied, .. }, files, has_erased_bytes, .. } = self;
        let mut manifest = Manifest::new(first.cluster, first.chunk_bytes);
        (manifest.files, manifest.cut) = (files.into_values().collect(), Some(cut));
        let (files, bytes) = (manifest.files.len() as u64, manifest.files.iter().map(|entry| entry.bytes).sum());
        done.backup = Backup { files, bytes, copied, has_erased_bytes, ..done.backup };
        Ok((manifest, done))
    }

    /// Returns whether no erasure is known to have replaced the version in a file.
    fn is_current(&self, first: LogIndex, entry: &FileEntry) -> bool {
        let versions = self.source.rewrites.chunks.get(&first.0);
        versions.is_none_or(|versions| versions.iter().any(|it| entry.file == self.file_for(first, it, PACKED)))
    }

    /// Returns the file for a version of a chunk: the usual one, unless that is condemned.
    fn file_for(&self, first: LogIndex, version: &str, form: &str) -> String {
        let mut file = version_file(first, version, form);
        while self.condemned.contains(&file) {
            file = version_file(first, &hex(hash(file.as_bytes())), form);
        }
        file
    }

    /// Checks that the directory's backup is an earlier one of the same log. A cluster that was started with older
    /// copies of its disks has the same id, and other entries in the places of those that it has lost.
    async fn check_history(&mut self, known: &Manifest) -> Result<(), ApiError> {
        let (directory, first, last) = (self.disk.name(), &self.source.first, self.source.cut.entry);
        if (known.cluster, known.chunk_bytes) != (first.cluster, first.chunk_bytes) {
            let (known, server) = (known.cluster, first.cluster);
            let message =
                format!("{directory} has a backup of cluster {known}, but the server belongs to cluster {server}");
            return Err(ApiError::new(&codes::OTHER_BACKUP, message).hint("give this cluster a directory of its own"));
        }
        let Some(before) = known.cut.as_ref().map(|before| before.entry) else { return Ok(()) };
        let found = if before > last {
            format!("the cluster has it only up to {last}")
        } else if self.server_has_end().await? {
            return Ok(());
        } else {
            "the cluster has other entries in their places".to_owned()
        };
        let message = format!("the backup in {directory} has the log up to entry {before}, and {found}");
        let hint = "the cluster has lost entries, or one of the two is a clone: keep this backup, and make the next \
                    one in another directory";
        Err(ApiError::new(&codes::OTHER_BACKUP, message).hint(hint))
    }

    /// Returns whether the server's log has the last entries of the backup.
    async fn server_has_end(&mut self) -> Result<bool, ApiError> {
        let mut left = COMPARED_BYTES;
        for first in self.files.keys().rev().copied().collect::<Vec<_>>() {
            let Some(own) = self.known(first) else {
                self.unusable.insert(first);
                if self.server_contradicts(first).await? {
                    return Ok(false);
                }
                continue;
            };
            if !self.server_has(&own, own.bytes.len().saturating_sub(left)).await? {
                return Ok(false);
            }
            left = left.saturating_sub(own.bytes.len());
            if left == 0 {
                break;
            }
        }
        Ok(true)
    }

    /// Returns whether the server's log differs from what is left of a damaged file, which it would replace.
    async fn server_contradicts(&mut self, first: LogIndex) -> Result<bool, ApiError> {
        let Some(damaged) = self.load(&self.files[&first]) else { return Ok(false) };
        match self.source.intact(first, Vec::new()).await {
            Err(error) if error.is(&codes::BAD_BODY) => Ok(true),
            copy => Ok(copy?.contradicts(&damaged)),
        }
    }

    /// Returns whether the server's log has the entries of a chunk here, from an offset on.
    ///
    /// # Errors
    ///
    /// The bytes differ and the server's chunk is damaged, so the answer is unknown.
    async fn server_has(&mut self, own: &ChunkCopy, mut offset: usize) -> Result<bool, ApiError> {
        while offset < own.bytes.len() {
            let part = match self.source.part(own.first, offset as u64).await {
                // No chunk begins with that entry.
                Err(error) if error.is(&codes::BAD_BODY) => return Ok(false),
                part => part?,
            };
            let len = part.bytes.len().min(own.bytes.len() - offset);
            if len == 0 {
                // The server may not have written the footer of a full chunk yet.
                return Ok(!part.sealed && own.sealed && part.end == own.frames_end() as u64);
            }
            if own.bytes[offset..][..len] != part.bytes[..len] {
                return Ok(self.source.intact(own.first, Vec::new()).await?.continues(own));
            }
            offset += len;
        }
        Ok(true)
    }

    /// Finds the files that have to be copied again. Of the sealed ones, which several backups may share, it reads only
    /// some, beginning anywhere: the next backups read the others.
    fn find_unusable(&mut self) -> io::Result<()> {
        let mut left = if self.medium == Medium::Bucket { CHECKED_BYTES_IN_BUCKET } else { CHECKED_BYTES };
        let mut entries: Vec<_> = self.files.iter().filter(|(_, entry)| entry.sealed).collect();
        let begin = rand::random_range(0..entries.len().max(1));
        entries.rotate_left(begin);
        for (first, entry) in entries {
            let is_gone = self.disk.len(&entry.file)? < Some(entry.bytes) || self.condemned.contains(&entry.file);
            if is_gone || left > 0 && !is_intact(self.disk, entry) {
                self.unusable.insert(*first);
            }
            left = left.saturating_sub(entry.bytes);
        }
        Ok(())
    }

    /// Returns a chunk of the earlier backup, if it is intact.
    fn known(&self, first: LogIndex) -> Option<ChunkCopy> {
        let entry = self.files.get(&first).filter(|entry| is_intact(self.disk, entry))?;
        self.load(entry)
    }

    fn load(&self, entry: &FileEntry) -> Option<ChunkCopy> {
        ChunkCopy::load(self.disk, entry, self.source.first.chunk_bytes)
    }

    /// Copies a chunk, or what is missing of it, and returns the next chunk.
    async fn chunk(&mut self, first: LogIndex) -> Result<Option<u64>, ApiError> {
        let whole = self.files.get(&first).filter(|entry| entry.sealed && !self.unusable.contains(&first));
        let (is_whole, is_rewritten) = (whole.is_some(), self.source.rewrites.chunks.contains_key(&first.0));
        if whole.is_some_and(|entry| self.is_current(first, entry)) {
            return match self.files.range(first.next()..).next() {
                Some((next, _)) => Ok(Some(next.0)),
                None => Ok(self.source.part(first, u64::MAX).await?.next),
            };
        }
        let copy = match self.leftover(first).await? {
            Some(copy) => copy,
            None => {
                let known = if is_rewritten { None } else { self.known(first) };
                self.source.current(first, known.map(|known| known.bytes.into()).unwrap_or_default()).await?
            }
        };
        let is_current = self.source.is_current(&copy);
        self.has_erased_bytes |= !is_current;
        // An outdated version may have bytes that the one here has lost already.
        if is_current || !is_whole {
            let entry = self.store(&copy, is_rewritten).map_err(|error| not_written(self.disk, &error))?;
            self.files.insert(first, entry);
        }
        Ok(copy.next)
    }

    /// Returns the current version of a sealed chunk, if an interrupted backup has left it.
    async fn leftover(&self, first: LogIndex) -> Result<Option<ChunkCopy>, ApiError> {
        let (chunk_bytes, named) = (self.source.first.chunk_bytes, self.files.get(&first).map(|entry| &entry.file));
        for (_, file) in self.found.range((first, String::new())..(first.next(), String::new())) {
            if Some(file) != named
                && let Ok(Some(len)) = self.disk.len(file)
                && let Some(copy) =
                    self.load(&FileEntry { file: file.clone(), bytes: len, sealed: true, hash: String::new() })
                && is_sealed(&copy, first, chunk_bytes).unwrap_or(false)
                && self.source.is_current(&copy)
                && verify_chunk(&copy, first, chunk_bytes).is_empty()
                && let Some(part) = self.source.confirm(&copy).await?
            {
                return Ok(Some(ChunkCopy { next: part.next, ..copy }));
            }
        }
        Ok(None)
    }

    /// Writes a chunk. Bytes that a manifest names are only ever overwritten with what they should be, which repairs
    /// them for all backups that share the file.
    fn store(&self, copy: &ChunkCopy, packs: bool) -> io::Result<FileEntry> {
        let ChunkCopy { first, sealed, .. } = *copy;
        let packed = if packs && sealed { pack(copy, first, self.source.first.chunk_bytes)? } else { None };
        let (bytes, form) = packed.map_or_else(|| (copy.bytes.clone(), PLAIN), |packed| (packed.bytes, PACKED));
        let is_prefix = |known: &FileEntry| {
            known.file == chunk_file(first)
                && bytes.get(..known.bytes as usize).is_some_and(|prefix| hex(hash(prefix)) == known.hash)
        };
        let (known, len, hash) = (self.files.get(&first), bytes.len() as u64, hex(hash(&bytes)));
        let (file, offset) = if form == PLAIN && self.medium != Medium::Bucket && known.is_none_or(is_prefix) {
            (chunk_file(first), known.filter(|known| is_intact(self.disk, known)).map_or(0, |known| known.bytes))
        } else {
            (self.file_for(first, copy.version().as_ref().unwrap_or(&hash), form), 0)
        };
        let (entry, there) = (FileEntry { file: file.clone(), bytes: len, sealed, hash }, self.disk.len(&file)?);
        let mut ops = Vec::new();
        // What an interrupted backup has left may be in the page cache only, after a failed sync.
        let is_unconfirmed = self.medium == Medium::Directory && known != Some(&entry);
        if is_unconfirmed || there != Some(len) || !is_intact(self.disk, &entry) {
            ops.push(Op::Create { file: file.clone(), preallocate: 0 });
            ops.push(Op::Write { file: file.clone(), offset, bytes: bytes.slice(offset as usize..) });
            ops.extend((there > Some(len)).then(|| Op::Truncate { file: file.clone(), len }));
        }
        ops.push(Op::SyncData { file });
        self.disk.perform(ops)?;
        // A bucket has read it back already.
        if self.medium != Medium::Bucket && !is_intact(self.disk, &entry) {
            return Err(io::Error::other(format!("{} differs from what was written", entry.file)));
        }
        Ok(entry)
    }
}

/// Returns whether a file of a backup can be read, and has the hash in the manifest.
pub(super) fn is_intact(disk: &dyn Disk, entry: &FileEntry) -> bool {
    hash_file(disk, &entry.file, entry.bytes).is_ok_and(|hash| hex(hash) == entry.hash)
}

pub(super) fn not_written(disk: &dyn Disk, error: &io::Error) -> ApiError {
    let hint = "free space on the disk, enlarge it, or check its permissions; then try again: a backup directory keeps \
        what was already copied";
    ApiError::new(&codes::FILE, format!("failed to write the backup in {}: {error}", disk.name())).hint(hint)
}
