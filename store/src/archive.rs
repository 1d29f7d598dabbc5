//! Reads archived chunks from a bucket, with read-ahead and a cache in memory.
//!
//! A read waits for the bucket only within [`waiting`]. Anywhere else it starts the download and fails at once, so a
//! slow bucket cannot block the threads that append and process events.

mod bucket;
#[cfg(any(test, feature = "testing"))]
mod memory;

use std::{
    any::Any,
    cell::RefCell,
    collections::BTreeMap,
    error::Error,
    io, iter,
    ops::Range,
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};

pub use self::bucket::{Bucket, Reply};
#[cfg(any(test, feature = "testing"))]
pub use self::memory::{BucketFault, MemoryBucket};
use crate::{
    cache::Cache,
    packed::{BLOCK_BYTES, Layout},
};

/// The default of the memory for archived frames.
pub const CACHE_BYTES: usize = 64 << 20;

/// The blocks of a part, which is downloaded with one request.
const PART_BLOCKS: usize = 16;
const PART_BYTES: u64 = PART_BLOCKS as u64 * BLOCK_BYTES;

/// The parts that are downloaded ahead of a reader that has read the previous one.
const READ_AHEAD_PARTS: usize = 6;

/// The least memory of the cache: a part must stay in it while those ahead of it arrive.
const CACHE_BYTES_MIN: usize = 2 * (READ_AHEAD_PARTS + 2) * PART_BYTES as usize;

/// The most downloads at a time, and the most threads that wait for them.
pub const DOWNLOADS_MAX: usize = 32;

/// How long a read waits for a part.
pub const READ_WAIT: Duration = Duration::from_secs(10);

/// Why archived frames cannot be read now. This is no damage of the node's own files.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the archive cannot be read now: {0}")]
pub struct Unavailable(pub String);

impl Unavailable {
    /// Returns the one among the causes of an error.
    #[must_use]
    pub fn of<'e>(error: &'e (dyn Error + 'static)) -> Option<&'e Self> {
        let mut causes = iter::successors(Some(error), |error| (*error).source());
        causes.find_map(|error| error.downcast_ref::<io::Error>()?.get_ref()?.downcast_ref())
    }
}

thread_local! {
    /// What this thread gives up before it waits; `None` if it must not wait.
    static HELD: RefCell<Option<Box<dyn Any>>> = const { RefCell::new(None) };
}

/// Runs work whose reads may wait for the bucket. `held`, such as a place in a queue, is dropped before the first wait.
pub fn waiting<T>(held: impl Any, work: impl FnOnce() -> T) -> T {
    struct Restore(Option<Box<dyn Any>>);
    impl Drop for Restore {
        fn drop(&mut self) {
            HELD.set(self.0.take());
        }
    }
    let _outer = Restore(HELD.replace(Some(Box::new(held))));
    work()
}

/// The archive as one node reads it. Clones share the cache.
#[derive(Clone)]
pub struct Archive(Arc<Shared>);

struct Shared {
    bucket: Option<Arc<dyn Bucket>>,
    state: Mutex<State>,
    arrived: Condvar,
}

/// The hash of a chunk's head, and the number of a part.
type Key = (u128, usize);
type Download = Arc<OnceLock<Result<Arc<[u8]>, String>>>;

struct State {
    cache: Cache<Key, u8>,
    downloads: BTreeMap<Key, Download>,
    waiting: usize,
    /// The last part that could not be read, until it can.
    failure: Option<(Arc<Layout>, usize, String)>,
}

impl Default for Archive {
    /// Returns one without a bucket.
    fn default() -> Self {
        Self::new(None, 0)
    }
}

impl Archive {
    /// Creates one that caches this many bytes, at least 16 MiB.
    #[must_use]
    pub fn new(bucket: Option<Arc<dyn Bucket>>, cache_bytes: usize) -> Self {
        let cache = Cache::new(cache_bytes.max(CACHE_BYTES_MIN));
        let state = Mutex::new(State { cache, downloads: BTreeMap::new(), waiting: 0, failure: None });
        Self(Arc::new(Shared { bucket, state, arrived: Condvar::new() }))
    }

    /// Returns why a part could not be read, unless it was read since.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        self.0.state.lock().failure.as_ref().map(|(.., why)| why.clone())
    }

    /// Downloads the part that has failed again, or forgets it if the hash of its chunk's head is not current.
    pub fn retry(&self, is_current: impl FnOnce(u128) -> bool) {
        let Some((layout, part, _)) = self.0.state.lock().failure.clone() else { return };
        if is_current(layout.hash) {
            drop(self.download(&layout, part));
        } else {
            self.0.state.lock().failure = None;
        }
    }

    /// Appends a range of the frames of an archived chunk to `out`.
    pub(crate) fn read(&self, layout: &Arc<Layout>, frames: Range<u64>, out: &mut Vec<u8>) -> io::Result<()> {
        for part in frames.start / PART_BYTES..frames.end.div_ceil(PART_BYTES) {
            let bytes = self.part(layout, part as usize).map_err(|why| io::Error::other(Unavailable(why)))?;
            let within = |offset: u64| (offset.saturating_sub(part * PART_BYTES) as usize).min(bytes.len());
            out.extend_from_slice(&bytes[within(frames.start)..within(frames.end)]);
        }
        Ok(())
    }

    fn part(&self, layout: &Arc<Layout>, part: usize) -> Result<Arc<[u8]>, String> {
        let download = self.download(layout, part)?;
        if part > 0 && self.0.state.lock().cache.get((layout.hash, part - 1)).is_some() {
            let ahead = (part + 1..layout.blocks.len().div_ceil(PART_BLOCKS)).take(READ_AHEAD_PARTS);
            ahead.for_each(|part| drop(self.download(layout, part)));
        }
        if let Some(result) = download.get() {
            return result.clone();
        }
        if HELD.with_borrow_mut(|held| held.as_mut().map(|held| *held = Box::new(()))).is_none() {
            return Err(format!("{} is being downloaded", layout.object));
        }
        let mut state = self.0.state.lock();
        if state.waiting >= DOWNLOADS_MAX {
            return Err(format!("{DOWNLOADS_MAX} reads are waiting for it already"));
        }
        state.waiting += 1;
        self.0.arrived.wait_while_for(&mut state, |_| download.get().is_none(), READ_WAIT);
        state.waiting -= 1;
        download.get().cloned().unwrap_or_else(|| {
            let why = format!("the bucket has not sent {} within {READ_WAIT:?}", layout.object);
            state.failure = Some((layout.clone(), part, why.clone()));
            Err(why)
        })
    }

    /// Starts to download a part, unless it is cached or on its way.
    fn download(&self, layout: &Arc<Layout>, part: usize) -> Result<Download, String> {
        let (key, download) = ((layout.hash, part), Download::default());
        let bucket = self.0.bucket.as_ref().ok_or("it is not configured here; set `archive` as on the other nodes")?;
        {
            let mut state = self.0.state.lock();
            if let Some(cached) = state.cache.get(key) {
                return Ok(Arc::new(Ok(cached).into()));
            } else if let Some(running) = state.downloads.get(&key) {
                return Ok(running.clone());
            } else if state.downloads.len() >= DOWNLOADS_MAX {
                return Err(format!("{DOWNLOADS_MAX} downloads are running already"));
            }
            state.downloads.insert(key, download.clone());
        }
        let blocks = part * PART_BLOCKS..layout.blocks.len().min((part + 1) * PART_BLOCKS);
        let (place, shared, own) = (layout.place(&blocks), self.0.clone(), layout.clone());
        let arrived = move |result: io::Result<Bytes>| {
            let frames = match result {
                Ok(bytes) if own.is_intact(&blocks, &bytes) => Ok(own.unpack(&blocks, &bytes).into()),
                Ok(_) => Err(format!("the bucket has sent wrong bytes of {}", own.object)),
                Err(error) => Err(format!("failed to download {}: {error}", own.object)),
            };
            shared.finish(own, part, frames);
        };
        bucket.get(&layout.object, place, Box::new(arrived));
        Ok(download)
    }
}

impl Shared {
    fn finish(&self, layout: Arc<Layout>, part: usize, frames: Result<Arc<[u8]>, String>) {
        let (key, mut state) = ((layout.hash, part), self.state.lock());
        match &frames {
            Ok(frames) => {
                state.cache.insert(key, frames.clone());
                state.failure.take_if(|(failed, part, _)| (failed.hash, *part) == key);
            }
            Err(why) => state.failure = Some((layout, part, why.clone())),
        }
        state.downloads.remove(&key).expect("a download ends once").get_or_init(|| frames);
        self.arrived.notify_all();
    }
}
