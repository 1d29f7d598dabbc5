//! Promotions of versions, with what the previous version keeps.

use evener_core::{
    command,
    id::ProcessorId,
    state::State,
    version::{Role, split},
};

use uuid::Uuid;

use super::{Done, decide, perform};
use crate::{
    api::{Change, OperationState, What},
    engine::local::Engine,
    error::ApiError,
    model::promotion::Promotion,
};

/// Promotes a version of a processor, and says what the previous one keeps.
pub(super) async fn promote(
    engine: &Engine,
    name: String,
    promotion: Promotion,
    change: &Change,
) -> Result<Done, ApiError> {
    let previous = engine.cluster().state().processor(split(&name).0).map(|processor| processor.id);
    let done = perform(engine, command::Change::Promote(name, promotion.into()), change).await?;
    if change.dry_run || done.state != OperationState::Done || done.changed != Some(1) {
        return Ok(done);
    }
    let why = previous.and_then(|previous| kept(&engine.cluster().state(), previous));
    Ok(Done { why: why.or_else(|| Some("the pending promotion is cancelled".into())), ..done })
}

/// Promotes a version that was just created, and does not wait for that. It is promoted once only: if an operator has
/// brought the previous version back, that remains.
pub(super) async fn after_creation(
    engine: &Engine,
    name: &str,
    change: &Change,
    created: Done,
) -> Result<Done, ApiError> {
    let is_next = |state: &State| {
        let version = state.defined(name).filter(|version| version.role == Role::Next);
        version.is_some_and(|version| !state.promotions.contains_key(&version.id))
    };
    if !is_next(&engine.cluster().state()) {
        return Ok(created);
    }
    let operation = Uuid::new_v5(&change.operation, b"promote");
    let what = What::Promote(name.to_owned(), Promotion::default());
    let promote = command::Change::Promote(name.to_owned(), Promotion::default().into());
    let promoted = decide(engine, promote, &Change { operation, what, ..change.clone() }).await;
    let why = match promoted {
        Ok(_) => "it replaces the current version once it has caught up".to_owned(),
        Err(error) if error.may_repeat() => return Err(error),
        Err(error) => format!("it was created, but not promoted: {error}"),
    };
    Ok(Done { why: Some(why), ..created })
}

/// Describes what a replaced version keeps.
fn kept(state: &State, id: ProcessorId) -> Option<String> {
    let previous = state.processors.get(&id).filter(|processor| processor.role == Role::Previous)?;
    let (address, version) = (state.address(previous), split(&previous.definition.name).1);
    let aside = match previous.letters {
        0 => String::new(),
        letters => format!(" and {letters} events set aside (`evener dead-letter list {address}`)"),
    };
    Some(format!(
        "version {version} has stopped; it keeps its progress{aside} until `evener processor delete {address}`"
    ))
}
