//! Counts the calls of a segment or a worker. A reader compares the counts with those of a few seconds ago.

use std::{
    collections::VecDeque,
    iter::Sum,
    ops::{Add, Sub},
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use evener_core::status::bottleneck::Usage;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::api::Rates;

/// The earlier values that are kept. Rates cover the time since the oldest one.
const MEASUREMENTS_KEPT: usize = 3;
/// The shortest time over which a rate is taken, so that the first event does not look like thousands.
const RATE_TIME_MIN: Duration = Duration::from_secs(1);

/// See the [module](self).
#[derive(Debug)]
pub(crate) struct Meter {
    handled: AtomicU64,
    failed: AtomicU64,
    calls: AtomicU64,
    nanos: AtomicU64,
    earlier: Mutex<VecDeque<(Instant, Counts)>>,
}

/// The values of counters, or their growth.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub handled: u64,
    failed: u64,
    calls: u64,
    nanos: u64,
}

impl Default for Meter {
    fn default() -> Self {
        let [handled, failed, calls, nanos] = Default::default();
        Self { handled, failed, calls, nanos, earlier: Mutex::new([(Instant::now(), Counts::default())].into()) }
    }
}

impl Meter {
    pub(crate) fn handled(&self, events: u64) {
        self.handled.fetch_add(events, Relaxed);
    }

    pub(crate) fn failed(&self) {
        self.failed.fetch_add(1, Relaxed);
    }

    pub(crate) fn observe(&self, took: Duration) {
        self.calls.fetch_add(1, Relaxed);
        self.nanos.fetch_add(u64::try_from(took.as_nanos()).unwrap_or_default(), Relaxed);
    }

    /// Remembers the present values.
    pub(crate) fn measure(&self, now: Instant) {
        let mut earlier = self.earlier.lock();
        if earlier.len() == MEASUREMENTS_KEPT {
            earlier.pop_front();
        }
        earlier.push_back((now, self.counts()));
    }

    pub(crate) fn counts(&self) -> Counts {
        let [handled, failed, calls, nanos] =
            [&self.handled, &self.failed, &self.calls, &self.nanos].map(|it| it.load(Relaxed));
        Counts { handled, failed, calls, nanos }
    }

    /// Returns the rates of the last few seconds.
    pub(crate) fn rates(&self, now: Instant) -> Rates {
        let (counts, time) = self.growth(now);
        counts.over(time)
    }

    /// Returns those rates with the mean number of calls in flight.
    pub(crate) fn usage(&self, now: Instant) -> Usage {
        let (counts, time) = self.growth(now);
        let (Rates { handled, duration_ms, .. }, busy) = (counts.over(time), Duration::from_nanos(counts.nanos));
        Usage { running: busy.div_duration_f64(time), handled, call_ms: duration_ms, ..Usage::default() }
    }

    fn growth(&self, now: Instant) -> (Counts, Duration) {
        let (since, before) = self.earlier.lock().front().copied().unwrap_or((now, Counts::default()));
        (self.counts() - before, now.duration_since(since).max(RATE_TIME_MIN))
    }
}

impl Counts {
    /// Returns the rates at which counters have grown by this much.
    pub(crate) fn over(self, time: Duration) -> Rates {
        let rate = |count: u64| count as f64 / time.as_secs_f64();
        let duration_ms = (self.calls > 0).then(|| self.nanos as f64 / 1e6 / self.calls as f64);
        Rates { handled: rate(self.handled), failed: rate(self.failed), duration_ms }
    }

    fn combine(self, other: Self, by: fn(u64, u64) -> u64) -> Self {
        let (handled, failed) = (by(self.handled, other.handled), by(self.failed, other.failed));
        Self { handled, failed, calls: by(self.calls, other.calls), nanos: by(self.nanos, other.nanos) }
    }
}

impl Add for Counts {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        self.combine(other, u64::wrapping_add)
    }
}

impl Sub for Counts {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        self.combine(other, u64::wrapping_sub)
    }
}

impl Sum for Counts {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), Self::add)
    }
}
