//! Reads archived chunks from a bucket, block by block, with read-ahead and a cache in memory.
//!
//! A read waits for the bucket only within [`waiting`]. Anywhere else it starts the download and fails at once, so a
//! slow bucket cannot block the threads that append and process events.

mod bucket;
pub mod chunk_disk;
#[cfg(any(test, feature = "testing"))]
mod late_bucket;
#[cfg(any(test, feature = "testing"))]
mod memory;
mod read_ahead;
mod restored_cache;

use std::{
    any::Any,
    cell::RefCell,
    collections::BTreeMap,
    error::Error,
    io, iter, mem,
    ops::Range,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};

pub use self::bucket::{Bucket, Reply, wait_for_reply};
use self::read_ahead::{AHEAD_BYTES_MAX, ReadAhead};
#[cfg(any(test, feature = "testing"))]
pub use self::{
    late_bucket::LateBucket,
    memory::{BucketFault, MemoryBucket},
};
use crate::{
    cache::Cache,
    format::packed::{BLOCK_BYTES, Layout},
};

/// The default of the memory for archived frames.
pub const CACHE_BYTES: usize = 64 << 20;

/// The most blocks that one request downloads.
const REQUEST_BLOCKS: usize = 16;

/// The least memory of the cache: a block must stay in it while those ahead of it arrive.
const CACHE_BYTES_MIN: usize = 2 * (AHEAD_BYTES_MAX as usize + 2 * REQUEST_BLOCKS * BLOCK_BYTES as usize);

/// The most requests at a time that reads need now, and the most threads that wait for them. As many again may
/// prefetch, so that prefetching never makes a read fail.
pub const DOWNLOADS_MAX: usize = 32;

/// How long a read waits for a block.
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

/// The hash of a chunk's head, and the number of a block.
type Key = (u128, usize);
type Frames = Result<Arc<[u8]>, String>;

/// A block that is on its way, or has arrived.
#[derive(Default)]
struct Download {
    frames: OnceLock<Frames>,
    /// Whether a read has timed out on it. No other one waits then.
    is_late: AtomicBool,
}

/// When blocks are needed.
#[derive(Clone, Copy)]
enum Need {
    Now,
    Soon,
}

struct State {
    cache: Cache<Key, u8>,
    downloads: BTreeMap<Key, Arc<Download>>,
    /// The running requests, by their [`Need`].
    requests: [usize; 2],
    read_ahead: ReadAhead,
    waiting: usize,
    /// The last block that could not be read, until it can.
    failure: Option<(Arc<Layout>, usize, String)>,
    has_missed_object: bool,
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
        let (downloads, requests, read_ahead, waiting, failure, has_missed_object) = Default::default();
        let state = Mutex::new(State { cache, downloads, requests, read_ahead, waiting, failure, has_missed_object });
        Self(Arc::new(Shared { bucket, state, arrived: Condvar::new() }))
    }

    /// Returns its bucket.
    #[must_use]
    pub fn bucket(&self) -> Option<&Arc<dyn Bucket>> {
        self.0.bucket.as_ref()
    }

    /// Returns whether a read has found an object missing since the last call.
    #[must_use]
    pub fn take_missed_object(&self) -> bool {
        mem::take(&mut self.0.state.lock().has_missed_object)
    }

    /// Returns why a block could not be read, unless it was read since.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        self.0.state.lock().failure.as_ref().map(|(.., why)| why.clone())
    }

    /// Downloads the block that has failed again, or forgets it if the hash of its chunk's head is not current.
    pub fn retry(&self, is_current: impl FnOnce(u128) -> bool) {
        let Some((layout, block, _)) = self.0.state.lock().failure.clone() else { return };
        if is_current(layout.hash) {
            drop(self.download(&layout, block..block + 1, Need::Now));
        } else {
            self.0.state.lock().failure = None;
        }
    }

    /// Appends a range of the frames of an archived chunk to `out`.
    pub(crate) fn read(&self, layout: &Arc<Layout>, frames: Range<u64>, out: &mut Vec<u8>) -> io::Result<()> {
        let (blocks, unavailable) = (blocks_of(&frames), |why| io::Error::other(Unavailable(why)));
        let downloads = self.download(layout, blocks.clone(), Need::Now).map_err(unavailable)?;
        let ahead = self.0.state.lock().read_ahead.after(layout.hash, &frames);
        if let Some(end) = ahead {
            let end = blocks_of(&(0..end)).end.next_multiple_of(REQUEST_BLOCKS).min(layout.blocks.len());
            drop(self.download(layout, blocks.end..end, Need::Soon));
        }
        for (block, download) in blocks.zip(downloads) {
            let bytes = self.wait(layout, block, &download).map_err(unavailable)?;
            let within = |offset: u64| (offset.saturating_sub(block as u64 * BLOCK_BYTES) as usize).min(bytes.len());
            out.extend_from_slice(&bytes[within(frames.start)..within(frames.end)]);
        }
        Ok(())
    }

    /// Starts to download a range of frames, unless too many are being prefetched.
    pub(crate) fn prefetch(&self, layout: &Arc<Layout>, frames: &Range<u64>) {
        drop(self.download(layout, blocks_of(frames), Need::Soon));
    }

    fn wait(&self, layout: &Arc<Layout>, block: usize, download: &Download) -> Frames {
        if let Some(frames) = download.frames.get() {
            return frames.clone();
        }
        if HELD.with_borrow_mut(|held| held.as_mut().map(|held| *held = Box::new(()))).is_none() {
            return Err(format!("{} is being downloaded", layout.object));
        }
        let mut state = self.0.state.lock();
        if state.waiting >= DOWNLOADS_MAX {
            return Err(format!("{DOWNLOADS_MAX} reads are waiting for it already"));
        }
        state.waiting += 1;
        let is_due = |_: &mut State| download.frames.get().is_none() && !download.is_late.load(Relaxed);
        self.0.arrived.wait_while_for(&mut state, is_due, READ_WAIT);
        state.waiting -= 1;
        download.frames.get().cloned().unwrap_or_else(|| {
            let why = format!("the bucket has not sent {} within {READ_WAIT:?}", layout.object);
            download.is_late.store(true, Relaxed);
            state.failure = Some((layout.clone(), block, why.clone()));
            Err(why)
        })
    }

    /// Starts to download those of these blocks that are neither cached nor on their way, adjacent ones together.
    fn download(&self, layout: &Arc<Layout>, blocks: Range<usize>, need: Need) -> Result<Vec<Arc<Download>>, String> {
        let bucket = self.0.bucket.as_ref().ok_or("it is not configured here; set `archive` as on the other nodes")?;
        let (mut state, mut requests) = (self.0.state.lock(), Vec::<Range<usize>>::new());
        let begin = |block: usize| {
            let key = (layout.hash, block);
            if let Some(cached) = state.cache.get(key) {
                return Ok(Arc::new(Download { frames: Ok(cached).into(), is_late: AtomicBool::new(false) }));
            } else if let Some(running) = state.downloads.get(&key) {
                return Ok(running.clone());
            }
            if let Some(last) = requests.last_mut().filter(|last| last.end == block && last.len() < REQUEST_BLOCKS) {
                last.end += 1;
            } else if state.requests[need as usize] < DOWNLOADS_MAX {
                state.requests[need as usize] += 1;
                requests.push(block..block + 1);
            } else {
                return Err(format!("{DOWNLOADS_MAX} downloads are running already"));
            }
            Ok(state.downloads.entry(key).or_default().clone())
        };
        let downloads = blocks.map(begin).collect();
        drop(state);
        for blocks in requests {
            let (place, shared, own) = (layout.place(&blocks), self.0.clone(), layout.clone());
            bucket.get(&layout.object, place, Box::new(move |reply| shared.finish(&own, blocks, need, &reply)));
        }
        downloads
    }
}

const fn blocks_of(frames: &Range<u64>) -> Range<usize> {
    (frames.start / BLOCK_BYTES) as usize..frames.end.div_ceil(BLOCK_BYTES) as usize
}

impl Shared {
    /// Checks each block of a reply on its own, so that damage affects no other one.
    fn finish(&self, layout: &Arc<Layout>, blocks: Range<usize>, need: Need, reply: &io::Result<Bytes>) {
        let (base, object) = (layout.place(&blocks).start, &layout.object);
        let unpack = |block: usize| -> Frames {
            let bytes = reply.as_ref().map_err(|error| format!("failed to download {object}: {error}"))?;
            let (one, (place, _)) = (block..block + 1, &layout.blocks[block]);
            match bytes.get((place.start - base) as usize..(place.end - base) as usize) {
                Some(bytes) if layout.is_intact(&one, bytes) => Ok(layout.unpack(&one, bytes).into()),
                _ => Err(format!("the bucket has sent wrong bytes of {object}")),
            }
        };
        let unpacked: Vec<_> = blocks.map(|block| (block, unpack(block))).collect();
        let mut state = self.state.lock();
        state.requests[need as usize] -= 1;
        state.has_missed_object |= reply.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
        for (block, frames) in unpacked {
            let key = (layout.hash, block);
            match &frames {
                Ok(frames) => {
                    state.cache.insert(key, frames.clone());
                    state.failure.take_if(|(failed, block, _)| (failed.hash, *block) == key);
                }
                Err(why) => state.failure = Some((layout.clone(), block, why.clone())),
            }
            state.downloads.remove(&key).expect("a download ends once").frames.get_or_init(|| frames);
        }
        self.arrived.notify_all();
    }
}
