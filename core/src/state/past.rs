//! Keeps the [`Past`] of each name of processors.

use alloc::{string::String, vec::Vec};

use super::State;
use crate::{
    criteria::Criteria,
    id::{FeatureLevel, LogIndex, Position, ProcessorId},
    past::{DELETED_PROCESSORS_MAX, Former, Past, Reached},
    processor::Processor,
    segment::{Positions, Segment},
    version::{AddedPhase, split},
};

impl State {
    /// Returns the entry before which a processor of this name had passed an event of a part, if the event has come
    /// again since.
    #[must_use]
    pub fn passed_before(&self, id: ProcessorId, part: Segment, position: Position) -> Option<LogIndex> {
        let processor = self.processors.get(&id)?;
        let (reached, entry) = self.past_of(processor)?.passed.as_ref()?;
        let part = if reached.fingerprint == processor.fingerprint { part } else { Segment::ROOT };
        (reached.next.overlapping(part)? > position).then_some(*entry)
    }

    /// Returns whether that holds, and no event up to this one was set aside then.
    #[must_use]
    pub fn was_handled_before(&self, id: ProcessorId, part: Segment, position: Position) -> bool {
        let past = self.processors.get(&id).and_then(|processor| self.past_of(processor));
        self.passed_before(id, part, position).is_some()
            && past.and_then(|past| past.first_letter).is_none_or(|first| position < first)
    }

    /// Returns the events that the versions of a processor have got as new under criteria that have ended.
    #[must_use]
    pub fn formerly_selected(&self, processor: &Processor) -> Vec<Former> {
        let all = self.past_of(processor).into_iter().flat_map(|past| &past.former);
        all.map(|it| Former { until: it.until.under(processor.fingerprint), ..it.clone() }).collect()
    }

    pub(super) fn past_of(&self, Processor { definition, .. }: &Processor) -> Option<&Past> {
        self.past.get(split(&definition.name).0).filter(|past| past.context == definition.context)
    }

    /// Returns a processor with the past of its name.
    fn past_to_change(&mut self, id: ProcessorId) -> Option<(&Processor, &mut Past)> {
        let processor = self.processors.get(&id).filter(|_| self.level >= FeatureLevel::BLAME)?;
        let (name, context) = (split(&processor.definition.name).0, processor.definition.context);
        let past = self.past.entry(name.into()).or_default();
        if past.context != context {
            *past = Past { context, ..Past::default() };
        }
        Some((processor, past))
    }

    /// Records how far a processor has come, before its tokens move back or end. Only timers and processes need that.
    pub(super) fn remember_passed(&mut self, index: LogIndex, id: ProcessorId) {
        let is_needed = self.timers.contexts.contains_key(&self.emits_to(id))
            || self.processors.get(&id).is_some_and(|it| self.is_manager(it));
        let is_in_place = self.processors.get(&id).is_some_and(|it| it.role.is_in_place());
        if is_needed
            && is_in_place
            && let Some((processor, past)) = self.past_to_change(id)
        {
            let (dropped, set_aside) = (processor.still_dropped(), processor.set_aside.values().map(|it| &it.letters));
            past.first_letter = set_aside.chain(dropped.values()).filter_map(|it| Some(it.first()?.position)).min();
            let mut reached = processor.reached();
            past.passed.iter().for_each(|(earlier, _)| reached.raise(earlier));
            past.passed = Some((reached, index));
        }
    }

    /// Records the criteria that a version had until now.
    pub(super) fn remember_criteria(&mut self, id: ProcessorId, criteria: Criteria) {
        let Some(processor) = self.processors.get(&id) else { return };
        let as_new_from = self.added.get(&id).map(|added| match added.phase {
            AddedPhase::Delivered(..) => added.range().start,
            AddedPhase::Unhandled | AddedPhase::Wanted => added.range().end,
        });
        let from = self.skips.get(&id).map(|skips| skips.start.max(skips.known_from)).max(as_new_from);
        let mut until = processor.reached();
        if !processor.role.is_in_place() {
            until.next = Positions::default();
        } else if self.replayed_added(processor).is_some() {
            until.next = processor.positions();
        }
        if let Some((_, past)) = self.past_to_change(id) {
            past.add(Former { processor: id, criteria, from: from.unwrap_or_default(), until });
        }
    }

    /// Records a processor that is about to be deleted. One that is created again handles all its events as new.
    pub(super) fn remember_deleted(&mut self, index: LogIndex, id: ProcessorId, name: &str) {
        if self.versions(name).count() > 1 {
            return;
        }
        self.remember_passed(index, id);
        self.past.get_mut(name).into_iter().for_each(|past| past.former.clear());
        self.past.retain(|_, past| past.passed.is_some() || !past.former.is_empty());
        let is_deleted = |(other, _): &(&String, &Past)| *other == name || self.in_place(other).is_none();
        let deleted = Vec::from_iter(self.past.iter().filter(is_deleted));
        let oldest = deleted.iter().min_by_key(|(_, past)| past.passed.as_ref().map(|(_, entry)| *entry));
        if let Some(oldest) = oldest.filter(|_| deleted.len() > DELETED_PROCESSORS_MAX).map(|(it, _)| (*it).clone()) {
            self.past.remove(&oldest);
        }
    }
}

impl Processor {
    fn reached(&self) -> Reached {
        let next = self.token_items().map(|item| (item.part, item.next.max(item.replay_until))).collect();
        Reached { fingerprint: self.fingerprint, next }
    }
}
