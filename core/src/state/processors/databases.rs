//! The databases of processors: their receipts, and the repair of those that are behind.

use crate::{
    command::Outcome,
    common::{FeatureLevel, LogIndex, Position, ProcessorId},
    effects::checkpoint::{Expected, Receipts, Repair},
    processor::{
        SegmentRecord,
        replay::{ReplayPhase, ResetTo, Span},
        skips::SkippedBy,
    },
    state::{OUTDATED, State},
};

impl State {
    /// Returns whether the log takes receipts.
    #[must_use]
    pub fn takes_receipts(&self) -> bool {
        self.level >= FeatureLevel::RECEIPTS
    }

    /// Returns whether a reset may deliver events whose effects a database of the processor has.
    #[must_use]
    pub fn may_apply_again(&self, id: ProcessorId, to: ResetTo) -> bool {
        let Some(processor) = self.processors.get(&id) else { return false };
        let from = match to {
            ResetTo::Beginning | ResetTo::At(Position(0)) => return self.head_of(id).0 > 0,
            ResetTo::At(position) => position,
            ResetTo::Head | ResetTo::ReplayEnd | ResetTo::TokensBeyondHead => return false,
        };
        // The tokens tell how far the database is only while no handler moves them, and if its rows are its own.
        let runs = |record: &SegmentRecord| !processor.paused && record.claim.owner.is_some();
        let is_unchecked = self.databases.get(&id).is_some_and(|expected| expected.rows.0.is_empty());
        let reached = match is_unchecked || processor.segments.values().any(runs) {
            true => Some(self.head_of(id)),
            false => processor.token_items().map(|item| item.next.max(item.replay_until)).max(),
        };
        Some(from) < reached
    }

    pub(super) fn add_receipts(&mut self, id: ProcessorId, receipts: &Receipts) -> Outcome {
        // The hook is about to move the rows back.
        let Some(processor) = self.processors.get(&id).filter(|it| !it.is_preparing()) else { return OUTDATED };
        self.databases.entry(id).or_default().add(processor, receipts);
        Outcome::Done
    }

    /// Records that an operator has skipped events, so that no repair delivers them.
    pub(in crate::state) fn expect_skipped(&mut self, id: ProcessorId, span: Span) {
        self.databases.get_mut(&id).into_iter().for_each(|expected| expected.skip(span));
        self.skips.entry(id).and_modify(|skips| skips.add(span, SkippedBy::Operator));
    }

    /// Moves the tokens back to the events that the database lacks. As in a reset, all claims are renewed, and the
    /// dead letters from there on are dropped: their events must follow the missing ones.
    pub(in crate::state) fn repair(&mut self, index: LogIndex, id: ProcessorId, repair: &Repair) -> Outcome {
        let (Some(processor), Some(expected)) = (self.processors.get_mut(&id), self.databases.get_mut(&id)) else {
            return OUTDATED;
        };
        // A reset cannot continue until a database without rows is accepted.
        let is_resetting = processor.is_preparing() || self.resets.contains_key(&id);
        if expected.fence != repair.fence || (is_resetting && !repair.forgets) {
            return OUTDATED;
        }
        if repair.forgets {
            *expected = Expected::default();
            // Nothing tells which events the accepted tables have.
            if let Some(skips) = self.skips.get_mut(&id).filter(|_| self.level >= FeatureLevel::BLAME) {
                for item in processor.token_items() {
                    skips.add(Span { from: skips.start, until: item.next, part: item.part }, SkippedBy::Operator);
                }
            }
        }
        expected.is_accepted = false;
        for (part, next) in &repair.rows.0 {
            expected.rows.lower(*part, *next);
            expected.known_from.lower(*part, *next);
        }
        expected.retried.retain(|retried| !repair.retried.contains(&(retried.position, retried.hash)));
        for record in processor.segments.values_mut() {
            record.token.rewind(&repair.tokens, &expected.replays);
            record.stalled = None;
        }
        let tokens = processor.positions();
        let mut replay = processor.replay.as_mut().filter(|replay| replay.phase == ReplayPhase::Running);
        processor.set_aside.retain(|sequence, set_aside| {
            let dead_letters = set_aside.dead_letters.split_off(tokens.of(sequence.hash()));
            if let Some(replay) = replay.as_mut().filter(|_| !dead_letters.is_empty()) {
                replay.dropped.entry(sequence.clone()).or_default().merge(&dead_letters);
            }
            !set_aside.dead_letters.is_empty()
        });
        debug_assert!(repair.tokens.0.iter().all(|(part, next)| tokens.overlapping(*part) <= Some(*next)));
        processor.count_dead_letters();
        expected.fence = self.issued.epoch;
        processor.renew_claims(&mut self.issued, index);
        processor.changed = index;
        self.mark_changed(index);
        Outcome::Done
    }
}
