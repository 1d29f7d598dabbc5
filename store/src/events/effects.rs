//! Finds what handlers have emitted for an event, and the event for which something was emitted. Both follow from ids
//! and from the order of this log, so they hold in a copy and after an import, where positions differ.

use std::cmp::Ordering;

use evener_core::{
    common::{ContextId, LogIndex, Position, ProcessorId},
    effects::process::EmitOrigin,
    events::{
        Criteria, Criterion, Event,
        append::{History, Request},
        timer::{Due, NewTimer, Pending, TimerChange, record},
    },
    state::State,
};
use uuid::Uuid;

use crate::{
    EventReader, Stored,
    events::{
        Query, ReadError,
        history::HistorySearch,
        timer::{StoredTimer, from_record},
    },
};

/// More effects of one event are not looked at.
pub(crate) const EFFECTS_MAX: usize = 65_536;

/// A delay counts from a moment before its record is stored.
const DUE_TOLERANCE_MS: u64 = 1_000;

/// Where a processor reads and emits.
#[derive(Clone, Debug)]
pub struct Feed {
    /// The context that it reads, which may be a merged one.
    pub context: ContextId,
    /// The context to which it emits.
    pub target: ContextId,
    /// Each other source whose name a deleted context had, with the entry of that deletion.
    deletions: Vec<(ContextId, LogIndex)>,
    /// Earlier records of timers are those of a deleted context with the target's name.
    timers_since: LogIndex,
    /// See [`State::read_before`]. The flag is set if that context still stores its own events.
    read_before: Vec<(ContextId, LogIndex, bool)>,
}

/// An event of a [`Feed`].
#[derive(Clone, Copy, Debug)]
pub struct Cause {
    /// The context that stores it.
    pub source: ContextId,
    /// Its position in the context that the processor reads.
    pub position: Position,
    /// The UUID that identifies the cause in the ids of emitted events.
    pub id: Uuid,
}

impl Feed {
    /// Returns that of a processor which reads this context.
    #[must_use]
    pub fn of(state: &State, processor: ProcessorId, context: ContextId) -> Self {
        let target = state.emits_to(processor);
        let others = state.sources_of(context).filter(|source| *source != target);
        let deletions = others.filter_map(|it| Some((it, state.deleted_at(it)?))).collect();
        let with_flag = |(other, entry)| {
            let is_plain = state.contexts.get(&other).is_some_and(|it| it.merges.is_empty());
            (other, entry, is_plain && state.deleted_at(other) < Some(entry))
        };
        let read_before = state.read_before(processor).into_iter().map(with_flag).collect();
        Self { context, target, deletions, timers_since: state.deleted_at(target).unwrap_or_default(), read_before }
    }

    /// Returns whether the event at a position of the target was emitted for another context's event, which only has
    /// the id of this cause. A copy of the cause counts as the same event.
    pub fn is_for_other(&self, events: &EventReader, effect: Position, cause: Position) -> Result<bool, ReadError> {
        let Some(stored) = events.location(self.target, effect)? else { return Ok(false) };
        let read = self.read_before.iter().find(|(_, deleted, _)| stored.index < *deleted);
        let Some(&(other, _, is_intact)) = read.filter(|(other, ..)| *other != self.context) else { return Ok(false) };
        let Some(Stored { event: own, .. }) = events.get(self.context, cause)? else { return Ok(false) };
        let position = if events.index.is_merged(other) { None } else { position_of(events, other, own.id)? };
        let Some(Stored { event, .. }) = position.map_or(Ok(None), |at| events.get(other, at))? else {
            // If that context has never had the id, the effect was imported.
            return Ok(!is_intact || events.first(other) > Position(0));
        };
        let is_erased = own.is_erased() || event.is_erased();
        Ok(own.kind != event.kind || (!is_erased && (own.stream, own.data) != (event.stream, event.data)))
    }

    /// Returns the first position of the target at which an event of this source can have an effect. Earlier effects
    /// are those of a deleted context, whose events may have had the same ids.
    fn effects_from(&self, events: &EventReader, source: ContextId) -> Result<Position, ReadError> {
        let deletion = self.deletions.iter().find(|(context, _)| *context == source);
        Ok(deletion.map_or(Ok(Position(0)), |(_, entry)| events.position_at(self.target, *entry))?)
    }

    /// Returns the events that any handler has emitted for a cause, in their order.
    pub fn effects(&self, events: &EventReader, cause: Cause) -> Result<Vec<Stored>, ReadError> {
        let (from, mut effects) = (self.effects_from(events, cause.source)?, Vec::new());
        let listed = events.effects(self.target, &cause.id.to_string(), EFFECTS_MAX)?;
        for position in listed.into_iter().filter(|position| *position >= from) {
            let Some(effect) = events.get(self.target, position)? else { continue };
            let is_effect = match EmitOrigin::of(&effect.event).filter(|it| it.cause == cause.id) {
                Some(EmitOrigin { scope: Some(scope), .. }) => scope.context == cause.source,
                // Unless another source's event with this id is there, a copy has moved the cause.
                Some(EmitOrigin { position: Some(at), .. }) if at != cause.position => {
                    events.get(self.context, at)?.is_none_or(|other| other.event.id != cause.id)
                }
                Some(_) if !self.read_before.is_empty() => !self.is_for_other(events, position, cause.position)?,
                origin => origin.is_some(),
            };
            effects.extend(is_effect.then_some(effect));
        }
        Ok(effects)
    }

    /// Returns the position of the event for which another was emitted, if this log has it. `stored` is the position
    /// of the emitted one in the target, if it has one.
    pub fn cause_of(
        &self,
        events: &EventReader,
        origin: EmitOrigin<'_>,
        stored: Option<Position>,
    ) -> Result<Option<Position>, ReadError> {
        if let Some(at) = origin.position {
            return Ok(events.get(self.context, at)?.filter(|it| it.event.id == origin.cause).map(|_| at));
        }
        let source = origin.scope.map_or(self.context, |scope| scope.context);
        if events.index.is_merged(source) || stored.is_some() && stored < Some(self.effects_from(events, source)?) {
            return Ok(None);
        }
        let Some(cause) = position_of(events, source, origin.cause)? else { return Ok(None) };
        Ok(events.position_in(self.context, source, cause)?)
    }

    /// Returns whether a change of a timer, for an event that a processor had passed before an entry, must be left out.
    /// `pending` is the timer of its key.
    pub fn is_outdated(
        &self,
        events: &EventReader,
        change: &TimerChange,
        pending: Option<Pending>,
        (processor, position, before): (&str, Position, LogIndex),
    ) -> Result<bool, ReadError> {
        let record = pending.map_or(Ok(None), |timer| events.get(ContextId::TIMERS, timer.record))?;
        let stored = record.as_ref().map_or(Ok(None), |record| from_record(self.target, &record.event))?;
        let (Some(pending), Some(record), Some(stored)) = (pending, record, stored) else {
            return self.was_set(events, change, before);
        };
        let origin = stored.append.events.first().and_then(EmitOrigin::of).filter(|it| it.processor == processor);
        let is_later = match origin {
            // Its own timers are set late if it lags, so their causes decide.
            Some(origin) => match self.cause_of(events, origin, None)?.cmp(&Some(position)) {
                // A corrected handler may replace it. Otherwise nothing may revive it if it ends just now.
                Ordering::Equal => return Ok(change.set.iter().any(|new| is_same(new, &stored, pending, &record))),
                order => order == Ordering::Greater,
            },
            None => events.location(self.context, position)?.is_some_and(|it| it.index < pending.entry),
        };
        Ok(is_later || self.was_set(events, change, before)?)
    }

    /// Returns whether a handler's timer has a record before an entry.
    fn was_set(&self, events: &EventReader, change: &TimerChange, before: LogIndex) -> Result<bool, ReadError> {
        let Some((timer, origin)) = change.set.as_ref().and_then(|it| Some((it, EmitOrigin::of(&it.event)?))) else {
            return Ok(false);
        };
        let from = events.position_at(ContextId::TIMERS, self.timers_since)?;
        let to = events.position_at(ContextId::TIMERS, before)?;
        // An erased record has lost its cause, but that of a process keeps the tag.
        let criteria = &Criteria(vec![Criterion { types: Vec::new(), tags: vec![record::event_tag(timer.event.id)] }]);
        let tagged = events.locate(&Query { from, criteria, ..Query::all(ContextId::TIMERS) })?.map(|it| it.position);
        let listed = events.effects(ContextId::TIMERS, &origin.cause.to_string(), EFFECTS_MAX)?;
        for position in listed.into_iter().chain(tagged).filter(|position| (from..to).contains(position)) {
            let Some(Stored { event: record, .. }) = events.get(ContextId::TIMERS, position)? else { continue };
            if record.source != change.key || record::owner(ContextId::TIMERS, &record) != Some(self.target) {
                continue;
            }
            // An earlier release has given it another id, and an earlier handler perhaps another number.
            let earlier = from_record(self.target, &record)?.and_then(|mut it| it.append.events.pop());
            let is_earlier = |it: EmitOrigin<'_>| {
                it.has_handler_of(&origin)
                    && it.cause == origin.cause
                    && it.scope.is_none_or(|it| Some(it) == origin.scope)
            };
            if record::event_id(&record) == Some(timer.event.id)
                || earlier.as_ref().and_then(EmitOrigin::of).is_some_and(is_earlier)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Returns the position of the event with an id. The context must not be a merged one.
pub fn position_of(events: &EventReader, context: ContextId, id: Uuid) -> Result<Option<Position>, ReadError> {
    let history = HistorySearch::of(context, events, usize::MAX);
    history.checked(history.event_id(context, id).map(|(position, _)| position))
}

/// Returns whether a timer is the one that is pending. A delay is compared with the time of the record.
fn is_same(new: &NewTimer, stored: &StoredTimer, pending: Pending, record: &Stored) -> bool {
    let is_due_then = match &new.due {
        Due::Recurring(recurrence, _) => stored.recurrence == Some(recurrence.clone().keeping_schedule(true)),
        once => once.at(record.recorded).0.abs_diff(pending.due.0) <= DUE_TOLERANCE_MS,
    };
    let Request { events, conditions, expect, .. } = &stored.append;
    let Event { kind, stream, tags, data, .. } = &new.event;
    is_due_then
        && events.iter().all(|it| (&it.kind, &it.stream, &it.tags, &it.data) == (kind, stream, tags, data))
        && conditions.iter().map(|it| &it.criteria).eq(new.conditions.iter().map(|it| &it.criteria))
        && *expect == new.expect
}
