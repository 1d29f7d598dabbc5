//! What the processors of one name have passed before a reset, an edit or a deletion. Their tokens no longer show it,
//! but an event that comes again must not repeat what this log has seen of it.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::{
    criteria::Criteria,
    event::Event,
    id::{ContextId, LogIndex, Position},
    segment::{Positions, Segment},
};

/// The most deleted processors that are remembered: `deleted_processors_max`.
pub const DELETED_PROCESSORS_MAX: usize = 1_024;

/// The most former criteria of a name: `former_criteria_max`. Beyond it, the oldest two are joined.
pub const FORMER_CRITERIA_MAX: usize = 16;

/// See the [module](self).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Past {
    /// The context that they read.
    pub context: ContextId,
    /// How far they had come by the entry of the last reset or deletion.
    pub passed: Option<(Reached, LogIndex)>,
    /// The criteria that an edit or the deletion of a version has ended, the oldest first.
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

/// Events that a processor of the name has selected and passed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Former {
    /// What it selected.
    pub criteria: Criteria,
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
        position < self.until.next.of(hash) && self.criteria.matches_event(event)
    }
}

impl Past {
    /// Adds criteria that have ended.
    pub fn add(&mut self, former: Former) {
        self.former.push(former);
        if self.former.len() > FORMER_CRITERIA_MAX {
            let Former { criteria, until } = self.former.remove(0);
            self.former[0].criteria = self.former[0].criteria.joined(&criteria);
            self.former[0].until.raise(&until);
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use super::*;

    #[test]
    fn p10_former_criteria_are_limited_and_none_of_their_events_is_forgotten() {
        let mut past = Past::default();
        for nth in 0..2 * FORMER_CRITERIA_MAX as u64 {
            let until =
                Reached { fingerprint: nth % 2, next: [(Segment::ROOT, Position(99 - nth))].into_iter().collect() };
            past.add(Former { criteria: Criteria::types([format!("{nth}")]), until });
        }
        assert_eq!(past.former.len(), FORMER_CRITERIA_MAX);
        for nth in 0..2 * FORMER_CRITERIA_MAX as u64 {
            let event = Event { kind: format!("{nth}"), ..Event::default() };
            assert!(past.former.iter().any(|it| it.contains(7, Position(98 - nth), &event)), "{nth}");
        }
    }
}
