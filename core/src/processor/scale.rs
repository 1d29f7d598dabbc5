//! Scaling within an operator's bounds: the leader splits the segments of a processor that is behind, and merges them
//! again once it has kept up for long.

use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{backoff::doubled, common::Moment};

/// The numbers of segments between which a processor is scaled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scale {
    /// The lowest number, at least 1.
    pub min: u32,
    /// The highest number.
    pub max: u32,
}

/// How often the leader checks each processor.
pub const CHECK_EVERY: Duration = Duration::from_secs(5);
/// A processor is behind if its oldest waiting event has this age.
pub const BEHIND: Duration = Duration::from_secs(10);
/// How long a processor must be behind before its segments are split.
pub const SPLIT_AFTER: Duration = Duration::from_secs(10);
/// A processor keeps up if its oldest waiting event is younger than this. Progress past events that a processor does
/// not handle is recorded once a second, so they may seem to wait for that long.
pub const KEEPS_UP: Duration = Duration::from_secs(3);
/// How long a processor must keep up before segments are merged. Doubled, up to [`MERGE_AFTER_MAX`], whenever
/// segments that were merged are split again: they were needed.
pub const MERGE_AFTER: Duration = Duration::from_secs(600);
/// The longest time for which a processor must keep up before segments are merged.
pub const MERGE_AFTER_MAX: Duration = Duration::from_secs(86_400);
/// The most segments that are split or merged at once.
pub const CHANGES_MAX: u32 = 64;

/// What the leader sees of a processor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Observation {
    /// The number of its segments.
    pub segments: u32,
    /// Whether it is paused, throttled or prepares a replay, or one of its segments is being split, merged or moved,
    /// has no owner, or is blocked by an event: its lag says nothing about the number of segments then.
    pub is_unsettled: bool,
    /// The age of its oldest waiting event; `None` if none waits.
    pub oldest: Option<Duration>,
}

/// What to do with a processor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scaling {
    /// Split this many segments.
    Split(u32),
    /// Merge this many pairs of segments.
    Merge(u32),
}

/// What the leader remembers of a processor. A new leader starts without it, and so waits the full time again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Scaler {
    behind_since: Option<Moment>,
    keeps_up_since: Option<Moment>,
    /// How often segments were split after a merge.
    splits_after_merge: u32,
    has_merged: bool,
}

impl Scale {
    /// Stands for no bounds: the processor is [automatic](super::Processor::is_automatic).
    pub const AUTOMATIC: Self = Self { min: 0, max: 0 };

    /// Returns whether a processor can have these numbers of segments, of which `segments_max` are allowed.
    #[must_use]
    pub const fn is_valid(self, segments_max: u32) -> bool {
        1 <= self.min && self.min <= self.max && self.max <= segments_max
    }
}

impl Scaler {
    /// Takes an observation and returns what to do now, if anything.
    pub fn step(&mut self, now: Moment, scale: Scale, seen: Observation) -> Option<Scaling> {
        let Observation { segments, is_unsettled, oldest } = seen;
        if is_unsettled {
            (self.behind_since, self.keeps_up_since) = (None, None);
            return None;
        }
        if segments < scale.min {
            return Some(Scaling::Split((scale.min - segments).min(segments).min(CHANGES_MAX)));
        }
        if segments > scale.max {
            return Some(Scaling::Merge((segments - scale.max).min(CHANGES_MAX)));
        }
        let since = |holds: bool, since: Option<Moment>| holds.then(|| since.unwrap_or(now));
        self.behind_since = since(oldest.is_some_and(|age| age >= BEHIND), self.behind_since);
        self.keeps_up_since = since(oldest.is_none_or(|age| age < KEEPS_UP), self.keeps_up_since);
        let has_lasted = |since: Option<Moment>, wait| since.is_some_and(|since| now.since(since) >= wait);
        if segments < scale.max && has_lasted(self.behind_since, SPLIT_AFTER) {
            self.behind_since = None;
            self.splits_after_merge += u32::from(core::mem::take(&mut self.has_merged));
            return Some(Scaling::Split((scale.max - segments).min(segments).min(CHANGES_MAX)));
        }
        if segments > scale.min && has_lasted(self.keeps_up_since, self.merge_after()) {
            (self.keeps_up_since, self.has_merged) = (None, true);
            return Some(Scaling::Merge((segments - scale.min).min(segments / 2).clamp(1, CHANGES_MAX)));
        }
        None
    }

    fn merge_after(&self) -> Duration {
        doubled(MERGE_AFTER, self.splits_after_merge, MERGE_AFTER_MAX)
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    const SCALE: Scale = Scale { min: 4, max: 64 };

    /// Checks a processor whose oldest event has this age, for this long. Returns the numbers of segments.
    fn run(scaler: &mut Scaler, now: &mut Moment, segments: &mut u32, age: Duration, time: Duration) -> Vec<u32> {
        let until = now.after(time);
        let mut seen = Vec::new();
        while *now < until {
            let observation = Observation { segments: *segments, is_unsettled: false, oldest: Some(age) };
            match scaler.step(*now, SCALE, observation) {
                Some(Scaling::Split(more)) => *segments += more,
                Some(Scaling::Merge(fewer)) => *segments -= fewer,
                None => {
                    *now = now.after(CHECK_EVERY);
                    continue;
                }
            }
            seen.push(*segments);
            *now = now.after(CHECK_EVERY);
        }
        seen
    }

    #[test]
    fn segments_double_while_a_processor_is_behind_and_halve_once_it_keeps_up() {
        let (mut scaler, mut now, mut segments) = (Scaler::default(), Moment(0), 4);
        let minute = Duration::from_secs(60);
        assert_eq!(run(&mut scaler, &mut now, &mut segments, BEHIND, 2 * minute), [8, 16, 32, 64]);
        assert_eq!(run(&mut scaler, &mut now, &mut segments, KEEPS_UP, 60 * minute), [], "neither behind nor early");
        assert_eq!(run(&mut scaler, &mut now, &mut segments, Duration::ZERO, 45 * minute), [32, 16, 8, 4]);
        // Now it is known that fewer segments do not suffice: the next merge waits for longer.
        assert_eq!(run(&mut scaler, &mut now, &mut segments, BEHIND, 2 * minute), [8, 16, 32, 64]);
        assert_eq!(run(&mut scaler, &mut now, &mut segments, Duration::ZERO, 19 * minute), []);
        assert_eq!(run(&mut scaler, &mut now, &mut segments, Duration::ZERO, 2 * minute), [32]);
    }

    #[test]
    fn a_processor_outside_its_bounds_is_brought_into_them_at_once() {
        let step = |segments, is_unsettled| {
            Scaler::default().step(Moment(0), SCALE, Observation { segments, is_unsettled, oldest: None })
        };
        assert_eq!(step(1, false), Some(Scaling::Split(1)), "each segment is split once");
        assert_eq!(step(3, false), Some(Scaling::Split(1)));
        assert_eq!(step(100, false), Some(Scaling::Merge(36)));
        assert_eq!(step(100, true), None);
        assert_eq!(step(4, false), None);
    }

    #[test]
    fn bounds_are_checked() {
        let is_valid = |min, max| Scale { min, max }.is_valid(100);
        assert!(is_valid(1, 1) && is_valid(1, 100));
        assert!(!is_valid(0, 1) && !is_valid(2, 1) && !is_valid(1, 101));
    }
}
