//! Applies the changes of [`Retention`](crate::erasure::retention::Retention).

use alloc::string::String;
use core::time::Duration;

use super::OUTDATED;
use crate::{
    command::Outcome,
    common::{ContextId, LogIndex, Timestamp},
    erasure::retention::{Mark, READERS_MAX, Reader, RetentionChange, TimeReset, TimeResets},
    events::merge,
    state::State,
};

impl State {
    pub(super) fn change_retention(&mut self, index: LogIndex, change: &RetentionChange) -> Outcome {
        let retention = &mut self.safeguards.retention;
        match change {
            RetentionChange::Measure { since, .. } if *since != retention.measured => return OUTDATED,
            RetentionChange::Measure { passed_ms, marks, .. } => {
                let earlier = marks.iter().copied().filter(|mark| mark.before <= index);
                retention.ages.advance(*passed_ms, earlier.chain([Mark { before: index, age_ms: 0 }]));
                retention.confirmed.retain(|context, _| self.contexts.contains_key(context));
                let passed = Duration::from_millis(*passed_ms);
                retention.confirmed.values_mut().for_each(|confirmed| confirmed.time = confirmed.time.after(passed));
                retention.measured = index;
                // It recurs, and no watcher of the state needs it at once.
                return Outcome::Done;
            }
            RetentionChange::Confirm(contexts, confirmation) => {
                retention.held.retain(|context| !contexts.contains(context));
                retention.confirmed.extend(contexts.iter().map(|context| (*context, *confirmation)));
                // The confirmed time includes what has passed since the last measurement.
                retention.measured = index;
            }
            RetentionChange::Hold => retention.held.extend(self.storage.retention.keys()),
            RetentionChange::Readers(readers) => {
                readers.iter().for_each(|(id, reader)| self.set_reader(id, reader.as_ref()));
                return Outcome::Done;
            }
            RetentionChange::BeginTimeReset(to) => {
                if retention.resets.0.last().is_none_or(|last| last.to != *to) {
                    retention.resetting = Some(*to);
                }
            }
            RetentionChange::EndTimeReset => {
                if let Some(to) = retention.resetting.take() {
                    self.reset_time(index, to.min(self.recorded));
                }
            }
        }
        self.changed = index;
        Outcome::Done
    }

    /// Returns the shortest retention period for which anything has yet to be measured.
    #[must_use]
    pub fn running_period(&self) -> Option<Duration> {
        let running = self.storage.retention.iter().filter_map(|(context, ms)| {
            let (known, period) = (self.contexts.get(context)?, Duration::from_millis(*ms));
            let has_events = known.tail.head().0 > 0 && known.appended >= self.storage.rules.all_before(*context);
            let records = self.contexts.get(&ContextId::TIMERS).filter(|_| self.timers.contexts.contains_key(context));
            let deleted = self.processes.get(context).and_then(|live| *live.managers.values().max()?);
            let last = has_events.then_some(known.appended).max(records.map(|it| it.appended)).max(deleted)?;
            (self.safeguards.retention.ages.of(last) <= period).then_some(period)
        });
        running.chain(self.compaction_period().filter(|period| !period.is_zero())).min()
    }

    /// Returns the resets of the log's time, also with the positions of contexts that were merged afterwards.
    #[must_use]
    pub fn time_resets(&self) -> TimeResets {
        let mut resets = self.safeguards.retention.resets.clone();
        for TimeReset { heads, .. } in &mut resets.0 {
            for (id, merged) in self.contexts.iter().filter(|(_, known)| !known.merges.is_empty()) {
                let head = merge::head(&merged.merges, |source| heads.get(&source).copied().unwrap_or_default());
                heads.insert(*id, head);
            }
        }
        resets
    }

    /// Returns whether readers of the context `own` get events of `context`.
    #[must_use]
    pub fn has_events_of(&self, own: ContextId, context: ContextId) -> bool {
        let mut sources = self.contexts.get(&own).into_iter().flat_map(|known| &known.merges);
        own == context || sources.any(|source| source.context == context)
    }

    /// Returns the id of an application's processor that reads a context.
    pub(in crate::state) fn reader_of(&self, context: ContextId) -> Option<String> {
        self.safeguards.retention.readers.iter().find(|(_, it)| it.context == context).map(|(id, _)| id.clone())
    }

    /// Starts all periods anew: a backup may be restored for the sake of events that were about to expire.
    pub(in crate::state) fn restore_retention(&mut self) {
        let retention = &mut self.safeguards.retention;
        (retention.ages, retention.confirmed) = Default::default();
    }

    fn set_reader(&mut self, id: &str, reader: Option<&Reader>) {
        let readers = &mut self.safeguards.retention.readers;
        readers.remove(id);
        if let Some(reader) = reader.filter(|it| self.contexts.contains_key(&it.context) && readers.len() < READERS_MAX)
        {
            readers.insert(id.into(), reader.clone());
        }
    }

    /// Sets the log's time back, together with all that waits for it.
    fn reset_time(&mut self, index: LogIndex, to: Timestamp) {
        let from = core::mem::replace(&mut self.recorded, to);
        let move_deadline = |deadline: &mut Timestamp| *deadline = to.after(deadline.since(from));
        let move_start = |start: &mut Timestamp| *start = to.min(*start);
        self.access.invitations.values_mut().for_each(|invitation| move_deadline(&mut invitation.expires));
        self.trusted_time.iter_mut().for_each(move_start);
        self.promotions.values_mut().for_each(|promotion| move_start(&mut promotion.since));
        self.resets.values_mut().flat_map(|it| &mut it.resets).for_each(|reset| move_start(&mut reset.recorded));
        for processor in self.processors.values_mut() {
            move_start(&mut processor.created);
            processor.replay.iter_mut().for_each(|replay| move_start(&mut replay.started));
            processor.set_aside.values_mut().for_each(|set_aside| move_start(&mut set_aside.recorded));
            for record in processor.segments.values_mut() {
                record.claim.cooldowns.iter_mut().for_each(|cooldown| move_deadline(&mut cooldown.until));
                record.stalled.iter_mut().for_each(|stall| move_start(&mut stall.recorded));
            }
            processor.changed = index;
        }
        let heads = self.contexts.keys().chain(self.storage.deleted.keys()).map(|id| (*id, self.head(*id))).collect();
        self.safeguards.retention.resets.0.push(TimeReset { index, to, heads });
        // Events count as older now, which nobody has confirmed.
        self.safeguards.retention.confirmed.clear();
        self.mark_changed(index);
    }
}

#[cfg(test)]
mod tests {
    use alloc::{format, vec::Vec};

    use super::*;
    use crate::{common::Position, state::Context};

    #[test]
    fn p9_a_repeated_measurement_counts_once() {
        let mut state = State::default();
        let measure = |since| RetentionChange::Measure { since: LogIndex(since), passed_ms: 1_000, marks: Vec::new() };
        for (index, since, outcome) in [(5, 0, Outcome::Done), (6, 5, Outcome::Done), (7, 5, OUTDATED)] {
            assert_eq!(state.change_retention(LogIndex(index), &measure(since)), outcome);
        }
        assert_eq!(state.safeguards.retention.ages.of(LogIndex(4)), Duration::from_secs(1));
        state.restore_retention();
        assert_eq!(state.safeguards.retention.ages.of(LogIndex(4)), Duration::ZERO);
    }

    #[test]
    fn p10_readers_are_limited_and_known_ones_still_advance() {
        let (mut state, context) = (State::default(), ContextId::DEFAULT);
        state.contexts.insert(context, Context::default());
        for token in [Position(0), Position(1)] {
            let reader = Reader { application: String::new(), context, token };
            (0..=READERS_MAX).for_each(|nth| state.set_reader(&format!("{nth}"), Some(&reader)));
            assert_eq!(state.safeguards.retention.readers.values().filter(|it| **it == reader).count(), READERS_MAX);
        }
    }
}
