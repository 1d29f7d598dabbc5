//! Keeps the [`Skips`] of each processor.

use crate::{
    common::{FeatureLevel, Position, ProcessorId},
    events::Criteria,
    processor::{
        Processor,
        dead_letter::SequenceKey,
        replay::Span,
        skips::{SkippedBy, Skips},
    },
    segment::Segment,
    state::State,
};

impl State {
    /// Begins the record of a new processor.
    pub(in crate::state) fn begin_skips(&mut self, id: ProcessorId, start: Position) {
        if self.level >= FeatureLevel::PROCESSES {
            self.skips.insert(id, Skips { start, ..Skips::default() });
        }
    }

    /// Begins the records of the processors that earlier releases have run.
    pub(in crate::state) fn begin_all_skips(&mut self) {
        let skips = |it: &Processor| (it.id, Skips { known_from: it.high().unwrap_or_default(), ..Skips::default() });
        self.skips = self.processors.values().map(skips).collect();
    }

    /// Records that a processor may have passed the events so far without selecting them.
    pub(in crate::state) fn on_criteria_changed(&mut self, id: ProcessorId, before: &Criteria) {
        let head = self.head_of(id);
        let (Some(processor), Some(skips)) = (self.processors.get(&id), self.skips.get_mut(&id)) else { return };
        let high = processor.high().unwrap_or_default();
        if self.level < FeatureLevel::BLAME {
            skips.known_from = high;
        } else if before.joined(&processor.definition.criteria) != *before {
            // An owner may have passed over more events than it has reported.
            let is_owned = processor.segments.values().any(|record| record.claim.owner.is_some());
            skips.known_from = skips.known_from.max(if is_owned { head } else { high });
        }
    }

    /// Counts and records the skip of one event.
    pub(in crate::state) fn skip(
        &mut self,
        id: ProcessorId,
        sequence: &SequenceKey,
        position: Position,
        by: SkippedBy,
    ) {
        let span = Span { from: position, until: position.next(), part: Segment::of_hash(sequence.hash()) };
        self.processors.get_mut(&id).into_iter().for_each(|processor| processor.skipped += 1);
        self.skips.entry(id).and_modify(|skips| skips.add(span, by));
    }

    /// Records a reset, given the processor as it will be.
    pub(super) fn reset_skips(&mut self, after: &Processor) {
        self.remember_replays(after);
        let (Some(skips), Some(before)) = (self.skips.get_mut(&after.id), self.processors.get(&after.id)) else {
            return;
        };
        skips.truncate(after.high().unwrap_or_default());
        let until = after.low().unwrap_or_default();
        before.token_items().for_each(|it| skips.add(Span { from: it.next, until, part: it.part }, SkippedBy::Reset));
        for (key, parked) in before.parked() {
            let kept = after.set_aside.get(key).map_or(until, |it| it.first().position.min(until));
            let span = Span { from: parked.first().position, until: kept, part: Segment::of_hash(key.hash()) };
            skips.add(span, SkippedBy::Reset);
        }
    }
}
