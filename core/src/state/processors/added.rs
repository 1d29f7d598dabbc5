//! The events that a version adds to those of the version that it replaces. Up to the promotion they are replays for
//! the one and not selected by the other, so nothing is emitted for them unless an operator has them delivered as new.

use alloc::{collections::BTreeMap, vec::Vec};

use crate::{
    command::{NotFound, Outcome},
    common::{FeatureLevel, LogIndex, ProcessorId},
    processor::{
        Processor,
        replay::{Committed, Replay, ReplayPhase},
        version::{Added, AddedPhase, Role, split},
    },
    segment::Positions,
    state::{State, not_found},
};

impl State {
    /// Returns the added events of a version that no version has handled as new, or would if it were promoted now. A
    /// processor with a database has none, because it cannot emit, and its replays take effect.
    #[must_use]
    pub fn unhandled_added(&self, id: ProcessorId) -> Option<Added> {
        let processor = self.processors.get(&id).filter(|_| !self.databases.contains_key(&id))?;
        let added = match self.present_version(processor) {
            Some(present) => self.added_to(present, processor),
            None => self.added.get(&id)?.clone(),
        };
        let adds = added.others.joined(&processor.definition.criteria) != added.others;
        (adds && !added.range().is_empty() && !matches!(added.phase, AddedPhase::Delivered(..))).then_some(added)
    }

    /// Returns whether a promoted version may have added events that an operator has neither requested nor given up by
    /// deleting the previous version.
    #[must_use]
    pub fn added_awaits_decision(&self, processor: &Processor) -> bool {
        processor.role == Role::Present
            && self.all_versions(split(&processor.definition.name).0).any(|it| it.role == Role::Previous)
            && self.unhandled_added(processor.id).is_some_and(|added| added.phase == AddedPhase::Unhandled)
    }

    /// Returns the added events of a processor, and where its tokens were, if its latest replay is for them alone.
    #[must_use]
    pub fn replayed_added(&self, processor: &Processor) -> Option<(&Added, &Positions)> {
        let added = self.added.get(&processor.id)?;
        let AddedPhase::Delivered(generation, passed) = &added.phase else { return None };
        (*generation == processor.generation).then_some((added, passed))
    }

    /// Returns what a version would add if it replaced the present one now.
    pub(super) fn added_to(&self, present: &Processor, next: &Processor) -> Added {
        let passed = next.segments.values().flat_map(|record| present.passed(record.segment, next.fingerprint));
        let mut added = self.added.get(&next.id).cloned().unwrap_or_default();
        (added.others, added.until) = (present.definition.criteria.clone(), passed.collect());
        added
    }

    /// Records where a version is that is not in place: later events are replays for it.
    pub(in crate::state) fn begin_added(&mut self, id: ProcessorId) {
        let processor = self.processors.get(&id).filter(|it| !it.role.is_in_place());
        if let Some(processor) = processor.filter(|_| self.level >= FeatureLevel::RECEIPTS) {
            self.added.insert(id, Added { from: processor.positions(), ..Added::default() });
        }
    }

    /// Requests that the added events are delivered as new, once the version is in place.
    pub(super) fn want_added(&mut self, id: ProcessorId) -> Outcome {
        let Some(processor) = self.processors.get(&id) else { return not_found(NotFound::ProcessorNumber(id)) };
        if processor.role.is_in_place() && self.unhandled_added(id).is_none() {
            return Outcome::Changed(0);
        }
        let before = core::mem::replace(&mut self.added.entry(id).or_default().phase, AddedPhase::Wanted);
        Outcome::Changed((before != AddedPhase::Wanted).into())
    }

    /// Offers the added events again that a reset keeps their replay from delivering as new.
    pub(super) fn interrupt_added(&mut self, after: &Processor) {
        let before = self.processors.get(&after.id).filter(|it| it.generation != after.generation);
        let before = before.filter(|it| self.replayed_added(it).is_some() && it.replay.iter().any(|it| it.as_new));
        if let Some((before, added)) = before.zip(self.added.get_mut(&after.id)) {
            before.token_items().for_each(|item| added.from.raise(item.part, item.next));
            added.phase = AddedPhase::Unhandled;
        }
    }

    /// Begins the requested replays. Each passes over all other events, so the processor must be done with those.
    pub(in crate::state) fn continue_added(&mut self, index: LogIndex) {
        let is_ready = |processor: &&Processor| {
            processor.role == Role::Present
                && processor.dead_letters == 0
                && !self.resets.contains_key(&processor.id)
                && processor.replay.iter().all(|replay| replay.phase == ReplayPhase::Ended)
                && processor.segments.values().all(|record| record.token.replay_end().is_none())
        };
        let wanted = self.added.iter().filter(|(_, added)| added.phase == AddedPhase::Wanted);
        let ready: Vec<Processor> =
            wanted.filter_map(|(id, _)| self.processors.get(id).filter(is_ready)).cloned().collect();
        for mut processor in ready {
            let Some(added) = self.unhandled_added(processor.id) else {
                self.added.remove(&processor.id);
                continue;
            };
            let (passed, until) = (processor.positions(), processor.high().unwrap_or_default());
            let from = added.range().start.min(processor.low().unwrap_or_default());
            processor.move_tokens(from, &mut BTreeMap::new());
            let (started, phase) = (self.recorded, ReplayPhase::Running);
            let (dropped, committed) = (BTreeMap::new(), Committed::default());
            processor.replay =
                Some(Replay { context: None, started, from, until, phase, dropped, committed, as_new: true });
            processor.generation = processor.generation.next();
            let phase = AddedPhase::Delivered(processor.generation, passed);
            self.added.insert(processor.id, Added { phase, ..added });
            self.finish_resets(index, processor);
        }
    }
}
