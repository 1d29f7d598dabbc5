//! Counters by kind, for reports.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

/// How often each kind of thing has happened.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Counts<K: Ord>(BTreeMap<K, u64>);

impl<K: Ord> Counts<K> {
    /// Adds to the count of a kind.
    pub fn add(&mut self, kind: K, count: u64) {
        *self.0.entry(kind).or_default() += count;
    }

    /// Adds all counts of another run.
    pub fn merge(&mut self, other: Self) {
        other.0.into_iter().for_each(|(kind, count)| self.add(kind, count));
    }

    /// Returns the kinds that have happened.
    pub fn kinds(&self) -> impl Iterator<Item = &K> {
        self.0.iter().filter(|(_, count)| **count > 0).map(|(kind, _)| kind)
    }

    /// Returns the count of a kind.
    #[must_use]
    pub fn of(&self, kind: &K) -> u64 {
        self.0.get(kind).copied().unwrap_or_default()
    }

    /// Returns the sum of all counts.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.0.values().sum()
    }
}

impl<K: Ord> Default for Counts<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord + fmt::Debug> fmt::Display for Counts<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts: Vec<_> = self.0.iter().map(|(kind, count)| format!("{kind:?} {count}")).collect();
        if counts.is_empty() { f.write_str("none") } else { f.write_str(&counts.join(", ")) }
    }
}
