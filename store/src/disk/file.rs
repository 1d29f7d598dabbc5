//! The real disk: a directory, a lock on it, and one thread that performs the operations in order.

use std::{
    fs::{self, File, OpenOptions},
    io,
    num::NonZeroUsize,
    os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    thread,
    time::{Duration, Instant},
};

use bytes::Bytes;
use lru::LruCache;
use parking_lot::Mutex;
use rustix::{buffer::spare_capacity, fs::FlockOperation, io::Errno};

use super::{Disk, Done, Op, Space, direct::DirectFile, job_queue::JobQueue, names::sync_name, platform};
use crate::error::{Damage, OpenError};

/// The longest read that allocates its memory before the length of the file is known.
const UNCHECKED_READ_BYTES: usize = 64 << 10;
/// Appends of fewer bytes are probably those of a single writer, who waits for each before the next.
const SHORT_APPEND_BYTES: usize = 1 << 10;
/// Files kept open. One more closes the least recently used.
const OPEN_FILES_MAX: NonZeroUsize = NonZeroUsize::new(128).expect("it is not zero");
/// The mode of the data directory: only the owner may list and enter it.
const DIRECTORY_MODE: u32 = 0o700;
/// The mode of its files: only the owner may read and write them.
const FILE_MODE: u32 = 0o600;

/// How long the lock of a directory is waited for.
const LOCK_WAIT: Duration = Duration::from_millis(500);
/// The time before an operation without space is repeated.
const SPACE_WAIT: Duration = Duration::from_millis(200);

/// A directory of files, locked by this process until it is dropped.
pub struct FileDisk {
    // Dropped first: it waits for submitted operations before the lock is released.
    job_queue: JobQueue,
    directory: Arc<Directory>,
}

struct Directory {
    path: PathBuf,
    /// Whether operations are performed: a directory that is only verified must not change.
    writable: bool,
    open: Mutex<LruCache<String, Arc<File>>>,
    /// The file of the last append, as long as nothing else has changed it.
    direct: Mutex<Option<DirectFile>>,
    /// Whether the file system has refused direct writes.
    needs_cache: AtomicBool,
    /// None for a directory that is only read and has no such file.
    _lock: Option<File>,
}

impl FileDisk {
    /// The data directory and the directories in it, which opening creates.
    pub const DIRECTORIES: [&str; 3] = ["", "chunks", "index"];

    /// Opens a data directory, creates it if it does not exist, and locks it.
    pub fn open(path: impl Into<PathBuf>) -> Result<Self, OpenError> {
        let path = path.into();
        let failed = |doing: &str| {
            let doing = format!("{doing} {}", path.display());
            move |source| OpenError::Io { action: doing, source }
        };
        // Other users must not read events, whatever the umask of the process is.
        let mut private = fs::DirBuilder::new();
        private.recursive(true).mode(DIRECTORY_MODE);
        for dir in Self::DIRECTORIES {
            private.create(path.join(dir)).map_err(failed("create a directory within the data directory"))?;
        }
        Self::DIRECTORIES.map(|dir| path.join(dir)).iter().for_each(|directory| restrict_permissions(directory));
        let lock = OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .mode(FILE_MODE)
            .open(path.join("lock"))
            .map_err(failed("open the lock of the data directory"))?;
        lock_file(&lock, FlockOperation::NonBlockingLockExclusive, &path)?;
        let directory = Self::directory(path.clone(), true, Some(lock));
        for dir in Self::DIRECTORIES {
            directory.sync_dir(dir).map_err(failed("sync the data directory"))?;
        }
        sync_name(&path).map_err(failed("sync the parent of"))?;
        let job_queue = JobQueue::start("evener-disk").map_err(failed("start the disk thread for"))?;
        Ok(Self { job_queue, directory })
    }

    /// Opens an existing directory that is only read: nothing in it changes. Refuses one that another process writes.
    pub fn open_read_only(path: impl Into<PathBuf>) -> Result<Self, OpenError> {
        let path = path.into();
        let failed = |source| OpenError::Io { action: format!("read the directory {}", path.display()), source };
        fs::read_dir(&path).map_err(failed)?;
        let lock = match File::open(path.join("lock")) {
            Ok(lock) => Some(lock),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(failed(error)),
        };
        if let Some(lock) = &lock {
            lock_file(lock, FlockOperation::NonBlockingLockShared, &path)?;
        }
        let job_queue = JobQueue::start("evener-disk").map_err(failed)?;
        Ok(Self { job_queue, directory: Self::directory(path, false, lock) })
    }

    fn directory(path: PathBuf, writable: bool, lock: Option<File>) -> Arc<Directory> {
        let (open, (direct, needs_cache)) = (LruCache::new(OPEN_FILES_MAX).into(), Default::default());
        Arc::new(Directory { path, writable, open, direct, needs_cache, _lock: lock })
    }

    /// Makes it write as on a file system without direct writes.
    #[cfg(test)]
    pub(super) fn refuse_direct_writes(&self) {
        self.directory.needs_cache.store(true, Relaxed);
    }

    /// Returns the path of the directory.
    pub fn path(&self) -> &Path {
        &self.directory.path
    }
}

/// Locks a data directory by its file `lock`. Waits a moment for the lock: a process that was being started when the
/// directory was closed holds a copy of it until it runs its own program.
fn lock_file(lock: &File, operation: FlockOperation, path: &Path) -> Result<(), OpenError> {
    let (directory, until) = (path.display().to_string(), Instant::now() + LOCK_WAIT);
    loop {
        match rustix::fs::flock(lock, operation) {
            Ok(()) => return Ok(()),
            Err(Errno::WOULDBLOCK) if Instant::now() < until => thread::sleep(LOCK_WAIT / 20),
            Err(Errno::WOULDBLOCK) => return Err(OpenError::Locked { directory }),
            Err(error) => {
                let action = format!("lock the data directory {directory}");
                return Err(OpenError::Io { action, source: error.into() });
            }
        }
    }
}

/// Removes the permissions of other users from a directory. Failing to do so, for example because the root of a mounted
/// volume has another owner, is only logged.
fn restrict_permissions(directory: &Path) {
    let open = |metadata: &fs::Metadata| metadata.permissions().mode() & 0o077 != 0;
    if fs::metadata(directory).is_ok_and(|metadata| open(&metadata))
        && let Err(error) = fs::set_permissions(directory, fs::Permissions::from_mode(DIRECTORY_MODE))
    {
        let directory = directory.display();
        tracing::warn!(
            %directory, %error,
            "other users can access the data directory; make this user its owner and set mode 0700"
        );
    }
}

impl Disk for FileDisk {
    fn submit(&self, ops: Vec<Op>, done: Done) {
        let directory = self.directory.clone();
        self.job_queue.run(Box::new(move || {
            let is_short = |op: &Op| match op {
                Op::Append { parts, .. } => parts.iter().map(Bytes::len).sum::<usize>() < SHORT_APPEND_BYTES,
                _ => true,
            };
            let is_short = ops.iter().all(is_short);
            let result = ops.into_iter().try_for_each(|op| directory.perform_with_space(op));
            drop(directory);
            done(result);
            is_short
        }));
    }

    fn yield_thread(&self) {
        thread::yield_now();
    }

    fn set_poll_time(&self, time: Duration) {
        self.job_queue.set_poll_time(time);
    }

    fn perform(&self, ops: Vec<Op>) -> io::Result<()> {
        ops.into_iter().try_for_each(|op| self.directory.perform(op))
    }

    fn read(&self, file: &str, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        let opened = self.directory.open_file(file)?;
        // The file's length is checked first, so that a hostile `len` allocates little memory.
        let end = offset.checked_add(len as u64).ok_or(io::ErrorKind::InvalidInput)?;
        if len > UNCHECKED_READ_BYTES && opened.metadata()?.len() < end {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        // Not filled with zeros first, which takes as long as a read from the page cache.
        let mut bytes = Vec::with_capacity(len);
        while bytes.len() < len {
            let at = offset + bytes.len() as u64;
            match rustix::io::pread(&opened, spare_capacity(&mut bytes), at) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(_) | Err(Errno::INTR) => {}
                Err(error) => return Err(unreadable(file, offset, error.into())),
            }
        }
        bytes.truncate(len);
        Ok(bytes)
    }

    fn is_cached(&self, file: &str, offset: u64) -> bool {
        self.directory.open_file(file).map_or(true, |file| platform::is_cached(&file, offset))
    }

    fn prefetch(&self, file: &str, offset: u64, len: u64) {
        if let Ok(file) = self.directory.open_file(file) {
            platform::prefetch(&file, offset, len);
        }
    }

    fn len(&self, file: &str) -> io::Result<Option<u64>> {
        match fs::metadata(self.directory.path.join(file)) {
            Ok(metadata) => {
                self.directory.close_if_replaced(file, &metadata);
                Ok(Some(metadata.len()))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        let entries = match fs::read_dir(self.directory.path.join(dir)) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(names),
            Err(error) => return Err(error),
        };
        for entry in entries {
            let entry = entry?;
            if entry.file_type()?.is_file() {
                names.push(entry.file_name().to_string_lossy().into_owned());
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    fn space(&self) -> io::Result<Space> {
        let stat = rustix::fs::statvfs(&self.directory.path)?;
        let bytes = |blocks: u64| blocks.saturating_mul(stat.f_frsize);
        Ok(Space { free: bytes(stat.f_bavail), total: bytes(stat.f_blocks) })
    }

    fn boot_id(&self) -> Option<uuid::Uuid> {
        platform::boot_id(self.path())
    }

    fn name(&self) -> String {
        self.directory.path.display().to_string()
    }
}

impl Directory {
    /// Performs an operation; waits while there is no space for it or no file descriptor.
    fn perform_with_space(&self, op: Op) -> io::Result<()> {
        let mut waited = false;
        loop {
            match self.perform_once(op.clone()) {
                Err(error) if op.waits_for_space(&error) || is_out_of_files(&error) => {
                    if !waited {
                        tracing::error!(%error, "no disk space or no file descriptor left; writes wait until there is");
                    }
                    waited = true;
                    thread::sleep(SPACE_WAIT);
                }
                result => {
                    if waited {
                        tracing::warn!("writing to the disk has resumed");
                    }
                    return result.map_err(|error| with_operation(&op, error));
                }
            }
        }
    }

    fn perform(&self, op: Op) -> io::Result<()> {
        self.perform_once(op.clone()).map_err(|error| with_operation(&op, error))
    }

    fn perform_once(&self, op: Op) -> io::Result<()> {
        if !self.writable {
            return Err(io::Error::new(io::ErrorKind::ReadOnlyFilesystem, "the directory was opened read-only"));
        }
        match op {
            Op::Create { file, preallocate } => self.create(&file, preallocate),
            Op::Write { file, offset, bytes } => self.change_file(&file)?.write_all_at(&bytes, offset),
            Op::Append { file, offset, parts } => self.append(&file, offset, &parts),
            Op::SyncData { file } => {
                let direct = self.direct.lock().as_ref().filter(|direct| direct.name == file).map(|it| it.file.clone());
                direct.map_or_else(|| self.open_file(&file), Ok)?.sync_data()
            }
            Op::SyncDir { dir } => self.sync_dir(&dir),
            Op::Truncate { file, len } => self.change_file(&file)?.set_len(len),
            Op::Rename { from, to } => {
                let renamed = fs::rename(self.path.join(&from), self.path.join(&to));
                self.close_file(&from);
                self.close_file(&to);
                renamed
            }
            Op::Remove { file } => {
                let removed = fs::remove_file(self.path.join(&file));
                self.close_file(&file);
                match removed {
                    Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
                    _ => Ok(()),
                }
            }
        }
    }

    /// Appends without the page cache if that is possible.
    fn append(&self, file: &str, offset: u64, parts: &[Bytes]) -> io::Result<()> {
        if !self.needs_cache.load(Relaxed) {
            match self.append_directly(file, offset, parts) {
                Ok(true) => return Ok(()),
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                    tracing::debug!(%error, "the file system has no direct writes; using the page cache for the log");
                    self.needs_cache.store(true, Relaxed);
                }
                Err(error) => return Err(error),
                Ok(false) => {}
            }
        }
        self.change_file(file)?.write_all_at(&parts.concat(), offset)
    }

    /// Returns whether it has written the bytes.
    fn append_directly(&self, file: &str, offset: u64, parts: &[Bytes]) -> io::Result<bool> {
        let mut last = self.direct.lock();
        let mut direct = match last.take().filter(|direct| direct.ends_at(file, offset)) {
            Some(direct) => direct,
            None => match DirectFile::open(&self.path, file, &*self.open_file(file)?, offset) {
                Ok(direct) => direct,
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => return Err(error),
                // The file may be damaged, which a read reports, and which is repaired while the log goes on.
                Err(_) => return Ok(false),
            },
        };
        let is_written = direct.append(parts)?;
        *last = Some(direct);
        Ok(is_written)
    }

    /// Opens a file to change it otherwise than by an append.
    fn change_file(&self, file: &str) -> io::Result<Arc<File>> {
        self.direct.lock().take_if(|direct| direct.name == file);
        self.open_file(file)
    }

    fn create(&self, file: &str, preallocate: u64) -> io::Result<()> {
        let path = self.path.join(file);
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false).mode(FILE_MODE);
        let created = options.open(path)?;
        if created.metadata()?.len() < preallocate {
            platform::preallocate(&created, preallocate)?;
        }
        self.open.lock().put(file.into(), Arc::new(created));
        Ok(())
    }

    fn open_file(&self, file: &str) -> io::Result<Arc<File>> {
        // Locked throughout: a file that is replaced meanwhile must not enter the cache after it was closed.
        let mut cached = self.open.lock();
        if let Some(opened) = cached.get(file) {
            return Ok(opened.clone());
        }
        let open = || OpenOptions::new().read(true).write(self.writable).open(self.path.join(file));
        let opened = Arc::new(match open() {
            Err(error) if is_out_of_files(&error) => {
                cached.clear();
                open()?
            }
            opened => opened?,
        });
        cached.put(file.into(), opened.clone());
        Ok(opened)
    }

    /// Closes a file if another program has given its name to another one, which has this metadata.
    fn close_if_replaced(&self, file: &str, named: &fs::Metadata) {
        let opened = self.open.lock().peek(file).cloned();
        if opened.is_some_and(|opened| opened.metadata().is_ok_and(|known| known.ino() != named.ino())) {
            self.close_file(file);
        }
    }

    fn close_file(&self, file: &str) {
        self.direct.lock().take_if(|direct| direct.name == file);
        let closed = self.open.lock().pop(file);
        // Without the lock, which the writer of the log needs: closing a removed file frees its blocks.
        drop(closed);
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        File::open(self.path.join(dir))?.sync_all()
    }
}

/// Returns bytes that the disk or the file system cannot read any more as damage, so that they are repaired like bytes
/// that have changed.
fn unreadable(file: &str, offset: u64, error: io::Error) -> io::Error {
    let is_lost = Errno::from_io_error(&error).is_some_and(|errno| platform::LOST_BYTES.contains(&errno));
    if is_lost { Damage::new(file, offset, format!("it cannot be read: {error}")).into() } else { error }
}

/// Returns whether the process or the system has too many open files. The operation was not started in that case.
fn is_out_of_files(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE))
}

fn with_operation(op: &Op, error: io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("failed to {}: {error}", describe(op)))
}

fn describe(op: &Op) -> String {
    match op {
        Op::Create { file, .. } => format!("create {file}"),
        Op::Write { file, offset, bytes } => format!("write {} bytes at {offset} of {file}", bytes.len()),
        Op::Append { file, offset, parts } => {
            format!("write {} bytes at {offset} of {file}", parts.iter().map(Bytes::len).sum::<usize>())
        }
        Op::SyncData { file } => format!("sync {file}"),
        Op::SyncDir { dir } => format!("sync the directory '{dir}'"),
        Op::Truncate { file, len } => format!("truncate {file} to {len} bytes"),
        Op::Rename { from, to } => format!("rename {from} to {to}"),
        Op::Remove { file } => format!("remove {file}"),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    #[test]
    fn one_file_too_many_closes_only_the_least_recently_used() {
        let folder = tempfile::tempdir().unwrap();
        let disk = FileDisk::open(folder.path()).unwrap();
        for file in (0..=OPEN_FILES_MAX.get()).map(|nth| nth.to_string()) {
            disk.perform(vec![Op::Create { file: file.clone(), preallocate: 1 }]).unwrap();
            // From now on it can be read only while it stays open.
            fs::remove_file(folder.path().join(file)).unwrap();
            disk.read("0", 0, 1).unwrap();
        }
        assert!((0..=OPEN_FILES_MAX.get()).filter(|nth| disk.read(&nth.to_string(), 0, 1).is_err()).eq([1]));
    }

    #[test]
    fn a_directory_is_locked_by_one_process() {
        let home = tempfile::tempdir().unwrap();
        let first = FileDisk::open(home.path()).unwrap();
        let error = FileDisk::open(home.path()).err().unwrap().to_string();
        assert!(error.contains(&home.path().display().to_string()), "{error}");
        assert!(error.contains("another process"), "{error}");
        drop(first);
        FileDisk::open(home.path()).unwrap();
    }

    #[test]
    fn a_directory_that_is_being_closed_is_waited_for() {
        let home = tempfile::tempdir().unwrap();
        let first = FileDisk::open(home.path()).unwrap();
        // A process that was started meanwhile has a copy of the lock.
        let copy = first.directory._lock.as_ref().unwrap().try_clone().unwrap();
        drop(first);
        let (path, begun) = (home.path().to_owned(), Instant::now());
        let opening = thread::spawn(move || FileDisk::open(path).map(drop));
        while !opening.is_finished() && begun.elapsed() < LOCK_WAIT / 5 {
            thread::yield_now();
        }
        drop(copy);
        opening.join().unwrap().unwrap();
    }

    #[test]
    fn p8_bytes_that_the_disk_cannot_read_are_damage() {
        let read = |code: Errno| unreadable("chunks/a", 7, io::Error::from_raw_os_error(code.raw_os_error()));
        for &lost in [Errno::IO, Errno::BADMSG].iter().chain(platform::LOST_BYTES) {
            let damage = read(lost).downcast::<Damage>().unwrap();
            assert_eq!((damage.file.as_str(), damage.offset), ("chunks/a", 7));
        }
        assert!(read(Errno::INTR).downcast::<Damage>().is_err());
    }

    #[test]
    fn a_directory_that_is_only_read_does_not_change_and_has_no_writer() {
        let home = tempfile::tempdir().unwrap();
        let names = || {
            let mut names: Vec<_> =
                fs::read_dir(home.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
            names.sort();
            names
        };
        fs::write(home.path().join("a"), "x").unwrap();
        let disk = FileDisk::open_read_only(home.path()).unwrap();
        assert_eq!((disk.read("a", 0, 1).unwrap(), disk.list("chunks").unwrap().len()), (b"x".to_vec(), 0));
        disk.perform(vec![Op::Truncate { file: "a".into(), len: 0 }]).unwrap_err();
        assert_eq!(names(), ["a"]);

        let writer = FileDisk::open(home.path()).unwrap();
        let error = FileDisk::open_read_only(home.path()).err().unwrap();
        assert!(matches!(error, OpenError::Locked { .. }), "{error}");
        drop(writer);
        let both = [FileDisk::open_read_only(home.path()), FileDisk::open_read_only(home.path())];
        assert!(both.iter().all(Result::is_ok));
        assert!(FileDisk::open(home.path()).is_err(), "a node does not start while its directory is verified");
        assert!(FileDisk::open_read_only(home.path().join("missing")).is_err());
    }

    #[test]
    fn stored_files_are_readable_by_the_owner_only() {
        let home = tempfile::tempdir().unwrap();
        let data = home.path().join("data");
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        fs::create_dir(&data).unwrap();
        fs::set_permissions(&data, fs::Permissions::from_mode(0o755)).unwrap();
        let disk = FileDisk::open(&data).unwrap();
        disk.perform(vec![Op::Create { file: "chunks/a".into(), preallocate: 0 }]).unwrap();
        assert_eq!([mode(&data), mode(&data.join("chunks"))], [0o700; 2]);
        assert_eq!([mode(&data.join("chunks/a")), mode(&data.join("lock"))], [0o600; 2]);
    }

    #[test]
    fn operations_happen_in_order_and_the_first_failure_ends_the_list() {
        let home = tempfile::tempdir().unwrap();
        let disk = FileDisk::open(home.path()).unwrap();
        let (done, results) = channel();
        let file = "chunks/a".to_owned();
        let ops = vec![
            Op::Create { file: file.clone(), preallocate: 8192 },
            Op::Write { file: file.clone(), offset: 4, bytes: Bytes::from_static(b"abcd") },
            Op::SyncData { file: file.clone() },
            Op::SyncDir { dir: "chunks".into() },
            Op::Truncate { file: file.clone(), len: 6 },
            Op::Rename { from: file, to: "chunks/b".into() },
            Op::Remove { file: "chunks/none".into() },
        ];
        let report = done.clone();
        disk.submit(ops, Box::new(move |result| report.send(result).unwrap()));
        results.recv().unwrap().unwrap();
        assert_eq!(disk.read("chunks/b", 0, 6).unwrap(), b"\0\0\0\0ab");
        assert_eq!(disk.read("chunks/b", 0, usize::MAX).unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
        assert_eq!(disk.list("chunks").unwrap(), ["b"]);
        assert_eq!((disk.len("chunks/b").unwrap(), disk.len("chunks/a").unwrap()), (Some(6), None));

        let ops = vec![Op::SyncData { file: "chunks/a".into() }, Op::Remove { file: "chunks/b".into() }];
        disk.submit(ops, Box::new(move |result| done.send(result).unwrap()));
        let error = results.recv().unwrap().unwrap_err();
        assert!(error.to_string().starts_with("failed to sync chunks/a"), "{error}");
        assert_eq!(disk.list("chunks").unwrap(), ["b"]);
    }

    #[test]
    fn p8_a_file_that_another_program_replaces_is_opened_again() {
        let folder = tempfile::tempdir().unwrap();
        let disk = FileDisk::open(folder.path()).unwrap();
        for content in [b"old", b"new"] {
            fs::write(folder.path().join("other"), content).unwrap();
            fs::rename(folder.path().join("other"), folder.path().join("file")).unwrap();
            assert_eq!((disk.len("file").unwrap(), disk.read("file", 0, 3).unwrap()), (Some(3), content.to_vec()));
        }
    }
}
