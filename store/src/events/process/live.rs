//! The search for the [processes that retention spares](evener_core::erasure::live).

use std::{collections::BTreeSet, ops::Range};

use evener_core::{
    common::{ContextId, LogIndex, Position},
    effects::process::{END_TYPE, EmitOrigin},
    erasure::live::{Found, LiveProcesses, Searched},
    events::{Criteria, Event, causation},
};
use uuid::Uuid;

use super::ProcessStream;
use crate::{
    EventReader, Stored,
    events::{
        Query, ReadError,
        effects::{EFFECTS_MAX, position_of},
    },
};

/// A step of a search ends after this many streams.
const STEP_STREAMS_MAX: usize = 128;
/// It also ends after this many events.
pub const STEP_EVENTS_MAX: usize = 65_536;

/// Takes the next step for the entries that are about to expire. Also returns whether it is the last one.
pub fn search(
    events: &EventReader,
    context: ContextId,
    live: &LiveProcesses,
    expiring: Range<LogIndex>,
) -> Result<(Found, bool), ReadError> {
    let (head, mut streams, all) = (events.head(context), BTreeSet::new(), Query::all(context));
    let from = events.position_at(context, expiring.start)?.max(live.searched.records);
    let to = events.position_at(context, expiring.end)?.max(from);
    let is_record = |it: &Stored| is_record(events, context, live, &it.event);
    let records = collect(events, Query { from, ..all }, to, is_record, &mut streams)?;
    let entries = match records < to {
        true => events.index.location(context, records)?.map_or(expiring.start, |next| next.index),
        false => expiring.end,
    };

    let is_spared = |it: &Stored| Ok(it.event.stream.as_deref().is_some_and(|it| live.spared.contains_key(&it.into())));
    let from = if live.spared.is_empty() { head } else { live.searched.ends };
    let ends =
        collect(events, Query { from, criteria: &Criteria::types([END_TYPE]), ..all }, head, is_spared, &mut streams)?;

    let searched = Searched { records, entries: entries.max(live.searched.entries), ends };
    let mut found = Found { after: live.changed, searched, ..Found::default() };
    for name in streams {
        let stream = ProcessStream { events, context, name: &name };
        let first = stream.first_after(stream.last_end(None)?)?.filter(|it| it.position < records).map(|it| it.index);
        let known = live.spared.get(&name.as_str().into()).copied();
        if first.is_some() != known.is_some() || first > known {
            found.streams.push((name, first));
        }
    }
    Ok((found, (records, ends) == (to, head)))
}

/// Returns the entry of the first event in a range from which an erasure reaches a readable record at or after `end`,
/// through whole processes and other managers. `cause_id` returns the id by which records name an event.
pub fn first_cause(
    events: &EventReader,
    context: ContextId,
    live: &LiveProcesses,
    (range, end): (Range<Position>, Position),
    cause_id: fn(ContextId, &Event) -> Uuid,
) -> Result<Option<LogIndex>, ReadError> {
    let query = Query { from: range.start, to: Some(range.end), limit: STEP_STREAMS_MAX, ..Query::all(context) };
    let effects = |id: Uuid| events.effects(context, &id.to_string(), EFFECTS_MAX);
    let is_record = |event: &Event| is_record(events, context, live, event);
    // The stubs of records that have led to nothing, so that each is followed only once.
    let mut followed = BTreeSet::new();
    for cause in events.walk(query) {
        let Stored { position: first, event, .. } = cause?;
        if followed.remove(&first) {
            continue;
        }
        // The event may itself be a record, for a cause in another context.
        let own = Vec::from_iter(EmitOrigin::of_record(&event).map(|_| first));
        let mut due = [own, effects(event.id)?, effects(cause_id(context, &event))?].concat();
        while let Some(position) = due.pop() {
            let Some(reached) = events.get(context, position)?.filter(|_| !followed.contains(&position)) else {
                continue;
            };
            let is_managed =
                EmitOrigin::of_record(&reached.event).is_some_and(|it| live.managers.contains_key(it.processor));
            let Some(name) = reached.event.stream.clone().filter(|_| is_managed) else { continue };
            let process = events.walk(ProcessStream { events, context, name: &name }.latest_first(position)?);
            for record in [Ok(reached)].into_iter().chain(process) {
                let Stored { position: at, event, .. } = record?;
                // A stub has lost the mark of an event that is no record, but the later events of its stream have it.
                if !event.is_erased() && !is_record(&event)? {
                    break;
                } else if !event.is_erased() && at >= end {
                    return Ok(events.location(context, first)?.map(|location| location.index));
                } else if followed.insert(at) {
                    due.extend(effects(event.id)?);
                }
            }
        }
    }
    Ok(None)
}

/// Returns whether a manager has recorded an event. A stub has lost the mark of an event that is no record, and has no
/// state to spare. In doubt, an id in the form of a record's counts as one.
fn is_record(events: &EventReader, context: ContextId, live: &LiveProcesses, event: &Event) -> Result<bool, ReadError> {
    let origin =
        EmitOrigin::of_record(event).filter(|it| live.managers.contains_key(it.processor) && !event.is_erased());
    let Some(origin) = origin else { return Ok(false) };
    Ok(causation::has_source_of(&event.source, origin.processor)
        || causation::extension(event, causation::CAUSATION).is_some()
        || origin.position.is_some()
        || events.first(context) > Position(0)
        || position_of(events, origin.scope.map_or(context, |scope| scope.context), origin.cause)?.is_some())
}

/// Adds the streams of the wanted events before a position, and returns the position at which the step ends.
fn collect(
    events: &EventReader,
    query: Query<'_>,
    to: Position,
    is_wanted: impl Fn(&Stored) -> Result<bool, ReadError>,
    streams: &mut BTreeSet<String>,
) -> Result<Position, ReadError> {
    let streams_max = streams.len() + STEP_STREAMS_MAX;
    for (nth, stored) in events.walk(Query { to: Some(to), limit: STEP_STREAMS_MAX, ..query }).enumerate() {
        let stored = stored?;
        if streams.len() == streams_max || nth == STEP_EVENTS_MAX {
            return Ok(stored.position);
        }
        if is_wanted(&stored)? {
            streams.extend(stored.event.stream);
        }
    }
    Ok(to)
}
