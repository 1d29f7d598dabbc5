//! An ordered map whose clones share their entries. The state is cloned for each checkpoint while no entry of the log
//! can be applied, so that time must not grow with what the entries contain.

use alloc::{collections::BTreeMap, sync::Arc, vec, vec::Vec};
use core::{
    fmt,
    iter::FlatMap,
    ops::{Bound, Index},
    slice,
};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The most entries of a part. The first change of a part that is shared copies all of them.
const PART_MAX: usize = 64;
/// The fewest entries of a part, unless it is the only one.
const PART_MIN: usize = PART_MAX / 4;

type Part<K, V> = Arc<Vec<(K, V)>>;

/// A map that is ordered and encoded as a [`BTreeMap`] is. A clone copies one pointer for every 16 to 64 entries.
#[derive(Clone)]
pub struct SharedMap<K, V> {
    /// None is empty.
    parts: Vec<Part<K, V>>,
    len: usize,
}

impl<K, V> SharedMap<K, V> {
    /// Creates an empty map.
    #[must_use]
    pub const fn new() -> Self {
        Self { parts: Vec::new(), len: 0 }
    }

    /// Returns the number of entries.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.len
    }

    /// Returns whether it has no entries.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the entries in the order of their keys.
    pub fn iter(&self) -> Iter<'_, K, V> {
        Iter { entries: self.parts.iter().flat_map(|part| part.iter()), left: self.len }
    }

    /// Returns the keys in order.
    pub fn keys(&self) -> impl ExactSizeIterator<Item = &K> + Clone {
        self.iter().map(|(key, _)| key)
    }

    /// Returns the values in the order of their keys.
    pub fn values(&self) -> impl ExactSizeIterator<Item = &V> + Clone {
        self.iter().map(|(_, value)| value)
    }
}

impl<K: Ord + Clone, V: Clone> SharedMap<K, V> {
    /// Returns the value of a key.
    pub fn get(&self, key: &K) -> Option<&V> {
        let (part, at) = self.find(key);
        at.ok().map(|at| &self.parts[part][at].1)
    }

    /// Returns whether it has a key.
    pub fn contains_key(&self, key: &K) -> bool {
        self.get(key).is_some()
    }

    /// Returns the entries from a key on, in order.
    pub fn iter_from<'m>(&'m self, from: Bound<&K>) -> impl Iterator<Item = (&'m K, &'m V)> + use<'m, K, V> {
        let (part, at) = match from.map(|key| self.find(key)) {
            Bound::Unbounded => (0, 0),
            Bound::Excluded((part, Ok(at))) => (part, at + 1),
            Bound::Included((part, Ok(at) | Err(at))) | Bound::Excluded((part, Err(at))) => (part, at),
        };
        self.parts[part..].iter().flat_map(|part| part.iter()).skip(at).map(|(key, value)| (key, value))
    }

    /// Returns the value of a key, to be changed.
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let (part, at) = self.find(key);
        at.ok().map(|at| &mut Arc::make_mut(&mut self.parts[part])[at].1)
    }

    /// Returns the value of a key, which `new` makes if there is none.
    pub fn get_or_insert_with(&mut self, key: &K, new: impl FnOnce() -> V) -> &mut V {
        if !self.contains_key(key) {
            self.insert(key.clone(), new());
        }
        self.get_mut(key).expect("it has the key now")
    }

    /// Returns the values in the order of their keys, to be changed.
    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.parts.iter_mut().flat_map(Arc::make_mut).map(|(_, value)| value)
    }

    /// Sets the value of a key.
    pub fn insert(&mut self, key: K, value: V) {
        let (part, at) = self.find(&key);
        self.len += usize::from(at.is_err());
        match (self.parts.get_mut(part).map(Arc::make_mut), at) {
            (None, _) => self.parts.push(Arc::new(vec![(key, value)])),
            (Some(entries), Ok(at)) => entries[at].1 = value,
            (Some(entries), Err(at)) => entries.insert(at, (key, value)),
        }
        self.split_if_full(part);
    }

    /// Removes a key, and returns its value.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        let (part, at) = self.find(key);
        let (_, value) = at.ok().map(|at| Arc::make_mut(&mut self.parts[part]).remove(at))?;
        self.len -= 1;
        if self.len == 0 {
            self.parts.clear();
        } else if self.parts[part].len() < PART_MIN && self.parts.len() > 1 {
            let first = part.saturating_sub(1);
            let second = Arc::unwrap_or_clone(self.parts.remove(first + 1));
            Arc::make_mut(&mut self.parts[first]).extend(second);
            self.split_if_full(first);
        }
        Some(value)
    }

    /// Passes each entry to `keep` in order, and removes those for which it returns `false`.
    pub fn retain(&mut self, mut keep: impl FnMut(&K, &mut V) -> bool) {
        let entries = core::mem::take(self).parts.into_iter().flat_map(Arc::unwrap_or_clone);
        *self = entries.filter_map(|(key, mut value)| keep(&key, &mut value).then_some((key, value))).collect();
    }

    /// Returns the number of the part to which a key belongs, and the result of searching for it there.
    fn find(&self, key: &K) -> (usize, Result<usize, usize>) {
        let part = self.parts.partition_point(|part| part[0].0 <= *key).saturating_sub(1);
        (part, self.parts.get(part).map_or(Err(0), |part| part.binary_search_by(|(known, _)| known.cmp(key))))
    }

    fn split_if_full(&mut self, part: usize) {
        if self.parts[part].len() > PART_MAX {
            let first = Arc::make_mut(&mut self.parts[part]);
            let second = first.split_off(first.len() / 2);
            first.shrink_to_fit();
            self.parts.insert(part + 1, Arc::new(second));
        }
    }
}

type Entries<'m, K, V> = slice::Iter<'m, (K, V)>;
type AllEntries<'m, K, V> =
    FlatMap<slice::Iter<'m, Part<K, V>>, Entries<'m, K, V>, fn(&'m Part<K, V>) -> Entries<'m, K, V>>;

/// The entries of a [`SharedMap`] in the order of their keys.
pub struct Iter<'m, K, V> {
    entries: AllEntries<'m, K, V>,
    left: usize,
}

impl<K, V> Clone for Iter<'_, K, V> {
    fn clone(&self) -> Self {
        Self { entries: self.entries.clone(), left: self.left }
    }
}

impl<'m, K, V> Iterator for Iter<'m, K, V> {
    type Item = (&'m K, &'m V);

    fn next(&mut self) -> Option<Self::Item> {
        let (key, value) = self.entries.next()?;
        self.left -= 1;
        Some((key, value))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl<K, V> ExactSizeIterator for Iter<'_, K, V> {}

impl<'m, K, V> IntoIterator for &'m SharedMap<K, V> {
    type Item = (&'m K, &'m V);
    type IntoIter = Iter<'m, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<K, V> Default for SharedMap<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K: Ord + Clone, V: Clone> FromIterator<(K, V)> for SharedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::new();
        entries.into_iter().for_each(|(key, value)| map.insert(key, value));
        map
    }
}

impl<K: Ord + Clone, V: Clone> Index<&K> for SharedMap<K, V> {
    type Output = V;

    /// Returns the value of a key, and panics if there is none.
    fn index(&self, key: &K) -> &V {
        self.get(key).expect("the caller knows that the map has the key")
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for SharedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().eq(other)
    }
}

impl<K: Eq, V: Eq> Eq for SharedMap<K, V> {}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for SharedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self).finish()
    }
}

impl<K: Serialize, V: Serialize> Serialize for SharedMap<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self)
    }
}

impl<'de, K: Deserialize<'de> + Ord + Clone, V: Deserialize<'de> + Clone> Deserialize<'de> for SharedMap<K, V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(BTreeMap::deserialize(deserializer)?.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn it_equals_a_b_tree_and_its_clones_do_not_change(
            steps in prop::collection::vec((0..6_u8, 0..400_u16, 1..150_u16, 1..4_usize, any::<u8>()), 0..40),
        ) {
            let (mut map, mut model, mut clones) = (SharedMap::new(), BTreeMap::new(), Vec::new());
            for (kind, from, count, step, value) in steps {
                for key in (from..from + count).step_by(step) {
                    match kind {
                        0 => (map.insert(key, value), model.insert(key, value)).0,
                        1 => prop_assert_eq!(map.get_or_insert_with(&key, || value), model.entry(key).or_insert(value)),
                        2 | 3 => prop_assert_eq!(map.remove(&key), model.remove(&key)),
                        _ => map.get_mut(&key).into_iter().chain(model.get_mut(&key)).for_each(|known| *known ^= value),
                    }
                    prop_assert_eq!(map.get(&key), model.get(&key));
                }
                if kind == 5 {
                    let keep = |key: &u16, known: &mut u8| (*known ^= 1, key % 7 != from % 7).1;
                    map.retain(keep);
                    model.retain(keep);
                    map.values_mut().chain(model.values_mut()).for_each(|known| *known /= 2);
                }
                let least = if map.parts.len() > 1 { PART_MIN } else { 1 };
                prop_assert!(map.parts.iter().all(|part| (least..=PART_MAX).contains(&part.len())));
                clones.push((map.clone(), model.clone()));
            }
            for (map, model) in clones {
                prop_assert!(map.iter().eq(&model) && map.iter().len() == model.len());
                prop_assert_eq!(map, model.into_iter().rev().collect());
            }
        }
    }

    #[test]
    fn a_change_after_a_clone_copies_only_one_part() {
        let value = Arc::new(());
        let mut map: SharedMap<_, _> = (0..10_000).map(|key| (key, value.clone())).collect();
        let _clone = map.clone();
        assert_eq!(Arc::strong_count(&value), 1 + 10_000);
        assert!(map.get_mut(&5_000).is_some());
        assert!(Arc::strong_count(&value) <= 1 + 10_000 + PART_MAX);
    }
}
