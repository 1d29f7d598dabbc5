//! The event at which a snapshot was taken. Reads and erasures must agree on which snapshots are usable.

use alloc::{format, string::String};

use crate::{
    common::{Position, Revision},
    events::{Event, EventContent},
};

/// The last event that a snapshot includes, as its extensions describe it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TakenAt {
    /// Its position.
    pub position: Position,
    /// Its revision.
    pub revision: Revision,
    /// Its digest as a JSON string, from version 0.2.0 on.
    digest: Option<String>,
}

const POSITION: &str = "ofposition";
const REVISION: &str = "ofrevision";
const DIGEST: &str = "ofdigest";

impl TakenAt {
    /// Returns the extensions of a snapshot that is taken at an event.
    #[must_use]
    pub fn extensions(position: Position, revision: Revision, last: &Event) -> [(String, String); 3] {
        [(POSITION, format!("{position}")), (REVISION, format!("{revision}")), (DIGEST, digest(last))]
            .map(|(name, json)| (name.into(), json))
    }

    /// Reads the extensions of a snapshot; `None` if it is a stub or another event.
    #[must_use]
    pub fn of(snapshot: &impl EventContent) -> Option<Self> {
        let extension = |name| snapshot.extensions().find(|(known, _)| *known == name).map(|(_, json)| json);
        let number = |name| extension(name)?.parse().ok();
        let (position, revision) = (Position(number(POSITION)?), Revision(number(REVISION)?));
        Some(Self { position, revision, digest: extension(DIGEST).map(String::from) })
    }

    /// Returns whether it is the event that its stream has at that position: the snapshot may have been copied from
    /// another cluster. A stub has no digest, and must not have been recorded later than the snapshot.
    #[must_use]
    pub fn is(&self, event: &Event, revision: Option<Revision>, is_recorded_later: bool) -> bool {
        let is_same = match &self.digest {
            Some(stored) if !event.is_erased() => *stored == digest(event),
            _ => !is_recorded_later,
        };
        is_same && revision == Some(self.revision)
    }
}

fn digest(event: &Event) -> String {
    format!("\"{:016x}\"", event.digest())
}
