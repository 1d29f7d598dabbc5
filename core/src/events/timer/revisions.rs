//! Expected revisions that outlast dropped stubs. A stream whose events are all dropped begins again at revision 0, so
//! a timer counts the events of its streams itself.

use crate::{common::Revision, events::append::Expected};

/// Returns the number of events in a stream with this last revision.
#[must_use]
pub fn length(head: Option<Revision>) -> u64 {
    head.map_or(0, |revision| revision.0.saturating_add(1))
}

/// Returns the last revision of a stream with this many events.
#[must_use]
pub fn head(length: u64) -> Option<Revision> {
    length.checked_sub(1).map(Revision)
}

/// Returns what to expect of a stream that has had `counted` events, and shows the length `shown`; `None` if it has
/// passed the expected revision.
#[must_use]
pub fn translated(expected: Expected, counted: u64, shown: u64) -> Option<Expected> {
    let wanted = match expected {
        Expected::Any => return Some(expected),
        Expected::NoStream => 0,
        Expected::At(revision) => length(Some(revision)),
    };
    Some(head(wanted.checked_sub(counted)?.saturating_add(shown)).map_or(Expected::NoStream, Expected::At))
}
