//! Changes that confirm a dry run, and the numbers of events in their answers.

use evener_core::{
    command::{Change, Command, DeadLetterChange, Mark, Operate, Preview},
    common::{FeatureLevel, plural::some},
    state::State,
};
use uuid::Uuid;

use super::Done;
use crate::{codes, error::ApiError};

/// Returns the command of a change. While a member cannot read its preview, this node compares the mark itself.
pub(super) fn command(state: &State, operate: Operate, preview: Preview) -> Result<Command, ApiError> {
    if preview != Preview::default() && state.level >= FeatureLevel::SAFE_DEFAULTS {
        return Ok(Command::Previewed(operate, preview));
    }
    let differs = preview.as_of.is_some_and(|mark| state.mark(&operate.change) != Some(mark));
    if differs && !is_known(state, operate.operation) { Err(outdated()) } else { Ok(Command::Operate(operate)) }
}

/// Returns whether an operation is in the log already.
pub(super) fn is_known(state: &State, operation: Uuid) -> bool {
    state.operations.iter().any(|known| known.operation == operation)
}

/// Returns the error of a change whose dry run is out of date.
pub(super) fn outdated() -> ApiError {
    ApiError::new(&codes::OUTDATED, "what the dry run showed has changed since, so nothing was changed")
        .hint("review the change again; if a processor keeps changing, pause it first")
}

/// Adds the number of discarded events to an outcome. `found` is the mark from just before the change; a repetition
/// has none, because the state no longer shows what the first attempt discarded.
pub(super) fn counted(done: Done, change: &Change, confirmed: Option<Mark>, found: Option<Mark>) -> Done {
    let events = match change {
        Change::DeadLetters(.., DeadLetterChange::Skip) => done.changed,
        Change::DeadLetters(.., DeadLetterChange::Drop) | Change::Delete(_) => {
            confirmed.or(found).map(|mark| mark.events)
        }
        _ => None,
    };
    let spared = confirmed.zip(found).map_or(0, |(confirmed, found)| found.events.saturating_sub(confirmed.events));
    let note = (spared > 0).then(|| format!("spared {} that came after the dry run", some(spared, "event")));
    Done { events, ..done }.noting(note.as_deref())
}
