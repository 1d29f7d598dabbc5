//! Converts a change of an application's processor to an instruction for its instances.

use std::cmp::Reverse;

use evener_core::common::SegmentId;

use super::{orders, readers::forget, status};
use crate::{
    api::{Change, Note, Operation, OperationState, Subject, What},
    codes,
    engine::{
        gateway::{Instruction, Order, ReportedProcessor, ReportedSegment, context_of},
        local::Engine,
    },
    error::ApiError,
    text::describe::time_text,
};

/// The part of an operator's reason that is kept.
const REASON_CHARS_MAX: usize = 1_024;

/// Returns whether a change names an application's processor, and repeats none that is in the log.
pub(in crate::engine) fn is_for_application(engine: &Engine, change: &Change) -> bool {
    let (what, state) = (&change.what, engine.cluster().state());
    what.verb().entry().path.starts_with("/processors/")
        && subject(what).processor.is_some_and(|name| context_of(&state, &name).is_some())
        && state.operations.iter().all(|known| known.operation != change.operation)
}

/// Makes a change, or in a dry run describes what it would do.
pub(in crate::engine) async fn change(engine: &Engine, change: Change) -> Result<Operation, ApiError> {
    let id = change.operation;
    let outcome = make(engine, change).await.and_then(|operation| match operation.state {
        OperationState::Refused => Err(invalid(operation.why.unwrap_or_default(), "see the application's log")),
        _ => Ok(Operation { note: None, ..operation }),
    });
    outcome.map_err(|error| error.operation(id))
}

async fn make(engine: &Engine, change: Change) -> Result<Operation, ApiError> {
    let Change { operation, principal, reason, dry_run, what, .. } = change;
    let note = Note {
        recorded: time_text(engine.cluster().wall_time()),
        principal: principal.map(|it| it.0),
        kind: what.verb().entry().word().into(),
        subject: subject(&what),
        reason: reason.map(|it| it.chars().take(REASON_CHARS_MAX).collect()),
        ..Note::default()
    };
    if let Some(first) = orders::operation(engine, operation).await {
        let is_same = first.note.as_ref().is_some_and(|it| (&it.kind, &it.subject) == (&note.kind, &note.subject));
        let other = || ApiError::new(&codes::OTHER_CHANGE, codes::OTHER_CHANGE.title);
        return is_same.then_some(Operation { dry_run, ..first }).ok_or_else(other);
    }
    let (host, processor) = status::find(engine, note.subject.processor.as_deref().unwrap_or_default()).await?;
    let instruction = instruction(&processor, &what)?;
    let (state, why, changed) = match describe(instruction) {
        words if dry_run => (OperationState::Done, format!("it would {words}; nothing was changed"), Some(1)),
        words => (OperationState::Waiting, format!("the application was asked to {words}"), None),
    };
    let operation = Operation { operation, state, why: Some(why), changed, events: None, dry_run, note: Some(note) };
    match (!dry_run).then_some(instruction) {
        Some(Instruction::Forget) if processor.is_absent => {
            forget(engine, processor.id).await?;
            Ok(Operation { state: OperationState::Done, why: None, changed: Some(1), ..operation })
        }
        Some(instruction) => {
            let sent = orders::send(engine, Order { host, processor: processor.name, instruction, operation }).await?;
            // Only now, or the host would record it again.
            if instruction == Instruction::Forget && sent.state != OperationState::Refused {
                forget(engine, processor.id).await?;
            }
            Ok(sent)
        }
        None => Ok(operation),
    }
}

fn subject(what: &What) -> Subject {
    let arguments = what.arguments();
    Subject {
        processor: arguments.iter().find_map(|it| it.name()).map(str::to_owned),
        segment: arguments.iter().find_map(|it| it.segment()).map(|id| id.0),
        ..Subject::default()
    }
}

/// Returns the instruction for a change.
fn instruction(of: &ReportedProcessor, what: &What) -> Result<Instruction, ApiError> {
    let name = &of.name;
    let refuse = |why: &str| invalid(why, &format!("see `evener processor show {name}`"));
    let claimed = |only: Option<SegmentId>| {
        if let Some(id) = only.filter(|id| of.segments.iter().all(|it| it.id != id.0)) {
            return Err(ApiError::new(&codes::UNKNOWN_SEGMENT, format!("processor {name} has no segment {id}")));
        }
        let all: Vec<_> =
            of.segments.iter().filter(|it| it.owner.is_some() && only.is_none_or(|id| it.id == id.0)).collect();
        if all.is_empty() { Err(refuse("only a segment that an instance has claimed can be changed")) } else { Ok(all) }
    };
    let sibling = |half: &ReportedSegment| of.segments.iter().find(|it| half.segment().sibling() == Some(it.segment()));
    Ok(match what {
        What::Delete(_) if of.instances.is_empty() || of.beyond_head.is_some() => Instruction::Forget,
        What::Delete(_) => return Err(refuse("its application is connected: remove the processor there first")),
        What::Pause(_) | What::Resume(_) if of.instances.is_empty() => {
            return Err(refuse("no instance of its application is connected"));
        }
        // The last report may be stale: the application can stop and start the processor itself.
        What::Pause(_) => Instruction::Pause,
        What::Resume(_) => Instruction::Resume,
        What::Release(_, id) => Instruction::Release(claimed(Some(*id))?[0].id),
        What::Split(_, id) => {
            let largest = claimed(*id)?.into_iter().min_by_key(|it| (it.mask, it.token));
            Instruction::Split(largest.expect("at least one is claimed").id)
        }
        What::Merge(_, id) => {
            let pairs = claimed(*id)?.into_iter().filter_map(|it| Some((it, sibling(it)?)));
            let pair = pairs.min_by_key(|(half, other)| (Reverse(half.mask), half.owner != other.owner));
            let (half, other) = pair.ok_or_else(|| refuse("the segment has no sibling of the same size"))?;
            Instruction::Merge(half.id, other.id)
        }
        _ => {
            let why = format!("`{}` does not apply to {name}, which runs in an application", what.verb().entry().words);
            return Err(invalid(
                why,
                "use pause, resume, split, merge or release; make other changes in the application",
            ));
        }
    })
}

fn describe(instruction: Instruction) -> String {
    match instruction {
        Instruction::Pause => "stop the processor on all instances".into(),
        Instruction::Resume => "start the processor on all instances".into(),
        Instruction::Split(id) => format!("split segment {id}"),
        Instruction::Merge(id, other) => {
            format!("merge segments {id} and {other} (a pooled processor may handle some events again)")
        }
        Instruction::Release(id) => format!("release segment {id}"),
        Instruction::Forget => {
            "remove the processor from the list, so that events expire without it; its tokens stay".into()
        }
    }
}

fn invalid(why: impl Into<String>, hint: &str) -> ApiError {
    ApiError::new(&codes::INVALID_CHANGE, why).hint(hint)
}
