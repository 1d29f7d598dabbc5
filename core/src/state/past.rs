//! Keeps the [`Past`] of each name of processors.

use alloc::{string::String, vec::Vec};

use super::State;
use crate::{
    criteria::Criteria,
    id::{FeatureLevel, LogIndex, Position, ProcessorId},
    past::{DELETED_PROCESSORS_MAX, Former, Past, Reached},
    processor::Processor,
    segment::Segment,
    version::{Role, split},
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

    /// Returns what replaced versions of a processor, and its versions before their edits, have selected and passed.
    #[must_use]
    pub fn formerly_selected(&self, processor: &Processor) -> Vec<Former> {
        let replaced = self.all_versions(split(&processor.definition.name).0).filter(|it| {
            it.role == Role::Previous && it.id != processor.id && it.definition.context == processor.definition.context
        });
        let replaced = replaced.map(|it| Former { criteria: it.definition.criteria.clone(), until: it.reached() });
        let all = self.past_of(processor).into_iter().flat_map(|past| past.former.iter().cloned()).chain(replaced);
        all.map(|it| Former { until: it.until.under(processor.fingerprint), ..it }).collect()
    }

    fn past_of(&self, Processor { definition, .. }: &Processor) -> Option<&Past> {
        self.past.get(split(&definition.name).0).filter(|past| past.context == definition.context)
    }

    /// Returns a processor that has handled events as new, with the past of its name.
    fn past_to_change(&mut self, id: ProcessorId) -> Option<(&Processor, &mut Past)> {
        let processor = self.processors.get(&id).filter(|it| it.role != Role::Next)?;
        if self.level < FeatureLevel::BLAME {
            return None;
        }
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
        if is_needed && let Some((processor, past)) = self.past_to_change(id) {
            let mut reached = processor.reached();
            past.passed.iter().for_each(|(earlier, _)| reached.raise(earlier));
            past.passed = Some((reached, index));
        }
    }

    /// Records the criteria that a processor had until now, unless it still selects all of their events.
    pub(super) fn remember_criteria(&mut self, id: ProcessorId, criteria: Criteria) {
        let is_narrowed = |it: &Processor| it.definition.criteria.joined(&criteria) != it.definition.criteria;
        if self.processors.get(&id).is_some_and(is_narrowed)
            && let Some((processor, past)) = self.past_to_change(id)
        {
            past.add(Former { criteria, until: processor.reached() });
        }
    }

    /// Records a processor that is about to be deleted. One that is created again handles all its events as new.
    pub(super) fn remember_deleted(&mut self, index: LogIndex, id: ProcessorId, name: &str) {
        if self.versions(name).count() > 1 {
            if let Some((processor, past)) = self.past_to_change(id) {
                past.add(Former { criteria: processor.definition.criteria.clone(), until: processor.reached() });
            }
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
