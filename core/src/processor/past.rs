//! What the processors of one name have passed before a reset, an edit or a deletion. Their tokens no longer show it,
//! but an event that comes again must not repeat what this log has seen of it.

use alloc::{collections::BTreeMap, vec::Vec};

use serde::{Deserialize, Serialize};

use crate::{
    common::{ContextId, LogIndex, Position, ProcessorId},
    events::{Criteria, Event},
    segment::{Positions, Segment},
};

/// The most deleted processors that are remembered: `deleted_processors_max`.
pub const DELETED_PROCESSORS_MAX: usize = 1_024;

/// The latest edits and promotions, and the latest contexts, that are remembered for a name: `former_criteria_max`.
pub const FORMER_CRITERIA_MAX: usize = 16;

/// The sequences whose first dead letters are remembered one by one: `former_letters_max`.
pub const FORMER_DEAD_LETTERS_MAX: usize = 1_024;

/// See the [module](self).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Past {
    /// The context that they read.
    pub context: ContextId,
    /// How far they had come by the entry of the last reset or deletion.
    pub passed: Option<(Reached, LogIndex)>,
    /// The events that were set aside then.
    pub dead_letters: FirstDeadLetters,
    /// The position before which a version has got events only as replays, if its skips no longer show that.
    pub replayed_until: BTreeMap<ProcessorId, Position>,
    /// The criteria that an edit or a promotion has ended, the oldest first.
    pub former: Vec<Former>,
    /// The contexts that deleted processors have read and emitted to, with the entry of each deletion, oldest first.
    pub read: Vec<([ContextId; 2], LogIndex)>,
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
    /// The position from which each part has got them as new.
    pub new_from: Positions,
    /// The events that were set aside when another version replaced this one.
    pub dead_letters: FirstDeadLetters,
}

/// The first event that each sequence has set aside. The position of [`Segment::ROOT`] applies to all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FirstDeadLetters(pub BTreeMap<Segment, Position>);

impl FirstDeadLetters {
    /// Keeps the earliest dead letters, each with the hash of its sequence. The next one stands for the rest.
    pub fn new(dead_letters: impl Iterator<Item = (Position, u64)>) -> Self {
        let (mut sorted, mut all) = (Vec::from_iter(dead_letters), BTreeMap::new());
        sorted.sort_unstable();
        for (nth, (position, hash)) in sorted.into_iter().take(FORMER_DEAD_LETTERS_MAX + 1).enumerate() {
            all.entry(if nth < FORMER_DEAD_LETTERS_MAX { Segment::of_hash(hash) } else { Segment::ROOT })
                .or_insert(position);
        }
        Self(all)
    }

    /// Returns whether a part of one sequence, or [`Segment::ROOT`], may have had a dead letter up to this position.
    #[must_use]
    pub fn hold(&self, part: Segment, position: Position) -> bool {
        match part {
            Segment::ROOT => self.0.values().any(|first| *first <= position),
            _ => [part, Segment::ROOT].iter().any(|part| self.0.get(part).is_some_and(|first| *first <= position)),
        }
    }
}

impl Reached {
    /// Returns the positions for a policy. Another one has other parts, so each of those gets the highest position.
    #[must_use]
    pub fn under(&self, fingerprint: u64) -> Self {
        Self {
            fingerprint,
            next: if fingerprint == self.fingerprint { self.next.clone() } else { highest(&self.next) },
        }
    }

    /// Includes what another one has reached.
    pub fn raise(&mut self, other: &Self) {
        let higher = |(part, next): &(Segment, Position)| self.next.covering(*part) < Some(*next);
        let higher = Vec::from_iter(other.under(self.fingerprint).next.0.into_iter().filter(higher));
        higher.into_iter().for_each(|(part, next)| self.next.raise(part, next));
    }
}

fn highest(positions: &Positions) -> Positions {
    positions.overlapping(Segment::ROOT).map(|next| (Segment::ROOT, next)).into_iter().collect()
}

impl Former {
    /// Returns it for a policy, as [`Reached::under`] does.
    #[must_use]
    pub fn under(&self, fingerprint: u64) -> Self {
        if fingerprint == self.until.fingerprint {
            return self.clone();
        }
        let dead_letters =
            FirstDeadLetters(self.dead_letters.0.values().min().map(|at| (Segment::ROOT, *at)).into_iter().collect());
        Self { until: self.until.under(fingerprint), new_from: highest(&self.new_from), dead_letters, ..self.clone() }
    }

    /// Returns the positions at which it has the events of all sequences.
    #[must_use]
    pub fn common(&self) -> core::ops::Range<Position> {
        let end = self.until.next.0.values().chain(self.dead_letters.0.values()).min();
        self.new_from.overlapping(Segment::ROOT).unwrap_or_default()..end.copied().unwrap_or_default()
    }

    /// Returns whether it has an event, whose hash is that of the policy of `until`.
    #[must_use]
    pub fn contains(&self, hash: u64, position: Position, event: &Event) -> bool {
        (self.new_from.of(hash)..self.until.next.of(hash)).contains(&position)
            && !self.dead_letters.hold(Segment::of_hash(hash), position)
            && self.criteria.matches_event(event)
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

    /// Records that a processor was deleted, with the contexts that it has read and emitted to.
    pub fn add_deleted(&mut self, contexts: [ContextId; 2], entry: LogIndex) {
        self.read.pop_if(|(last, _)| *last == contexts);
        self.read.push((contexts, entry));
        if self.read.len() > FORMER_CRITERIA_MAX {
            self.read.remove(0);
        }
    }

    /// Forgets all positions, which mean nothing in this context.
    pub fn begin(&mut self, context: ContextId) {
        *self = Self { context, read: core::mem::take(&mut self.read), ..Self::default() };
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
    fn p10_dead_letters_beyond_the_limit_count_for_all_sequences() {
        let dead_letters = FirstDeadLetters::new((0..2_000).map(|nth| (Position(nth), nth)));
        let holds = |hash, position| dead_letters.hold(Segment::of_hash(hash), Position(position));
        assert_eq!([holds(7, 7), holds(8, 7), holds(5_000, 1_023), holds(5_000, 1_024)], [true, false, false, true]);
    }

    #[test]
    fn p10_only_the_latest_contexts_are_remembered() {
        let mut past = Past::default();
        (0..2 * FORMER_CRITERIA_MAX as u32 + 2)
            .for_each(|nth| past.add_deleted([ContextId(nth / 2); 2], LogIndex(nth.into())));
        assert_eq!((past.read.len(), past.read[0]), (FORMER_CRITERIA_MAX, ([ContextId(1); 2], LogIndex(3))));
    }

    #[test]
    fn p10_only_the_latest_criteria_tell_which_events_were_selected() {
        let (mut past, processor) = (Past::default(), ProcessorId(1));
        for nth in 0..=FORMER_CRITERIA_MAX as u64 {
            let criteria = if nth < 9 { Criteria::types(["a"]) } else { Criteria::types(["a", "b"]) };
            let (until, new_from, dead_letters) = Default::default();
            past.add(Former { processor, criteria, from: Position(nth), until, new_from, dead_letters });
        }
        let first = |kind: &str| {
            let event = Event { kind: kind.into(), ..Event::default() };
            (0..99).find(|position| past.was_always_selected(processor, Position(*position), &event))
        };
        assert_eq!([first("a"), first("b"), first("c")], [Some(1), Some(9), None]);
    }
}
