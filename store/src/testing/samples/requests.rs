//! Samples of erasure requests: their bounds and their audit.

use evener_core::{
    common::{ClusterId, ContextId, LogIndex, Position, Timestamp},
    erasure::{
        Erase, StorageChange, Target,
        requests::{ErasurePlan, Mark, MarkOrigin, Requests, RequestsChange, Selector},
    },
};
use uuid::Uuid;

/// Returns a state with every field set.
pub(crate) fn state() -> Requests {
    let deletions = [(ContextId(3), (LogIndex(4), Position(5)))].into();
    Requests { audited: LogIndex(2), unlisted: LogIndex(1), deletions }
}

/// Returns each kind of change, and a plan for each selector.
pub(crate) fn changes() -> Vec<StorageChange> {
    let selectors = [
        Selector::Stream("s".into()),
        Selector::Tag("t=1".into()),
        Selector::Position(Position(1)),
        Selector::Before(Timestamp(2)),
        Selector::Context,
        Selector::SupersededSnapshots,
        Selector::BeforeSnapshot("s".into(), "n".into()),
    ];
    selectors.into_iter().map(erase).chain([StorageChange::Requests(RequestsChange::Audited(LogIndex(1)))]).collect()
}

pub(super) fn erase(selector: Selector) -> StorageChange {
    let (id, entry, end) = (Uuid::from_u128(1), LogIndex(9), Position(3));
    let origin = MarkOrigin { cluster: ClusterId(id), entry, end, selector: 4, latest: 5, digest: 6 };
    let mark = Mark { time: Timestamp(7), events: 8, origin: Some(origin) };
    let (range, before) = (Position(1)..end, LogIndex(2));
    let plan = ErasurePlan { selector, mark, prepared: entry, range, before, ids: vec![id], deletes: true, spared: 10 };
    let target = Target::Planned(Box::new(plan));
    StorageChange::Erase(Erase { id, context: "c".into(), target, events: 11, principal: None, reason: "r".into() })
}
