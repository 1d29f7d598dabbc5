//! The objects below a prefix as the files of a backup. Like those of a directory, its operations block.
//!
//! A bucket has no locks. Instead, a backup creates the next number in `runs/`, and changes nothing more once there is
//! a higher one: of two backups that overlap, the earlier one fails. Earlier releases notice it by the random id in
//! `writer`. For the request that the earlier backup may still have under way, see [`runs`](super::runs).

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, OnceLock, mpsc},
    thread,
};

use bytes::Bytes;
use evener_store::{
    Disk, Done,
    archive::{Bucket, Reply},
    disk::{Op, Space},
    format::chunk::{CHUNK_BYTES_MAX, chunk_file_bytes_max},
};
use parking_lot::Mutex;

use super::{
    chunk_copy::read_range,
    files::{names_in, read_only},
    manifest::{MANIFEST, hex},
};
use crate::{codes, error::ApiError};

/// The object with the id of the latest backup that has begun.
pub(super) const WRITER: &str = "writer";

/// The directory of the objects whose names begin with the number of a run.
const RUNS: &str = "runs";

/// Reads below this length download only their range, until an object has had this many in a row.
const SHORT_READ_BYTES: usize = 1 << 20;
const SHORT_READS_MAX: usize = 8;

/// The bytes of one download, and the downloads that run at a time.
const RANGE_BYTES: usize = 4 << 20;
const RANGES_MAX: usize = 4;

/// A backup in a bucket.
#[derive(Clone)]
pub(super) struct BucketDisk {
    shared: Arc<Shared>,
    /// The name of a kept backup, which is the directory of its manifest. All backups share the other files.
    kept: Option<String>,
}

struct Shared {
    bucket: Arc<dyn Bucket>,
    lengths: Mutex<BTreeMap<String, u64>>,
    /// The object that was read last.
    cached: Mutex<Option<(String, Bytes)>>,
    /// An object that stays in memory.
    pinned: OnceLock<(String, Vec<u8>)>,
    /// The object of the latest short reads, and their number.
    short_reads: Mutex<(String, usize)>,
    /// The number and the id of this run.
    writer: OnceLock<(u64, String)>,
    /// The first failure of the bucket. No request follows it, and it is reported in place of what looks like damage.
    failure: OnceLock<Failure>,
}

/// Why the bucket cannot be used, and what to do about it.
struct Failure {
    why: String,
    hint: Option<&'static str>,
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        let replaced = "a later backup has probably replaced it: stop the schedule meanwhile, or back up with --keep";
        Self { why: error.to_string(), hint: (error.kind() == io::ErrorKind::NotFound).then_some(replaced) }
    }
}

impl BucketDisk {
    /// Lists the objects of a bucket.
    pub(super) fn open(bucket: Arc<dyn Bucket>) -> Result<Self, ApiError> {
        let (lengths, cached, pinned, short_reads, writer, failure) = Default::default();
        let disk = Self {
            shared: Arc::new(Shared { bucket, lengths, cached, pinned, short_reads, writer, failure }),
            kept: None,
        };
        disk.refresh().map_err(|error| disk.error(&error.into()))?;
        Ok(disk)
    }

    /// Returns the result of work on this disk, unless the bucket has failed meanwhile.
    pub(super) fn checked<T>(&self, result: Result<T, ApiError>) -> Result<T, ApiError> {
        self.shared.failure.get().map_or(result, |failure| Err(self.error(failure)))
    }

    fn error(&self, Failure { why, hint }: &Failure) -> ApiError {
        let error = ApiError::new(&codes::BUCKET, format!("failed to use {}: {why}", self.name()));
        match hint {
            Some(hint) => error.hint(*hint),
            None => error,
        }
    }

    /// Returns the kept backup with this name, or the only one.
    pub(super) fn of(&self, kept: Option<&str>) -> Self {
        Self { shared: self.shared.clone(), kept: kept.map(str::to_owned) }
    }

    /// Returns the names of all objects.
    pub(super) fn objects(&self) -> Vec<String> {
        self.shared.lengths.lock().keys().cloned().collect()
    }

    /// Lists the objects again.
    pub(super) fn refresh(&self) -> io::Result<()> {
        *self.shared.lengths.lock() = self.request(|bucket, reply| bucket.list("", reply))()?.into_iter().collect();
        *self.shared.cached.lock() = None;
        Ok(())
    }

    /// Stops any earlier backup, and permits changes. Returns what the names of this run's objects begin with.
    pub(super) fn take_over(&self) -> io::Result<String> {
        let last = self.objects().iter().filter_map(|name| run_of(name)).max().unwrap_or(0);
        let (run, id) = self.shared.writer.get_or_init(|| (last.saturating_add(1), hex(rand::random())));
        let claim = format!("{RUNS}/{run:020}");
        self.create(&claim, &id.clone().into())?;
        self.upload(WRITER, &id.clone().into())?;
        self.refresh().map(|()| format!("{claim}.{id}"))
    }

    /// Creates an object, unless another backup has. Without conditional writes, `writer` decides between the two.
    pub(super) fn create(&self, name: &str, bytes: &Bytes) -> io::Result<()> {
        let created = self.request(|bucket, reply| bucket.create(name, bytes.clone(), Box::new(|it| reply(Ok(it)))))()?;
        match created {
            Ok(()) => self.read_back(name, bytes),
            Err(error) if error.kind() == io::ErrorKind::Unsupported => self.upload(name, bytes),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Err(self.overlap()),
            Err(error) => Err(self.fail(error)),
        }
    }

    /// Returns all bytes of a file; none if it is missing.
    pub(super) fn read_all(&self, file: &str) -> io::Result<Vec<u8>> {
        self.len(file)?.map_or(Ok(Vec::new()), |len| self.read(file, 0, len as usize))
    }

    /// Writes a whole file.
    pub(super) fn write_all(&self, file: String, bytes: Vec<u8>) -> io::Result<()> {
        self.perform(vec![Op::Write { file, offset: 0, bytes: bytes.into() }])
    }

    /// Downloads a file now, because the next backup may delete it before it is read. A failure is found by that read.
    pub(super) fn pin(&self, file: &str, len: u64) {
        if let Ok(bytes) = self.read(file, 0, len as usize) {
            self.shared.pinned.get_or_init(|| (file.into(), bytes));
        }
    }

    /// Fails if another backup has begun since this one.
    pub(super) fn check_writer(&self) -> io::Result<()> {
        let (run, own) = self.shared.writer.get().ok_or_else(read_only)?;
        let found = self.request(|bucket, reply| bucket.get(WRITER, 0..own.len() as u64, reply))()?;
        let runs = self.request(|bucket, reply| bucket.list(RUNS, reply))()?;
        if found == *own && runs.iter().all(|(name, _)| run_of(name) <= Some(*run)) {
            Ok(())
        } else {
            Err(self.overlap())
        }
    }

    fn object(&self, file: &str) -> String {
        self.kept.as_ref().filter(|_| file == MANIFEST).map_or_else(|| file.into(), |kept| format!("{kept}/{file}"))
    }

    /// Stops this backup in favour of another one.
    pub(super) fn overlap(&self) -> io::Error {
        let why = "another backup has begun to write there, so this one has stopped".into();
        self.fail(Failure { why, hint: Some("complete backups are intact; run one backup per prefix at a time") })
    }

    fn fail(&self, failure: impl Into<Failure>) -> io::Error {
        io::Error::other(self.shared.failure.get_or_init(|| failure.into()).why.clone())
    }

    /// Sends a request, and returns the function that waits for its reply.
    fn request<T: Send + 'static>(&self, send: impl FnOnce(&dyn Bucket, Reply<T>)) -> impl FnOnce() -> io::Result<T> {
        let (reply, result) = mpsc::channel();
        if self.shared.failure.get().is_none() {
            send(&*self.shared.bucket, Box::new(move |result| drop(reply.send(result))));
        }
        move || result.recv().map_err(io::Error::other).and_then(|it| it).map_err(|error| self.fail(error))
    }

    /// Passes the consecutive ranges of an object to `take`, each with its offset.
    fn download(&self, name: &str, len: u64, mut take: impl FnMut(usize, Bytes)) -> io::Result<()> {
        let ranges: Vec<_> = (0..len).step_by(RANGE_BYTES).map(|at| at..len.min(at + RANGE_BYTES as u64)).collect();
        for ranges in ranges.chunks(RANGES_MAX) {
            let sent = ranges.iter().cloned().map(|it| self.request(move |bucket, reply| bucket.get(name, it, reply)));
            for (range, wait) in ranges.iter().zip(sent.collect::<Vec<_>>()) {
                let bytes = wait()?;
                if bytes.len() as u64 != range.end - range.start {
                    return Err(self.fail(io::Error::other(format!("{name} has changed its length"))));
                }
                take(range.start as usize, bytes);
            }
        }
        Ok(())
    }

    /// Uploads an object, and compares it with what the bucket returns.
    fn upload(&self, name: &str, bytes: &Bytes) -> io::Result<()> {
        *self.shared.cached.lock() = None;
        self.request(|bucket, reply| bucket.put(name, bytes.clone(), reply))()?;
        self.read_back(name, bytes)
    }

    /// Counts a read, and returns whether to download only its range, as for the footer of a chunk.
    fn is_short_read(&self, name: &str, len: usize) -> bool {
        let mut latest = self.shared.short_reads.lock();
        *latest = (name.to_owned(), if latest.0 == name { latest.1 + 1 } else { 1 });
        (1..SHORT_READ_BYTES).contains(&len) && latest.1 <= SHORT_READS_MAX
    }

    fn read_back(&self, name: &str, bytes: &Bytes) -> io::Result<()> {
        let mut is_same = true;
        self.download(name, bytes.len() as u64, |offset, part| is_same &= bytes[offset..].starts_with(&part))?;
        self.shared.lengths.lock().insert(name.into(), bytes.len() as u64);
        if is_same {
            Ok(())
        } else {
            Err(self.fail(io::Error::other(format!("it returns other bytes of {name} than it was sent"))))
        }
    }
}

/// Returns the number of the run that has written an object in `runs/`.
pub(super) fn run_of(name: &str) -> Option<u64> {
    let name = name.strip_prefix(RUNS)?.strip_prefix('/').filter(|name| !name.contains('/'))?;
    name.split('.').next().filter(|digits| digits.len() == 20)?.parse().ok()
}

impl Disk for BucketDisk {
    fn submit(&self, ops: Vec<Op>, done: Done) {
        let result = self.perform(ops);
        thread::spawn(|| done(result));
    }

    /// Removes files, or writes one whole file and perhaps renames it.
    fn perform(&self, ops: Vec<Op>) -> io::Result<()> {
        let mut written: Option<(String, Bytes)> = None;
        for op in ops {
            match (op, &mut written) {
                (Op::Write { file, offset: 0, bytes }, None) => written = Some((file, bytes)),
                (Op::Rename { from, to }, Some((file, _))) if from == *file => *file = to,
                (Op::Remove { file }, _) => {
                    let name = self.object(&file);
                    self.check_writer()?;
                    self.request(|bucket, reply| bucket.delete(&name, reply))()?;
                    self.shared.lengths.lock().remove(&name);
                }
                // An upload replaces all of an object, durably.
                (Op::Create { .. } | Op::Truncate { .. } | Op::SyncData { .. } | Op::SyncDir { .. }, _) => {}
                _ => return Err(io::Error::new(io::ErrorKind::Unsupported, "an object is written as a whole")),
            }
        }
        let Some((file, bytes)) = written else { return Ok(()) };
        self.check_writer()?;
        self.upload(&self.object(&file), &bytes)
    }

    fn read(&self, file: &str, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        if let Some((_, bytes)) = self.shared.pinned.get().filter(|(pinned, _)| pinned == file) {
            return read_range(bytes, offset, len);
        }
        let (name, mut cached) = (self.object(file), self.shared.cached.lock());
        cached.take_if(|(known, _)| *known != name);
        if let Some((_, bytes)) = &*cached {
            return read_range(bytes, offset, len);
        }
        let whole = self.len(file)?.ok_or(io::ErrorKind::NotFound)?;
        if whole > chunk_file_bytes_max(CHUNK_BYTES_MAX) {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        let range = offset..offset.saturating_add(len as u64);
        if whole > SHORT_READ_BYTES as u64 && range.end <= whole && self.is_short_read(&name, len) {
            return read_range(&self.request(|bucket, reply| bucket.get(&name, range, reply))()?, 0, len);
        }
        let mut bytes = Vec::with_capacity(whole as usize);
        self.download(&name, whole, |_, part| bytes.extend_from_slice(&part))?;
        read_range(&cached.insert((name, bytes.into())).1, offset, len)
    }

    fn len(&self, file: &str) -> io::Result<Option<u64>> {
        Ok(self.shared.lengths.lock().get(&self.object(file)).copied())
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        Ok(names_in(dir, self.shared.lengths.lock().keys()))
    }

    fn space(&self) -> io::Result<Space> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn name(&self) -> String {
        self.kept.iter().fold(self.shared.bucket.location(), |location, kept| format!("{location}/{kept}"))
    }
}
