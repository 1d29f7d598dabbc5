//! A backup in one file: an uncompressed tar archive of the files that the directory of a backup has, so that other
//! programs can extract it.
//!
//! ```text
//! 512 bytes    header of chunks/00000000000000000000.chunk
//!              the bytes of this file, then zeros up to the next multiple of 512
//!              …
//! 512 bytes    header of backup.json
//!              the manifest: it has the hashes of the other files, so it is the last one
//! 1,024 bytes  zeros
//! ```
//!
//! Every other byte follows from the manifest. So any change is found, and links or names that lead elsewhere are never
//! followed.
//!
//! The order of writes that survives an interruption: `NAME.tar.part` is written and synced, then renamed.

use std::{
    cmp::Ordering,
    collections::BTreeMap,
    fmt::Display,
    fs::{self, File, OpenOptions, TryLockError},
    io,
    ops::Range,
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::{Path, PathBuf},
    thread,
};

use evener_store::{
    Disk, Done,
    disk::{Op, Space, sync_name},
};
use parking_lot::Mutex;
use tar::{Archive, EntryType, Header};

use super::{
    files::names_in,
    manifest::{MANIFEST, Manifest},
};
use crate::{api::Cut, codes, error::ApiError};

/// The length of a header. Headers and files begin at its multiples.
const BLOCK_BYTES: u64 = 512;
/// The length of the zeros at the end.
const END_BYTES: u64 = 2 * BLOCK_BYTES;

/// A tar file with a backup. While it is written, it only grows.
pub(super) struct TarFile {
    path: PathBuf,
    file: File,
    /// Where the bytes of each file are.
    files: Mutex<BTreeMap<String, Range<u64>>>,
}

/// Returns whether a backup to this path is one file.
#[must_use]
pub fn is_tar(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "tar")
}

impl TarFile {
    /// Begins a new file. It replaces what an interrupted backup has left.
    pub(super) fn create(path: &Path) -> Result<Self, ApiError> {
        let part = part(path);
        let failed = |why: &dyn Display| {
            ApiError::new(&codes::FILE, format!("failed to create {}: {why}", part.display()))
                .hint("check that its directory exists and is writable")
        };
        check_new(path)?;
        let mut options = OpenOptions::new();
        let options = options.read(true).write(true).create(true).truncate(false).mode(0o600);
        let file = options.open(&part).map_err(|error| failed(&error))?;
        file.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => {
                failed(&"another backup is writing it").hint("wait for that backup to finish, or choose another name")
            }
            TryLockError::Error(error) => failed(&error),
        })?;
        // If the other backup has ended just now, this is its complete file.
        check_new(path)?;
        file.set_len(0).map_err(|error| failed(&error))?;
        Ok(Self { path: path.into(), file, files: Mutex::default() })
    }

    /// Writes the headers, which have the lengths of the files, and gives the complete file its name.
    pub(super) fn finish(&self, cut: &Cut) -> io::Result<()> {
        for (name, bytes) in &*self.files.lock() {
            let header = header(name, bytes.end - bytes.start, cut)?;
            self.file.write_all_at(header.as_bytes(), bytes.start - BLOCK_BYTES)?;
        }
        self.file.set_len(self.file.metadata()?.len().next_multiple_of(BLOCK_BYTES) + END_BYTES)?;
        self.file.sync_all()?;
        check_new(&self.path).map_err(|error| io::Error::other(error.message))?;
        fs::rename(part(&self.path), &self.path)?;
        sync_name(&self.path)
    }

    /// Deletes the incomplete file.
    pub(super) fn discard(self) -> io::Result<()> {
        fs::remove_file(part(&self.path))
    }

    /// Opens a complete file. Checks everything in it except for the hashes of the files.
    pub(super) fn open(path: &Path) -> Result<(Self, Manifest), ApiError> {
        let failed = |error| ApiError::new(&codes::FILE, format!("failed to read {}: {error}", path.display()));
        let damaged = |why| {
            let message = format!("{} is damaged, or is not a backup: {why}", path.display());
            let hint = "copy it again, or use another backup; if another program has packed it, extract it, and use \
                        the directory";
            ApiError::new(&codes::BACKUP_DAMAGED, message).hint(hint)
        };
        let file = File::open(path).map_err(failed)?;
        let files = Mutex::new(find_files(&file).map_err(damaged)?);
        let tar = Self { path: path.into(), file, files };
        let manifest = Manifest::read(&tar)?.ok_or_else(|| damaged(missing(MANIFEST)))?;
        tar.check(&manifest, manifest.complete(&tar)?).map_err(damaged)?;
        Ok((tar, manifest))
    }

    /// Checks that the archive has exactly the files of its manifest, each as a backup writes it.
    fn check(&self, manifest: &Manifest, cut: &Cut) -> io::Result<()> {
        let mut others = self.files.lock().clone();
        let own = (MANIFEST, self.len(MANIFEST)?.unwrap_or(0));
        for (name, len) in manifest.files.iter().map(|entry| (entry.file.as_str(), entry.bytes)).chain([own]) {
            let bytes = others.remove(name).ok_or_else(|| missing(name))?;
            let found = bytes.end - bytes.start;
            if found != len {
                return Err(io::Error::other(format!("{name} has {found} bytes, and {len} according to {MANIFEST}")));
            }
            if read(&self.file, bytes.start - BLOCK_BYTES..bytes.start)? != header(name, len, cut)?.as_bytes() {
                return Err(io::Error::other(format!("the header of {name} differs from what `evener backup` writes")));
            }
            check_zeros(&self.file, bytes.end..bytes.end.next_multiple_of(BLOCK_BYTES))?;
        }
        match others.keys().next() {
            Some(name) => Err(io::Error::other(format!("it has {name:?}, which {MANIFEST} does not name"))),
            None => Ok(()),
        }
    }
}

/// Returns the name of a file until it is complete.
fn part(path: &Path) -> PathBuf {
    path.with_extension("tar.part")
}

pub(super) fn check_new(path: &Path) -> Result<(), ApiError> {
    if path.symlink_metadata().is_err() {
        return Ok(());
    }
    let message = format!("{} already exists, and a backup never overwrites a file", path.display());
    Err(ApiError::new(&codes::FILE, message).hint("choose a new name, or delete the file first"))
}

fn missing(name: &str) -> io::Error {
    io::Error::other(format!("it has no {name}"))
}

/// Returns the header of a file. Its time is that of the backup. It must never change: see [`TarFile::check`].
fn header(name: &str, len: u64, cut: &Cut) -> io::Result<Header> {
    let recorded = cut.recorded.parse::<jiff::Timestamp>().unwrap_or_default();
    let mut header = Header::new_ustar();
    header.set_path(name)?;
    header.set_entry_type(EntryType::Regular);
    header.set_mode(0o600);
    header.set_uid(0);
    header.set_gid(0);
    header.set_size(len);
    header.set_mtime(recorded.as_second().max(0) as u64);
    header.set_cksum();
    Ok(header)
}

/// Returns where the files in a complete archive are, by their names.
fn find_files(file: &File) -> io::Result<BTreeMap<String, Range<u64>>> {
    let (mut files, mut end, mut archive) = (BTreeMap::new(), 0, Archive::new(file));
    // Raw entries, as others can change the name and the length of the next one.
    for entry in archive.entries_with_seek()?.raw(true) {
        let entry = entry.map_err(|error| io::Error::other(format!("no file begins at byte {end}: {error}")))?;
        let name = String::from_utf8_lossy(&entry.header().path_bytes()).into_owned();
        let kind = entry.header().entry_type();
        if kind != EntryType::Regular {
            return Err(io::Error::other(format!("{name:?} in it is not a regular file ({kind:?})")));
        }
        let start = entry.raw_file_position();
        let bytes = start..start + entry.size();
        end = bytes.end.next_multiple_of(BLOCK_BYTES);
        if files.insert(name.clone(), bytes).is_some() {
            return Err(io::Error::other(format!("it has {name:?} twice")));
        }
    }
    let (len, whole) = (file.metadata()?.len(), end.saturating_add(END_BYTES));
    match len.cmp(&whole) {
        Ordering::Less => {
            Err(io::Error::other(format!("it is truncated: it has {len} bytes, but needs at least {whole}")))
        }
        Ordering::Greater => Err(io::Error::other(format!("it has {} bytes after its end", len - whole))),
        Ordering::Equal => check_zeros(file, end..whole).map(|()| files),
    }
}

fn read(file: &File, range: Range<u64>) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; (range.end - range.start) as usize];
    file.read_exact_at(&mut bytes, range.start)?;
    Ok(bytes)
}

fn check_zeros(file: &File, range: Range<u64>) -> io::Result<()> {
    let start = range.start;
    let other = read(file, range)?.iter().any(|byte| *byte != 0);
    if other { Err(io::Error::other(format!("the bytes from {start} on are not zeros"))) } else { Ok(()) }
}

impl Disk for TarFile {
    fn submit(&self, ops: Vec<Op>, done: Done) {
        let result = self.perform(ops);
        // In a thread, as the callback must not be called before this returns.
        thread::spawn(|| done(result));
    }

    fn perform(&self, ops: Vec<Op>) -> io::Result<()> {
        let mut files = self.files.lock();
        let only_grows = || io::Error::new(io::ErrorKind::Unsupported, "a tar file only grows");
        for op in ops {
            let len = self.file.metadata()?.len();
            match op {
                Op::Create { file, .. } if !files.contains_key(&file) => {
                    let start = len.next_multiple_of(BLOCK_BYTES) + BLOCK_BYTES;
                    self.file.set_len(start)?;
                    files.insert(file, start..start);
                }
                Op::Truncate { file, len: 0 } if files.get(&file).is_some_and(Range::is_empty) => {}
                Op::Write { file, offset, bytes } => {
                    let appends = |written: &&mut Range<u64>| written.end == len && written.start + offset == len;
                    let written = files.get_mut(&file).filter(appends).ok_or_else(only_grows)?;
                    self.file.write_all_at(&bytes, len)?;
                    written.end += bytes.len() as u64;
                }
                Op::Rename { from, to } if !files.contains_key(&to) => {
                    let bytes = files.remove(&from).ok_or(io::ErrorKind::NotFound)?;
                    files.insert(to, bytes);
                }
                Op::SyncData { .. } => self.file.sync_data()?,
                // The names are in the headers.
                Op::SyncDir { .. } => {}
                Op::Create { .. } | Op::Append { .. } | Op::Truncate { .. } | Op::Rename { .. } | Op::Remove { .. } => {
                    return Err(only_grows());
                }
            }
        }
        Ok(())
    }

    fn read(&self, file: &str, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        let bytes = self.files.lock().get(file).cloned().ok_or(io::ErrorKind::NotFound)?;
        match offset.checked_add(len as u64) {
            Some(end) if end <= bytes.end - bytes.start => read(&self.file, bytes.start + offset..bytes.start + end),
            _ => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }

    fn len(&self, file: &str) -> io::Result<Option<u64>> {
        Ok(self.files.lock().get(file).map(|bytes| bytes.end - bytes.start))
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        Ok(names_in(dir, self.files.lock().keys()))
    }

    fn space(&self) -> io::Result<Space> {
        let stat = rustix::fs::fstatvfs(&self.file)?;
        let bytes = |blocks: u64| blocks.saturating_mul(stat.f_frsize);
        Ok(Space { free: bytes(stat.f_bavail), total: bytes(stat.f_blocks) })
    }

    fn name(&self) -> String {
        self.path.display().to_string()
    }
}
