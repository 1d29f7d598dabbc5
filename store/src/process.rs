//! Finds in the log what the [rules of processes](evener_core::process) ask about.

pub mod live;

use std::io;

use evener_core::{
    append::History,
    criteria::{Criteria, Criterion},
    event::Event,
    id::{ContextId, Position},
    process::{self, AsOf, CHANGE_TIME_MAX, END_TYPE, LATE_EXTENSION, Origin, START_EXTENSION},
    timer::{Schedule, record},
};
use uuid::Uuid;

use crate::{
    EventReader, Stored,
    events::{Query, ReadError},
    history::HistorySearch,
    index::EventLocation,
};

/// The records after an event that are examined before the last one of the stream.
const NEAR_RECORDS: usize = 2;

/// The latest records among which an event of a merged context is looked for, unless they were copied.
const MOVED_RECORDS_MAX: usize = 128;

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
    /// The context that the processor reads.
    pub context: ContextId,
    /// The event.
    pub stored: &'i Stored,
    /// What stands for it in the ids of emitted events.
    pub id: Uuid,
}

impl<'p> ProcessStream<'p> {
    const fn since(self, from: Position) -> Query<'p> {
        Query { from, stream: Some(self.name), ..Query::all(self.context) }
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

    /// Returns the state as of an event, or the present one; `None` if the event was handled before, and the process
    /// has ended since.
    pub fn as_of(self, input: Option<Input<'_>>) -> Result<Option<AsOf>, ReadError> {
        let merged = input.filter(|input| input.context != self.context);
        let (own, handled_at) = merged.map_or(Ok(None), |input| self.record_by_id(input))?.unzip();
        let later = match own {
            Some(own) => Some((own, true)),
            None => input.map_or(Ok(None), |input| self.first_not_before(input))?,
        };
        let (to, is_repeated) = (later.map(|(to, _)| to), later.is_some_and(|(_, is_own)| is_own));
        let (head, end) = (self.events.head(self.context), self.last_end(None)?);
        if end.zip(to).is_some_and(|(end, to)| end.position >= to) {
            return Ok(None);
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
        let is_late = input.is_none() || to.is_some();
        Ok(Some(AsOf { from, to, is_repeated, is_late, handled_at, is_restart: end.is_some() && first.is_none() }))
    }

    /// Returns the first record for an event of a merged context, and the position at which that was handled.
    fn record_by_id(self, input: Input<'_>) -> Result<Option<(Position, Position)>, ReadError> {
        let (mut is_copied, mut found) = (false, None);
        for (nth, record) in self.events.walk(Query { backwards: true, ..self.since(Position(0)) }).enumerate() {
            let record = record?;
            let Some(Origin { cause, position: Some(at), .. }) = Origin::of_record(&record.event) else { continue };
            let has_moved = || self.events.get(input.context, at).map(|it| it.is_none_or(|it| it.event.id != cause));
            // Two sources may use one id.
            if cause == input.id && (at == input.stored.position || has_moved()?) {
                found = Some((record.position, at));
            } else if found.is_some() || (nth >= MOVED_RECORDS_MAX && !is_copied && !has_moved()?) {
                break;
            }
            is_copied = nth >= MOVED_RECORDS_MAX;
        }
        Ok(found)
    }

    /// Returns the position of the first record for an event or a later one, and whether it is for that event.
    fn first_not_before(self, input: Input<'_>) -> Result<Option<(Position, bool)>, ReadError> {
        let position = input.stored.position;
        // Positions of different contexts cannot be compared.
        let later = self.since(if input.context == self.context { position.next() } else { Position(0) });
        let cause = |record: &Stored| self.cause(input, Origin::of_record(&record.event));
        let is_unordered = |it: &Event| Origin::of_record(it).is_none() || process::is_marked(it, LATE_EXTENSION);
        let is_ordered = |it: &Result<Stored, _>| !it.as_ref().is_ok_and(|it| is_unordered(&it.event));
        let near = if input.context == self.context { NEAR_RECORDS } else { 0 };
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
    fn cause(self, input: Input<'_>, origin: Option<Origin<'_>>) -> Result<Option<Position>, ReadError> {
        match origin {
            None => Ok(None),
            // An earlier one only has to sort before the input, so it is not worth a read.
            Some(Origin { position: Some(position), .. }) if position < input.stored.position => Ok(Some(position)),
            Some(Origin { cause, position: Some(position), .. }) => {
                Ok(self.events.get(input.context, position)?.filter(|it| it.event.id == cause).map(|_| position))
            }
            Some(_) if input.context != self.context => Ok(None),
            Some(Origin { cause, .. }) if cause == input.id => Ok(Some(input.stored.position)),
            Some(Origin { cause, .. }) => {
                let history = HistorySearch::of(self.context, self.events, usize::MAX);
                history.checked(history.event_id(self.context, cause).map(|(position, _)| position))
            }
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
        let timer: Option<Event> = latest(&of_timer).next().transpose()?.map(|it| it.event);
        if timer.as_ref().is_some_and(|timer| !timer.tags.contains(&self.tag())) {
            return Ok(false);
        }
        if let Some(end) = self.last_end(None)?
            && let Some(end) = self.events.get(self.context, end.position)?
            && let Some(ended) = self.cause(input, Origin::of_record(&end.event))?
        {
            let set = timer.as_ref().map(record::cause);
            if set.map_or_else(|| self.cause(input, Origin::of(&input.stored.event)), Ok)? <= Some(ended) {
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

    /// Returns the keys of the timers that the process has changed for events after a position.
    pub fn changed_after(self, cause: Position) -> Result<Vec<String>, ReadError> {
        let criteria = &self.changes(self.tag());
        let changes = self.events.walk(Query { criteria, backwards: true, ..Query::all(ContextId::TIMERS) });
        let key = |it: Stored| (record::cause(&it.event) > Some(cause)).then_some(it.event.source);
        changes.take(LATER_CHANGES_MAX).filter_map(|change| change.map(key).transpose()).collect()
    }

    /// Returns the keys of the timers that the process has set, among those of a schedule that the index has reached.
    pub fn pending(self, schedule: &Schedule) -> Result<Vec<String>, ReadError> {
        let from =
            self.last_end(None)?.map_or(Ok(Position(0)), |it| self.events.position_at(ContextId::TIMERS, it.index))?;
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
