//! Postings: the ordered places of the events that share a name.

use std::io;

use smallvec::SmallVec;

use super::table::{self, List};

/// The number of an event within a part of the index, counted from the part's first event of its context.
pub(in crate::index) type Ordinal = u32;

/// The largest number of events of a context in one part.
pub(in crate::index) const PART_EVENTS_MAX: u64 = 1 << 32;

/// Returns the ordinal of the n-th event of a part.
///
/// # Panics
///
/// Beyond [`PART_EVENTS_MAX`], which parts are kept far below.
pub(in crate::index) fn ordinal(nth: u64) -> Ordinal {
    Ordinal::try_from(nth).expect("a part of the index has less than 2^32 events")
}

/// Ascending ordinals in memory. Most streams have few events in a part, and four need no allocation.
pub(in crate::index) type Postings = SmallVec<Ordinal, 4>;

/// Returns the number of ordinals before `bound`.
pub(in crate::index) fn rank(ordinals: &[Ordinal], bound: u64) -> usize {
    ordinals.partition_point(|ordinal| u64::from(*ordinal) < bound)
}

/// The postings of a name in one part of the index.
pub(in crate::index) enum PostingsList<'p> {
    /// In memory.
    Memory(&'p [Ordinal]),
    /// In a file.
    File(List<'p, Ordinal>),
}

impl PostingsList<'_> {
    pub(in crate::index) fn len(&self) -> u64 {
        match self {
            Self::Memory(ordinals) => ordinals.len() as u64,
            Self::File(list) => list.len(),
        }
    }

    /// Returns the n-th ordinal, or `None` at the end.
    pub(in crate::index) fn get(&mut self, nth: u64) -> io::Result<Option<Ordinal>> {
        match self {
            Self::Memory(ordinals) => Ok(usize::try_from(nth).ok().and_then(|nth| ordinals.get(nth).copied())),
            Self::File(list) if nth < list.len() => list.get(nth).map(Some),
            Self::File(_) => Ok(None),
        }
    }

    /// Returns the number of ordinals before `bound`.
    pub(in crate::index) fn rank(&mut self, bound: u64) -> io::Result<u64> {
        self.rank_in(0, self.len(), bound)
    }

    /// Returns the number of ordinals before `bound`, which is between these two numbers.
    pub(in crate::index) fn rank_in(&mut self, low: u64, high: u64, bound: u64) -> io::Result<u64> {
        match self {
            Self::Memory(ordinals) => Ok(table::search(low, high, |nth| u64::from(ordinals[nth as usize]) < bound)),
            Self::File(list) => list.lower_bound(low, high, bound),
        }
    }

    /// Returns the cost of a probe, relative to one in memory.
    pub(in crate::index) const fn probe_cost(&self) -> usize {
        match self {
            Self::Memory(_) => 1,
            // Many probes hit the records read last; the others read a page or two.
            Self::File(_) => 8,
        }
    }
}
