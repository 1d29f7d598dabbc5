//! Changes. Each is one command with an operation id, and is answered within two seconds with its outcome or with what
//! it is waiting for.

pub(super) mod added;
mod attached;
mod change_log;
mod confirmation;
mod dead_letters;
pub(super) mod declarations;
mod drain;
mod edit;
mod emit_to;
mod limit;
pub(super) mod losses;
mod members;
mod position_at;
mod promote;
mod reset;
mod scale;
pub(super) mod tables;
pub(super) mod versions;

use evener_core::{
    command::{self, Command, DeadLetterChange, Existing, Mark, Operate, Outcome, Preview, RefusalReason},
    common::NodeId,
    events::context,
    processor::{Handler, Start, dead_letter::DeadLetterEdit},
    state::{ChangeKind, Goal, State},
};
use tokio::time::timeout;
use uuid::Uuid;

use super::local::{ANSWER_WAIT, Engine};
use crate::{
    api::{Change, ChangeReport, Operation, OperationState, What},
    codes,
    error::ApiError,
    model::{start::CreateRequest, webhook_target},
};

#[cfg(test)]
pub(in crate::engine) use change_log::passes_over;
pub(crate) use change_log::watch_unowned;
use position_at::position_at;
pub(super) use reset::reset_waits_for;

/// Makes a change, or in a dry run describes what it would do.
pub(super) async fn change(engine: &Engine, change: &Change) -> Result<ChangeReport, ApiError> {
    let id = change.operation;
    if matches!(change.what, What::Delete(_) | What::Drop(..) | What::Skip(..) | What::Reset(..) | What::Promote(..)) {
        // Their answers depend on the state before them. Without a majority, the proposal reports the failure.
        let _ = timeout(ANSWER_WAIT, engine.cluster().barrier()).await;
    }
    let request = super::events::names::resolved(&engine.cluster().state(), change);
    let position = change_log::passes_over(&engine.cluster().state(), &request.what);
    let position = position.filter(|_| !confirmation::is_known(&engine.cluster().state(), id));
    match make(engine, &request).await {
        Ok(done) => {
            change_log::changed(change, &done, position);
            let Done { state, why, changed, events, as_of, losses } = done;
            let why = why.into_iter().chain(losses).reduce(|why, loss| format!("{why}; {loss}"));
            let outcome = Operation { operation: id, state, why, changed, events, dry_run: change.dry_run, note: None };
            Ok(ChangeReport { outcome, as_of: as_of.map(|mark| mark.to_string()) })
        }
        Err(error) if error.is(&codes::OUTDATED) && request.as_of.is_some() => {
            Err(confirmation::outdated().operation(id))
        }
        Err(error) => Err(error.operation(id)),
    }
}

/// The outcome of a change, without its operation id.
pub(super) struct Done {
    /// Whether the change is done.
    pub state: OperationState,
    /// What was done, or what the change is waiting for.
    pub why: Option<String>,
    /// How many things it changed.
    pub changed: Option<u64>,
    /// How many set-aside events it discards.
    events: Option<u64>,
    /// In a dry run, the mark that confirms it.
    as_of: Option<Mark>,
    /// In a dry run, what would be lost or missing.
    losses: Vec<String>,
}

impl Done {
    /// Returns the outcome of a change that is done.
    pub(super) fn complete(why: Option<String>) -> Self {
        Self { state: OperationState::Done, why, changed: None, events: None, as_of: None, losses: Vec::new() }
    }

    /// Adds a note to its description.
    fn noting(self, note: Option<&str>) -> Self {
        let why = self.why.into_iter().chain(note.map(str::to_owned)).reduce(|why, note| format!("{why}; {note}"));
        Self { why, ..self }
    }

    /// Returns the outcome of a change that is committed but not in effect yet.
    pub(super) fn waiting(why: impl Into<String>) -> Self {
        Self { state: OperationState::Waiting, ..Self::complete(Some(why.into())) }
    }
}

/// Converts a change to its command and performs it.
async fn make(engine: &Engine, change: &Change) -> Result<Done, ApiError> {
    use command::Change as To;
    let preview = Preview { as_of: change.as_of, ..Preview::default() };
    let command = match change.what.clone() {
        What::Create(request) => return create(engine, *request, change).await,
        What::EditProcessor(name, edit) => {
            return match change.declared_policy() {
                Some(policy) => edit::declared(engine, name, policy, change).await,
                None => edit::edit_processor(engine, name, edit, change.kept, change).await,
            };
        }
        What::Promote(name, promotion) => return promote::promote(engine, name, promotion, preview, change).await,
        What::Delete(name) => To::Delete(name),
        What::Pause(name) => To::Pause(name, true),
        What::Resume(name) => To::Pause(name, false),
        What::Throttle(_, Some(0)) => {
            let why = "the rate must be at least 1 event per second; to stop a processor, pause it";
            return Err(ApiError::new(&codes::INVALID_CHANGE, why));
        }
        What::Throttle(name, rate) => To::Throttle(name, rate),
        What::Scale(name, None, None, Some(true)) => return scale::make_automatic(engine, name, change).await,
        What::Scale(.., Some(true)) => {
            let why = "`auto` cannot be combined with `min` or `max`: an automatic processor has no bounds";
            return Err(ApiError::new(&codes::INVALID_CHANGE, why));
        }
        What::Scale(name, min, max, _) => {
            let bounds = scale::bounds(engine, &name, min, max).await?;
            To::Scale(name, bounds)
        }
        What::Release(name, segment) => To::Release(name, segment),
        What::Unpin(name, segment) => To::Unpin(name, segment),
        What::SkipEvent(name, segment, position) => To::SkipEvent(name, segment, position),
        What::Reset(name, request) => return reset::reset(engine, name, &request, change).await,
        What::Split(name, segment) => To::Split(name, segment),
        What::Merge(name, segment) => To::Merge(name, segment),
        What::Move(name, segment, node) => {
            let first = first_node(&engine.cluster().state(), change, ChangeKind::Move, Some(&node));
            let node = first.map_or_else(|| member(&engine.cluster().state(), &node), Ok)?;
            To::Move(name, segment, node)
        }
        What::Claim(name, segment, node) => To::Claim(name, segment, claimant(engine, change, node.as_deref())?),
        What::Retry(name, selection) => To::DeadLetters(name, selection, DeadLetterChange::Retry),
        What::Skip(name, selection) => To::DeadLetters(name, selection, DeadLetterChange::Skip),
        What::Drop(name, selection) => To::DeadLetters(name, selection, DeadLetterChange::Drop),
        What::Edit(name, edit) => To::EditDeadLetter(name, edit::checked(edit)?),
        What::CreateContext(name) => {
            check_context(&name)?;
            To::CreateContext(name)
        }
        What::MergeContexts(name, sources, remove) => {
            check_context(&name)?;
            check_sources(&engine.cluster().state(), &name, &sources, remove == Some(true))?;
            To::MergeContexts(name, sources)
        }
        What::DeleteContext(name) => To::DeleteContext(name),
        What::SetLimit(name, value) => return limit::set_limit(engine, &name, value, change).await,
        What::Join(peer) => To::Expect(peer),
        What::Leave(node) => return members::leave(engine, &node, preview, change).await,
        What::Transfer(node) => return members::transfer(engine, node.as_deref(), change).await,
    };
    let note = dead_letters::why_not_retried(&engine.cluster().state(), change)?;
    let ends_automatic = scale::ends_automatic(&engine.cluster().state(), &command, change.dry_run);
    let done = perform(engine, command, None, preview, change).await?;
    let ends_automatic = ends_automatic.filter(|_| done.changed != Some(0));
    Ok(done.noting(note.or(ends_automatic).as_deref()))
}

fn check_context(name: &str) -> Result<(), ApiError> {
    let wrong = |why| ApiError::new(&codes::INVALID_CHANGE, format!("the name of a context {why}"));
    context::check_new(name).map_err(wrong)
}

/// Checks that the contexts to merge exist, and that the merged context keeps all that it has unless others are to be
/// removed: a request that is meant to add one may name only that one.
fn check_sources(state: &State, name: &str, sources: &[String], remove: bool) -> Result<(), ApiError> {
    if let Some(unknown) = sources.iter().find(|source| !state.contexts.contains_key(&context::of(source))) {
        return Err(ApiError::new(&codes::UNKNOWN_CONTEXT, format!("there is no context {unknown}")));
    }
    let merges = state.contexts.get(&context::of(name)).into_iter().flat_map(|known| &known.merges);
    let present: Vec<String> =
        merges.filter(|source| source.to.is_none()).map(|source| state.context_name(source.context)).collect();
    let lost: Vec<&str> = present.iter().filter(|source| !sources.contains(source)).map(String::as_str).collect();
    if lost.is_empty() || remove {
        return Ok(());
    }
    let added = sources.iter().filter(|source| !present.contains(source));
    let all: Vec<&str> = present.iter().chain(added).map(String::as_str).collect();
    let message = format!(
        "the merged context {name} would lose {}: their later events would be missing from it",
        lost.join(", ")
    );
    let hint = format!(
        "to keep them, run `evener context merge {name} {}`; to remove them, add --remove, or \"remove\": true in JSON",
        all.join(" ")
    );
    Err(ApiError::new(&codes::INVALID_CHANGE, message).hint(hint))
}

/// Proposes a change and waits briefly for it to take effect. The `attached` commands follow in the same entry, and
/// the `preview` may confirm a dry run.
async fn perform(
    engine: &Engine,
    command: command::Change,
    attached: impl IntoIterator<Item = Command>,
    preview: Preview,
    change: &Change,
) -> Result<Done, ApiError> {
    if change.dry_run {
        command.may_be_proposed()?;
        attached::stubs(engine, &command, change).await?;
        if let Some(first) = repeated(engine, &command, change) {
            let first = first?;
            return Ok(reached(engine, change.operation).await.map_or(first, Done::waiting));
        }
        let state = engine.cluster().state();
        let done = to_done(state.try_change(&command), |touched| Some(trial(&change.what, touched)))?;
        let losses = if done.changed == Some(0) { Vec::new() } else { losses::of(&state, &command) };
        let as_of = state.mark(&command);
        return Ok(Done { losses, as_of, ..confirmation::counted(done, &command, None, as_of) });
    }
    let found = {
        let state = engine.cluster().state();
        state.mark(&command).filter(|_| !confirmation::is_known(&state, change.operation))
    };
    let done = decide(engine, command.clone(), attached, preview, change).await?;
    let done = confirmation::counted(done, &command, preview.as_of, found);
    Ok(reached(engine, change.operation).await.map_or(done, Done::waiting))
}

/// Returns the answer to a change whose operation id is already known, without proposing it; `None` if the id is new.
pub(super) fn repeated(engine: &Engine, command: &command::Change, change: &Change) -> Option<Result<Done, ApiError>> {
    let outcome = engine.cluster().state().repeated(change.operation, command)?;
    Some(decided(outcome, said(command)))
}

/// Describes what a change would do.
fn trial(what: &What, touched: u64) -> String {
    if let What::SkipEvent(.., position) = what {
        return format!("it would skip the event at position {position}; nothing was changed");
    }
    if let (What::Leave(node), 1..) = (what, touched) {
        return format!("it would remove {node}, which cannot rejoin with its current data; nothing was changed");
    }
    let (_, thing) = what.verb_and_thing();
    match touched {
        0 => "no change: already in this state".to_owned(),
        1 => format!("it would change 1 {thing}; nothing was changed"),
        _ => format!("it would change {touched} {thing}s; nothing was changed"),
    }
}

/// Proposes a change.
async fn decide(
    engine: &Engine,
    command: command::Change,
    attached: impl IntoIterator<Item = Command>,
    preview: Preview,
    change: &Change,
) -> Result<Done, ApiError> {
    let (said, stubs) = (said(&command), attached::stubs(engine, &command, change).await?);
    let Change { operation, ref principal, ref reason, .. } = *change;
    let (principal, reason) = (principal.clone(), reason.clone());
    let operate = Operate { operation, principal, reason, change: command };
    let first = confirmation::command(&engine.cluster().state(), operate.clone(), preview)?;
    let commands: Vec<_> = [first].into_iter().chain(stubs).chain(attached).collect();
    let mut outcome = propose_together(engine, &commands).await?;
    // A change that lets the server choose the node may be repeated on another server, which has not applied the first
    // attempt and chooses a different node. The log rejects that; repeat the first choice.
    if let Some(first) = first_choice(&change.what, &outcome) {
        let change = with_node(operate.change.clone(), first);
        outcome = propose(engine, Command::Operate(Operate { change, ..operate })).await?;
    }
    decided(outcome, said)
}

/// Proposes an operation, and waits until this node has applied it: the leader answers earlier, and only the applied
/// state says whether the operation still waits for something.
pub(super) async fn propose(engine: &Engine, command: Command) -> Result<Outcome, ApiError> {
    propose_together(engine, &[command]).await
}

/// Proposes commands in one entry as [`propose`] does, and returns the outcome of the first.
async fn propose_together(engine: &Engine, commands: &[Command]) -> Result<Outcome, ApiError> {
    let proposed = engine.cluster().propose_all(commands).await;
    let (index, outcomes) = proposed.map_err(|error| engine.api_error(error))?;
    let mut applied = engine.cluster().applied();
    let is_applied = timeout(ANSWER_WAIT, applied.wait_for(|applied| applied.index >= index)).await.is_ok();
    let why = "the change is in the log, but this node has not applied it yet";
    outcomes.into_iter().next().filter(|_| is_applied).ok_or_else(|| ApiError::new(&codes::OUTCOME_UNKNOWN, why))
}

/// Converts the outcome of a command; `said` describes a change that was made.
fn decided(outcome: Outcome, said: Option<String>) -> Result<Done, ApiError> {
    to_done(outcome, |changed| match said {
        _ if changed == 0 => Some("no change: already in this state".to_owned()),
        said => said,
    })
}

/// Returns the node that was chosen when this change was first made, if the change does not name a node and this is a
/// repetition.
pub(super) fn first_choice(what: &What, outcome: &Outcome) -> Option<NodeId> {
    let Outcome::Refused(RefusalReason::Exists(Existing::Operation { kind, subject, .. })) = outcome else {
        return None;
    };
    match (what, kind) {
        (What::Claim(_, _, None), ChangeKind::Claim) | (What::Transfer(None), ChangeKind::Lead) => subject.node,
        _ => None,
    }
}

fn with_node(change: command::Change, node: NodeId) -> command::Change {
    match change {
        command::Change::Claim(name, segment, _) => command::Change::Claim(name, segment, node),
        command::Change::Lead(_, term) => command::Change::Lead(node, term),
        other => other,
    }
}

/// Describes a change that was made, if its name does not say everything.
fn said(change: &command::Change) -> Option<String> {
    match change {
        command::Change::SkipEvent(.., position) => Some(format!("the event at position {position} was skipped")),
        command::Change::EditDeadLetter(_, DeadLetterEdit { payload: Some(_), .. }) => {
            Some("handlers receive the new payload from the next attempt on".into())
        }
        command::Change::EditDeadLetter(..) => Some("handlers receive the original payload again".into()),
        _ => None,
    }
}

/// Returns the node to which a change was first applied, if this is a repetition: that node may have left since, its
/// name may belong to another one, or the server may choose another one if none is named.
pub(super) fn first_node(state: &State, change: &Change, kind: ChangeKind, name: Option<&str>) -> Option<NodeId> {
    let known = state.operations.iter().find(|known| known.operation == change.operation && known.kind == kind)?;
    let same = name.is_none_or(|name| known.subject.member.as_deref() == Some(name));
    known.subject.node.filter(|_| same)
}

/// Returns the goal that an operation has not reached yet, if any.
pub(super) fn goal_of(engine: &Engine, operation: Uuid) -> Option<Goal> {
    let state = engine.cluster().state();
    let known = state.operations.iter().find(|known| known.operation == operation)?;
    known.goal.clone().filter(|goal| waits_for(engine, &state, goal).is_some())
}

/// Waits briefly until an operation has taken effect. Returns what it is waiting for if that takes longer.
pub(super) async fn reached(engine: &Engine, operation: Uuid) -> Option<String> {
    let waits = || goal_of(engine, operation);
    timeout(ANSWER_WAIT, engine.cluster().until(|| waits().is_none())).await.err()?;
    let goal = waits()?;
    waits_for(engine, &engine.cluster().state(), &goal)
}

/// Describes what a goal is waiting for; `None` if it is reached.
pub(super) fn waits_for(engine: &Engine, state: &State, goal: &Goal) -> Option<String> {
    if let Goal::Leads(node, term) = goal {
        let (leadership, name) = (engine.cluster().leadership().borrow().clone(), state.name_of(*node));
        let over = leadership.term > *term || leadership.leader == Some(*node);
        return (!over).then(|| {
            format!("{name} was asked to become the leader but has not taken over yet: its log may not be up to date")
        });
    }
    if let Goal::Left(node) = goal {
        return members::leave_waits_for(engine, state, *node);
    }
    (!state.reached(goal)).then(|| match goal {
        Goal::Settled(id, segment) => {
            let record = state.processors.get(id).and_then(|processor| processor.segments.get(segment));
            let owner = record.and_then(|record| record.claim.owner);
            let owner = owner.map_or_else(|| "its owner".to_owned(), |owner| state.name_of(owner));
            format!("{owner} first finishes the events that it is handling there")
        }
        Goal::Joined(peer) => members::how_to_join(engine, peer),
        Goal::Drained(node) => drain::waits_for(state, *node),
        Goal::Promoted(id) => {
            versions::waits_for(state, *id).unwrap_or_else(|| "the version was deleted in the meantime".to_owned())
        }
        Goal::Reset(id) => reset_waits_for(state, *id).unwrap_or_default(),
        Goal::Leads(..) | Goal::Left(_) => unreachable!("these goals were handled above"),
    })
}

/// Checks that clients may give a processor this handler on this node.
fn may_run(engine: &Engine, processor: &str, handler: &Handler) -> Result<(), ApiError> {
    match handler {
        Handler::Exec(_) if !engine.permissions().exec => {
            let message = format!("processor {processor} would run a program, which this node does not allow");
            return Err(ApiError::new(&codes::EXEC_NOT_ALLOWED, message));
        }
        Handler::Webhook(url) | Handler::WebhookBatch(url, _) => {
            let target = webhook_target::parse(url).map_err(|why| ApiError::new(&codes::INVALID_CHANGE, why))?;
            if !webhook_target::is_allowed(&engine.permissions().webhook_hosts, &target) {
                let host = webhook_target::host_and_port(&target);
                let message = format!("this node does not allow webhooks to {host}, which processor {processor} uses");
                return Err(ApiError::new(&codes::WEBHOOK_NOT_ALLOWED, message));
            }
        }
        Handler::Exec(_) | Handler::Embedded | Handler::Remote => {}
    }
    Ok(())
}

async fn create(engine: &Engine, request: CreateRequest, change: &Change) -> Result<Done, ApiError> {
    let CreateRequest { mut definition, start_time, promote, is_automatic, .. } = request;
    let emit_to = change.emit_to.as_deref();
    may_run(engine, &definition.name, &definition.handler)?;
    let known = engine.cluster().state().defined(&definition.name).is_some();
    if let (Err(unfit), false) = (definition.check_new(), known) {
        return Err(ApiError::new(&codes::INVALID_CHANGE, unfit.to_string()));
    }
    if let Some(time) = start_time {
        definition.start = Start::At(position_at(engine, definition.context, time).await?);
    }
    let name = definition.name.clone();
    let target = emit_to::command(engine, &definition, change).await?;
    let command = command::Change::Create(definition.clone().into());
    let deadline = attached::deadline(engine, &command, change)?;
    let automatic = if is_automatic { attached::automatic(engine, &name, change).await? } else { None };
    let attached = Vec::from_iter(deadline.into_iter().chain(target).chain(automatic));
    let done = perform(engine, command, attached, Preview::default(), change).await?;
    // Another request may have created it first.
    emit_to::check(&engine.cluster().state(), &definition, emit_to)?;
    if promote && !change.dry_run { promote::after_creation(engine, &name, change, done).await } else { Ok(done) }
}

/// Returns the node to which a segment is assigned: the one with this name, or else this node.
fn claimant(engine: &Engine, change: &Change, name: Option<&str>) -> Result<NodeId, ApiError> {
    let state = engine.cluster().state();
    match (first_node(&state, change, ChangeKind::Claim, name), name) {
        (Some(first), _) => Ok(first),
        (None, Some(name)) => member(&state, name),
        (None, None) => Ok(engine.cluster().me()),
    }
}

fn to_done(outcome: Outcome, why: impl FnOnce(u64) -> Option<String>) -> Result<Done, ApiError> {
    match outcome {
        Outcome::Refused(why) => Err(why.into()),
        Outcome::Changed(changed) => Ok(Done { changed: Some(changed), ..Done::complete(why(changed)) }),
        _ => Ok(Done::complete(None)),
    }
}

/// Returns the id of the member called `name`.
pub(super) fn member(state: &State, name: &str) -> Result<NodeId, ApiError> {
    let found = state.member(name).map(|member| member.node);
    found.ok_or_else(|| {
        let names = state.members.values().map(|member| member.name.clone());
        let error = ApiError::new(&codes::UNKNOWN_NODE, format!("there is no member {name}"));
        match crate::settings::nearest(name, names) {
            Some(near) => error.hint(format!("did you mean {near}? `evener cluster status` lists the members")),
            None => error,
        }
    })
}
