//! A node that has restarted during an outage has lost its streaks, so it takes the recent dead from the log.

use super::{Evidence, GONE, LOST_STREAK_TIME, STREAK_MAX, place::Entry};
use crate::{
    common::{Moment, NodeId},
    processor::{Processor, dead_letter::WaitsFor},
    state::{Routed, State},
};

impl Evidence {
    /// Adds the sequences of this node that have just used up their attempts, if nothing succeeds.
    pub(super) fn adopt_dead(&mut self, now: Moment, state: &State, processor: &Processor, me: NodeId) {
        if self.doubt.is_none() || self.successes > 0 || self.was_refuted {
            return;
        }
        let refused = state.troubles.get(&processor.id).map(|it| it.suspects.refused(processor)).unwrap_or_default();
        for (sequence, aside) in processor.set_aside.iter().filter(|(_, it)| it.waits_for == WaitsFor::Operator) {
            let (hash, first) = (sequence.hash(), aside.first());
            let is_owned = processor.segment_of(hash).is_some_and(|(_, record)| record.claim.owner == Some(me));
            let has_just_died = first.attempts >= processor.definition.backoff.attempts
                && state.recorded.since(aside.recorded) < LOST_STREAK_TIME;
            let is_known = self.places.values().any(|place| place.streak.contains_key(&hash));
            if !is_owned || !has_just_died || is_known || refused.contains_key(&first.position) {
                continue;
            }
            let (position, component, sequence) = (first.position, sequence.component, Some(sequence.clone()));
            let event = Routed::delivered(position, component, sequence);
            let streak = &mut self.places.entry(GONE).or_default().streak;
            if streak.len() < STREAK_MAX {
                streak.insert(
                    hash,
                    Entry { has_failed_elsewhere: true, dead: Some(now), ..Entry::new(event, now, now, 0) },
                );
            }
        }
    }
}
