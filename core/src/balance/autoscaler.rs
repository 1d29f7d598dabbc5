//! The segments of an [automatic](crate::processor::Processor::is_automatic) processor follow its processes.
//!
//! If it is behind, it is split at once into as many as [they can use](crate::processor::capacity::Capacity). That
//! number is bounded, so a database that is the limit causes one round of splits at most. Segments are merged slowly,
//! and only once far fewer events arrive than the processor has handled while it was behind.

use core::time::Duration;

use crate::{
    common::{Moment, Position},
    processor::{Reshape, capacity::SEGMENTS, scale::MERGE_AFTER},
};

/// For how long a decision is pursued. Each halving takes a hand-over, which waits for the running calls.
const PURSUED_FOR: Duration = Duration::from_secs(30);
/// By how many times a processor must exceed the arriving events for its segments to be halved.
const HEADROOM: u128 = 4;

/// What the leader sees of a processor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Demand {
    /// Its lowest token.
    pub low: Position,
    /// The end of its events.
    pub head: Position,
    /// Into how many equal parts its smallest segment divides the keys.
    pub parts: u32,
    /// The segments that its processes can use, if several segments are behind.
    pub wanted: Option<u32>,
}

/// What the leader remembers of a processor.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Autoscaler {
    /// Since when it is behind, and its token then.
    behind_since: Option<(Moment, Position)>,
    /// The positions that it has passed while it was last behind, and in what time.
    speed: (u64, Duration),
    /// Since when it keeps up, and the head then.
    keeps_up_since: Option<(Moment, Position)>,
    decision: Option<(Moment, Reshape, u32)>,
}

impl Autoscaler {
    /// Takes an observation. Returns toward how many equal segments the processor is to be split or merged.
    pub(super) fn step(&mut self, now: Moment, Demand { low, head, parts, wanted }: Demand) -> Option<(Reshape, u32)> {
        if let Some(wanted) = wanted {
            let (since, from) = *self.behind_since.get_or_insert((now, low));
            self.speed = (low.0.saturating_sub(from.0), now.since(since));
            (self.keeps_up_since, self.decision) = (None, Some((now, Reshape::Split, wanted)));
        } else {
            let (since, from) = *self.keeps_up_since.get_or_insert((now, head));
            self.behind_since = None;
            if now.since(since) >= MERGE_AFTER {
                let (arrived, (passed, time)) = (u128::from(head.0.saturating_sub(from.0)), self.speed);
                let needed = HEADROOM * arrived * time.as_millis().max(1);
                let has_headroom = needed <= u128::from(passed) * now.since(since).as_millis();
                self.keeps_up_since = None;
                if has_headroom && parts > SEGMENTS {
                    (self.speed.0, self.decision) = (passed / 2, Some((now, Reshape::Merge, parts / 2)));
                }
            }
        }
        self.decision.take_if(|(at, ..)| now.since(*at) > PURSUED_FOR);
        self.decision.map(|(_, reshape, parts)| (reshape, parts))
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    /// Returns the numbers of segments of a processor that has passed 1,000 positions a second while it was behind, in
    /// the hour after that.
    fn segments_at(positions_per_second: u64) -> Vec<u32> {
        let (mut scaler, mut all) = (Autoscaler::default(), Vec::from([SEGMENTS]));
        for second in 0..3_600_u64 {
            let low = Position(1_000 * second.min(60) + positions_per_second * second.saturating_sub(60));
            let parts = all[all.len() - 1];
            let demand = Demand { low, head: low, parts, wanted: (second < 60).then_some(128) };
            all.extend(scaler.step(Moment(1_000 * second), demand).map(|(_, to)| to).filter(|to| *to != parts));
        }
        all
    }

    #[test]
    fn segments_are_split_at_once_and_merged_only_as_far_as_the_load_has_fallen() {
        assert_eq!(segments_at(500), [16, 128]);
        assert_eq!(segments_at(200), [16, 128, 64]);
        assert_eq!(segments_at(0), [16, 128, 64, 32, 16]);
    }
}
