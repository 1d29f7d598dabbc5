//! How long the recent writes to the log took until they were durable.

use std::{collections::VecDeque, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

/// The most writes that count, and the fewest that give a median.
const WRITES_MAX: usize = 15;
const WRITES_MIN: usize = 3;
/// How long a write counts.
const AGE_MAX: Duration = Duration::from_secs(300);

/// The start and the duration of each recent write.
#[derive(Default)]
pub(super) struct SyncTimes(Mutex<VecDeque<(Instant, Duration)>>);

impl SyncTimes {
    /// Records a write that has become durable.
    pub(super) fn record(&self, begun: Instant) {
        let mut writes = self.0.lock();
        writes.truncate(WRITES_MAX - 1);
        writes.push_front((begun, begun.elapsed()));
    }

    pub(super) fn median(&self) -> Option<Duration> {
        let is_recent = |(begun, time): &(Instant, Duration)| (begun.elapsed() < AGE_MAX).then_some(*time);
        let mut times: Vec<Duration> = self.0.lock().iter().filter_map(is_recent).collect();
        times.sort_unstable();
        (times.len() >= WRITES_MIN).then(|| times[times.len() / 2])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_median_is_that_of_the_recent_writes() {
        let (times, slow) = (SyncTimes::default(), Duration::from_secs(1));
        for (writes, time, median) in
            [(WRITES_MIN - 1, slow, None), (99, slow, Some(slow)), (8, slow / 9, Some(slow / 9))]
        {
            (0..writes).for_each(|_| times.record(Instant::now() - time));
            assert_eq!(times.median(), median);
        }
        tokio::time::advance(AGE_MAX).await;
        assert_eq!(times.median(), None);
    }
}
