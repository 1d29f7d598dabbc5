//! What the handlers of each segment have done on this node. Handlers add to counters, and a reader compares them with
//! the values of a few seconds ago.

use std::{
    collections::{BTreeMap, VecDeque},
    iter::Sum,
    ops::{Add, Sub},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use evener_core::{
    balance::Load,
    common::{LogIndex, Position, ProcessorId, SegmentId},
    processor::{capacity::Capacity, dead_letter::truncate},
    state::State,
};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::api::Rates;

/// The earlier values that are kept of each counter. Rates cover the time since the oldest one.
const MEASUREMENTS_KEPT: usize = 3;
/// The shortest time over which a rate is taken, so that the first event does not look like thousands.
const RATE_TIME_MIN: Duration = Duration::from_secs(1);
/// The most bytes of an error or a key in the status of actors.
const QUOTE_BYTES_MAX: u32 = 256;
/// Replaces an error once an erasure has begun.
const ERASED: &str = "the cause is not shown, because it may quote an event that was erased since";

/// The tallies of a node. The worker of lent dead letters has no segment.
#[derive(Clone, Debug, Default)]
pub(crate) struct Activity(Arc<Mutex<BTreeMap<TallyKey, Arc<Tally>>>>);

type TallyKey = (ProcessorId, Option<SegmentId>);

/// The counters of one segment. They outlast its worker, so that a node still tells why it has lost a segment.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    handled: AtomicU64,
    failed: AtomicU64,
    calls: AtomicU64,
    nanos: AtomicU64,
    /// The events that wait in its segment worker, and those that are not read yet.
    waiting: AtomicU64,
    unread: AtomicU64,
    capacity: Mutex<Capacity>,
    earlier: Mutex<VecDeque<(Instant, Counts)>>,
    failure: Mutex<Option<Failure>>,
}

/// The values of counters, or their growth.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    handled: u64,
    failed: u64,
    calls: u64,
    nanos: u64,
}

/// A failed attempt.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub at: Instant,
    pub position: Position,
    pub key: Option<String>,
    pub text: String,
    /// The latest round of erasures when the call began. The texts may quote what a later one erases.
    pub round: LogIndex,
}

/// Returns the part of an error or a key that is shown.
pub(crate) fn quote(text: &str) -> String {
    truncate(text.lines().next().unwrap_or_default(), QUOTE_BYTES_MAX)
}

impl Activity {
    /// Returns the tally of a segment, which is created if there is none.
    pub(crate) fn tally(&self, processor: ProcessorId, segment: Option<SegmentId>) -> Arc<Tally> {
        let new = || Tally { earlier: Mutex::new([(Instant::now(), Counts::default())].into()), ..Tally::default() };
        self.0.lock().entry((processor, segment)).or_insert_with(|| Arc::new(new())).clone()
    }

    /// Returns the tallies of a processor.
    pub(crate) fn of(&self, processor: ProcessorId) -> BTreeMap<Option<SegmentId>, Arc<Tally>> {
        let all = self.0.lock();
        let own = all.range((processor, None)..).take_while(|((id, _), _)| *id == processor);
        own.map(|((_, segment), tally)| (*segment, tally.clone())).collect()
    }

    /// Returns the loads of the segments of a processor that this node has worked on.
    pub(crate) fn loads(&self, processor: ProcessorId) -> BTreeMap<u32, Load> {
        self.of(processor).into_iter().filter_map(|(segment, tally)| Some((segment?.0, tally.load()))).collect()
    }

    /// Returns the counts of each processor since this node has started.
    pub(crate) fn totals(&self) -> BTreeMap<ProcessorId, Counts> {
        let mut totals = BTreeMap::<_, Counts>::new();
        for ((id, _), tally) in &*self.0.lock() {
            let total = totals.entry(*id).or_default();
            *total = *total + tally.counts();
        }
        totals
    }

    /// Remembers the present values, and forgets deleted processors and texts that may quote erased events.
    pub(crate) fn measure(&self, now: Instant, state: &State) {
        self.0.lock().retain(|(id, _), tally| {
            let mut earlier = tally.earlier.lock();
            if earlier.len() == MEASUREMENTS_KEPT {
                earlier.pop_front();
            }
            earlier.push_back((now, tally.counts()));
            tally.failure.lock().iter_mut().for_each(|failure| failure.redact(state.storage.round));
            state.processors.contains_key(id)
        });
    }
}

impl Tally {
    pub(crate) fn handled(&self) {
        self.handled.fetch_add(1, Relaxed);
    }

    pub(crate) fn failed(&self, failure: Failure) {
        self.failed.fetch_add(1, Relaxed);
        *self.failure.lock() = Some(failure);
    }

    pub(crate) fn observe(&self, took: Duration) {
        self.calls.fetch_add(1, Relaxed);
        self.nanos.fetch_add(u64::try_from(took.as_nanos()).unwrap_or_default(), Relaxed);
    }

    pub(crate) fn set_waiting(&self, events: usize, capacity: Capacity) {
        self.waiting.store(events as u64, Relaxed);
        *self.capacity.lock() = capacity;
    }

    pub(crate) fn set_unread(&self, events: u64) {
        self.unread.store(events, Relaxed);
    }

    fn load(&self) -> Load {
        // The unread events are noted only now and then, so they may be outdated once nothing waits.
        let waiting = self.waiting.load(Relaxed);
        let backlog = if waiting > 0 { waiting + self.unread.load(Relaxed) } else { 0 };
        Load { backlog, done: self.handled.load(Relaxed), capacity: *self.capacity.lock() }
    }

    fn counts(&self) -> Counts {
        let [handled, failed, calls, nanos] =
            [&self.handled, &self.failed, &self.calls, &self.nanos].map(|it| it.load(Relaxed));
        Counts { handled, failed, calls, nanos }
    }

    /// Returns the rates of the last few seconds.
    pub(crate) fn rates(&self, now: Instant) -> Rates {
        let (since, before) = self.earlier.lock().front().copied().unwrap_or((now, Counts::default()));
        (self.counts() - before).over(now.duration_since(since).max(RATE_TIME_MIN))
    }

    /// Returns the latest failure. `round` is the latest round of erasures.
    pub(crate) fn failure(&self, round: LogIndex) -> Option<Failure> {
        let mut failure = self.failure.lock().clone()?;
        failure.redact(round);
        Some(failure)
    }
}

impl Failure {
    fn redact(&mut self, round: LogIndex) {
        if self.round != round {
            (self.key, self.text, self.round) = (None, ERASED.into(), round);
        }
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

/// Adds up rates. Each duration has the weight of its events.
pub(crate) fn total(all: impl IntoIterator<Item = Rates>) -> Rates {
    let (mut handled, mut failed, mut weights, mut weighted) = (0.0, 0.0, 0.0, 0.0);
    for rates in all {
        (handled, failed) = (handled + rates.handled, failed + rates.failed);
        let (weight, duration) = rates.duration_ms.map_or((0.0, 0.0), |ms| (rates.handled + rates.failed, ms));
        (weights, weighted) = (weights + weight, weight.mul_add(duration, weighted));
    }
    Rates { handled, failed, duration_ms: (weights > 0.0).then(|| weighted / weights) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_cover_the_time_since_the_oldest_measurement_and_durations_are_weighted() {
        let (activity, begun) = (Activity::default(), Instant::now());
        let tallies = [(0, 30, 1), (1, 10, 5)].map(|(segment, events, ms)| {
            let tally = activity.tally(ProcessorId(1), Some(SegmentId(segment)));
            *tally.earlier.lock() = [(begun, Counts::default())].into();
            for _ in 0..events {
                tally.handled();
                tally.observe(Duration::from_millis(ms));
            }
            tally
        });
        let all = total(tallies.iter().map(|tally| tally.rates(begun + Duration::from_secs(4))));
        assert_eq!((all.handled, all.failed, all.duration_ms), (10.0, 0.0, Some(2.0)));
        assert_eq!(activity.totals()[&ProcessorId(1)].over(Duration::from_secs(4)), all);
        assert_eq!((activity.of(ProcessorId(1)).len(), activity.of(ProcessorId(0)).len()), (2, 0));
        activity.measure(begun, &State::default());
        assert!(activity.totals().is_empty(), "the processor does not exist");
    }

    #[test]
    fn p9_a_failure_is_quoted_only_until_the_next_erasure() {
        let (tally, key, text) = (Tally::default(), Some("ada".into()), quote(&format!("{}\nmore", "é".repeat(200))));
        tally.failed(Failure { at: Instant::now(), position: Position(1), key, text, round: LogIndex(3) });
        assert_eq!(tally.failure(LogIndex(3)).unwrap().text, "é".repeat(128));
        let later = tally.failure(LogIndex(4)).unwrap();
        assert_eq!((later.key, later.text.as_str()), (None, ERASED));
    }
}
