//! What the processors of one name have passed before a reset, an edit or a deletion. Their tokens no longer show it,
//! but an event that comes again must not repeat what this log has seen of it.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::{
    criteria::Criteria,
    event::Event,
    id::{ContextId, LogIndex, Position, ProcessorId},
    segment::{Positions, Segment},
};

/// The most deleted processors that are remembered: `deleted_processors_max`.
pub const DELETED_PROCESSORS_MAX: usize = 1_024;

/// The latest edits and promotions that are remembered for a name: `former_criteria_max`.
pub const FORMER_CRITERIA_MAX: usize = 16;

/// See the [module](self).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Past {
    /// The context that they read.
    pub context: ContextId,
    /// How far they had come by the entry of the last reset or deletion.
    pub passed: Option<(Reached, LogIndex)>,
    /// The first event that was set aside then.
    pub first_letter: Option<Position>,
    /// The criteria that an edit or a promotion has ended, the oldest first.
    pub former: Vec<Former>,
}

/// How far a processor has come.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reached {
    /// Identifies its sequencing policy, for which the parts hold.
    pub fingerprint: u64,
    /// The next position of each part.
    pub next: Positions,
}

/// Events that a version has selected, and has got as new.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Former {
    /// The version.
    pub processor: ProcessorId,
    /// What it selected.
    pub criteria: Criteria,
    /// Before this position, it had other criteria, or got only replays.
    pub from: Position,
    /// How far it had come.
    pub until: Reached,
}

impl Reached {
    /// Returns the positions for a policy. Another one has other parts, so each of those gets the highest position.
    #[must_use]
    pub fn under(&self, fingerprint: u64) -> Self {
        let highest = || self.next.overlapping(Segment::ROOT).map(|next| (Segment::ROOT, next)).into_iter().collect();
        Self { fingerprint, next: if fingerprint == self.fingerprint { self.next.clone() } else { highest() } }
    }

    /// Includes what another one has reached.
    pub fn raise(&mut self, other: &Self) {
        let higher = |(part, next): &(Segment, Position)| self.next.covering(*part) < Some(*next);
        let higher = Vec::from_iter(other.under(self.fingerprint).next.0.into_iter().filter(higher));
        higher.into_iter().for_each(|(part, next)| self.next.raise(part, next));
    }
}

impl Former {
    /// Returns whether it has an event, whose hash is that of the policy of `until`.
    #[must_use]
    pub fn contains(&self, hash: u64, position: Position, event: &Event) -> bool {
        (self.from..self.until.next.of(hash)).contains(&position) && self.criteria.matches_event(event)
    }
}

impl Past {
    /// Adds criteria that have ended.
    pub fn add(&mut self, former: Former) {
        self.former.push(former);
        if self.former.len() > FORMER_CRITERIA_MAX {
            self.former.remove(0);
        }
    }

    /// Returns whether a version has selected an event under all criteria that it had since the event was stored.
    #[must_use]
    pub fn was_always_selected(&self, processor: ProcessorId, position: Position, event: &Event) -> bool {
        let own = self.former.iter().rev().filter(|it| it.processor == processor);
        own.take_while(|it| it.criteria.matches_event(event)).any(|it| it.from <= position)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p10_only_the_latest_criteria_tell_which_events_were_selected() {
        let (mut past, processor) = (Past::default(), ProcessorId(1));
        for nth in 0..=FORMER_CRITERIA_MAX as u64 {
            let criteria = if nth < 9 { Criteria::types(["a"]) } else { Criteria::types(["a", "b"]) };
            past.add(Former { processor, criteria, from: Position(nth), until: Reached::default() });
        }
        let first = |kind: &str| {
            let event = Event { kind: kind.into(), ..Event::default() };
            (0..99).find(|position| past.was_always_selected(processor, Position(*position), &event))
        };
        assert_eq!([first("a"), first("b"), first("c")], [Some(1), Some(9), None]);
    }
}
