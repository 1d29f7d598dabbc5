//! Applies the [effects](Effect) of appends on timers. No outcome depends on a payload, which an erasure may blank.

mod timer_owners;

use alloc::string::String;
use core::ops::Bound;

use super::{Context, OUTDATED, State};
use crate::{
    command::{LimitReached, Outcome, RefusalReason},
    common::{ContextId, FeatureLevel, LimitExceeded, LimitName, LogIndex, Measured, Position, Timestamp},
    erasure::{Erase, Erasure, Target},
    events::{
        Event, EventContent,
        append::{self, Append, Appended, Refusal},
        context,
        timer::{
            Effect, Guard, Pending, Record, Seen, TIMERS_MAX, TIMERS_RESERVE, clock, record,
            renames::{RENAMES_MAX, Rename},
        },
    },
};

type Step = (String, Option<(Timestamp, Record)>);

impl State {
    /// Applies an append and its effect on timers: both, or neither.
    pub(super) fn append(
        &mut self,
        index: LogIndex,
        context: ContextId,
        append: &Append<impl EventContent>,
    ) -> Outcome {
        if context == ContextId::TIMERS && self.level >= FeatureLevel::TIMERS {
            self.contexts
                .entry(context)
                .or_insert_with(|| Context { name: record::CONTEXT.into(), ..Context::default() });
        }
        if append.loaded.is_some_and(|loaded| loaded < self.rewritten_at()) {
            return Outcome::AppendRefused(Refusal::Retry);
        }
        match append.timers.as_deref() {
            None => self.append_events(index, context, append),
            Some(Effect::Change { context: own, guard, steps }) => {
                let is_new = self.contexts.get(&context).is_none_or(|it| append::evaluate(&it.tail, append).is_ok());
                // A repetition is not judged again: its first attempt may have broken its own conditions.
                if is_new && let Some(refusal) = self.change_refusal((context, *own), guard, steps) {
                    return refusal;
                }
                let outcome = self.append_events(index, context, append);
                // Below that level, members create the context's schedule even for a change without steps.
                if let Outcome::Appended(Appended { first, repeated: false, .. }) = outcome
                    && (!steps.is_empty() || self.level < FeatureLevel::SAFE_DEFAULTS)
                {
                    self.change_timers(*own, steps, (first, index));
                }
                outcome
            }
            Some(Effect::Fire(_) | Effect::Recur(..)) if self.timers.is_paused => OUTDATED,
            Some(Effect::Fire(seen) | Effect::Recur(seen, ..)) if self.has_renamed_since(context, seen) => OUTDATED,
            Some(Effect::Renew(own, seen)) if !append.events.is_empty() && self.has_renamed_since(*own, seen) => {
                OUTDATED
            }
            Some(Effect::Recur(seen, due, _))
                if self.timers.get(context, &seen.key).is_none_or(|it| it.due != *due) =>
            {
                OUTDATED
            }
            Some(Effect::Fire(seen) | Effect::Recur(seen, ..)) => self.settle(index, (context, context), seen, append),
            Some(Effect::Renew(own, seen) | Effect::Drop(own, seen)) => {
                self.settle(index, (context, *own), seen, append)
            }
            Some(Effect::Trust(time)) => {
                self.trusted_time = self.trusted_time.max(Some(*time));
                Outcome::Done
            }
            Some(Effect::Pause(is_paused)) => {
                (self.timers.is_paused, self.changed) = (*is_paused, index);
                Outcome::Done
            }
            Some(Effect::Rename(rename)) => self.rename(index, context, rename),
        }
    }

    fn rename(&mut self, index: LogIndex, context: ContextId, rename: &Rename) -> Outcome {
        if let Some(refusal) = self.rename_refusal(context, rename) {
            return refusal;
        }
        let renames = self.renames.entry(context).or_default();
        if renames.all.insert(rename.clone()) {
            renames.changed = index;
        }
        Outcome::Done
    }

    /// Returns why a context cannot record a rename.
    #[must_use]
    pub fn rename_refusal(&self, context: ContextId, rename: &Rename) -> Option<Outcome> {
        let (bytes, max) = (rename.former.len().max(rename.current.len()), self.limits.name_bytes_max);
        if let Err(exceeded) = LimitExceeded::check(LimitName::NameBytes, max, bytes, || Measured::CriteriaType) {
            return Some(Outcome::Refused(exceeded.into()));
        }
        let known = self.renames.get(&context).map(|renames| &renames.all);
        let is_full = known.is_some_and(|all| all.len() >= RENAMES_MAX as usize && !all.contains(rename));
        let full = Outcome::Refused(RefusalReason::Limit(LimitReached::new(LimitName::Renames, RENAMES_MAX)));
        self.refusal_unless_own(context).or_else(|| is_full.then_some(full))
    }

    /// Returns whether the conditions of a timer may match more types than when they were checked.
    fn has_renamed_since(&self, context: ContextId, seen: &Seen) -> bool {
        self.renames.get(&context).is_some_and(|renames| renames.changed > seen.as_of)
    }

    /// Returns why timers with these keys cannot be set in a context.
    pub fn timers_refusal<'k>(
        &self,
        context: ContextId,
        keys: impl Iterator<Item = &'k str> + Clone,
    ) -> Option<Outcome> {
        let full = Outcome::Refused(RefusalReason::Limit(LimitReached::new(LimitName::Timers, TIMERS_MAX)));
        let limits = (TIMERS_MAX, if self.level >= FeatureLevel::PROCESSES { TIMERS_RESERVE } else { 0 });
        self.refusal_unless_own(context).or_else(|| (!self.timers.has_room(context, keys, limits)).then_some(full))
    }

    /// Returns why an append to `target` cannot change the timers of a context.
    fn change_refusal(
        &self,
        (target, context): (ContextId, ContextId),
        guard: &Guard,
        steps: &[Step],
    ) -> Option<Outcome> {
        let set = steps.iter().filter_map(|(key, timer)| Some((key.as_str(), timer.as_ref()?.1)));
        if let Some(refusal) = self.timers_refusal(context, set.clone().map(|(key, _)| key)) {
            return Some(refusal);
        }
        let is_stale = |(_, record): (_, Record)| record.entry().is_some_and(|entry| self.has_expired(context, entry));
        if set.clone().any(is_stale) {
            return Some(Outcome::AppendRefused(Refusal::Retry));
        }
        let Guard { checked_to, conditions, expect } = guard.clone();
        if conditions.is_empty() && expect.is_empty() {
            return None;
        }
        let guard = Append::<Event> { checked_to, conditions, expect, ..Append::default() };
        let guarded = if target == ContextId::TIMERS { context } else { ContextId::TIMERS };
        append::evaluate(&self.contexts.get(&guarded)?.tail, &guard).err().map(Outcome::AppendRefused)
    }

    /// Returns whether a record that is not in use yet was taken by an erasure that is not meant to end timers.
    fn has_expired(&self, context: ContextId, entry: LogIndex) -> bool {
        let takes = |Erasure { request, .. }: &Erasure| {
            let is_taken = request.target.renewal().is_some_and(|(before, _)| entry < before);
            context::named(&request.context) == context && (is_taken || request.target.unbounded() == Target::Context)
        };
        entry < self.storage.rules.all_before(context) || self.storage.since(entry).any(takes)
    }

    fn change_timers(&mut self, context: ContextId, steps: &[Step], (first, index): (Position, LogIndex)) {
        // No time was recorded while no timer was pending. The leader does that now, since the log's may be ahead.
        if self.timers.count() == 0 && clock::implausible_step(self.trusted_time, self.recorded).is_some() {
            self.trusted_time = None;
        }
        let schedule = self.timers.contexts.entry(context).or_default();
        for (key, timer) in steps {
            let replaced = schedule.get(key).inspect(|old| _ = self.timer_owners.remove(&old.record));
            let pending = timer.map(|(due, record)| match record {
                Record::Stored(record, entry) => Pending { due, record, entry },
                Record::Continuing(record, entry) => {
                    Pending { due: replaced.map_or(due, |old| old.due.max(due)), record, entry }
                }
                Record::Own(nth) => Pending { due, record: Position(first.0 + u64::from(nth)), entry: index },
            });
            schedule.set(key, pending);
        }
    }

    /// Fires, renews or drops a timer of the context `own`, with an append to `context`.
    fn settle(
        &mut self,
        index: LogIndex,
        (context, own): (ContextId, ContextId),
        seen: &Seen,
        append: &Append<impl EventContent>,
    ) -> Outcome {
        let Some(timer) = self.timers.get(own, &seen.key).filter(|timer| timer.record == seen.record) else {
            return OUTDATED;
        };
        let outcome = match append.events.first() {
            None => Outcome::Done,
            // Otherwise the copy would bring erased data back.
            Some(event) if self.storage.erases_since(seen.as_of, context, timer.entry, event) => OUTDATED,
            Some(_) => self.append_events(index, context, append),
        };
        let schedule = self.timers.contexts.get_mut(&own).expect("it has the timer");
        match (&outcome, append.timers.as_deref()) {
            (Outcome::AppendRefused(Refusal::Retry), _) => {}
            // The next attempt finds the reason, and records it.
            (Outcome::AppendRefused(_) | Outcome::Refused(_), _) if self.level >= FeatureLevel::PROCESSES => {}
            (Outcome::Appended(Appended { first, .. }), Some(Effect::Renew(..))) => {
                schedule.set(&seen.key, Some(Pending { record: *first, entry: index, ..timer }));
                schedule.renewed = index;
                if let Some(owner) = self.timer_owners.remove(&timer.record) {
                    self.timer_owners.insert(*first, owner);
                }
            }
            (_, Some(Effect::Recur(.., next))) => schedule.set(&seen.key, Some(Pending { due: *next, ..timer })),
            _ => {
                schedule.set(&seen.key, None);
                self.timer_owners.remove(&timer.record);
            }
        }
        outcome
    }

    /// Returns whether any timer was [transferred](crate::events::timer::transfer) from another log.
    #[must_use]
    pub fn has_transferred_timers(&self) -> bool {
        let records = self.contexts.get(&ContextId::TIMERS);
        records.is_some_and(|it| it.tracked.position(crate::events::timer::transfer::TRACKED).is_some())
    }

    /// Forgets the timers and the renames of a deleted context.
    pub(super) fn remove_timers(&mut self, context: ContextId) {
        for (_, timer) in self.timers.contexts.remove(&context).unwrap_or_default().by_key(Bound::Unbounded) {
            self.timer_owners.remove(&timer.record);
        }
        self.renames.remove(&context);
    }

    /// Returns whether an erasure would end timers that it should spare, or miss some that were renewed or recurred.
    pub(super) fn conflicts_with_timers(&self, request: &Erase) -> bool {
        let Some(schedule) = self.timers.contexts.get(&context::named(&request.context)) else { return false };
        if let Target::Repeated(_, events) = &request.target
            && events.recurring.iter().any(|(key, due)| schedule.get(key).is_none_or(|timer| timer.due != *due))
        {
            return true;
        }
        match request.target.renewal() {
            Some((before, None)) => schedule.by_key(Bound::Unbounded).any(|(_, timer)| timer.entry < before),
            Some(_) => false,
            None => request.target.plan().is_some_and(|plan| plan.prepared <= schedule.renewed),
        }
    }
}
