//! Finds in the log what the [rules of processes](evener_core::effects::process) ask about.

pub mod live;

use std::{collections::BTreeSet, io};

use evener_core::{
    common::{ContextId, Position},
    effects::process::{self, AsOf, CHANGE_TIME_MAX, END_TYPE, EmitOrigin, LATE_EXTENSION, START_EXTENSION},
    events::{
        Criteria, Criterion, Event, causation,
        timer::{Schedule, record},
    },
};
use uuid::Uuid;

use crate::{
    EventReader, Stored,
    events::{
        Query, ReadError,
        effects::{Cause, Feed},
    },
    index::EventLocation,
};

/// The records after an event that are examined before the last one of the stream.
const NEAR_RECORDS: usize = 2;

/// The latest changes of timers that are examined for an event that is handled again.
const LATER_CHANGES_MAX: usize = 1_024;

/// The stream of a process.
#[derive(Clone, Copy)]
pub struct ProcessStream<'p> {
    /// The log.
    pub events: &'p EventReader,
    /// Its context.
    pub context: ContextId,
    /// Its name.
    pub name: &'p str,
}

/// An event on its way to a process.
#[derive(Clone, Copy)]
pub struct Input<'i> {
    /// Where the processor reads.
    pub feed: &'i Feed,
    /// The event.
    pub stored: &'i Stored,
    /// Its identity.
    pub cause: Cause,
    /// Whether a promotion delivers it out of order. It then gets the present state.
    pub is_added: bool,
    /// Whether a processor of this name has passed it in this log.
    pub was_passed: bool,
}

/// What a delivery finds in the stream of its process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Found {
    /// The state as of its event.
    State(AsOf),
    /// The event was handled before, and must not be handled again.
    Handled,
    /// The same, and it has ended its process, with the event at this position.
    End(Position),
}

impl<'p> ProcessStream<'p> {
    const fn since(self, from: Position) -> Query<'p> {
        Query { from, stream: Some(self.name), ..Query::all(self.context) }
    }

    /// Returns the query for the records of the process that has the one at this position, the latest first.
    fn latest_first(self, record: Position) -> io::Result<Query<'p>> {
        let from = self.last_end(Some(record))?.map_or(self.events.first(self.context), |end| end.position.next());
        let end = self.events.locate(&Query { criteria: &Criteria::types([END_TYPE]), ..self.since(record) })?;
        Ok(Query { to: end.map(|end| end.position), backwards: true, ..self.since(from) })
    }

    /// Returns the last end in the stream, or the last one before a position.
    pub fn last_end(self, to: Option<Position>) -> io::Result<Option<EventLocation>> {
        let criteria = &Criteria::types([END_TYPE]);
        self.events.locate(&Query { to, criteria, backwards: true, ..self.since(Position(0)) })
    }

    /// Returns the first record after an end, or of the whole stream.
    fn first_after(self, end: Option<EventLocation>) -> io::Result<Option<EventLocation>> {
        self.events.locate(&self.since(end.map_or(Position(0), |end| end.position.next())))
    }

    /// Looks for the event's own records first. Only without any does the order of the other records count.
    pub fn find(self, input: Input<'_>) -> Result<Found, ReadError> {
        let own = self.records_for(input)?;
        if let Some(end) = own.iter().find(|it| process::ends(&it.event, self.name)) {
            return Ok(Found::End(end.position));
        }
        let later = match own.first() {
            Some(_) if input.is_added => return Ok(Found::Handled),
            Some(own) => Some((own.position, true)),
            None if input.is_added => None,
            None => self.first_not_before(input)?,
        };
        let (to, is_repeated) = (later.map(|(to, _)| to), later.is_some_and(|(_, is_own)| is_own));
        let (head, end) = (self.events.head(self.context), self.last_end(None)?);
        let comes_again = !input.is_added && !is_repeated && (input.was_passed || to.is_some());
        if let Some(end) = end
            && (to.is_some_and(|to| end.position >= to) || (comes_again && self.is_ended_by_hand(input, end)?))
        {
            return Ok(Found::Handled);
        }
        let has_gap = end.is_some() || self.events.first(self.context) > Position(0);
        let first = if has_gap { self.first_after(end)?.map(|first| first.position) } else { None };
        let is_start = |it: Stored| process::is_marked(&it.event, START_EXTENSION);
        // The end itself may be dropped before the state is read.
        let from = match (end, first) {
            (Some(end), None) => head.max(end.position.next()),
            (Some(_), Some(first)) => first,
            (None, Some(first)) if self.events.get(self.context, first)?.is_some_and(is_start) => first,
            (None, _) => Position(0),
        };
        let (is_late, is_restart) = (input.is_added || to.is_some(), end.is_some() && first.is_none());
        Ok(Found::State(AsOf { from, to, is_repeated, is_late, is_restart }))
    }

    /// Returns the records for an event, except in the index files of version 0.3.0.
    fn records_for(self, input: Input<'_>) -> Result<Vec<Stored>, ReadError> {
        // A copy may store one context before another.
        let from = if input.feed.context == self.context { input.stored.position.next() } else { Position(0) };
        if self.events.locate(&Query { backwards: true, ..self.since(from) })?.is_none() {
            return Ok(Vec::new());
        }
        self.records_of(input.feed, input.cause)
    }

    fn records_of(self, feed: &Feed, cause: Cause) -> Result<Vec<Stored>, ReadError> {
        let mut records = feed.effects(self.events, cause)?;
        records
            .retain(|it| it.event.stream.as_deref() == Some(self.name) && EmitOrigin::of_record(&it.event).is_some());
        Ok(records)
    }

    /// Returns whether an end follows an event in the log, and no handler has recorded that end.
    fn is_ended_by_hand(self, input: Input<'_>, end: EventLocation) -> Result<bool, ReadError> {
        let is_record =
            self.events.get(self.context, end.position)?.is_some_and(|it| EmitOrigin::of_record(&it.event).is_some());
        let place = self.events.position_in(input.feed.context, self.context, end.position)?;
        Ok(!is_record && place > Some(input.stored.position))
    }

    /// Returns the position of the first record for an event or a later one, and whether it is for that event.
    fn first_not_before(self, input: Input<'_>) -> Result<Option<(Position, bool)>, ReadError> {
        let position = input.stored.position;
        // Positions of different contexts cannot be compared.
        let later = self.since(if input.feed.context == self.context { position.next() } else { Position(0) });
        let cause = |record: &Stored| self.cause(input, EmitOrigin::of_record(&record.event), Some(record.position));
        let is_unordered = |it: &Event| EmitOrigin::of_record(it).is_none() || process::is_marked(it, LATE_EXTENSION);
        let is_ordered = |it: &Result<Stored, _>| !it.as_ref().is_ok_and(|it| is_unordered(&it.event));
        let near = if input.feed.context == self.context { NEAR_RECORDS } else { 0 };
        let mut records = self.events.walk(later);
        for nth in 0.. {
            // Behind a backlog, there may be many, and all are for earlier events.
            if nth == near {
                let last = self.events.walk(Query { backwards: true, ..later }).find(is_ordered).transpose()?;
                if last.as_ref().map_or(Ok(None), cause)? < Some(position) {
                    break;
                }
            }
            let Some(record) = records.next().transpose()? else { break };
            if let Some(cause) = cause(&record)?.filter(|cause| *cause >= position) {
                return Ok(Some((record.position, cause == position)));
            }
        }
        Ok(None)
    }

    /// Returns the position of the event for which another was emitted, if this log has it.
    fn cause(
        self,
        input: Input<'_>,
        origin: Option<EmitOrigin<'_>>,
        stored: Option<Position>,
    ) -> Result<Option<Position>, ReadError> {
        match origin {
            None => Ok(None),
            // An earlier one only has to sort before the input, so it is not worth a read.
            Some(EmitOrigin { position: Some(position), .. }) if position < input.stored.position => Ok(Some(position)),
            Some(origin) => input.feed.cause_of(self.events, origin, stored),
        }
    }

    fn changes(self, tag: String) -> Criteria {
        Criteria(vec![Criterion { types: vec![record::kind(self.context)], tags: vec![tag] }])
    }

    fn tag(self) -> String {
        record::process_tag(process::hash(self.name))
    }

    /// Returns whether the process has superseded the timer of an event, which its manager has set with the id `timer`.
    pub fn has_superseded(self, input: Input<'_>, timer: Uuid) -> Result<bool, ReadError> {
        let (of_timer, of_process) = (self.changes(record::event_tag(timer)), self.changes(self.tag()));
        let latest = |criteria| self.events.walk(Query { criteria, backwards: true, ..Query::all(ContextId::TIMERS) });
        // A copy of the log has no record of the timers of ended processes.
        let (set_at, timer) = latest(&of_timer).next().transpose()?.map(|it| (it.position, it.event)).unzip();
        if timer.as_ref().is_some_and(|timer| !timer.tags.contains(&self.tag())) {
            return Ok(false);
        }
        if let Some(end) = self.last_end(None)? {
            let is_ended = match set_at {
                Some(set_at) => set_at < self.events.position_at(ContextId::TIMERS, end.index)?,
                None => self.has_ended_after(input, end)?,
            };
            if is_ended {
                return Ok(true);
            }
        }
        let Some(timer) = timer else { return Ok(false) };
        for change in latest(&of_process) {
            let change = change?;
            if input.stored.recorded.since(change.recorded) > CHANGE_TIME_MAX {
                break;
            }
            if process::supersedes(&change.event, &timer, input.stored.position) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether an end was recorded for the event that has set a timer, or for a later one.
    fn has_ended_after(self, input: Input<'_>, end: EventLocation) -> Result<bool, ReadError> {
        let Some(end) = self.events.get(self.context, end.position)? else { return Ok(false) };
        let Some(ended) = self.cause(input, EmitOrigin::of_record(&end.event), Some(end.position))? else {
            return Ok(false);
        };
        let (event, origin) = (&input.stored.event, EmitOrigin::of(&input.stored.event));
        // Its cause has expired, unless a user's id only looks like that of a timer.
        let is_timer = || origin.is_some_and(|it| causation::has_source_of(&event.source, it.processor));
        Ok(self.cause(input, origin, None)?.map_or_else(is_timer, |set| set <= ended))
    }

    /// Returns those of these keys whose timers the process has changed for a later event than the one at `cause`. If
    /// that has a record, it is at `own`.
    pub fn changed_after(
        self,
        feed: &Feed,
        (cause, own): (Position, Option<Position>),
        mut keys: BTreeSet<String>,
    ) -> Result<Vec<String>, ReadError> {
        let (criteria, mut changed) = (&self.changes(self.tag()), Vec::new());
        let changes = self.events.walk(Query { criteria, backwards: true, ..Query::all(ContextId::TIMERS) });
        for change in changes.take(LATER_CHANGES_MAX) {
            let change = change?.event;
            let Some(other) = record::cause(&change).filter(|_| keys.contains(&change.source)) else { continue };
            // A copy of a merged context has another order than the one in which its events were handled.
            let theirs = match own.filter(|_| feed.context != self.context) {
                Some(_) => self.first_record_at(feed, other)?,
                None => None,
            };
            if theirs.map_or(other > cause, |theirs| Some(theirs) > own) {
                changed.extend(keys.take(&change.source));
            }
        }
        Ok(changed)
    }

    /// Returns the position of the first record for the event at a position of a merged context.
    fn first_record_at(self, feed: &Feed, position: Position) -> Result<Option<Position>, ReadError> {
        let Some(Stored { event, .. }) = self.events.get(feed.context, position)? else { return Ok(None) };
        let cause = Cause { source: self.events.source_at(feed.context, position)?, position, id: event.id };
        Ok(self.records_of(feed, cause)?.first().map(|record| record.position))
    }

    /// Returns the keys of the pending timers that the process had set before an imported end. `cause` is the event
    /// that has ended it, unless that is of a merged context. A renewed timer is recognized only by that.
    pub fn outliving(
        self,
        schedule: &Schedule,
        end: Position,
        cause: Option<Position>,
    ) -> Result<Vec<String>, ReadError> {
        let Some(ended) = self.events.location(self.context, end)? else { return Ok(Vec::new()) };
        let mut keys = Vec::new();
        for key in self.set_after(self.last_end(Some(end))?, schedule)? {
            let Some(timer) = schedule.get(&key) else { continue };
            let set = self.events.get(ContextId::TIMERS, timer.record)?.and_then(|it| record::cause(&it.event));
            keys.extend((timer.entry < ended.index || set.is_some_and(|set| Some(set) <= cause)).then_some(key));
        }
        Ok(keys)
    }

    /// Returns the keys of the timers that the process has set, among those of a schedule that the index has reached.
    pub fn pending(self, schedule: &Schedule) -> Result<Vec<String>, ReadError> {
        self.set_after(self.last_end(None)?, schedule)
    }

    fn set_after(self, end: Option<EventLocation>, schedule: &Schedule) -> Result<Vec<String>, ReadError> {
        let from = end.map_or(Ok(Position(0)), |it| self.events.position_at(ContextId::TIMERS, it.index))?;
        // The records of version 0.3.0 name no process, but its stream is the usual key.
        let mut keys = Vec::from_iter(schedule.get(self.name).map(|_| self.name.to_owned()));
        let criteria = &self.changes(self.tag());
        for change in self.events.walk(Query { from, criteria, ..Query::all(ContextId::TIMERS) }) {
            let Stored { position, event: Event { source: key, .. }, .. } = change?;
            if key != self.name && schedule.get(&key).is_some_and(|timer| timer.record == position) {
                keys.push(key);
            }
        }
        Ok(keys)
    }
}
