//! The status of a processor counts its progress only if its database confirms it. Clients of every release wait for
//! tokens and lags, so those show what is not confirmed.

use std::time::Duration;

use bytes::Bytes;
use evener_api::internal::Found;
use evener_core::{
    checkpoint::ClaimError,
    id::{Epoch, LogIndex, NodeId, ProcessorId},
    processor::Handler,
};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::{lag, local::Engine};
use crate::api::Processor;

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

/// Returns the epoch of the latest reset or repair of a processor's database.
pub(super) fn fence(engine: &Engine, name: &str) -> Epoch {
    let state = engine.cluster().state();
    state.id_of(name).and_then(|id| state.databases.get(&id)).map(|expected| expected.fence).unwrap_or_default()
}

/// Checks the database, and corrects a status that was taken since the processor had this [`fence`].
pub(super) async fn confirm(engine: &Engine, shown: &mut Processor, fence: Epoch) {
    let asked = engine.cluster().with_state(|state, applied| {
        let processor = state.processor(&shown.name).filter(|it| !it.role.is_released())?;
        state.databases.get(&processor.id).filter(|expected| expected.has_progress())?;
        let is_remote = processor.definition.handler == Handler::Remote;
        let able =
            state.sessions.values().filter(|it| state.capable(it, processor) && it.node != engine.cluster().me());
        let others: Vec<NodeId> = able.map(|it| it.node).collect();
        let is_here = is_remote || engine.board().segments_wanted().contains_key(&processor.definition.name);
        Some((Question { database: processor.id, applied }, is_here, others))
    });
    let Some((question, is_here, others)) = asked else { return };
    let mut found =
        if is_here { engine.board().database(question.database).check(None, CONFIRM_WAIT).await } else { None };
    for member in others {
        if found.is_none() {
            found = ask(engine, member, &question).await;
        }
    }
    match found {
        // Without a worker, no database is in use.
        None => add_note(shown, "no worker with a database is connected, so its database was not checked"),
        Some(Found::Matches(checked)) if checked == fence => {}
        Some(found) => show(shown, found),
    }
}

/// Answers the question of another member.
pub(super) async fn answer(engine: &Engine, question: &[u8]) -> Option<Bytes> {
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

/// Shows each segment before the first event that may be missing.
fn show(shown: &mut Processor, found: Found) {
    let (token, state, reason) = match found {
        Found::Matches(_) => return show(shown, Found::pending()),
        Found::Unconfirmed(reason) => (0, "running", Some(reason)),
        Found::Ahead => (0, "running", None),
        Found::Repairing(from) => (from.0, "running", Some(ClaimError::Behind(None).to_string())),
        Found::Behind(from, reason) => (from.0, "stalled", Some(reason)),
    };
    add_note(shown, "its tokens show only what its database has confirmed, and its lag is a minimum");
    for segment in &mut shown.segments {
        if token >= segment.token {
            continue;
        }
        (segment.token, segment.lag_events, shown.lag_is_estimated) = (token, segment.lag_events.max(1), true);
        if segment.state == "caught-up" {
            (segment.state, segment.reason) = (state.into(), reason.clone().or(segment.reason.take()));
            segment.display_state = lag::display_state(state, segment.set_aside.sequences);
        }
    }
    shown.state = lag::overall(&shown.segments, shown.state == "paused").into();
    shown.display_state = lag::display_state(&shown.state, shown.set_aside.sequences);
}

fn add_note(shown: &mut Processor, note: &str) {
    shown.note = Some(shown.note.take().map_or_else(|| note.into(), |first| format!("{first}; {note}")));
}
