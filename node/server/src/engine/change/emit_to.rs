//! The context to which a new processor emits. It never changes, because events that are emitted again are recognized
//! only in the context that has them.

use evener_core::{
    command::{Command, WorkerChange},
    common::ContextId,
    events::context,
    processor::{Definition, version::split},
    state::State,
};

use crate::{api::Change, codes, engine::local::Engine, error::ApiError};

/// Returns the command that has to follow the creation of a processor that names a context.
pub(super) async fn command(
    engine: &Engine,
    definition: &Definition,
    change: &Change,
) -> Result<Option<Command>, ApiError> {
    let emit_to = change.emit_to.as_deref();
    if emit_to.is_some() {
        engine.cluster().barrier().await.map_err(|error| engine.api_error(error))?;
    }
    let state = engine.cluster().state();
    check(&state, definition, emit_to)?;
    let (operation, processor) = (change.operation, definition.name.clone());
    let context = emit_to.filter(|_| state.defined(&processor).is_none()).map(context::of);
    Ok(context.map(|context| Command::Workers(WorkerChange::EmitTo { operation, processor, context })))
}

/// Checks the context against the state, and against the processor or its present version.
pub(super) fn check(state: &State, definition: &Definition, emit_to: Option<&str>) -> Result<(), ApiError> {
    let target = emit_to.map_or_else(|| state.usual_emit_target(definition.context), context::of);
    if let Some(name) = emit_to {
        if state.listed_context(target).is_none() {
            let error = ApiError::new(&codes::UNKNOWN_CONTEXT, format!("there is no context {name} to emit to"));
            return Err(error.hint("create it with `evener context create`"));
        }
        if target == ContextId::SYSTEM || state.is_merged(target) {
            let error = ApiError::new(&codes::INVALID_CHANGE, format!("the context {name} takes no appends"));
            return Err(error.hint("emit to a context that is neither `system` nor a merged one"));
        }
    }
    let same = state.defined(&definition.name);
    let known = same.or_else(|| state.processor(split(&definition.name).0));
    let known = known.filter(|it| it.definition.context == definition.context && state.emits_to(it.id) != target);
    let hint = match known {
        Some(known) if state.is_manager(known) => "its processes have their state there: keep that context",
        Some(_) if same.is_some() => "give the same `emit_to`, or create its next version with another one",
        Some(_) if emit_to.is_none() => "give the new version an `emit_to` too, which may name its own context",
        _ => return Ok(()),
    };
    let present = known.map(|it| state.context_name(state.emits_to(it.id))).unwrap_or_default();
    let why =
        format!("processor {} emits to {present}, not to {}", split(&definition.name).0, state.context_name(target));
    Err(ApiError::new(if same.is_some() { &codes::EXISTS } else { &codes::INVALID_CHANGE }, why).hint(hint))
}
