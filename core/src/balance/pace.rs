//! The pace of a node with a processor: which of its segments are behind, and how fast their tokens advance compared
//! with the head.

use alloc::collections::{BTreeMap, VecDeque};
use core::time::Duration;

use crate::common::{Moment, NodeId, Position, ProcessorId, SegmentId};

/// A segment is behind if it has not passed an event that was stored this long ago.
const BEHIND: Duration = Duration::from_secs(10);
/// The time over which rates are measured. It spans several checks, since tokens advance in steps.
const RATE_WINDOW: Duration = Duration::from_secs(30);
/// A segment that reaches the head within this time at its present rate needs no relief.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(120);

/// How far the nodes have come with one processor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Passed {
    /// The processor.
    pub processor: ProcessorId,
    /// The position after the last event that it can handle.
    pub head: Position,
    /// The owner of each segment that is free to progress, and the next position that it handles.
    pub segments: BTreeMap<SegmentId, (NodeId, Position)>,
}

/// How a node does with its share, from the best to the worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Pace {
    /// No segment is behind.
    #[default]
    KeepsUp,
    /// All segments that are behind will reach the head soon.
    CatchesUp,
    /// Some will not. On average, its segments advance so much more slowly than the head.
    Lags { deficit_percent: u32 },
}

/// The last checks of a processor, the oldest first.
#[derive(Clone, Debug, Default)]
pub(super) struct Checks(VecDeque<Check>);

#[derive(Clone, Debug)]
struct Check {
    at: Moment,
    head: Position,
    /// The owner and the next position of each segment that was behind.
    late: BTreeMap<SegmentId, (NodeId, Position)>,
}

impl Checks {
    /// Adds a check.
    pub(super) fn push(&mut self, now: Moment, passed: &Passed) {
        while self.0.get(1).is_some_and(|check| now.since(check.at) >= RATE_WINDOW) {
            self.0.pop_front();
        }
        let before = self.0.iter().rfind(|check| now.since(check.at) >= BEHIND);
        let late = passed.segments.iter().filter(|(_, (_, low))| before.is_some_and(|before| *low < before.head));
        let late = late.map(|(segment, progress)| (*segment, *progress)).collect();
        self.0.push_back(Check { at: now, head: passed.head, late });
    }

    /// Returns the next position of a segment, if it is behind.
    pub(super) fn behind_at(&self, segment: SegmentId) -> Option<Position> {
        self.0.back()?.late.get(&segment).map(|(_, low)| *low)
    }

    /// Returns the pace of the node that owns these segments.
    pub(super) fn pace(&self, segments: &[SegmentId]) -> Pace {
        if segments.iter().all(|segment| self.behind_at(*segment).is_none()) {
            return Pace::KeepsUp;
        }
        let deficits = segments.iter().filter_map(|segment| self.deficit_percent(*segment));
        let sum = deficits.reduce(u32::saturating_add);
        sum.map_or(Pace::CatchesUp, |sum| Pace::Lags { deficit_percent: sum / segments.len() as u32 })
    }

    /// Returns how much more slowly than the head a segment advances, if it is behind and will not catch up soon.
    fn deficit_percent(&self, segment: SegmentId) -> Option<u32> {
        let last = self.0.back()?;
        let (owner, low) = last.late.get(&segment)?;
        // The rate under another owner, or before a reset, says nothing about the present one.
        let earlier = self.0.iter().rev().map_while(|check| Some((check, check.late.get(&segment)?)));
        let (first, (_, from)) = earlier.take_while(|(_, (node, from))| node == owner && from <= low).last()?;
        let distance = |from: Position, to: Position| u128::from(to.0.saturating_sub(from.0));
        let (passed, stored, lag) = (distance(*from, *low), distance(first.head, last.head), distance(*low, last.head));
        let gained = passed.saturating_sub(stored);
        let catches_up = gained * CATCH_UP_WITHIN.as_millis() > lag * last.at.since(first.at).as_millis();
        (!catches_up).then(|| (100 * stored.saturating_sub(passed) / stored.max(1)) as u32)
    }
}
