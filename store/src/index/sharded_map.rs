//! A map that grows without long pauses: it consists of many small maps, each of which moves only its own items when it
//! grows. A single map with ten million names would delay the log by a second.

use std::{
    borrow::Borrow,
    hash::{BuildHasher, Hasher},
    hint::black_box,
};

use hashbrown::{DefaultHashBuilder, HashTable};
use smallvec::SmallVec;

/// The number of small maps.
const SHARDS: usize = 64;

/// Items by name. Their order has no effect: who iterates over them sorts them.
#[derive(Debug)]
pub(super) struct ShardedMap<K, V> {
    shards: Vec<HashTable<(K, V)>>,
    /// Random for each map, so that a client cannot choose many names with the same hash.
    hasher: DefaultHashBuilder,
}

impl<K, V> Default for ShardedMap<K, V> {
    fn default() -> Self {
        Self { shards: (0..SHARDS).map(|_| HashTable::new()).collect(), hasher: DefaultHashBuilder::default() }
    }
}

impl<K, V> ShardedMap<K, V> {
    /// Returns the item with this name.
    pub(super) fn get<Q>(&self, name: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
        Q: Eq + AsRef<[u8]> + ?Sized,
    {
        let hash = hash(&self.hasher, name.as_ref());
        self.shards[shard(hash)].find(hash, |(known, _)| known.borrow() == name).map(|(_, value)| value)
    }

    /// Loads the items with these names, and what `read` reads of each, into the cache of the processor. Each step is
    /// a short loop over all names, so that their loads overlap: one after the other they take most of the time of a
    /// lookup.
    pub(super) fn preload(&self, names: impl Iterator<Item: AsRef<[u8]>>, read: impl Fn(&V) -> u32)
    where
        K: AsRef<[u8]>,
    {
        let (mut hashes, mut items) = (SmallVec::<[u64; 128]>::new(), SmallVec::<[&(K, V); 128]>::new());
        hashes.extend(names.map(|name| hash(&self.hasher, name.as_ref())));
        items.extend(hashes.iter().filter_map(|hash| self.shards[shard(*hash)].find(*hash, |_| true)));
        black_box(items.iter().fold(0, |all, (name, _)| all ^ name.as_ref().len()));
        black_box(items.iter().fold(0, |all, (_, value)| all ^ read(value)));
    }

    /// Returns all items in no particular order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.shards.iter().flatten().map(|(name, value)| (name, value))
    }

    /// Changes the item with this name, or adds it; the name is copied only if it is added.
    #[inline]
    pub(super) fn upsert<'n, Q, R>(
        &mut self,
        name: &'n Q,
        change: impl FnOnce(&mut V) -> R,
        new: impl FnOnce() -> (V, R),
    ) -> R
    where
        K: Borrow<Q> + From<&'n Q>,
        Q: Eq + AsRef<[u8]> + ?Sized,
    {
        let Self { shards, hasher } = self;
        let hashed = hash(hasher, name.as_ref());
        let shard = &mut shards[shard(hashed)];
        if let Some((_, value)) = shard.find_mut(hashed, |(known, _)| known.borrow() == name) {
            return change(value);
        }
        let (value, result) = new();
        shard.insert_unique(hashed, (K::from(name), value), |(known, _)| hash(hasher, known.borrow().as_ref()));
        result
    }
}

/// Hashes a name once for its small map and for its place there.
#[inline]
fn hash(hasher: &DefaultHashBuilder, name: &[u8]) -> u64 {
    let mut hasher = hasher.build_hasher();
    hasher.write(name);
    hasher.finish()
}

/// Returns the small map for a hash, by bits that do not decide on the place in it.
const fn shard(hash: u64) -> usize {
    (hash >> 40) as usize % SHARDS
}
