//! Whether a processor gets stubs. That is recorded in the entry that creates it, so that it misses none.

use evener_core::{
    command::{self, Command, Outcome},
    erasure::StorageChange,
    processor::Handler,
};

use crate::{
    api::{Change, What},
    codes,
    engine::local::Engine,
    error::ApiError,
};

/// Returns the command that has to follow this one, if it creates a processor.
pub(super) async fn of_creation(
    engine: &Engine,
    command: &command::Change,
    change: &Change,
) -> Result<Option<Command>, ApiError> {
    let (What::Create(request), command::Change::Create(_)) = (&change.what, command) else { return Ok(None) };
    if request.stubs {
        engine.check_can_erase().await?;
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
