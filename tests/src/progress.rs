//! Waits that fail if nothing happens, and not because the machine is slow.

use std::collections::BTreeSet;

use tokio::time::Instant;

use crate::test_cluster::TIMEOUT;

/// How many times [`TIMEOUT`] a wait may take in all. Under a steady load, something always advances.
const TIMEOUTS_MAX: u32 = 10;

/// The values that a measure of progress has had.
pub struct Progress<T> {
    seen: BTreeSet<T>,
    begun: Instant,
    advanced: Instant,
}

impl<T: Ord> Progress<T> {
    /// Begins a wait.
    #[must_use]
    pub fn begin() -> Self {
        Self { seen: BTreeSet::new(), begun: Instant::now(), advanced: Instant::now() }
    }

    /// Returns whether the measure has had a new value within [`TIMEOUT`].
    pub fn continues(&mut self, measure: T) -> bool {
        if self.seen.insert(measure) {
            self.advanced = Instant::now();
        }
        self.advanced.elapsed() < TIMEOUT && self.begun.elapsed() < TIMEOUTS_MAX * TIMEOUT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_wait_ends_if_its_measure_only_repeats_itself_or_never_stops() {
        for (values, expected) in [(1, 2), (2, 3), (u32::MAX, 2 * TIMEOUTS_MAX)] {
            let (mut progress, mut polls) = (Progress::begin(), 0);
            while progress.continues(polls % values) {
                tokio::time::advance(TIMEOUT / 2).await;
                polls += 1;
            }
            assert_eq!(polls, expected);
        }
    }
}
