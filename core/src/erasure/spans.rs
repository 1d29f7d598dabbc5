//! A set of entries in bounded space.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::common::LogIndex;

/// At most `MAX` ranges of entries, sorted and with both ends included. If more are needed, the smallest gaps are
/// closed: so it has every entry that was added, and perhaps others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spans<const MAX: usize>(Vec<(LogIndex, LogIndex)>);

impl<const MAX: usize> Spans<MAX> {
    /// Adds the entries from `first` to `last`.
    pub fn add(&mut self, first: LogIndex, last: LogIndex) {
        let start = self.0.partition_point(|span| span.1.next() < first);
        let end = self.0.partition_point(|span| span.0 <= last.next());
        let joined = self.0[start..end].iter().fold((first, last), |all, span| (all.0.min(span.0), all.1.max(span.1)));
        self.0.splice(start..end, [joined]);
        if self.0.len() > MAX {
            let mut gaps: Vec<_> = self.0.windows(2).map(|pair| pair[1].0.0 - pair[0].1.0).collect();
            let widest = *gaps.select_nth_unstable(MAX / 4).1;
            self.0.dedup_by(|next, kept| {
                let is_closed = next.0.0 - kept.1.0 <= widest;
                kept.1 = if is_closed { next.1 } else { kept.1 };
                is_closed
            });
        }
    }

    /// Returns whether it has an entry.
    #[must_use]
    pub fn has(&self, entry: LogIndex) -> bool {
        self.has_any((entry, entry))
    }

    /// Returns whether both have a common entry.
    #[must_use]
    pub fn meets<const OTHER: usize>(&self, other: &Spans<OTHER>) -> bool {
        self.0.iter().any(|span| other.has_any(*span))
    }

    /// Returns its first and its last entry.
    #[must_use]
    pub fn ends(&self) -> Option<(LogIndex, LogIndex)> {
        Some((self.0.first()?.0, self.0.last()?.1))
    }

    fn has_any(&self, (first, last): (LogIndex, LogIndex)) -> bool {
        self.0.get(self.0.partition_point(|span| span.1 < first)).is_some_and(|span| span.0 <= last)
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    proptest! {
        #[test]
        fn p10_it_loses_no_entry_and_is_exact_within_its_limit(entries in vec(0..200_u64, 0..40)) {
            let mut spans = Spans::<8>::default();
            entries.iter().for_each(|entry| spans.add(LogIndex(*entry), LogIndex(*entry)));
            prop_assert!(spans.0.len() <= 8);
            for entry in (0..200).filter(|entry| entries.len() <= 8 || entries.contains(entry)) {
                prop_assert_eq!(spans.has(LogIndex(entry)), entries.contains(&entry));
            }
        }
    }
}
