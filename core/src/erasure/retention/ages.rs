//! Lower bounds for the ages of log entries, from monotonic clocks alone.

use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::common::LogIndex;

/// Marks are dropped if that lowers no age by more than one part in this many. So their number is logarithmic.
const PRECISION: u64 = 512;

/// Marks in the order of the log, and so with falling ages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ages(Vec<Mark>);

/// The least age of a prefix of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Mark {
    /// It applies to the entries before this one.
    pub before: LogIndex,
    /// They were committed at least this long ago.
    pub age_ms: u64,
}

impl Ages {
    /// Returns the least age of an entry.
    #[must_use]
    pub fn of(&self, entry: LogIndex) -> Duration {
        let mark = self.0.get(self.0.partition_point(|mark| mark.before <= entry));
        Duration::from_millis(mark.map_or(0, |mark| mark.age_ms))
    }

    /// Lets time pass, and then adds marks.
    pub fn advance(&mut self, passed_ms: u64, marks: impl IntoIterator<Item = Mark>) {
        let mut all = core::mem::take(&mut self.0);
        all.iter_mut().for_each(|mark| mark.age_ms = mark.age_ms.saturating_add(passed_ms));
        all.extend(marks);
        all.sort();
        for mark in all.into_iter().rev() {
            match &mut self.0[..] {
                [.., newer] if mark.age_ms <= newer.age_ms => {}
                [.., newer, between] if mark.age_ms - newer.age_ms <= newer.age_ms / PRECISION => *between = mark,
                _ => self.0.push(mark),
            }
        }
        self.0.reverse();
    }

    /// Returns the marks that exceed the `known` ages by more than `margin` and 1%, oldest first.
    pub fn beyond(&self, known: &Self, margin: Duration) -> impl Iterator<Item = Mark> {
        self.0.iter().copied().filter(move |mark| {
            let known = known.of(LogIndex(mark.before.0.saturating_sub(1)));
            Duration::from_millis(mark.age_ms) > known + known / 100 + margin
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p9_few_marks_give_ages_that_are_close_and_never_too_high() {
        let (mut ages, end) = (Ages::default(), 6_000);
        (1..=end).for_each(|next| ages.advance(1_000, [Mark { before: LogIndex(next), age_ms: 0 }]));
        assert!(ages.0.len() < 2_500, "{}", ages.0.len());
        for entry in 0..end {
            let (age, right) = (ages.of(LogIndex(entry)), Duration::from_secs(end - 1 - entry));
            assert!(age <= right && right - age <= right / PRECISION as u32, "{age:?} of {right:?}");
        }
        assert_eq!(ages.of(LogIndex(end)), Duration::ZERO);

        let mut copy = Ages::default();
        copy.advance(0, ages.beyond(&Ages::default(), Duration::ZERO));
        assert_eq!(ages.beyond(&copy, Duration::ZERO).count(), 0);
    }
}
