//! The rules of processes. A *process* is what a process manager has recorded for one sequence since the last
//! [end](END_TYPE) in its stream.
//!
//! All that a node decides about a process follows from the log. The id of each record names the event for which it was
//! recorded, so the state as of any event can be found again, also in a copy.

use alloc::{collections::BTreeMap, format, string::String, vec::Vec};
use core::{fmt, time::Duration};

use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_128;

use crate::{
    command::Output,
    common::{ContextId, LogIndex, Position},
    events::{
        Event, causation,
        timer::{Setter, TimerChange, record},
    },
};

/// The type of the event that ends a process.
pub const END_TYPE: &str = "evener.process-ended.v1";

/// The extension of the first record after an end. It shows that the state is whole once the end is dropped.
pub const START_EXTENSION: &str = "processstart";

/// The extension of a record that follows records for later events. All others are in the order of their causes.
pub const LATE_EXTENSION: &str = "processlate";

/// The extension, with the value `false`, of an event that a manager has emitted to a stream below its own name, but
/// not to that of its process. Earlier releases did not mark records, so the exception has the mark.
pub const RECORD_EXTENSION: &str = "processrecord";

/// The record of a change is stored before the change takes effect, by much less than this. An older record cannot
/// have superseded a timer that has fired: it is from an attempt that failed.
pub const CHANGE_TIME_MAX: Duration = Duration::from_secs(60);

/// The context of a cause, in the ids of its effects. Ids are unique only within a context, so an id names it if the
/// processor reads several, if an earlier context had its name, or if an earlier processor has used the id for another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Scope {
    /// The context that stores the cause.
    pub context: ContextId,
    /// The entry that has deleted the last earlier context of its name, or 0.
    pub since: LogIndex,
}

impl Scope {
    fn parse(text: &str) -> Option<Self> {
        let (context, since) = text.strip_prefix('c')?.split_once('.')?;
        Some(Self { context: ContextId(context.parse().ok()?), since: LogIndex(since.parse().ok()?) })
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "c{}.{}", self.context.0, self.since.0)
    }
}

/// What the id of an emitted event says about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EmitOrigin<'e> {
    /// The name of the processor.
    pub processor: &'e str,
    /// The name of its component; `0` if it has none.
    pub component: &'e str,
    /// The id of the handled event.
    pub cause: Uuid,
    /// The context of that event, if the id needs it.
    pub scope: Option<Scope>,
    /// The position of that event in a merged context, which ids had in place of a scope below feature level 22.
    pub position: Option<Position>,
    /// Its number among the events, or among the timers, of the handler's call.
    pub number: &'e str,
    /// The id with which it was set, if it is the event of a timer.
    pub timer: Option<&'e str>,
}

impl<'e> EmitOrigin<'e> {
    /// Returns the origin that an event's id claims. A user's id may have the same form.
    #[must_use]
    pub fn of(event: &'e Event) -> Option<Self> {
        let given = event.given_id.as_deref()?;
        let [processor, component, cause, place, number] = causation::id_parts(given)?;
        let scope = Scope::parse(place);
        let position = if place.is_empty() || scope.is_some() { None } else { Some(Position(place.parse().ok()?)) };
        let occurrence = number.find('@').map_or(0, |at| number.len() - at);
        let timer = number.starts_with("timer-").then(|| &given[..given.len() - occurrence]);
        let number = &number[..number.len() - occurrence];
        Some(Self { processor, component, cause: cause.parse().ok()?, scope, position, number, timer })
    }

    /// Returns the origin of an event that a process manager has recorded.
    #[must_use]
    pub fn of_record(event: &'e Event) -> Option<Self> {
        let manager = manager_of(event.stream.as_deref()?).filter(|_| !is_marked(event, RECORD_EXTENSION))?;
        Self::of(event).filter(|origin| origin.processor == manager && origin.timer.is_none())
    }

    /// Returns whether both come from one handler.
    #[must_use]
    pub fn has_handler_of(&self, other: &EmitOrigin<'_>) -> bool {
        (self.processor, self.component) == (other.processor, other.component)
    }
}

/// Marks the events of a manager's call that could be taken for records. `own` is the stream of its process.
pub fn mark_others(events: &mut [Event], manager: &str, own: Option<&str>) {
    for event in events.iter_mut().filter(|it| it.stream.as_deref().and_then(manager_of) == Some(manager)) {
        event.extensions.retain(|(name, _)| name != RECORD_EXTENSION);
        if event.stream.as_deref() != own {
            let at = event.extensions.partition_point(|(name, _)| name.as_str() < RECORD_EXTENSION);
            event.extensions.insert(at, (RECORD_EXTENSION.into(), "false".into()));
        }
    }
}

/// Returns what precedes the name of a sequence in the streams of a processor, whose component may be empty.
#[must_use]
pub fn prefix(processor: &str, component: &str) -> String {
    if component.is_empty() { format!("{processor}/") } else { format!("{processor}/{component}/") }
}

/// Returns the name of the only processor that can have a process in this stream.
#[must_use]
pub fn manager_of(stream: &str) -> Option<&str> {
    stream.split_once('/').map(|(manager, _)| manager)
}

/// Returns whether a stream is of the processes with this [`prefix`], or of another manager that has reacted to their
/// records. Such a manager's sequence is their stream, so two managers would nest their names without end.
#[must_use]
pub fn derives_from(stream: &str, prefix: &str) -> bool {
    stream.starts_with(prefix) || stream.contains(&format!("/{prefix}"))
}

/// Returns whether a record has one of the extensions of this module.
#[must_use]
pub fn is_marked(record: &Event, extension: &str) -> bool {
    record.extensions.iter().any(|(name, _)| name == extension)
}

/// Returns [`Setter::process`] for a stream.
#[must_use]
pub fn hash(stream: &str) -> u128 {
    xxh3_128(stream.as_bytes())
}

/// Returns whether an event ends the process in a stream.
#[must_use]
pub fn ends(event: &Event, stream: &str) -> bool {
    event.kind == END_TYPE && event.stream.as_deref() == Some(stream)
}

/// Returns how many of these copied events may share an append. Retention spares a live process from the log entry of
/// its first record on, so that entry must not have the end of an earlier process in the same stream.
pub fn append_len<'e>(events: impl IntoIterator<Item = &'e Event>) -> usize {
    // For each stream with an end, the first event after its last end.
    let (mut restarts, mut count) = (BTreeMap::new(), 0);
    for event in events {
        match event.stream.as_deref() {
            Some(stream) if event.kind == END_TYPE => _ = restarts.insert(stream, None),
            Some(stream) => _ = restarts.get_mut(stream).map(|first| first.get_or_insert(count)),
            None => {}
        }
        count += 1;
    }
    restarts.into_values().flatten().min().unwrap_or(count)
}

/// Returns whether a process has replaced or cancelled a timer, with the record `change`, before it has come to that
/// timer's event at the position `fired`. A timer that continues the schedule leaves the earlier occurrences valid.
#[must_use]
pub fn supersedes(change: &Event, timer: &Event, fired: Position) -> bool {
    let cause = record::cause(change);
    change.source == timer.source
        && !is_marked(change, record::CONTINUES)
        && record::cause(timer) < cause
        && cause < Some(fired)
}

/// The state of a process as of an event.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AsOf {
    /// Its records are at this position or later.
    pub from: Position,
    /// The position of the first record for this event or a later one, if there is any.
    pub to: Option<Position>,
    /// Whether that is a record for this very event, which was therefore handled before.
    pub is_repeated: bool,
    /// Whether it is handled after later events.
    pub is_late: bool,
    /// Whether an earlier process has ended in its stream, and nothing was recorded since.
    pub is_restart: bool,
}

impl AsOf {
    /// Turns what a handler has emitted into what is stored. If the process ends, `pending` has its timers.
    pub fn complete(self, output: &mut Output, stream: &str, cause: Position, pending: Option<Vec<String>>) {
        let Output { events, timers } = output;
        if self.is_repeated {
            // A copy has other recorded times, so the handler may decide otherwise. It lacks the timers, though.
            events.clear();
        }
        events.sort_by_key(|event| ends(event, stream));
        for (nth, record) in events.iter_mut().filter(|it| it.stream.as_deref() == Some(stream)).enumerate() {
            for (mark, applies) in [(LATE_EXTENSION, self.is_late), (START_EXTENSION, self.is_restart && nth == 0)] {
                record.extensions.retain(|(name, _)| name != mark);
                record.extensions.extend(applies.then(|| (mark.into(), "true".into())));
            }
        }
        match pending {
            Some(pending) => {
                timers.iter_mut().for_each(|change| change.set = None);
                timers.extend(pending.into_iter().map(|key| TimerChange::new(key, None)));
            }
            None => {
                let process = hash(stream);
                timers.iter_mut().zip(0..).for_each(|(it, number)| it.setter = Some(Setter { process, cause, number }));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_append_ends_before_a_live_process_that_follows_an_end() {
        // A letter is a record in its stream, and a capital one an end.
        let event = |letter: char| Event {
            kind: if letter.is_uppercase() { END_TYPE } else { "record" }.into(),
            stream: Some(letter.to_lowercase().collect()),
            ..Event::default()
        };
        for (events, expected) in [("", 0), ("aab", 3), ("aAbb", 4), ("aAbaa", 3), ("aAaAb", 5), ("AaBAba", 4)] {
            assert_eq!(append_len(&Vec::from_iter(events.chars().map(event))), expected, "{events}");
        }
    }
}
