//! Copies the log of a running cluster into a directory: everything else follows from the log. A later backup into the
//! same directory copies only what is new, if the log of the cluster still has the end of what was copied before.
//!
//! The order of writes that survives an interruption: the bytes of a file are appended after those that the manifest
//! has; each file is synced and checked; then the manifest is replaced. So the directory always has the backup that its
//! manifest describes. A backup into one file is written from its beginning, and gets its name at the end.

use std::{collections::BTreeMap, io, ops::Range, path::Path, time::Duration};

use evener_core::id::LogIndex;
use evener_store::{
    Disk, FileDisk,
    chunk::{CHUNK_DIR, chunk_file},
    disk::Op,
    verify::{hash_file, verify_chunk},
};
use serde::Serialize;
use tokio::time::{Instant, sleep, sleep_until};
use xxhash_rust::xxh3::Xxh3;

use super::{
    directory::entries,
    manifest::{FileEntry, MANIFEST, Manifest, hex},
    not_read,
    tar_file::{TarFile, is_tar},
};
use crate::{
    api::{Answers, Ask, BackupPart, BackupRequest, Cut, ask},
    codes,
    error::ApiError,
};

/// The default of the bytes that are copied per second: `backup_rate`. A disk of a small server does several times as
/// much, so that appends continue.
pub const BACKUP_RATE: u64 = 64 << 20;

/// The bytes of earlier sealed chunks that a backup reads again, to find damage on its disk: a second of work.
const CHECKED_BYTES: u64 = 1 << 30;

/// The bytes at the end of a backup that are compared with the cluster's log. This exceeds the longest entry, so it
/// includes an entry's timestamp, which differs between histories.
const COMPARED_BYTES: u64 = 2 << 20;

/// The bytes at the end of a sealed chunk that identify it: they contain the hash of the chunk.
const FOOTER_END_BYTES: u64 = 64;
/// The error text for an answer that does not match its request.
const OTHER_PART: &str = "it is not the requested part";

/// How often a chunk is copied if it is damaged, and how long the server gets to repair it before the next time.
const COPY_ATTEMPTS: u32 = 5;
const REPAIR_WAIT: Duration = Duration::from_secs(2);

/// The result of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Backup {
    /// The directory, or the tar file.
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
}

/// Copies the log of the cluster that `answers` into a directory, or into a new file if `target` ends in `.tar`. Copies
/// at most `rate` bytes per second; 0 sets no limit.
///
/// # Errors
///
/// The directory holds anything else than a backup of this cluster, the file exists, the disk cannot be written, or no
/// node answers.
pub async fn backup(answers: &dyn Answers, target: &Path, rate: u64) -> Result<Backup, ApiError> {
    let done = if is_tar(target) {
        backup_to_tar(answers, TarFile::create(target)?, rate).await?
    } else {
        check_target(target)?;
        backup_to(answers, &FileDisk::open(target).map_err(not_read)?, rate, true).await?
    };
    report_completed(answers, &done).await;
    Ok(done)
}

/// Tells the cluster of a backup, for its verdict. The backup is good even if this fails.
pub(super) async fn report_completed(answers: &dyn Answers, done: &Backup) {
    let report = BackupRequest { last: Some(done.cut.entry), offset: BackupRequest::COMPLETED, ..Default::default() };
    drop(ask::Backup(report).send(answers).await);
}

async fn backup_to_tar(answers: &dyn Answers, tar: TarFile, rate: u64) -> Result<Backup, ApiError> {
    let copied = backup_to(answers, &tar, rate, false).await;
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
    let begun =
        |name: &String| name == "lock" || FileDisk::DIRECTORIES.contains(&name.as_str()) || name.starts_with(MANIFEST);
    let Some(other) = names.iter().find(|name| !begun(name)) else { return Ok(()) };
    if names.iter().any(|name| name == MANIFEST) {
        return Ok(());
    }
    let message = format!("{} holds {other}, and no backup", directory.display());
    Err(ApiError::new(&codes::OTHER_BACKUP, message).hint("use a new directory, or one that holds an earlier backup"))
}

/// Copies the log to `disk`. If this is interrupted, and `is_continued`, the next backup continues it.
pub(super) async fn backup_to(
    answers: &dyn Answers,
    disk: &dyn Disk,
    rate: u64,
    is_continued: bool,
) -> Result<Backup, ApiError> {
    let known = Manifest::read(disk)?;
    let files = known.iter().flat_map(|manifest| &manifest.files);
    let rate = if rate == 0 { u64::MAX } else { rate };
    let mut copy = Copy { answers, disk, files: BTreeMap::new(), copied: 0, rate, begun: Instant::now() };
    copy.files = files.filter_map(|entry| Some((entry.chunk()?, entry.clone()))).collect();
    copy.forget_unusable().map_err(|error| not_written(disk, &error))?;
    // A part without bytes.
    let first = copy.ask(BackupRequest { offset: u64::MAX, ..BackupRequest::default() }).await?;
    let Some(cut) = first.cut.clone() else { return Err(odd("the first part has no cut")) };
    let mut manifest = match known {
        Some(known) => copy.check_history(&known, &first, &cut).await.map(|()| known)?,
        None => {
            let begun = Manifest::new(first.cluster, first.chunk_bytes);
            if is_continued {
                begun.write(disk).map_err(|error| not_written(disk, &error))?;
            }
            begun
        }
    };
    // Sealed chunks never change, so the copy continues after them.
    let open = copy.files.iter().find(|(_, entry)| !entry.sealed).or(copy.files.iter().next_back());
    let mut next = Some(open.map_or(first.chunk, |(first, _)| first.0));
    while let Some(chunk) = next {
        // What is written to a tar file cannot be replaced.
        let attempts = if is_continued { COPY_ATTEMPTS } else { 1 };
        next = copy.intact_chunk(LogIndex(chunk), &cut, manifest.chunk_bytes, attempts).await?;
    }
    let copied = copy.copied;
    manifest.files = copy.files.into_values().collect();
    manifest.cut = Some(cut.clone());
    manifest.write(disk).map_err(|error| not_written(disk, &error))?;
    let bytes = manifest.files.iter().map(|entry| entry.bytes).sum();
    let (directory, cluster, files) = (disk.name(), manifest.cluster.to_string(), manifest.files.len() as u64);
    Ok(Backup { directory, cluster, cut, files, bytes, copied, deleted: 0 })
}

/// A copy in progress.
struct Copy<'a> {
    answers: &'a dyn Answers,
    disk: &'a dyn Disk,
    /// The files of the backup so far.
    files: BTreeMap<LogIndex, FileEntry>,
    copied: u64,
    rate: u64,
    begun: Instant,
}

impl Copy<'_> {
    /// Checks that the directory's backup is an earlier one of the same log. A cluster that was started with older
    /// copies of its disks has the same id, and other entries in the places of those that it has lost.
    async fn check_history(&mut self, known: &Manifest, first: &BackupPart, cut: &Cut) -> Result<(), ApiError> {
        let directory = self.disk.name();
        if (known.cluster, known.chunk_bytes) != (first.cluster, first.chunk_bytes) {
            let (known, server) = (known.cluster, first.cluster);
            let message =
                format!("{directory} has a backup of cluster {known}, but the server belongs to cluster {server}");
            return Err(ApiError::new(&codes::OTHER_BACKUP, message).hint("give this cluster a directory of its own"));
        }
        let Some(before) = known.cut.as_ref().map(|before| before.entry) else { return Ok(()) };
        let found = if before > cut.entry {
            format!("the cluster has it only up to {}", cut.entry)
        } else if self.server_has_end(cut.entry).await? {
            return Ok(());
        } else {
            "the cluster has other entries in their places".to_owned()
        };
        let message = format!("the backup in {directory} has the log up to entry {before}, and {found}");
        let hint = "the cluster has lost entries: keep this backup, and make the next one in another directory";
        Err(ApiError::new(&codes::OTHER_BACKUP, message).hint(hint))
    }

    /// Returns whether the server's log up to entry `last` has the last bytes of the backup.
    async fn server_has_end(&mut self, last: u64) -> Result<bool, ApiError> {
        let mut left = COMPARED_BYTES;
        for (first, entry) in self.files.clone().into_iter().rev().filter(|(_, entry)| entry.bytes > 0) {
            let from = entry.bytes.saturating_sub(left);
            if self.server_has(first, from..entry.bytes, last).await? {
                left -= entry.bytes - from;
            } else if is_intact(self.disk, &entry) {
                return Ok(false);
            } else {
                // The file is damaged here, and is copied again.
                self.files.insert(first, FileEntry { bytes: 0, sealed: false, ..entry });
            }
            if left == 0 {
                break;
            }
        }
        Ok(true)
    }

    /// Returns whether these bytes of a chunk here are those of the server's log up to entry `last`.
    ///
    /// # Errors
    ///
    /// The bytes cannot be read; or they differ and the server's chunk is damaged, so the answer is unknown.
    async fn server_has(&self, first: LogIndex, mut bytes: Range<u64>, last: u64) -> Result<bool, ApiError> {
        let file = chunk_file(first);
        while !bytes.is_empty() {
            let part = match self.part(first, bytes.start, last).await {
                // No chunk begins with that entry.
                Err(error) if error.is(&codes::BAD_BODY) => return Ok(false),
                part => part?,
            };
            let len = part.bytes.len().min((bytes.end - bytes.start) as usize);
            if len == 0 {
                // The server may not have written the footer of a full chunk yet.
                return Ok(!part.sealed && part.end >= part.chunk_bytes);
            }
            if self.disk.read(&file, bytes.start, len).map_err(|error| not_written(self.disk, &error))?
                != part.bytes[..len]
            {
                return self.verified_chunk_has(first, bytes.end, last).await;
            }
            bytes.start += len as u64;
        }
        Ok(true)
    }

    /// Returns whether the server's chunk begins with the first `len` bytes of the chunk here, judging only by bytes
    /// that have the hash of a verified chunk. A verification alone says nothing about an earlier answer: another node
    /// may have sent that, or a repair may have ended in between.
    async fn verified_chunk_has(&self, first: LogIndex, len: u64, last: u64) -> Result<bool, ApiError> {
        let file = chunk_file(first);
        let BackupPart { verified, end, sealed, chunk_bytes, .. } = self.verify(first, last).await?;
        let verified = verified.ok_or_else(|| odd(OTHER_PART))?;
        if let Some(found) = verified.damage {
            return Err(damaged_source(&file, &found));
        }
        let (mut whole, mut common, mut offset) = (Xxh3::new(), Xxh3::new(), 0);
        while offset < end {
            let bytes = self.part(first, offset, last).await?.bytes;
            if bytes.is_empty() {
                return Err(odd(OTHER_PART));
            }
            let before = |limit: u64| &bytes[..limit.saturating_sub(offset).min(bytes.len() as u64) as usize];
            whole.update(before(end));
            common.update(before(end.min(len)));
            offset += bytes.len() as u64;
        }
        if hex(whole.digest128()) != verified.hash {
            return Err(damaged_source(&file, "a node sent bytes that differ from a verified copy"));
        }
        let here = hash_file(self.disk, &file, end.min(len)).map_err(|error| not_written(self.disk, &error))?;
        Ok(here == common.digest128() && (end >= len || (!sealed && end >= chunk_bytes)))
    }

    /// Makes the server verify a chunk of its log up to entry `last`, and begin to repair any damage.
    async fn verify(&self, first: LogIndex, last: u64) -> Result<BackupPart, ApiError> {
        self.ask(BackupRequest { last: Some(last), chunk: Some(first.0), verify: true, ..BackupRequest::default() })
            .await
    }

    /// Returns the next bytes of a chunk of the server's log up to entry `last`.
    async fn part(&self, first: LogIndex, offset: u64, last: u64) -> Result<BackupPart, ApiError> {
        let request = BackupRequest { last: Some(last), chunk: Some(first.0), offset, ..BackupRequest::default() };
        let part = self.ask(request).await?;
        if (part.chunk, part.offset) == (first.0, offset) { Ok(part) } else { Err(odd(OTHER_PART)) }
    }

    /// Forgets files that are missing, too short or damaged, so that they are copied again. Of the sealed ones, which
    /// several backups may share, it reads only some, beginning anywhere: the next backups read the others.
    fn forget_unusable(&mut self) -> io::Result<()> {
        let there = self.disk.list(CHUNK_DIR)?;
        let (mut entries, mut checked): (Vec<_>, _) = (self.files.iter_mut().collect(), 0);
        let begin = rand::random_range(0..entries.len().max(1));
        entries.rotate_left(begin);
        for (first, entry) in entries {
            let file = chunk_file(*first);
            let is_there = there.iter().any(|name| file.ends_with(name));
            let is_whole = is_there && self.disk.len(&file)?.unwrap_or(0) >= entry.bytes;
            let is_checked = !entry.sealed || checked < CHECKED_BYTES;
            checked += if entry.sealed { entry.bytes } else { 0 };
            if !is_whole || is_checked && !is_intact(self.disk, entry) {
                (entry.bytes, entry.sealed) = (0, false);
            }
        }
        Ok(())
    }

    async fn ask(&self, request: BackupRequest) -> Result<BackupPart, ApiError> {
        ask::Backup(request).send(self.answers).await
    }

    /// Copies what is missing of a chunk, and returns the next chunk. If it is damaged on the server, waits for its
    /// repair.
    async fn intact_chunk(
        &mut self,
        first: LogIndex,
        cut: &Cut,
        chunk_bytes: u64,
        mut attempts: u32,
    ) -> Result<Option<u64>, ApiError> {
        loop {
            let error = match self.chunk(first, cut.entry, chunk_bytes).await {
                Err(error) if error.is(&codes::UNREADABLE) => error,
                copied => return copied,
            };
            let checked = self.verify(first, cut.entry).await;
            let needs_no_repair = checked.is_ok_and(|part| part.verified.is_none_or(|it| it.damage.is_none()));
            attempts -= 1;
            if attempts == 0 {
                return Err(error);
            }
            if !needs_no_repair {
                sleep(REPAIR_WAIT).await;
            }
        }
    }

    /// Copies what is missing of a chunk of the log up to entry `last`, and returns the next chunk.
    async fn chunk(&mut self, first: LogIndex, last: u64, chunk_bytes: u64) -> Result<Option<u64>, ApiError> {
        let file = chunk_file(first);
        let (known, is_sealed) = self.files.get(&first).map_or((0, false), |entry| (entry.bytes, entry.sealed));
        let mut part = self.part(first, known, last).await?;
        // This server may not have written a footer that another one had.
        if part.end < known && !is_sealed {
            return Err(odd(OTHER_PART));
        }
        if part.bytes.is_empty() && known > 0 {
            return Ok(part.next);
        }
        let failed = |error: io::Error| not_written(self.disk, &error);
        // An interrupted backup may have left the whole chunk.
        let is_there = known == 0 && part.sealed && self.disk.len(&file).map_err(failed)? == Some(part.end);
        let is_same = is_there
            && verify_chunk(self.disk, first, chunk_bytes).is_empty()
            && self.server_has(first, part.end.saturating_sub(FOOTER_END_BYTES)..part.end, last).await?;
        if !is_same {
            // It is not truncated first: kept backups may share it, and this copy may be interrupted.
            self.disk.perform(vec![Op::Create { file: file.clone(), preallocate: 0 }]).map_err(failed)?;
            loop {
                sleep_until(self.begun + Duration::from_secs_f64(self.copied as f64 / self.rate as f64)).await;
                let (offset, bytes) = (part.offset, part.bytes.len() as u64);
                let write = Op::Write { file: file.clone(), offset, bytes: std::mem::take(&mut part.bytes) };
                self.disk.perform(vec![write]).map_err(failed)?;
                self.copied += bytes;
                if offset + bytes >= part.end {
                    break;
                }
                part = self.part(first, offset + bytes, last).await?;
                if part.bytes.is_empty() {
                    return Err(odd(OTHER_PART));
                }
            }
            let is_longer = self.disk.len(&file).map_err(failed)? > Some(part.end);
            let truncate = is_longer.then(|| Op::Truncate { file: file.clone(), len: part.end });
            self.disk
                .perform(truncate.into_iter().chain([Op::SyncData { file: file.clone() }]).collect())
                .map_err(failed)?;
            if let Some(damage) = verify_chunk(self.disk, first, chunk_bytes).first() {
                return Err(damaged_source(&file, &damage.found));
            }
        }
        let hash = hex(hash_file(self.disk, &file, part.end).map_err(failed)?);
        self.files.insert(first, FileEntry { file, bytes: part.end, sealed: part.sealed, hash });
        Ok(part.next)
    }
}

/// Returns whether a file of a backup can be read, and has the hash in the manifest.
fn is_intact(disk: &dyn Disk, entry: &FileEntry) -> bool {
    hash_file(disk, &entry.file, entry.bytes).is_ok_and(|hash| hex(hash) == entry.hash)
}

/// Returns the error of a chunk that is damaged on the server, or in its new copy.
fn damaged_source(file: &str, found: &str) -> ApiError {
    ApiError::new(&codes::UNREADABLE, format!("{file} is damaged: {found}")).hint(
        "the server's disk or the backup disk is damaged: try again, perhaps with another --server, and see `evener \
         cluster verify`",
    )
}

fn not_written(disk: &dyn Disk, error: &io::Error) -> ApiError {
    let hint = "free space on the disk, enlarge it, or check its permissions; then try again: a backup directory keeps \
        what was already copied";
    ApiError::new(&codes::FILE, format!("failed to write the backup in {}: {error}", disk.name())).hint(hint)
}

fn odd(why: &str) -> ApiError {
    ApiError::new(&codes::NOT_EVENER, format!("failed to read the server's answer: {why}"))
}
