//! How fast processors that are behind proceed, measured over the last seconds: what a replay or a lag will take.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use evener_core::{
    common::{Generation, Position, ProcessorId},
    state::State,
};
use parking_lot::Mutex;
use tokio::time::Instant;

/// The interval between two measurements.
pub(in crate::engine) const INTERVAL: Duration = Duration::from_secs(2);
/// The measurements that are kept of each processor: those of ten seconds.
const KEPT: usize = 6;

/// Where a processor was at a moment.
struct Sample {
    at: Instant,
    generation: Generation,
    low: Position,
    head: Position,
}

/// The measurements of all processors that are behind.
#[derive(Default)]
pub(in crate::engine) struct Paces(Mutex<BTreeMap<ProcessorId, VecDeque<Sample>>>);

/// How fast a processor proceeds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(in crate::engine) struct Pace {
    /// The positions per second that its slowest segment passes.
    pub passed: f64,
    /// The positions per second by which the log grows.
    pub appended: f64,
}

impl Paces {
    pub(in crate::engine) fn measure(&self, now: Instant, state: &State) {
        let mut all = self.0.lock();
        all.retain(|id, _| state.processors.contains_key(id));
        for (id, processor) in &state.processors {
            let (low, head) = (processor.low().unwrap_or_default(), state.readable_until(processor));
            if processor.paused || processor.is_preparing() || low >= head {
                all.remove(id);
                continue;
            }
            add(&mut all, *id, Sample { at: now, generation: processor.generation, low, head });
        }
    }

    #[cfg(test)]
    fn add(&self, id: ProcessorId, sample: Sample) {
        add(&mut self.0.lock(), id, sample);
    }

    /// Returns the pace of a processor that has been behind for a few seconds.
    pub(in crate::engine) fn of(&self, id: ProcessorId) -> Option<Pace> {
        let all = self.0.lock();
        let samples = all.get(&id)?;
        let (first, last) = (samples.front()?, samples.back()?);
        let seconds = last.at.duration_since(first.at).as_secs_f64();
        let rate = |from: Position, to: Position| to.0.saturating_sub(from.0) as f64 / seconds;
        (seconds > 0.0).then(|| Pace { passed: rate(first.low, last.low), appended: rate(first.head, last.head) })
    }
}

/// Adds a measurement. Those before a reset do not count.
fn add(all: &mut BTreeMap<ProcessorId, VecDeque<Sample>>, id: ProcessorId, sample: Sample) {
    let samples = all.entry(id).or_default();
    samples.retain(|known| known.generation == sample.generation);
    if samples.len() == KEPT {
        samples.pop_front();
    }
    samples.push_back(sample);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pace_is_that_of_the_last_seconds() {
        let (paces, id, begun) = (Paces::default(), ProcessorId(1), Instant::now());
        let add = |second: u64, generation, low, head| {
            let at = begun + Duration::from_secs(second);
            paces.add(id, Sample { at, generation: Generation(generation), low: Position(low), head: Position(head) });
        };
        add(0, 0, 0, 1_000);
        assert_eq!(paces.of(id), None, "one measurement is no pace");
        (1..=5).for_each(|nth| add(2 * nth, 0, 0, 1_000));
        (6..=10).for_each(|nth| add(2 * nth, 0, 200 * (nth - 5), 1_000 + 20 * (nth - 5)));
        assert_eq!(paces.of(id), Some(Pace { passed: 100.0, appended: 10.0 }), "the pause before does not count");
        add(22, 1, 0, 1_200);
        assert_eq!(paces.of(id), None, "it was reset");
    }
}
