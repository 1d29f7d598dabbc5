//! The settings of a processor that are not part of its definition: whether it is automatic or gets stubs, and its
//! deadline. They are recorded in the entry that creates or edits it, so that no event is handled without them.

use evener_core::{
    command::{self, Command, Outcome, WorkerChange},
    common::FeatureLevel,
    erasure::StorageChange,
    processor::{Handler, version::split},
};

use crate::{
    api::{Change, What},
    codes,
    engine::local::Engine,
    error::ApiError,
};

/// Returns the command that makes a new processor automatic; `None` if it exists, or a member runs an older version.
pub(super) async fn automatic(engine: &Engine, name: &str, change: &Change) -> Result<Option<Command>, ApiError> {
    let applies = || {
        let state = engine.cluster().state();
        state.level >= FeatureLevel::SAFE_DEFAULTS && state.defined(name).is_none()
    };
    // This node may not have applied a deletion or the new level yet.
    if !applies() {
        engine.cluster().barrier().await.map_err(|error| engine.api_error(error))?;
    }
    let (operation, processor) = (change.operation, name.to_owned());
    Ok(applies().then_some(Command::Workers(WorkerChange::Automatic { operation, processor })))
}

/// Returns the command that has to follow this one if it gives a processor a deadline, unless the processor has it.
pub(super) fn deadline(
    engine: &Engine,
    command: &command::Change,
    change: &Change,
) -> Result<Option<Command>, ApiError> {
    let Some(deadline) = change.deadline else { return Ok(None) };
    let state = engine.cluster().state();
    let (known, processor) = match command {
        command::Change::Create(definition) => {
            let (base, version) = split(&definition.name);
            (state.defined(&definition.name), format!("{base}@{version}"))
        }
        command::Change::Edit(name, _) | command::Change::EditKeeping(name, ..) => {
            (state.processor(name), name.clone())
        }
        _ => return Ok(None),
    };
    match known {
        Some(known) if state.deadline(known.id) == Some(deadline) => return Ok(None),
        Some(known)
            if matches!(command, command::Change::Create(_)) && state.repeated(change.operation, command).is_none() =>
        {
            let name = state.address(known);
            let error = ApiError::new(&codes::EXISTS, format!("processor {name} exists with another deadline"));
            return Err(error.hint(format!("change it with `evener processor edit {name} --deadline`")));
        }
        _ => {}
    }
    let deadline_ms = u32::try_from(deadline.as_millis()).unwrap_or(u32::MAX);
    Ok(Some(Command::Workers(WorkerChange::Deadline { operation: change.operation, processor, deadline_ms })))
}

/// Returns the command that has to follow this one, if it creates a processor that gets stubs.
pub(super) async fn stubs(
    engine: &Engine,
    command: &command::Change,
    change: &Change,
) -> Result<Option<Command>, ApiError> {
    let (What::Create(request), command::Change::Create(_)) = (&change.what, command) else { return Ok(None) };
    if request.stubs {
        engine.cluster().barrier().await.map_err(|error| engine.api_error(error))?;
    }
    let (state, name) = (engine.cluster().state(), &request.definition.name);
    let known = state.defined(name);
    let has_stubs = known.is_some_and(|known| state.storage.stub_readers.contains(&known.id));
    if has_stubs == request.stubs || matches!(state.try_change(command), Outcome::Refused(_)) {
        return Ok(None);
    }
    // The program of a node redefines its processors at each start.
    if known.is_some() && request.definition.handler != Handler::Embedded {
        return Err(ApiError::new(&codes::EXISTS, format!("processor {name} exists with `stubs` set to {has_stubs}")));
    }
    let address = known.map_or_else(|| name.clone(), |known| state.address(known));
    Ok(Some(Command::Storage(StorageChange::DeliverStubs(address, request.stubs))))
}
