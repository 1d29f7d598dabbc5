//! The events that a processor has passed without handling them. A token alone does not tell them from the others.

use alloc::collections::VecDeque;

use serde::{Deserialize, Serialize};

use crate::{common::Position, processor::replay::Span, segment::Segment};

/// The latest skips that are remembered for each processor: `skips_max`.
pub const SKIPS_MAX: usize = 1_024;

/// See the [module](self).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Skips {
    /// The processor has never been before this position.
    pub start: Position,
    /// Earlier events may have been passed by an earlier release, or under other criteria.
    pub known_from: Position,
    /// Some skips before this position are forgotten.
    pub forgotten_until: Position,
    /// The oldest comes first.
    pub latest: VecDeque<(Span, SkippedBy)>,
}

/// What has skipped an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SkippedBy {
    /// The verdict of its handler.
    Handler,
    /// `on_error: skip`, after the last attempt.
    Policy,
    /// An operator's skip or drop.
    Operator,
    /// A reset to a later position.
    Reset,
}

/// How an event was passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Passed {
    /// It was handled.
    Handled,
    /// It was skipped.
    Skipped(SkippedBy),
    /// It precedes the processor's start.
    BeforeStart,
    /// It may be among events that were skipped.
    PerhapsSkipped,
    /// It is erased, and may have been when the processor came to it.
    Erased,
    /// Only this version selects it, and has got it as a replay before its promotion.
    Added,
    /// The log has no record.
    Unknown,
}

impl Skips {
    /// Records a skip.
    pub fn add(&mut self, span: Span, by: SkippedBy) {
        self.latest.extend((span.from < span.until).then_some((span, by)));
        if self.latest.len() > SKIPS_MAX
            && let Some((oldest, _)) = self.latest.pop_front()
        {
            self.forgotten_until = self.forgotten_until.max(oldest.until);
        }
    }

    /// Forgets the events from a position on, which are delivered again.
    pub fn truncate(&mut self, from: Position) {
        self.latest.retain(|(span, _)| span.from < from);
        let bounds = [&mut self.start, &mut self.known_from, &mut self.forgotten_until];
        for bound in self.latest.iter_mut().map(|(span, _)| &mut span.until).chain(bounds) {
            *bound = from.min(*bound);
        }
    }

    /// Returns how the event at a position was passed, whose sequence is somewhere in `part`.
    #[must_use]
    pub fn passed(&self, part: Segment, position: Position) -> Passed {
        let may_have = |span: &Span| span.part.overlaps(part) && (span.from..span.until).contains(&position);
        match self.latest.iter().find(|(span, _)| may_have(span)) {
            Some((span, by)) if span.part.covers(part) || span.until == span.from.next() => Passed::Skipped(*by),
            Some(_) => Passed::PerhapsSkipped,
            None if position < self.start => Passed::BeforeStart,
            None if position < self.forgotten_until => Passed::PerhapsSkipped,
            None if position < self.known_from => Passed::Unknown,
            None => Passed::Handled,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p10_an_event_whose_skip_is_forgotten_does_not_count_as_handled() {
        let (mut skips, part) = (Skips::default(), Segment::of_hash(7));
        for from in (0..=SKIPS_MAX as u64).map(|nth| Position(2 * nth)) {
            skips.add(Span { from, until: from.next(), part }, SkippedBy::Handler);
        }
        let passed = |skips: &Skips| [0, 1, 2].map(|position| skips.passed(part, Position(position)));
        assert_eq!(passed(&skips), [Passed::PerhapsSkipped, Passed::Handled, Passed::Skipped(SkippedBy::Handler)]);
        skips.truncate(Position(0));
        assert_eq!(passed(&skips), [Passed::Handled; 3]);
    }
}
