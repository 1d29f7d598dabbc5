//! Makes the thread of the disk poll for the next entry while a writer does not pause, see [`Pace`].

use std::time::Duration;

use parking_lot::Mutex;

use super::pace::Pace;

/// The pace of the entries that this node writes, as a leader or as a follower.
pub(super) struct Polling {
    pace: Mutex<Pace>,
    time: Duration,
    set_poll_time: Box<dyn Fn(Duration) + Send + Sync>,
}

impl Polling {
    pub(super) fn new(time: Duration, set_poll_time: impl Fn(Duration) + Send + Sync + 'static) -> Self {
        Self { pace: Mutex::default(), time, set_poll_time: Box::new(set_poll_time) }
    }

    /// Records a new entry, or else a commit.
    pub(super) fn record(&self, is_entry: bool) {
        let mut pace = self.pace.lock();
        let was_quick = pace.is_quick();
        pace.record(is_entry);
        if pace.is_quick() != was_quick {
            (self.set_poll_time)(if was_quick { Duration::ZERO } else { self.time });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_disk_polls_only_while_a_writer_does_not_pause() {
        let (time, set) = (Duration::from_millis(3), Arc::new(Mutex::new(Duration::ZERO)));
        let given = set.clone();
        let polling = Polling::new(time, move |time| *given.lock() = time);
        for (pause, appends, expected) in [(1, 50, Duration::ZERO), (0, 50, time), (1, 1, time), (1, 2, Duration::ZERO)]
        {
            for _ in 0..appends {
                polling.record(false);
                tokio::time::advance(Duration::from_millis(pause)).await;
                polling.record(true);
            }
            assert_eq!(*set.lock(), expected, "after {appends} appends with pauses of {pause} ms");
        }
    }
}
