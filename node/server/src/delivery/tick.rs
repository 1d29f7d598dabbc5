//! When a coordinator sends its progress. Routine progress waits for the node's next slot, so that at a low rate one
//! entry carries that of many events and of all processors.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;

/// The times at which a node sends routine progress.
pub(super) struct Slots {
    interval: Duration,
    last: Mutex<Option<Instant>>,
}

impl Slots {
    pub(crate) const fn new(interval: Duration) -> Self {
        Self { interval, last: Mutex::new(None) }
    }

    /// Returns the coming slot. After a quiet time that is `earliest`.
    pub(crate) fn next(&self, earliest: Instant) -> Instant {
        let mut last = self.last.lock();
        match *last {
            Some(coming) if coming > Instant::now() => coming,
            before => *last.insert(before.map_or(earliest, |before| earliest.max(before + self.interval))),
        }
    }
}

/// The tick that a coordinator waits for.
#[derive(Default)]
pub(crate) struct Tick(Option<(Instant, AbortOnDropHandle<()>)>);

impl Tick {
    /// Returns whether a tick comes by this time.
    pub(crate) fn comes_by(&self, time: Instant) -> bool {
        self.0.as_ref().is_some_and(|(at, _)| *at <= time)
    }

    /// Calls `tick` at this time, unless a tick comes by then.
    pub(crate) fn request(&mut self, at: Instant, tick: impl FnOnce() + Send + 'static) {
        if !self.comes_by(at) {
            let task = tokio::spawn(async move {
                sleep_until(at).await;
                tick();
            });
            self.0 = Some((at, AbortOnDropHandle::new(task)));
        }
    }
}
