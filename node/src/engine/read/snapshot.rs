//! The snapshot that a read of a stream begins with.
//!
//! Snapshots are not saved in the order of their positions, so the search goes back from the last one. It usually ends
//! after one or two, because a snapshot cannot include an event that was recorded after it.

use evener_core::{criteria::Criteria, id::Position, time::Timestamp};
use evener_store::{
    EventReader,
    events::{Query, ReadError},
};

use super::unread;
use crate::{
    api::Read,
    event::Stored,
    model::snapshot::{self, Snapshot},
};

/// The snapshots that one read examines at most.
const SEARCHED_SNAPSHOTS_MAX: usize = 256;
/// The bytes of snapshots after which a read examines no further one.
const SEARCHED_BYTES_MAX: usize = 16 << 20;

/// Returns the snapshot with this name that matches the stream and includes the most events, but none that the read
/// excludes. Of equal ones, the last saved wins. Damage ends the search: the events are sufficient.
pub(super) fn best(events: &EventReader, read: &Read, name: &str) -> Option<Snapshot> {
    let (stream, mut best) = (read.stream.as_deref()?, None);
    if let Err(error) = search(events, read, stream, name, &mut best) {
        let error = unread(error);
        tracing::warn!(stream, name, %error, "a snapshot cannot be read; reading its events");
    }
    best
}

fn search(
    events: &EventReader,
    read: &Read,
    stream: &str,
    name: &str,
    best: &mut Option<Snapshot>,
) -> Result<(), ReadError> {
    let (context, criteria) = (read.context, snapshot::criteria(name, read.context));
    let end = read.to.unwrap_or(Position(u64::MAX)).min(events.head(context));
    // A better snapshot ends in `from..end`, and was not saved before `since`.
    let (mut from, mut since) = (Position(0), Timestamp(0));
    let (mut before, mut bytes) = (None, 0);
    for _ in 0..SEARCHED_SNAPSHOTS_MAX {
        let Some(saved) = saved_before(events, &criteria, stream, before)? else { break };
        (before, bytes) = (Some(saved.position), bytes + saved.event.size());
        let last = match snapshot::last_included(&saved.event) {
            Some((position, _)) if (from..end).contains(&position) => events.get(context, position)?,
            _ => None,
        };
        if let Some(last) = last.filter(|last| snapshot::was_taken_at(&saved, last)) {
            (*best, from) = (Snapshot::from_event(saved.event), last.position.next());
            let (criteria, stream) = (&Criteria::ANY, Some(stream));
            let rest = Query { context, from, to: Some(end), limit: 1, criteria, stream, backwards: false };
            let Some(next) = first(events, rest)? else { break };
            // Times prove nothing if the snapshots were copied here before their events.
            since = if last.recorded <= saved.recorded { next.recorded } else { Timestamp(0) };
        }
        if saved.recorded < since || bytes >= SEARCHED_BYTES_MAX {
            break;
        }
    }
    Ok(())
}

/// Returns the last snapshot of a stream that is stored before a position of the context `snapshots`.
pub(in crate::engine) fn saved_before(
    events: &EventReader,
    criteria: &Criteria,
    stream: &str,
    to: Option<Position>,
) -> Result<Option<Stored>, ReadError> {
    let (context, stream) = (snapshot::context(), Some(stream));
    first(events, Query { context, from: Position(0), to, limit: 1, criteria, stream, backwards: true })
}

/// Returns the first result of a query, which may follow empty pages.
fn first(events: &EventReader, mut query: Query<'_>) -> Result<Option<Stored>, ReadError> {
    loop {
        let page = events.read(&query)?;
        if !page.events.is_empty() || !page.more {
            return Ok(page.events.into_iter().next());
        }
        if query.backwards {
            query.to = Some(page.next);
        } else {
            query.from = page.next;
        }
    }
}
