//! What the handlers of each segment have done on this node, and what is left for them.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use evener_core::{
    balance::Load,
    common::{LogIndex, Position, ProcessorId, SegmentId},
    processor::{capacity::Capacity, dead_letter::truncate},
    segment_worker::Demand,
    state::State,
};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::meter::{Counts, Meter};
use crate::{api::Rates, event::LogEvent};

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
    pub meter: Meter,
    /// The events that wait in its segment worker, and those that are not read yet.
    waiting: AtomicU64,
    unread: AtomicU64,
    capacity: Mutex<Capacity>,
    demand: Mutex<Option<Demand<Arc<LogEvent>>>>,
    failure: Mutex<Option<Failure>>,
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
        self.0.lock().entry((processor, segment)).or_default().clone()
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
            *total = *total + tally.meter.counts();
        }
        totals
    }

    /// Remembers the present values, and forgets deleted processors and texts that may quote erased events.
    pub(crate) fn measure(&self, now: Instant, state: &State) {
        self.0.lock().retain(|(id, _), tally| {
            tally.meter.measure(now);
            tally.failure.lock().iter_mut().for_each(|failure| failure.redact(state.storage.round));
            state.processors.contains_key(id)
        });
    }
}

impl Tally {
    pub(crate) fn failed(&self, failure: Failure) {
        self.meter.failed();
        *self.failure.lock() = Some(failure);
    }

    pub(crate) fn set_demand(&self, demand: Option<Demand<Arc<LogEvent>>>) {
        *self.demand.lock() = demand;
    }

    pub(crate) fn demand(&self) -> Option<Demand<Arc<LogEvent>>> {
        self.demand.lock().clone()
    }

    pub(crate) fn capacity(&self) -> Capacity {
        *self.capacity.lock()
    }

    /// Returns the events that are not read yet. They are noted only now and then, so none count unless others wait.
    pub(crate) fn unread(&self) -> u64 {
        if self.waiting.load(Relaxed) > 0 { self.unread.load(Relaxed) } else { 0 }
    }

    pub(crate) fn set_waiting(&self, events: usize, capacity: Capacity) {
        self.waiting.store(events as u64, Relaxed);
        *self.capacity.lock() = capacity;
    }

    pub(crate) fn set_unread(&self, events: u64) {
        self.unread.store(events, Relaxed);
    }

    fn load(&self) -> Load {
        let backlog = self.waiting.load(Relaxed) + self.unread();
        Load { backlog, done: self.meter.counts().handled, capacity: self.capacity() }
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
    use std::time::Duration;

    use super::*;

    #[test]
    fn rates_cover_the_time_since_the_oldest_measurement_and_durations_are_weighted() {
        let (activity, begun) = (Activity::default(), Instant::now());
        let tallies = [(0, 30, 1), (1, 10, 5)].map(|(segment, events, ms)| {
            let tally = activity.tally(ProcessorId(1), Some(SegmentId(segment)));
            (0..3).for_each(|_| tally.meter.measure(begun));
            for _ in 0..events {
                tally.meter.handled(1);
                tally.meter.observe(Duration::from_millis(ms));
            }
            tally
        });
        let all = total(tallies.iter().map(|tally| tally.meter.rates(begun + Duration::from_secs(4))));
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
