//! Timers that an export or a copy brings from another log.
//!
//! The source reports each [record] once: as a pending timer, or as one that has ended without its event. The id of the
//! record identifies the timer, so a destination changes only timers that it has got from the source, by a restore or
//! an earlier transfer, and sets none of them twice.
//!
//! The destination keeps a record of each timer that it has not set itself. Its handlers get the copied events as new
//! ones, and those records tell which of their timers have ended already, and when the others are due.

use alloc::{
    boxed::Box,
    format,
    string::{String, ToString},
    vec::Vec,
};

use uuid::Uuid;

use super::{Due, NewTimer, TimerChange, record};
use crate::{
    common::{ContextId, LogIndex, Revision, Timestamp},
    events::{
        criteria::{Criteria, Criterion},
        event::Event,
    },
};

/// The tracked source of [`ContextId::TIMERS`] that exists from the first transfer on.
pub const TRACKED: &str = "transfers";

const DUE: &str = "due";
const AS_OF: &str = "asof";

/// A timer of another log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transferred {
    /// The id of its record in that log.
    pub record: Uuid,
    /// Its key.
    pub key: String,
    /// The entry of that log as of which it has this status.
    pub as_of: LogIndex,
    /// Whether it is pending.
    pub status: Status,
}

/// What has become of a timer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Status {
    /// It is pending.
    Pending(Box<NewTimer>, Anchors),
    /// It was cancelled, replaced or dropped. The id of its event is absent if a pending timer has the same one.
    Ended(Option<Uuid>),
}

/// The events that the conditions of a timer refer to. Their positions and revisions may differ in another log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Anchors {
    /// For each condition, the last event that matches it. All matches are before the marker.
    pub matches: Vec<Option<Uuid>>,
    /// For each expected revision, the last event of the stream.
    pub ends: Vec<Option<(Uuid, Revision)>>,
}

/// What a destination knows about a transferred timer.
#[derive(Clone, Copy, Debug, Default)]
pub struct Known {
    /// Whether it has the original record, because the two logs have a common past.
    pub has_original: bool,
    /// Whether an earlier transfer has set the timer.
    pub was_set: bool,
    /// The entry of the source as of which an earlier transfer has reported its end.
    pub ended: Option<LogIndex>,
    /// The pending timer with its key.
    pub holder: Option<Holder>,
}

/// The pending timer that has the key of a transferred one.
#[derive(Clone, Copy, Debug)]
pub struct Holder {
    /// Whether its record is the original one, or that of an earlier transfer.
    pub is_same: bool,
    /// The id of its event.
    pub event: Option<Uuid>,
    /// Whether it recurs, and a client has set it. All such timers of a key have the same event id.
    pub has_id_of_key: bool,
    /// Whether its event is stored or erased, so that it cannot fire.
    pub is_spent: bool,
}

/// What to do about a transferred timer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Store the record of its end.
    RecordEnd,
    /// Cancel the pending timer of its key.
    Cancel,
    /// Set it.
    Set,
    /// Report that a timer of the destination has its key.
    Conflict,
}

impl Transferred {
    /// Returns the next action for it, if any is left.
    #[must_use]
    pub fn action(&self, known: &Known) -> Option<Action> {
        let has_event = |holder: Holder, id: Option<Uuid>| id.is_some() && holder.event == id;
        match (&self.status, known.holder) {
            // This comes first, so that no handler sets the timer again after the cancellation.
            (Status::Ended(_), _) if !known.has_original && known.ended.is_none() => Some(Action::RecordEnd),
            (Status::Ended(id), holder) => {
                holder.filter(|it| it.is_same || (has_event(*it, *id) && !it.has_id_of_key)).map(|_| Action::Cancel)
            }
            _ if known.has_original || known.was_set || known.ended >= Some(self.as_of) => None,
            (Status::Pending(timer, _), Some(holder)) if has_event(holder, Some(timer.event.id)) => None,
            (_, Some(holder)) if !holder.is_spent => Some(Action::Conflict),
            _ => Some(Action::Set),
        }
    }

    /// Returns the record of its end.
    #[must_use]
    pub fn end_record(&self, id: Uuid, of: ContextId) -> Event {
        let event = if let Status::Ended(event) = self.status { event } else { None };
        let (key, tags) = (event.map(|id| id.to_string()), Vec::from_iter(event.map(tag)));
        let schema = Some(self.as_of.0.to_string());
        Event { id, kind: end_kind(of), source: self.key.clone(), key, tags, schema, ..Event::default() }
    }
}

/// Returns the type of the records of ends in a context.
#[must_use]
pub fn end_kind(of: ContextId) -> String {
    format!("evener.timer-ended.v1.{of}")
}

/// Returns [`Known::ended`] from the record of an end.
#[must_use]
pub fn ended_as_of(record: &Event) -> Option<LogIndex> {
    record.schema.as_ref()?.parse().ok().map(LogIndex)
}

/// Marks the record of a timer that a transfer sets, and that was pending in its source as of an entry.
#[must_use]
pub fn marked(mut record: Event, event: Uuid, due: Timestamp, as_of: LogIndex) -> Event {
    record.tags.push(tag(event));
    record.extensions.extend([(DUE.into(), due.0.to_string()), (AS_OF.into(), as_of.0.to_string())]);
    record
}

/// Returns the entry of its source as of which a timer was pending, if a transfer has set it.
#[must_use]
pub fn exported_as_of(record: &Event) -> Option<LogIndex> {
    record.extensions.iter().find(|(name, _)| name == AS_OF)?.1.parse().ok().map(LogIndex)
}

/// Returns whether a record is of a timer that a transfer has set, and that its source had before an entry.
#[must_use]
pub fn was_pending_before(record: &Event, entry: LogIndex) -> bool {
    exported_as_of(record).is_some_and(|as_of| as_of < entry)
}

/// Returns the criteria for the records that transfers have left of the timer whose event has this id.
#[must_use]
pub fn criteria(of: ContextId, event: Uuid) -> Criteria {
    Criteria([Criterion { types: [record::kind(of), end_kind(of)].into(), tags: [tag(event)].into() }].into())
}

/// Returns what is left of a handler's change, if `latest` is the last record that matches its [`criteria`].
#[must_use]
pub fn reconciled(mut change: TimerChange, of: ContextId, latest: &Event) -> Option<TimerChange> {
    if latest.kind == end_kind(of) {
        // A process needs a record of each change, to recognize the events of timers that it has replaced.
        change.set = None;
        return change.setter.is_some().then_some(change);
    }
    let due = latest.extensions.iter().find(|(name, _)| name == DUE).and_then(|(_, ms)| ms.parse().ok());
    if let Some((timer, due)) = change.set.as_mut().zip(due.map(|ms| Due::At(Timestamp(ms)))) {
        match &mut timer.due {
            Due::Recurring(_, start) => *start = Some(due.into()),
            once => *once = due,
        }
    }
    Some(change)
}

fn tag(event: Uuid) -> String {
    format!("\0t{:x}", event.as_u128())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: Uuid = Uuid::from_u128(7);
    const OTHER: Holder = Holder { is_same: false, event: Some(Uuid::max()), has_id_of_key: false, is_spent: false };

    fn action(status: Status, known: Known) -> Option<Action> {
        Transferred { record: Uuid::nil(), key: "k".into(), as_of: LogIndex(5), status }.action(&known)
    }

    #[test]
    fn a_timer_is_set_once_and_replaces_none_that_can_fire() {
        let event = Event { id: ID, ..Event::default() };
        let timer = NewTimer { due: Due::At(Timestamp(1)), event, conditions: Vec::new(), expect: Vec::new() };
        let new = Known::default();
        for (known, expected) in [
            (new, Some(Action::Set)),
            (Known { has_original: true, ..new }, None),
            (Known { was_set: true, ..new }, None),
            (Known { ended: Some(LogIndex(6)), ..new }, None),
            (Known { ended: Some(LogIndex(4)), ..new }, Some(Action::Set)),
            (Known { holder: Some(OTHER), ..new }, Some(Action::Conflict)),
            (Known { holder: Some(Holder { is_spent: true, ..OTHER }), ..new }, Some(Action::Set)),
            (Known { holder: Some(Holder { event: Some(ID), ..OTHER }), ..new }, None),
        ] {
            assert_eq!(action(Status::Pending(timer.clone().into(), Anchors::default()), known), expected, "{known:?}");
        }
    }

    #[test]
    fn an_end_cancels_only_its_own_timer() {
        assert_eq!(action(Status::Ended(Some(ID)), Known::default()), Some(Action::RecordEnd));
        for (holder, expected) in [
            (OTHER, None),
            (Holder { is_same: true, ..OTHER }, Some(Action::Cancel)),
            (Holder { event: Some(ID), ..OTHER }, Some(Action::Cancel)),
            (Holder { event: Some(ID), has_id_of_key: true, ..OTHER }, None),
        ] {
            let known = Known { has_original: true, holder: Some(holder), ..Known::default() };
            assert_eq!(action(Status::Ended(Some(ID)), known), expected, "{holder:?}");
        }
    }
}
