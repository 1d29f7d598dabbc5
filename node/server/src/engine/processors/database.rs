//! The progress of a processor counts only if its database confirms it, in the status and in every wait.

use std::time::Duration;

use bytes::Bytes;
use evener_api::internal::Found;
use evener_core::{
    common::{Epoch, LogIndex, NodeId, Position, ProcessorId},
    effects::checkpoint::ClaimError,
    processor::Handler,
    state::State,
    status::SegmentState,
};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::lag;
use crate::{api::Processor, engine::local::Engine};

/// How long a request waits for the database, beyond the usual time of a check.
const CONFIRM_WAIT: Duration = Duration::from_millis(500);
/// How long it waits for another member that checks the database.
const MEMBER_WAIT: Duration = Duration::from_secs(4);

/// Asks a member to check the database of a processor, once it has applied an entry.
#[derive(Serialize, Deserialize)]
struct Question {
    database: ProcessorId,
    applied: LogIndex,
}

/// How much of a processor's progress its database has confirmed.
pub(in crate::engine) enum Confirmed {
    /// All of it, or there is no database.
    All,
    /// Without a worker, no database is in use.
    Unchecked,
    /// Only the events before this position.
    Until(Position, Found),
}

impl Confirmed {
    /// Returns why an event that the processor has passed does not count as handled.
    pub(in crate::engine) fn doubt(&self, position: Position) -> Option<String> {
        let Self::Until(until, found) = self else { return None };
        (*until <= position).then(|| reason(found).unwrap_or_else(|| "its database is ahead of the log".into()))
    }
}

/// Returns the epoch of the latest reset or repair of a processor's database.
pub(in crate::engine) fn fence(state: &State, id: ProcessorId) -> Epoch {
    state.databases.get(&id).map(|expected| expected.fence).unwrap_or_default()
}

/// Returns whether this node's latest check has found that the database differs from the log.
pub(super) fn is_known_to_differ(engine: &Engine, id: ProcessorId) -> bool {
    let database = engine.board().database(id);
    matches!(database.checked.borrow().found, Some(Found::Ahead | Found::Repairing(_) | Found::Behind(..)))
}

/// Checks the database for the progress that the log has had since the processor got this [`fence`].
pub(in crate::engine) async fn confirm(engine: &Engine, id: ProcessorId, fence: Epoch) -> Confirmed {
    let asked = engine.cluster().with_state(|state, applied| {
        let processor = state.processors.get(&id).filter(|it| !it.role.is_released())?;
        state.databases.get(&processor.id).filter(|expected| expected.has_progress())?;
        let is_remote = processor.definition.handler == Handler::Remote;
        let able =
            state.sessions.values().filter(|it| state.capable(it, processor) && it.node != engine.cluster().me());
        let others: Vec<NodeId> = able.map(|it| it.node).collect();
        let is_here = is_remote || engine.board().segments_wanted().contains_key(&processor.definition.name);
        Some((Question { database: processor.id, applied }, is_here, others))
    });
    let Some((question, is_here, others)) = asked else { return Confirmed::All };
    let mut found =
        if is_here { engine.board().database(question.database).check(None, CONFIRM_WAIT).await } else { None };
    for member in others {
        if found.is_none() {
            found = ask(engine, member, &question).await;
        }
    }
    match found {
        None => Confirmed::Unchecked,
        Some(Found::Matches(checked)) if checked == fence => Confirmed::All,
        Some(Found::Matches(_)) => Confirmed::Until(Position(0), Found::pending()),
        Some(found @ (Found::Repairing(from) | Found::Behind(from, _))) => Confirmed::Until(from, found),
        Some(found) => Confirmed::Until(Position(0), found),
    }
}

/// Answers the question of another member.
pub(in crate::engine) async fn answer(engine: &Engine, question: &[u8]) -> Option<Bytes> {
    let Question { database, applied } = serde_json::from_slice(question).ok()?;
    let mut own = engine.cluster().applied();
    timeout(CONFIRM_WAIT, own.wait_for(|own| own.index >= applied)).await.ok()?.ok()?;
    let found = engine.board().database(database).check(None, CONFIRM_WAIT).await;
    serde_json::to_vec(&found).ok().map(Bytes::from)
}

async fn ask(engine: &Engine, member: NodeId, question: &Question) -> Option<Found> {
    let question = serde_json::to_vec(question).expect("a question is plain values");
    let answer = engine.cluster().ask_member(member, question.into(), MEMBER_WAIT).await;
    answer.ok().and_then(|answer| serde_json::from_slice(&answer).ok()).unwrap_or_else(|| Some(Found::pending()))
}

/// Corrects a status that was taken before the check.
pub(in crate::engine) fn show(shown: &mut Processor, confirmed: &Confirmed) {
    match confirmed {
        Confirmed::All => {}
        Confirmed::Unchecked => {
            add_note(shown, "no worker with a database is connected, so its database was not checked")
        }
        Confirmed::Until(until, found) => {
            add_note(shown, "its tokens show only what its database has confirmed, and its lag is a minimum");
            let state = if matches!(found, Found::Behind(..)) { SegmentState::Stalled } else { SegmentState::Running };
            lag::show_behind(shown, *until, state, reason(found).as_deref());
        }
    }
}

fn reason(found: &Found) -> Option<String> {
    match found {
        Found::Matches(_) | Found::Ahead => None,
        Found::Repairing(_) => Some(ClaimError::Behind(None).to_string()),
        Found::Unconfirmed(reason) | Found::Behind(_, reason) => Some(reason.clone()),
    }
}

fn add_note(shown: &mut Processor, note: &str) {
    shown.note = Some(shown.note.take().map_or_else(|| note.into(), |first| format!("{first}; {note}")));
}
