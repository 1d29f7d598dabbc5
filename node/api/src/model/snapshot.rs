//! Snapshots of streams: what a program has derived from the events of a stream, up to one of them. A read can begin
//! with a snapshot, and then needs only the events after it.
//!
//! A snapshot is an event of the context `snapshots`, which is created with the first one. So it is durable,
//! checksummed, indexed and backed up like every event, and takes no space in the replicated state. The format is
//! stored, so it can only gain extensions:
//!
//! | field of the event | what it has |
//! |---|---|
//! | type | the name of the snapshot, which includes the version of its data, such as `account.v1` |
//! | stream | the stream |
//! | tag `context=0` | the number of the stream's context |
//! | extensions `ofposition`, `ofrevision` | the last event of the stream that the snapshot includes |
//! | extension `ofdigest`, from version 0.2.0 on | the digest of the id and content of that event, in hex |
//! | extension `shape`, from version 0.6.0 on | what an aggregate has said about itself, if anything |
//! | data | what was derived |

use evener_core::{
    common::{ContextId, Position, Revision},
    erasure::requests::TakenAt,
    events::{Criteria, Criterion, DataKind, Event, context},
};
use serde::de::DeserializeOwned;

use crate::{cloudevent, event::Stored};

/// The name of the context that snapshots are stored in.
pub const CONTEXT: &str = "snapshots";
/// The producer of the events that hold snapshots.
const SOURCE: &str = "/evener/snapshots";
/// The name of the extension with the shape.
const SHAPE: &str = "shape";

/// The state derived from a stream, up to a given event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// Its name, which includes the version of its data, such as `account.v1`.
    pub name: String,
    /// The position of the last event that it includes.
    pub position: Position,
    /// The revision of that event, which was the stream's revision when the snapshot was taken.
    pub revision: Revision,
    /// How `data` was given.
    pub data_kind: DataKind,
    /// The derived state: the JSON text, or the bytes.
    pub data: Vec<u8>,
    /// Describes the aggregate that has derived it; empty for any other snapshot.
    pub shape: String,
}

/// A snapshot of a stream to save.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SaveSnapshot {
    /// The context of the stream.
    pub context: ContextId,
    /// The stream.
    pub stream: String,
    /// The name of the snapshot, which includes the version of its data, such as `account.v1`.
    pub name: String,
    /// The position of the last event of the stream that the snapshot includes.
    pub position: Position,
    /// How `data` is given.
    pub data_kind: DataKind,
    /// The derived state: the JSON text, or the bytes.
    pub data: Vec<u8>,
    /// Describes the aggregate that has derived it; empty for any other snapshot.
    pub shape: String,
}

impl Snapshot {
    /// Decodes its data as JSON.
    ///
    /// # Errors
    /// If the data is not JSON, or does not match the type.
    pub fn json<T: DeserializeOwned>(&self) -> serde_json::Result<T> {
        serde_json::from_slice(&self.data)
    }
}

/// Reads a snapshot from the event that holds it; returns `None` if the event does not hold one.
#[must_use]
pub fn snapshot_of(event: Event) -> Option<Snapshot> {
    let (position, revision) = last_included(&event)?;
    let shape = event.extensions.iter().find(|(name, _)| name == SHAPE);
    let shape = shape.and_then(|(_, json)| serde_json::from_str(json).ok()).unwrap_or_default();
    Some(Snapshot { name: event.kind, position, revision, data_kind: event.data_kind, data: event.data, shape })
}

/// Returns the context that snapshots are stored in.
pub fn context() -> ContextId {
    context::of(CONTEXT)
}

/// Returns the criteria of the snapshots with this name of all streams of a context.
pub fn criteria(name: &str, of: ContextId) -> Criteria {
    Criteria(vec![Criterion { types: vec![name.to_owned()], tags: vec![tag(of)] }])
}

/// Returns the position and the revision of the last event that a snapshot includes.
pub fn last_included(snapshot: &Event) -> Option<(Position, Revision)> {
    TakenAt::of(snapshot).map(|last| (last.position, last.revision))
}

/// Returns whether a snapshot was taken at this event. It may have been copied from another cluster, or its context may
/// have been deleted and created again.
pub fn was_taken_at(snapshot: &Stored, last: &Stored) -> bool {
    let is_later = last.recorded > snapshot.recorded;
    let is_last = |at: TakenAt| at.position == last.position && at.is(&last.event, last.revision, is_later);
    last.event.stream == snapshot.event.stream && TakenAt::of(&snapshot.event).is_some_and(is_last)
}

/// Returns whether two snapshots of one name and stream have the same data and were taken at the same event.
pub fn are_equal(one: &Event, other: &Event) -> bool {
    (&one.extensions, one.data_kind, &one.data) == (&other.extensions, other.data_kind, &other.data)
}

/// Returns the event that holds a snapshot, which includes its stream up to `last` with this revision.
///
/// `after` is the position that follows the previous snapshot of this name and stream. The id follows from it and from
/// the content: programs that take the same snapshot at the same time store it once, but one that was replaced can be
/// saved again.
pub fn event(request: SaveSnapshot, last: &Event, revision: Revision, after: Position) -> Event {
    let SaveSnapshot { context, stream, name, position, data_kind, data, shape } = request;
    let mut extensions = Vec::from(TakenAt::extensions(position, revision, last));
    if !shape.is_empty() {
        extensions.push((SHAPE.to_owned(), serde_json::Value::String(shape).to_string()));
    }
    let place = format!("{context}/{after}/{}", data_kind as u8);
    let parts = [&place, &stream, &name].into_iter().chain(extensions.iter().map(|(_, value)| value));
    let id = cloudevent::uuid_v5(parts.flat_map(|part| [part.as_bytes(), &[0]]).chain([&data[..]]));
    Event {
        id,
        source: SOURCE.to_owned(),
        kind: name,
        stream: Some(stream),
        tags: vec![tag(context)],
        extensions,
        data_kind,
        data,
        ..Event::default()
    }
}

fn tag(context: ContextId) -> String {
    format!("context={context}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request() -> SaveSnapshot {
        SaveSnapshot {
            context: ContextId::SYSTEM,
            stream: "account-7".into(),
            name: "account.v1".into(),
            position: Position(41),
            data_kind: DataKind::Json,
            data: br#"{"cents":5}"#.to_vec(),
            shape: String::new(),
        }
    }

    fn event(request: SaveSnapshot, revision: Revision) -> Event {
        super::event(request, &Event::default(), revision, Position(0))
    }

    /// Snapshots are stored in this form.
    #[test]
    fn golden_event_of_a_snapshot() {
        let json = cloudevent::to_json(&event(request(), Revision(3)));
        assert_eq!(
            json,
            [
                r#"{"specversion":"1.0","id":"145f4353-97d9-52cd-9597-248e181a97dd","source":"/evener/snapshots","#,
                r#""type":"account.v1","subject":"account-7","tags":"context=1","ofposition":41,"ofrevision":3,"#,
                r#""ofdigest":"286b6747ece322c6","data":{"cents":5}}"#,
            ]
            .concat()
        );
    }

    /// The shape is stored in this form.
    #[test]
    fn golden_extension_of_a_shape() {
        let shaped = event(SaveSnapshot { shape: r#"{"types":["a"]}"#.into(), ..request() }, Revision(3));
        assert_eq!(shaped.extensions[3], ("shape".to_owned(), r#""{\"types\":[\"a\"]}""#.to_owned()));
        assert_eq!(snapshot_of(shaped).unwrap().shape, r#"{"types":["a"]}"#);
    }

    #[test]
    fn a_snapshot_is_read_from_its_event_and_from_no_other() {
        let found = snapshot_of(event(request(), Revision(3))).unwrap();
        assert_eq!((&*found.name, found.position, found.revision), ("account.v1", Position(41), Revision(3)));
        assert_eq!(found.json::<serde_json::Value>().unwrap(), serde_json::json!({"cents": 5}));
        let mut other = event(request(), Revision(3));
        other.extensions[0].1 = "\"41\"".into();
        assert_eq!(snapshot_of(other), None);
        assert_eq!(snapshot_of(Event::default()), None);
    }

    #[test]
    fn only_the_same_snapshot_of_the_same_revision_has_the_same_id() {
        let id = |request: SaveSnapshot, revision| event(request, Revision(revision)).id;
        let moved = SaveSnapshot { stream: "account-7account".into(), name: ".v1".into(), ..request() };
        let others = [
            id(request(), 4),
            id(moved, 3),
            id(SaveSnapshot { context: ContextId::DEFAULT, ..request() }, 3),
            id(SaveSnapshot { data: b"{}".to_vec(), ..request() }, 3),
        ];
        assert_eq!(id(request(), 3), id(request(), 3));
        assert!(!others.contains(&id(request(), 3)));
    }
}
