//! Keeps the [`Past`] of each name of processors.

use alloc::{string::String, vec::Vec};

use crate::{
    common::{ContextId, FeatureLevel, LogIndex, Position, ProcessorId},
    events::Criteria,
    processor::{
        Processor,
        past::{DELETED_PROCESSORS_MAX, FORMER_CRITERIA_MAX, FirstDeadLetters, Former, Past, Reached},
        version::{AddedPhase, split},
    },
    segment::{Positions, Segment},
    state::State,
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

    /// Returns whether that holds, and no event of the sequence with this hash, up to this one, was set aside then.
    #[must_use]
    pub fn was_handled_before(&self, id: ProcessorId, hash: u64, position: Position) -> bool {
        let Some(processor) = self.processors.get(&id) else { return false };
        let was_set_aside = |past: &Past| {
            let is_same = past.passed.iter().all(|(reached, _)| reached.fingerprint == processor.fingerprint);
            past.dead_letters.hold(if is_same { Segment::of_hash(hash) } else { Segment::ROOT }, position)
        };
        self.passed_before(id, Segment::of_hash(hash), position).is_some()
            && !self.past_of(processor).is_some_and(was_set_aside)
    }

    /// Returns the events that the versions of a processor have got as new under criteria that have ended.
    #[must_use]
    pub fn formerly_selected(&self, processor: &Processor) -> Vec<Former> {
        let all = self.past_of(processor).into_iter().flat_map(|past| &past.former);
        all.map(|it| it.under(processor.fingerprint)).collect()
    }

    /// Returns the former criteria of a processor that select more than its present ones, each with the position before
    /// which its database may have got their events. Any event may match criteria that are forgotten.
    #[must_use]
    pub fn wider_criteria(&self, processor: &Processor) -> Vec<(Criteria, Position)> {
        let all = self.past_of(processor).map_or(&[][..], |past| &past.former);
        let end = |former: &Former| former.until.next.overlapping(Segment::ROOT);
        let forgotten = all.iter().find_map(end).filter(|_| all.len() >= FORMER_CRITERIA_MAX);
        let own = all.iter().filter(|it| it.processor == processor.id);
        let own = own.filter_map(|it| Some((it.criteria.clone(), end(it)?)));
        let present = &processor.definition.criteria;
        let all = own.chain(forgotten.map(|end| (Criteria::ANY, end)));
        all.filter(|(former, _)| present.joined(former) != *present).collect()
    }

    /// Returns the contexts that deleted processors of this name and target have [read](Past::read), each with the
    /// entry of the deletion. Returns none unless one of them has read another context.
    #[must_use]
    pub fn read_before(&self, id: ProcessorId) -> Vec<(ContextId, LogIndex)> {
        let Some(Processor { definition, .. }) = self.processors.get(&id) else { return Vec::new() };
        let all = self.past.get(split(&definition.name).0).into_iter().flat_map(|past| &past.read);
        let read =
            all.filter(|([_, target], _)| *target == self.emits_to(id)).map(|([read, _], entry)| (*read, *entry));
        if read.clone().any(|(context, _)| context != definition.context) { read.collect() } else { Vec::new() }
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
            past.begin(context);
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
            past.dead_letters = processor.first_dead_letters();
            let mut reached = processor.reached();
            past.passed.iter().for_each(|(earlier, _)| reached.raise(earlier));
            past.passed = Some((reached, index));
        }
    }

    /// Records the criteria that a version had until now.
    pub(in crate::state) fn remember_criteria(&mut self, id: ProcessorId, criteria: Criteria) {
        let Some(processor) = self.processors.get(&id) else { return };
        let of_added = self.added.get(&id).map(|added| match added.phase {
            AddedPhase::Delivered(..) => (added.range().start, added.from.clone()),
            AddedPhase::Unhandled | AddedPhase::Wanted => (added.range().end, added.until.clone()),
        });
        let (selected_from, mut new_from) = of_added.unwrap_or_default();
        let start = self.skips.get(&id).map(|skips| skips.start.max(skips.known_from)).unwrap_or_default();
        let replayed = self.past_of(processor).and_then(|past| past.replayed_until.get(&id));
        new_from.raise(Segment::ROOT, start.max(replayed.copied().unwrap_or_default()));
        let mut until = processor.reached();
        if !processor.role.is_in_place() {
            until.next = Positions::default();
        } else if self.replayed_added(processor).is_some() {
            until.next = processor.positions();
        }
        // Its database may have any stored event that these criteria select, although no token says so yet.
        if self.level >= FeatureLevel::SAFE_DEFAULTS && self.databases.contains_key(&id) {
            until.next.raise(Segment::ROOT, self.head_of(id));
            if !processor.role.is_in_place() {
                new_from.raise(Segment::ROOT, self.head_of(id));
            }
        }
        if let Some((_, past)) = self.past_to_change(id) {
            let (from, dead_letters) = (start.max(selected_from), FirstDeadLetters::default());
            past.add(Former { processor: id, criteria, from, until, new_from, dead_letters });
        }
    }

    /// Records a version that is being replaced by `next`. Its dead letters go to that one if it selects them.
    pub(super) fn remember_replaced(&mut self, id: ProcessorId, next: &Processor) {
        let Some(criteria) = self.processors.get(&id).map(|it| it.definition.criteria.clone()) else { return };
        let takes_dead_letters = next.definition.criteria.joined(&criteria) == next.definition.criteria;
        self.remember_criteria(id, criteria);
        let Some((processor, past)) = self.past_to_change(id) else { return };
        let dead_letters =
            if takes_dead_letters { FirstDeadLetters::default() } else { processor.first_dead_letters() };
        for former in &mut past.former {
            if former.processor == id {
                former.dead_letters = dead_letters.clone();
            } else if former.processor == next.id {
                former.dead_letters = FirstDeadLetters::default();
            }
        }
    }

    /// Records which events a reset delivers only as replays, before it makes the skips forget that.
    pub(super) fn remember_replays(&mut self, after: &Processor) {
        let start = self.skips.get(&after.id).map(|skips| skips.start.max(skips.known_from)).unwrap_or_default();
        let is_known = self.past_of(after).is_some_and(|past| past.replayed_until.contains_key(&after.id));
        if (start.0 > 0 || is_known)
            && let Some((_, past)) = self.past_to_change(after.id)
        {
            let until = past.replayed_until.entry(after.id).or_default();
            *until = start.max(*until);
            after.replay.iter().filter(|replay| replay.as_new).for_each(|replay| *until = replay.from.min(*until));
        }
    }

    /// Records a processor that is about to be deleted. One that is created again handles all its events as new.
    pub(in crate::state) fn remember_deleted(&mut self, index: LogIndex, id: ProcessorId, name: &str) {
        self.past.get_mut(name).into_iter().for_each(|past| _ = past.replayed_until.remove(&id));
        if self.versions(name).count() > 1 {
            return;
        }
        self.remember_passed(index, id);
        let target = self.emits_to(id);
        if let Some((_, past)) = self.past_to_change(id) {
            past.former.clear();
            past.add_deleted([past.context, target], index);
        }
        let is_deleted = |(other, _): &(&String, &Past)| *other == name || self.in_place(other).is_none();
        let deleted = Vec::from_iter(self.past.iter().filter(is_deleted));
        let oldest = deleted.iter().min_by_key(|(_, past)| (past.passed.is_some(), past.read.last().map(|it| it.1)));
        if let Some(oldest) = oldest.filter(|_| deleted.len() > DELETED_PROCESSORS_MAX).map(|(it, _)| (*it).clone()) {
            self.past.remove(&oldest);
        }
    }
}

impl Processor {
    fn first_dead_letters(&self) -> FirstDeadLetters {
        let (dropped, set_aside) =
            (self.still_dropped(), self.set_aside.iter().map(|(key, it)| (key, &it.dead_letters)));
        FirstDeadLetters::new(
            set_aside.chain(&dropped).filter_map(|(key, it)| Some((it.first()?.position, key.hash()))),
        )
    }

    fn reached(&self) -> Reached {
        let next = self.token_items().map(|item| (item.part, item.next.max(item.replay_until))).collect();
        Reached { fingerprint: self.fingerprint, next }
    }
}
