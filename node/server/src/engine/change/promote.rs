//! Promotions of versions, with what the previous version keeps.

use evener_api::internal::{check_promotion, promoted_version};
use evener_core::{
    command::{self, Command, Preview, WorkerChange},
    common::{ProcessorId, plural::some},
    processor::version::{AddedPhase, Role, full_name, split},
    state::State,
};
use uuid::Uuid;

use super::{Done, added, confirmation::is_known, decide, perform, propose, versions::describe_added};
use crate::{
    api::{Change, OperationState, What},
    engine::local::Engine,
    error::ApiError,
    model::promotion::Promotion,
};

/// Promotes a version of a processor, and says what becomes of the events that it adds.
pub(super) async fn promote(
    engine: &Engine,
    name: String,
    mut promotion: Promotion,
    preview: Preview,
    change: &Change,
) -> Result<Done, ApiError> {
    let handle_added = change.handle_added;
    if handle_added {
        engine.cluster().barrier().await.map_err(|error| engine.api_error(error))?;
    }
    if !is_known(&engine.cluster().state(), change.operation) {
        check_promotion(promotion, &engine.cluster().state(), &name)?;
    }
    let base = split(&name).0;
    let meant = engine.cluster().with_state(|state, _| {
        let version = promoted_version(promotion, state, &name)?;
        Some((version, state.defined(&full_name(base, version))?.id))
    });
    let Some((version, id)) = meant else { return replace(engine, name, promotion, preview, change).await };
    // Without a number, the latest version would be refused if it is in place.
    promotion.version = promotion.version.or(handle_added.then_some(version));
    let left = left_note(engine, base, id).await;
    let mut done = replace(engine, name.clone(), promotion, preview, change).await?.noting(left.as_deref());
    let note = added_note(engine, id, handle_added).await;
    if handle_added && !change.dry_run && done.state != OperationState::Refused {
        propose(engine, Command::Workers(WorkerChange::HandleAdded(id))).await?;
    }
    if handle_added && note.is_some() && done.changed == Some(0) {
        (done.changed, done.why) = (Some(1), change.dry_run.then(|| "nothing was changed".into()));
    }
    Ok(done.noting(note.as_deref()))
}

/// Describes the added events that the version in place has not handled as new, if it is not the one to be promoted.
async fn left_note(engine: &Engine, base: &str, promoted: ProcessorId) -> Option<String> {
    let present = engine.cluster().state().id_of(base).filter(|present| *present != promoted)?;
    let events = added::of_version(engine, present, added::READ_EVENTS_MAX).await?.of("added event");
    Some(format!(
        "the replaced version got {events} only as replays; after this, only `reset --as-new` delivers them as new"
    ))
}

/// Describes the events that a version adds and that no version has handled as new, if there are any.
async fn added_note(engine: &Engine, id: ProcessorId, handle_added: bool) -> Option<String> {
    let count = added::of_version(engine, id, added::READ_EVENTS_MAX).await?;
    let state = engine.cluster().state();
    let is_wanted = handle_added || state.unhandled_added(id)?.phase == AddedPhase::Wanted;
    Some(describe_added(&state.processors.get(&id)?.definition.name, &count.of("added event"), is_wanted))
}

/// Promotes a version of a processor, and says what the previous one keeps.
async fn replace(
    engine: &Engine,
    name: String,
    promotion: Promotion,
    preview: Preview,
    change: &Change,
) -> Result<Done, ApiError> {
    let previous = engine.cluster().state().processor(split(&name).0).map(|processor| processor.id);
    let is_repeated = is_known(&engine.cluster().state(), change.operation);
    let done = perform(engine, command::Change::Promote(name, promotion.into()), None, preview, change).await?;
    if change.dry_run || is_repeated || done.state != OperationState::Done || done.changed != Some(1) {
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
    let promoted =
        decide(engine, promote, None, Preview::default(), &Change { operation, what, ..change.clone() }).await;
    let why = match promoted {
        Ok(_) => "it replaces the current version once it has caught up".to_owned(),
        Err(error) if error.may_repeat() => return Err(error),
        Err(error) => format!("it was created, but not promoted: {error}"),
    };
    let Some(id) = engine.cluster().state().defined(name).map(|version| version.id) else { return Ok(created) };
    Ok(Done { why: Some(why), ..created }.noting(added_note(engine, id, false).await.as_deref()))
}

/// Describes what a replaced version keeps.
fn kept(state: &State, id: ProcessorId) -> Option<String> {
    let previous = state.processors.get(&id).filter(|processor| processor.role == Role::Previous)?;
    let (address, version) = (state.address(previous), split(&previous.definition.name).1);
    let aside = match previous.failed_events() {
        0 => String::new(),
        dead_letters => format!(" and {} set aside (`evener dead-letter list {address}`)", some(dead_letters, "event")),
    };
    Some(format!(
        "version {version} has stopped; it keeps its progress{aside} until `evener processor delete {address}`"
    ))
}
