//! The cache of *loads*, the short reads of a stream or of tags: verified events, and the pages that locate them.
//!
//! Only reads within [`LoadCache::load`] use it, so a scan evicts nothing, and scrubbing sees the disk. Its scope is a
//! thread-local, because a load reaches the disk through many layers that all other reads use too.
//!
//! Events are cached as they are stored, and readers apply the rules of erasures afterwards.

use std::{
    cell::RefCell,
    collections::VecDeque,
    io,
    sync::{
        Arc,
        atomic::{
            AtomicU64, AtomicUsize,
            Ordering::{Relaxed, SeqCst},
        },
    },
};

use bytes::Bytes;
use evener_core::common::LogIndex;
use hashbrown::{HashMap, hash_map::Entry};
use parking_lot::Mutex;

/// The default budget.
pub const CACHE_BYTES: u64 = 128 << 20;
/// The longest value that is cached.
pub(crate) const VALUE_BYTES_MAX: usize = 64 << 10;
/// The memory of an entry beyond its value: its slots in a map and a queue, and what allocations round up.
const ENTRY_BYTES: usize = 160;
/// The lookups after which a load from memory gives up: about a quarter of a millisecond.
const LOOKUPS_MAX: usize = 512;
/// The used values that one insertion passes over, which bounds its time under the lock.
const SPARED_MAX: usize = 256;
/// The parts with a lock and an equal share of the budget each.
const SHARDS: usize = 16;

/// What a value is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Key {
    /// An event, by its entry, its command, and its number there. The value begins with the entry's context.
    Event(LogIndex, u32, u32),
    /// The blocks of a long entry between two offsets, which locate its events. They contain some events too.
    Blocks(LogIndex, u32, u32),
    /// The bytes of an index file, by the number that it got when it was opened, their offset and their length.
    Index(u64, u64, u32),
    /// A page of the offsets of frames, by its chunk, its checksum and its number.
    Offsets(LogIndex, u32, u32),
}

/// See the [module](self).
pub struct LoadCache {
    shards: [Mutex<Shard>; SHARDS],
    shard_bytes_max: AtomicUsize,
    /// How often it was cleared.
    generation: AtomicU64,
}

/// Evicts by the CLOCK algorithm. The links of an LRU list would double a lookup's misses in the CPU's cache.
#[derive(Default)]
struct Shard {
    /// Each with whether it was used since it entered the queue.
    values: HashMap<Key, (Arc<[u8]>, bool)>,
    queue: VecDeque<Key>,
    bytes: usize,
}

impl Shard {
    fn get(&mut self, key: Key) -> Option<Arc<[u8]>> {
        let (value, is_used) = self.values.get_mut(&key)?;
        *is_used = true;
        Some(value.clone())
    }

    fn put(&mut self, key: Key, value: Arc<[u8]>, bytes_max: usize) {
        let Entry::Vacant(slot) = self.values.entry(key) else { return };
        self.bytes += ENTRY_BYTES + value.len();
        slot.insert((value, false));
        self.queue.push_back(key);
        let mut spared = 0;
        while self.bytes > bytes_max {
            let key = self.queue.pop_front().expect("its bytes are those of its values");
            let Entry::Occupied(mut slot) = self.values.entry(key) else { unreachable!("queued keys have values") };
            if std::mem::take(&mut slot.get_mut().1) && spared < SPARED_MAX {
                spared += 1;
                self.queue.push_back(key);
            } else {
                self.bytes -= ENTRY_BYTES + slot.remove().0.len();
            }
        }
    }
}

/// A load in progress.
struct Scope {
    cache: Arc<LoadCache>,
    generation: u64,
    /// The lookups that are left if it must not read files; 0 once it has given up.
    lookups: Option<usize>,
}

thread_local! {
    static SCOPE: RefCell<Option<Scope>> = const { RefCell::new(None) };
}

/// Ends the scope of this thread, also after a panic.
struct ScopeGuard;

impl Drop for ScopeGuard {
    fn drop(&mut self) {
        SCOPE.set(None);
    }
}

impl Default for LoadCache {
    fn default() -> Self {
        Self {
            shards: Default::default(),
            shard_bytes_max: (CACHE_BYTES as usize / SHARDS).into(),
            generation: 0.into(),
        }
    }
}

impl LoadCache {
    /// Runs reads that use and fill the cache.
    pub fn load<T>(self: &Arc<Self>, read: impl FnOnce() -> T) -> T {
        let _scope = self.enter(None);
        read()
    }

    /// Runs reads that touch no file. Returns `None` if they need one, or take long.
    pub fn load_from_memory<T>(self: &Arc<Self>, read: impl FnOnce() -> T) -> Option<T> {
        let _scope = self.enter(Some(LOOKUPS_MAX));
        let result = read();
        (!has_given_up()).then_some(result)
    }

    /// Sets the budget, and empties the cache.
    pub fn set_budget(&self, bytes: u64) {
        self.shard_bytes_max.store(usize::try_from(bytes).unwrap_or(usize::MAX) / SHARDS, Relaxed);
        self.clear();
    }

    /// Forgets all values, including those that loads in progress have read.
    pub fn clear(&self) {
        self.generation.fetch_add(1, SeqCst);
        for shard in &self.shards {
            // Freed without the lock.
            let _values = std::mem::take(&mut *shard.lock());
        }
    }

    /// Returns the memory in use.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.shards.iter().map(|shard| shard.lock().bytes).sum()
    }

    /// Returns all values, to which no rule of an erasure is applied.
    #[cfg(feature = "testing")]
    #[must_use]
    pub fn values(&self) -> Vec<Arc<[u8]>> {
        let of = |shard: &Shard| Vec::from_iter(shard.queue.iter().map(|key| shard.values[key].0.clone()));
        self.shards.iter().flat_map(|shard| of(&shard.lock())).collect()
    }

    fn enter(self: &Arc<Self>, lookups: Option<usize>) -> ScopeGuard {
        let outer =
            SCOPE.replace(Some(Scope { cache: self.clone(), generation: self.generation.load(SeqCst), lookups }));
        assert!(outer.is_none(), "loads are not nested");
        ScopeGuard
    }

    fn shard(&self, key: Key) -> &Mutex<Shard> {
        let number = match key {
            Key::Event(at, one, other) | Key::Blocks(at, one, other) | Key::Offsets(at, one, other) => {
                at.0 + u64::from(one ^ other)
            }
            Key::Index(file, offset, _) => file + (offset >> 12),
        };
        &self.shards[number as usize % SHARDS]
    }
}

/// Returns whether this thread runs a load.
pub(crate) fn is_loading() -> bool {
    SCOPE.with_borrow(Option::is_some)
}

/// Returns whether this thread runs a load that must not touch a file.
pub(crate) fn is_from_memory() -> bool {
    SCOPE.with_borrow(|scope| scope.as_ref().is_some_and(|scope| scope.lookups.is_some()))
}

/// Returns whether this thread runs a load from memory whose result will be discarded.
#[must_use]
pub fn has_given_up() -> bool {
    SCOPE.with_borrow(|scope| scope.as_ref().is_some_and(|scope| scope.lookups == Some(0)))
}

/// Fails a load from memory, before something that it must not do.
pub(crate) fn may_block() -> io::Result<()> {
    let gives_up = SCOPE.with_borrow_mut(|scope| scope.as_mut()?.lookups.as_mut().map(std::mem::take)).is_some();
    if gives_up { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(()) }
}

/// Returns a cached value, if this thread runs a load.
pub(crate) fn get(key: Key) -> Option<Arc<[u8]>> {
    SCOPE.with_borrow_mut(|scope| {
        let Scope { cache, lookups, .. } = scope.as_mut()?;
        if let Some(left) = lookups {
            *left = left.checked_sub(1)?;
        }
        cache.shard(key).lock().get(key)
    })
}

/// Caches a copy of these parts as one value, if this thread runs a load.
pub(crate) fn put(key: Key, parts: &[&[u8]]) {
    let len: usize = parts.iter().map(|part| part.len()).sum();
    SCOPE.with_borrow(|scope| {
        let Some(Scope { cache, generation, .. }) = scope.as_ref().filter(|_| len <= VALUE_BYTES_MAX) else { return };
        let (value, mut shard) = (parts.concat().into(), cache.shard(key).lock());
        if *generation == cache.generation.load(SeqCst) {
            shard.put(key, value, cache.shard_bytes_max.load(Relaxed));
        }
    });
}

/// Returns a cached value, or else the one that `read` has verified.
pub(crate) fn get_or_read(key: Key, read: impl FnOnce() -> io::Result<Vec<u8>>) -> io::Result<Bytes> {
    if let Some(value) = get(key) {
        return Ok(Bytes::from_owner(value));
    }
    may_block()?;
    read().inspect(|value| put(key, &[value])).map(Into::into)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: Key = Key::Event(LogIndex(0), 0, 0);

    #[test]
    fn p10_it_keeps_its_budget_and_what_is_in_use() {
        let cache = Arc::<LoadCache>::default();
        cache.load(|| put(FIRST, &[&vec![0; VALUE_BYTES_MAX + 1]]));
        assert_eq!(cache.bytes(), 0);
        cache.set_budget(64_000);
        for entry in 0..2_000 {
            cache.load(|| put(Key::Event(LogIndex(entry), 0, 0), &[&[0; 100]]));
            assert!(cache.bytes() <= 64_000 && cache.load(|| get(FIRST)).is_some());
        }
        assert!(cache.bytes() > 60_000 && get(FIRST).is_none(), "other reads bypass it");
        let finds = |times| cache.load_from_memory(|| (0..times).all(|_| get(FIRST).is_some()));
        assert_eq!([LOOKUPS_MAX - 1, LOOKUPS_MAX].map(finds), [Some(true), None]);
    }

    #[test]
    fn an_insertion_passes_over_a_bounded_number_of_used_values() {
        let (mut shard, key) = (Shard::default(), |nth| Key::Index(0, nth as u64, 0));
        for nth in 0..=1_000 {
            shard.put(key(nth), Arc::default(), 1_000 * ENTRY_BYTES);
            shard.get(key(nth));
        }
        assert_eq!(Vec::from_iter((0..=1_000).filter(|nth| shard.get(key(*nth)).is_none())), [SPARED_MAX]);
    }

    #[test]
    fn p11_a_load_that_began_before_it_was_cleared_adds_nothing() {
        let cache = Arc::<LoadCache>::default();
        cache.load(|| {
            put(FIRST, &[b"erased"]);
            cache.clear();
            put(FIRST, &[b"erased"]);
        });
        assert_eq!(cache.bytes(), 0);
    }
}
