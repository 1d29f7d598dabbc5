//! A cache with a bound in bytes, which keeps the values that were used recently.
//!
//! It has two generations of half the bound each. A value that is inserted or used is in the young one; when that is
//! full, it replaces the old one. So no use has to update an order.

pub mod load_cache;

use std::{collections::BTreeMap, mem, sync::Arc};

/// The estimated memory of an entry beyond its key and its items.
const ENTRY_BYTES: usize = 64;

/// Slices by key.
pub(crate) struct Cache<K, T> {
    bytes_max: usize,
    young: BTreeMap<K, Arc<[T]>>,
    young_bytes: usize,
    old: BTreeMap<K, Arc<[T]>>,
}

impl<K: Copy + Ord, T> Cache<K, T> {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, young: BTreeMap::new(), young_bytes: 0, old: BTreeMap::new() }
    }

    pub(crate) fn get(&mut self, key: K) -> Option<Arc<[T]>> {
        if let Some(value) = self.young.get(&key) {
            return Some(value.clone());
        }
        let value = self.old.remove(&key)?;
        self.insert(key, value.clone());
        Some(value)
    }

    /// Inserts a value, which has at most half the bound. A key always has the same value.
    pub(crate) fn insert(&mut self, key: K, value: Arc<[T]>) {
        let bytes = Self::bytes_of(&value);
        assert!(bytes <= self.bytes_max / 2, "a value fits into a generation");
        if self.young_bytes + bytes > self.bytes_max / 2 {
            (self.old, self.young_bytes) = (mem::take(&mut self.young), 0);
        }
        if self.young.insert(key, value).is_none() {
            self.young_bytes += bytes;
        }
    }

    #[cfg(test)]
    pub(crate) fn bytes(&self) -> usize {
        self.young.values().chain(self.old.values()).map(|value| Self::bytes_of(value)).sum()
    }

    fn bytes_of(value: &[T]) -> usize {
        ENTRY_BYTES + size_of::<K>() + size_of_val(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p10_a_cache_stays_within_its_bound_and_keeps_what_is_in_use() {
        let mut cache = Cache::<u32, u8>::new(2_000);
        for key in 0..1_000 {
            cache.insert(key, vec![key as u8; key as usize % 200].into());
            assert!(cache.bytes() <= 2_000, "{} bytes after key {key}", cache.bytes());
            assert!(cache.get(0).is_some() && cache.get(key).is_some_and(|value| value.len() == key as usize % 200));
        }
        assert_eq!(cache.get(1), None);
    }
}
