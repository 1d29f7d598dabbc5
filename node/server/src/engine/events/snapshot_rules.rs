//! Which snapshots are saved, and which one a read begins with, on a node or in a database.
//!
//! Snapshots are not saved in the order of their positions, so the search goes back from the last one. It usually ends
//! after one or two, because a snapshot cannot include an event that was recorded after it.

use evener_api::internal::snapshot_of;
use evener_core::{
    common::{ContextId, Position, Revision, Timestamp},
    events::{DataKind, Event, append},
};

use crate::{
    api::{Read, SaveSnapshot, SavedSnapshot},
    cloudevent, codes,
    error::{ApiError, Conflict},
    event::Stored,
    model::snapshot::{self, Snapshot},
};

/// The snapshots that one read examines at most. Erased ones count only by their bytes: an earlier snapshot may be all
/// that remains of a stream's beginning.
const SEARCHED_SNAPSHOTS_MAX: usize = 256;
/// The bytes of snapshots after which a read examines no further one.
const SEARCHED_BYTES_MAX: usize = 16 << 20;

/// Checks that a snapshot has a stream, a name and data.
pub fn check(request: &SaveSnapshot) -> Result<(), ApiError> {
    let missing = match request {
        SaveSnapshot { stream, .. } if stream.is_empty() => "stream",
        SaveSnapshot { name, .. } if name.is_empty() => "name",
        SaveSnapshot { data_kind: DataKind::None, .. } => "data",
        SaveSnapshot { data_kind: DataKind::Json, data, .. } if data == b"null" => "data",
        _ => return Ok(()),
    };
    Err(ApiError::new(&codes::BAD_SNAPSHOT, format!("the snapshot has no {missing}")))
}

/// Checks that a read from a snapshot names its stream and goes forwards.
pub fn check_read(read: &Read) -> Result<(), ApiError> {
    if read.snapshot.is_some() && (read.stream.is_none() || read.backwards) {
        let why = "a read that begins with a snapshot needs its stream, and cannot be backwards";
        return Err(ApiError::new(&codes::BAD_QUERY, why));
    }
    Ok(())
}

/// Returns the answer to a request, and the append that saves its snapshot unless that equals the previous one.
///
/// `last` is the event at the snapshot's position, and `after` the position that follows the previous snapshot.
pub fn to_append(
    request: SaveSnapshot,
    last: Option<Stored>,
    head: Position,
    (previous, after): (Option<Event>, Position),
) -> Result<(SavedSnapshot, Option<append::Request>), ApiError> {
    let (last, revision) = last_included(&request, last, head)?;
    let (stream, name) = (request.stream.clone(), request.name.clone());
    let saved = SavedSnapshot { stream, name, position: request.position.0, revision: revision.0 };
    let event = snapshot::event(request, &last, revision, after);
    if previous.is_some_and(|previous| snapshot::are_equal(&previous, &event)) {
        return Ok((saved, None));
    }
    let wrong = |why| ApiError::new(&codes::BAD_SNAPSHOT, format!("the snapshot cannot be stored: {why}"));
    cloudevent::check(&event).map_err(wrong)?;
    let (context, events) = (snapshot::context(), vec![event]);
    let append = append::Request { context, request: cloudevent::request_id(&events), events, ..Default::default() };
    Ok((saved, Some(append)))
}

/// Returns the last event that a snapshot includes, and its revision.
fn last_included(request: &SaveSnapshot, found: Option<Stored>, head: Position) -> Result<(Event, Revision), ApiError> {
    let position = request.position;
    let wrong = |why| Err(ApiError::new(&codes::BAD_SNAPSHOT, why));
    match found {
        Some(Stored { event, .. }) if event.is_erased() => {
            let why = format!("the event at position {position} is erased, and the snapshot may have its content");
            let error = ApiError::new(&codes::ERASED, why).hint("discard what you have derived from the event");
            Err(error.conflict(Conflict { position: Some(position.0), ..Conflict::default() }))
        }
        Some(Stored { event, revision: Some(revision), .. }) if event.stream.as_ref() == Some(&request.stream) => {
            Ok((event, revision))
        }
        Some(Stored { event, .. }) => {
            let of = event.stream.map_or_else(|| "no stream".to_owned(), |stream| format!("the stream {stream:?}"));
            wrong(format!("the event at position {position} belongs to {of}, not to {:?}", request.stream))
        }
        None => wrong(format!("there is no event at position {position}: the next event gets position {head}")),
    }
}

/// Finds the snapshot with this name that matches the stream and includes the most events, but none that the read
/// excludes. Of equal ones, the last saved wins. `first` returns the first result of a read. After an error, `best` is
/// the best one so far.
pub async fn search<E, F: Future<Output = Result<Option<Stored>, E>>>(
    first: impl Fn(Read) -> F,
    read: &Read,
    name: &str,
    best: &mut Option<Snapshot>,
) -> Result<(), E> {
    let Some(stream) = &read.stream else { return Ok(()) };
    let (context, end) = (read.context, read.to.unwrap_or(Position(u64::MAX)));
    // A better snapshot ends in `from..end`, and was not saved before `since`.
    let (mut from, mut since) = (Position(0), Timestamp(0));
    let (mut before, mut bytes, mut examined) = (None, 0, 0);
    while examined < SEARCHED_SNAPSHOTS_MAX {
        let Some(saved) = first(saved_before(context, stream, name, before)).await? else { break };
        (before, bytes) = (Some(saved.position), bytes + saved.event.size());
        examined += usize::from(!saved.event.is_erased());
        let last = match snapshot::last_included(&saved.event) {
            Some((position, _)) if (from..end).contains(&position) => first(event_at(context, position)).await?,
            _ => None,
        };
        if let Some(last) = last.filter(|last| snapshot::was_taken_at(&saved, last)) {
            (*best, from) = (snapshot_of(saved.event), last.position.next());
            let rest = Read { context, from, to: read.to, stream: Some(stream.clone()), ..Read::default() };
            let Some(next) = first(rest).await? else { break };
            // Times prove nothing if the snapshots were copied here before their events.
            since = if last.recorded <= saved.recorded { next.recorded } else { Timestamp(0) };
        }
        if saved.recorded < since || bytes >= SEARCHED_BYTES_MAX {
            break;
        }
    }
    Ok(())
}

/// Returns the read of a stream's snapshots before a position of the context `snapshots`, the latest first.
pub fn saved_before(of: ContextId, stream: &str, name: &str, to: Option<Position>) -> Read {
    let (criteria, stream) = (snapshot::criteria(name, of), Some(stream.to_owned()));
    Read { context: snapshot::context(), to, criteria, stream, backwards: true, ..Read::default() }
}

/// Returns the read of one event.
pub fn event_at(context: ContextId, position: Position) -> Read {
    Read { context, from: position, to: Some(Position(position.0.saturating_add(1))), ..Read::default() }
}
