//! The estimate of a lag that is not counted yet. The log is cut into ranges, and the first events of each stand for
//! all of it. A segment that becomes busy anywhere in the log therefore shows in the estimate.

use std::{collections::BTreeMap, ops::Range};

use evener_core::{
    common::{Position, Timestamp, hash},
    processor::{Processor, Sequencing},
    segment::{Segment, SegmentSet},
};

use super::{
    Lag,
    pending::{Log, token_items},
};

/// The most ranges. Each takes one read.
const SAMPLES_MAX: u64 = 32;
/// The events that are read of each range.
const SAMPLE_EVENTS_MAX: usize = 32;
/// The positions that are searched for them, since criteria may match rarely.
const SAMPLE_POSITIONS_MAX: u64 = 16_384;
/// The least average length of a range, so that a small lag takes few reads.
const RANGE_POSITIONS_MIN: u64 = 128;

/// Estimates the events of a range that each part of a token has still to handle.
pub(super) fn estimate(log: Option<&Log<'_>>, processor: &Processor, range: Range<Position>) -> Vec<(Segment, Lag)> {
    let (items, parts) = token_items(processor);
    let samples: Vec<Sample> = cut(range.clone()).map(|range| Sample::read(log, range, &parts)).collect();
    let behind = items.iter().enumerate().filter(|(_, item)| item.next < range.end);
    let lags = behind.map(|(nth, item)| {
        let ahead = || samples.iter().filter(|sample| sample.range.end > item.next);
        let (component, policy) = processor.definition.sequencing.component_of(item.part);
        let equal_parts = f64::from(item.part.mask >> component.part().mask.count_ones()) + 1.0;
        let density = |sample: &Sample| match &sample.by_part {
            Some(by_part) if !matches!(policy, Sequencing::Function(_)) => by_part.get(&nth).copied().unwrap_or(0.0),
            _ => sample.density / equal_parts,
        };
        let events: f64 = ahead().map(|sample| density(sample) * sample.positions_from(item.next)).sum();
        // A part that the samples miss is not known to have caught up.
        (item.part, Lag { events: (events.round() as u64).max(1), oldest: ahead().find_map(|sample| sample.recorded) })
    });
    lags.collect()
}

/// Cuts a range at uneven distances. Even ones could fall in step with keys that take turns, and then every sample
/// would have the same keys.
fn cut(Range { start, end }: Range<Position>) -> impl Iterator<Item = Range<Position>> {
    let width = (end.0 - start.0).div_ceil(SAMPLES_MAX).max(RANGE_POSITIONS_MIN);
    let shift = move |nth: u64| if nth == 0 { 0 } else { hash::xxh64(&nth.to_le_bytes(), 0) % width };
    let bound = move |nth: u64| end.min(Position(start.0 + nth * width + shift(nth)));
    (0..SAMPLES_MAX).map(move |nth| bound(nth)..bound(nth + 1)).filter(|range| !range.is_empty())
}

/// What the first events of a range say about it.
struct Sample {
    range: Range<Position>,
    /// The processor's events per position.
    density: f64,
    /// The same by the index of their part; `None` if nothing could be read.
    by_part: Option<BTreeMap<usize, f64>>,
    /// The time of the first event.
    recorded: Option<Timestamp>,
}

impl Sample {
    fn read(log: Option<&Log<'_>>, range: Range<Position>, parts: &SegmentSet) -> Self {
        let searched = range.start..range.end.min(Position(range.start.0 + SAMPLE_POSITIONS_MAX));
        let Some((log, page)) = log.and_then(|log| Some((log, log.page(searched, SAMPLE_EVENTS_MAX)?))) else {
            return Self { range, density: 1.0, by_part: None, recorded: None };
        };
        let (weight, mut by_part) = (1.0 / (page.next.0 - range.start.0) as f64, BTreeMap::new());
        for nth in page.events.iter().flat_map(|stored| log.parts_of(&stored.event, parts)) {
            *by_part.entry(nth).or_insert(0.0) += weight;
        }
        let recorded = page.events.first().map(|stored| stored.recorded);
        Self { range, density: page.events.len() as f64 * weight, by_part: Some(by_part), recorded }
    }

    fn positions_from(&self, next: Position) -> f64 {
        (self.range.end.0 - self.range.start.max(next).0) as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ranges_cover_each_position_once() {
        for length in (1..10_000).chain([1 << 40]) {
            let (start, end) = (Position(7), Position(7 + length));
            let covered = cut(start..end).try_fold(start, |next, range| (range.start == next).then_some(range.end));
            assert_eq!(covered, Some(end), "{length} positions");
        }
    }

    #[test]
    fn samples_do_not_fall_in_step_with_keys_that_take_turns() {
        for (keys, turns) in [(100, 4), (128, 1), (1_000, 1), (1_000, 50)] {
            let ranges = cut(Position(0)..Position(keys * turns * SAMPLES_MAX));
            let sampled = ranges.flat_map(|range| (range.start.0..range.end.0).take(SAMPLE_EVENTS_MAX));
            let mut by_quarter = [0; 4];
            sampled.for_each(|position| by_quarter[(position % keys * 4 / keys) as usize] += 1);
            let is_spread = by_quarter.iter().all(|events| (1..512).contains(events));
            assert!(is_spread, "the quarters of {keys} keys have {by_quarter:?} of the sampled events");
        }
    }
}
