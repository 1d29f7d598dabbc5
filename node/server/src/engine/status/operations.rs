//! The operations in the replicated state: who changed what, why, and with what outcome. The latest `operations_max`
//! are kept.

use std::collections::BTreeSet;

use evener_api::internal::{HISTORY_OPERATIONS_MAX, kinds};
use evener_core::{
    command::Outcome,
    state::{self, ChangeKind, State},
};
use uuid::Uuid;

use crate::{
    api::{Note, OPERATIONS_PAGE, OPERATIONS_PAGE_MAX, Operation, OperationFilter, OperationState, Subject},
    codes,
    engine::{change::waits_for, events::names, local::Engine},
    error::ApiError,
    settings,
    text::describe::{kind_word, time_text},
};

/// Validates a filter.
pub(in crate::engine) fn check(filter: &OperationFilter) -> Result<(), ApiError> {
    let limit = filter.limit.unwrap_or(OPERATIONS_PAGE);
    if !(1..=OPERATIONS_PAGE_MAX).contains(&limit) {
        let message =
            format!("a page must have 1 to {OPERATIONS_PAGE_MAX} operations (operations_page_max), not {limit}");
        let hint = "request older ones with `before` (--before), the id of the last one";
        return Err(ApiError::new(&codes::BAD_QUERY, message).hint(hint));
    }
    filter.kind.as_ref().map_or(Ok(()), |kind| known_kind(kind))
}

/// Lists the operations that match, newest first.
pub(in crate::engine) fn list(engine: &Engine, filter: &OperationFilter) -> Result<Vec<Operation>, ApiError> {
    let limit = usize::try_from(filter.limit.unwrap_or(OPERATIONS_PAGE)).unwrap_or(usize::MAX);
    let state = engine.cluster().state();
    let end = match filter.before {
        None => state.operations.len(),
        Some(id) => state.operations.iter().position(|known| known.operation == id).ok_or_else(|| unknown(id))?,
    };
    let wanted = state.operations.iter().take(end).rev().filter(|known| matches(&state, known, filter));
    Ok(wanted.take(limit).map(|known| shown(engine, &state, known)).collect())
}

/// Returns the latest operations on a processor, newest first.
pub(in crate::engine) fn history(engine: &Engine, processor: &str) -> Vec<Operation> {
    let state = engine.cluster().state();
    let of = |known: &&state::Operation| {
        !known.kind.is_of_context() && known.subject.processor.as_deref() == Some(processor)
    };
    let wanted = state.operations.iter().rev().filter(of).take(HISTORY_OPERATIONS_MAX);
    wanted.map(|known| shown(engine, &state, known)).collect()
}

/// Returns the operation with this id.
pub(in crate::engine) fn one(engine: &Engine, id: Uuid) -> Result<Operation, ApiError> {
    let state = engine.cluster().state();
    let known = state.operations.iter().find(|known| known.operation == id).ok_or_else(|| unknown(id))?;
    Ok(shown(engine, &state, known))
}

fn unknown(id: Uuid) -> ApiError {
    ApiError::new(&codes::UNKNOWN_OPERATION, format!("there is no operation {id}"))
}

fn known_kind(kind: &str) -> Result<(), ApiError> {
    let known = BTreeSet::from_iter(kinds());
    if known.contains(kind) {
        return Ok(());
    }
    let all = known.iter().copied().collect::<Vec<_>>().join(", ");
    let error = ApiError::new(&codes::BAD_QUERY, format!("unknown operation kind '{kind}'"));
    Err(error.hint(match settings::nearest(kind, known.iter().map(|&known| known.to_owned())) {
        Some(near) => format!("did you mean {near}? The kinds are {all}"),
        None => format!("the kinds are {all}"),
    }))
}

fn matches(state: &State, known: &state::Operation, filter: &OperationFilter) -> bool {
    let subject = &known.subject;
    let node = |name: &String| {
        let called = subject.member.as_ref() == Some(name) || subject.address.as_ref() == Some(name);
        called || subject.node.is_some_and(|node| state.name_of(node) == *name)
    };
    let processor = |name| !known.kind.is_of_context() && subject.processor.as_ref() == Some(name);
    filter.processor.as_ref().is_none_or(processor)
        && filter.kind.as_ref().is_none_or(|kind| kind_word(known.kind) == kind)
        && filter.node.as_ref().is_none_or(node)
}

fn shown(engine: &Engine, state: &State, known: &state::Operation) -> Operation {
    let waits = || known.goal.as_ref().and_then(|goal| waits_for(engine, state, goal));
    let (mut code, mut changed) = (None, None);
    let (reached, why) = match &known.outcome {
        Outcome::Refused(why) => {
            let error = ApiError::from(why.clone());
            code = Some(error.code.into_owned());
            (OperationState::Refused, Some(error.message))
        }
        outcome => {
            changed = if let Outcome::Changed(changed) = outcome { Some(*changed) } else { None };
            waits().map_or((OperationState::Done, None), |why| (OperationState::Waiting, Some(why)))
        }
    };
    let (mut subject, mut why) = (subject(state, known.kind, &known.subject), why);
    if let Some((processor, sequence)) = known.subject.processor.as_ref().zip(known.subject.sequence.as_ref()) {
        let name = names::of_operation(engine.cluster().events(), state, processor, sequence);
        // A refusal quotes the name.
        why = why.filter(|_| name == sequence.name);
        subject.sequence = Some(name);
    }
    let note = Note {
        recorded: time_text(known.recorded),
        index: known.index.0,
        principal: known.principal.as_ref().map(|principal| principal.0.clone()),
        kind: kind_word(known.kind).to_owned(),
        subject,
        reason: known.reason.clone(),
        code,
    };
    let operation = known.operation;
    Operation { operation, state: reached, why, changed, events: None, dry_run: false, note: Some(note) }
}

fn subject(state: &State, kind: ChangeKind, of: &state::Subject) -> Subject {
    let (context, processor) = if kind.is_of_context() { (&of.processor, &None) } else { (&None, &of.processor) };
    let component = of.sequence.as_ref().map(|sequence| sequence.component.0);
    Subject {
        processor: processor.clone(),
        segment: of.segment.map(|segment| segment.0),
        position: of.position.map(|position| position.0),
        sequence: of.sequence.as_ref().map(|sequence| sequence.name.clone()),
        component: component.filter(|component| *component != 0),
        node: of.member.clone().or_else(|| of.node.map(|node| state.name_of(node))),
        node_id: of.node.map(|node| node.0),
        address: of.address.clone(),
        context: context.clone(),
    }
}
