//! Changes of dead letters whose processor calls no handler now.

use evener_core::{
    processor::version::{Role, split},
    state::State,
};

use super::confirmation::is_known;
use crate::{
    api::{Change, What},
    codes,
    error::ApiError,
};

/// Returns why the retry that a change schedules does not run now; `None` if it does, or if there is none.
///
/// # Errors
///
/// The change does nothing but retry, and its version was replaced.
pub(super) fn why_not_retried(state: &State, change: &Change) -> Result<Option<String>, ApiError> {
    let (What::Retry(name, _) | What::Skip(name, _) | What::Edit(name, _)) = &change.what else { return Ok(None) };
    let Some(processor) = state.processor(name) else { return Ok(None) };
    if processor.role == Role::Previous {
        let (base, version) = split(&processor.definition.name);
        let message = format!("another version has replaced {name}, so nothing is retried");
        let hint = format!(
            "bring it back with `evener processor promote {base} --version {version}`, or reset {base} to the events"
        );
        let is_repeated = is_known(state, change.operation);
        // Its dead letters keep it from being promoted again until a retry is requested.
        let is_blocked = state.regressions(processor.id).next().is_some();
        return match change.what {
            What::Retry(..) if is_blocked => {
                Ok(Some(format!("they are retried after `evener processor promote {base} --version {version}`")))
            }
            What::Retry(..) if !is_repeated => Err(ApiError::new(&codes::INVALID_CHANGE, message).hint(hint)),
            _ => Ok(Some(format!("{message}: {hint}"))),
        };
    }
    if processor.paused {
        return Ok(Some(format!("{name} is paused, so nothing is retried until `evener processor resume {name}`")));
    }
    let can_run = state.sessions.values().any(|session| state.capable(session, processor));
    Ok((!can_run).then(|| format!("no active node can run {name}, so nothing is retried until one starts")))
}
