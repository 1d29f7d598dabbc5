//! Edits of processors and of dead letters, checked before they are proposed.

use evener_core::{
    command::{self, Preview},
    common::FeatureLevel,
    events::{DataKind, Event},
    processor::{
        CannotKeep, Definition, DefinitionEdit, InvalidDefinition, Kept,
        dead_letter::{DeadLetterEdit, Payload},
        declaration::{Policy, Types},
    },
};
use serde_json::value::RawValue;

use super::{Done, added, attached, declarations::Declarations, may_run, perform, scale};
use crate::{
    api::Change,
    cloudevent, codes,
    engine::local::Engine,
    error::ApiError,
    model::{
        definition::{check_waits, differences},
        webhook_target,
    },
    settings::Value as _,
};

/// Applies the failure policy that a Rust worker sends as an edit when it starts.
pub(super) async fn declared(engine: &Engine, name: String, policy: Policy, change: &Change) -> Result<Done, ApiError> {
    let edit = Declarations(engine).policy_change(&name, policy).await?.edit;
    let done = if edit == DefinitionEdit::default() {
        Done { changed: Some(0), ..Done::complete(Some("no change: an operator's edit holds".into())) }
    } else {
        edit_processor(engine, name.clone(), edit, Kept::default(), change).await?
    };
    if !change.dry_run {
        Declarations(engine).declare(&name, policy, Types::new()).await?;
    }
    Ok(done)
}

/// Edits the definition of a processor, and says what is different then.
pub(super) async fn edit_processor(
    engine: &Engine,
    name: String,
    named: DefinitionEdit,
    kept: Kept,
    change: &Change,
) -> Result<Done, ApiError> {
    engine.cluster().barrier().await.map_err(|error| engine.api_error(error))?;
    let known = engine.cluster().state().processor(&name).map(|processor| processor.definition.clone());
    let edit = match &known {
        Some(known) => kept.complete(&named, known).map_err(|part| cannot_keep(&name, part))?,
        None if kept.url => {
            return Err(ApiError::new(&codes::UNKNOWN_PROCESSOR, format!("there is no processor {name}")));
        }
        None => named.clone(),
    };
    if let Some(handler) = &edit.handler {
        let wrong = |why| ApiError::new(&codes::INVALID_CHANGE, why);
        may_run(engine, &name, handler)?;
        handler.check_new().map_err(|unfit| wrong(unfit.to_string()))?;
        handler.webhook().map_or(Ok(()), |(target, _)| webhook_target::check_headers(target)).map_err(wrong)?;
    }
    let wanted = known.as_ref().map(|known| known.edited(&edit));
    let check = |wanted: &Definition| wanted.check_functions().and_then(|()| wanted.check_concurrency());
    if let Some(Err(unfit)) = wanted.as_ref().map(check) {
        let error = ApiError::new(&codes::INVALID_CHANGE, unfit.to_string());
        let is_concurrency = matches!(unfit, InvalidDefinition::NotConcurrent(_)) && named.concurrency.is_none();
        return Err(if is_concurrency {
            error.hint("also set the concurrency to 1, with --concurrency")
        } else {
            error
        });
    }
    if let Some(wanted) = wanted.as_ref().filter(|_| edit.first_ms.or(edit.max_ms).is_some()) {
        check_waits(wanted.backoff)?;
    }
    let mut differences = known.zip(wanted).map(|(known, wanted)| differences(&known, &wanted)).unwrap_or_default();
    differences.extend(added::by_edit(engine, &name, &edit).await);
    let keeps_parts = kept != Kept::default() || named.handler.is_some();
    let command = match keeps_parts && engine.cluster().state().level >= FeatureLevel::SAFE_DEFAULTS {
        true => command::Change::EditKeeping(name, named, kept),
        false => command::Change::Edit(name, edit),
    };
    differences.extend(scale::ends_automatic(&engine.cluster().state(), &command, change.dry_run));
    let attached = attached::deadline(engine, &command, change)?;
    let is_new = attached.is_some() && engine.cluster().state().repeated(change.operation, &command).is_none();
    let mut done = perform(engine, command, attached, Preview::default(), change).await?;
    if let Some(deadline) = change.deadline.filter(|_| is_new) {
        differences.push(format!("deadline changes to {}", deadline.show()));
        done.changed = Some(1);
    }
    if differences.is_empty() || done.changed != Some(1) {
        return Ok(done);
    }
    let unchanged = if change.dry_run { "; nothing was changed" } else { "" };
    Ok(Done { why: Some(differences.join("; ") + unchanged), ..done })
}

fn cannot_keep(name: &str, part: CannotKeep) -> ApiError {
    let (message, hint) = match part {
        CannotKeep::Criteria => (
            format!("the criteria of {name} have items with different tags, so its types or tags cannot change alone"),
            "replace the criteria: give both types and tags, or `criteria` in JSON",
        ),
        CannotKeep::Url => (
            format!("{name} has no webhook, so a batch size or a header needs `webhook`"),
            "also give the URL to which the events are posted",
        ),
    };
    ApiError::new(&codes::INVALID_CHANGE, message).hint(hint)
}

/// Checks that the payload of an edit could be that of an event.
pub(super) fn checked(edit: DeadLetterEdit) -> Result<DeadLetterEdit, ApiError> {
    let Some(Payload { kind, data }) = &edit.payload else { return Ok(edit) };
    let wrong = |why: String| ApiError::new(&codes::INVALID_CHANGE, format!("the new payload cannot be used: {why}"));
    if *kind == DataKind::Json {
        serde_json::from_slice::<&RawValue>(data).map_err(|error| wrong(format!("it is not JSON: {error}")))?;
    }
    let event = Event { data_kind: *kind, data: data.clone(), ..Event::default() };
    cloudevent::check(&event).map_err(|error| wrong(error.to_string()))?;
    Ok(edit)
}
