//! The unfinished events of a segment worker, by their sequences: the evidence for what limits its processor.

use alloc::collections::BTreeMap;

use super::{Worker, window::Stage};

/// The oldest unfinished events that are counted.
const SAMPLE_MAX: usize = 256;

/// See the [module](self).
#[derive(Clone, Debug)]
pub struct Demand<T> {
    /// The unfinished events.
    pub events: usize,
    /// Those that were counted, and their sequences.
    pub sampled: (usize, usize),
    /// The number of counted events in the busiest sequence, and the first of them.
    pub busiest: (usize, T),
}

impl<T: Clone> Worker<T> {
    /// Returns the number of events that wait or run.
    #[must_use]
    pub fn unfinished(&self) -> usize {
        self.window.len() - self.window.held()
    }

    /// Counts those events by their sequences; `None` if there are none.
    #[must_use]
    pub fn demand(&self) -> Option<Demand<T>> {
        let (mut counts, mut sampled) = (BTreeMap::new(), 0);
        for (work, _) in self.window.iter().filter(|(_, stage)| !matches!(stage, Stage::Done(..))).take(SAMPLE_MAX) {
            counts.entry(work.hash).or_insert((0, &work.event)).0 += 1;
            sampled += 1;
        }
        let (count, event) = counts.values().max_by_key(|(count, _)| *count)?;
        Some(Demand { events: self.unfinished(), sampled: (sampled, counts.len()), busiest: (*count, T::clone(event)) })
    }
}
