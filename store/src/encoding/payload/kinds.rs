//! The body of each command and how it evolves. A kind keeps its number for all time.
//!
//! | kind | command | body in version 0 |
//! |---|---|---|
//! | 1 | `Bootstrap` | as in `versioned` |
//! | 2 | `Append` | as in [`payload`](crate::encoding::payload) |
//! | 3 | `Advance` | the value, encoded by [`codec`](crate::encoding::codec) |
//! | 4 | `Admit` | the value |
//! | 5 | `Remove` | the node |
//! | 6 | `Begin` | the value |
//! | 7 | `Drain` | the node and the session |
//! | 8 | `Expire` | the node and the session |
//! | 9 | `Assign` | the value |
//! | 10 | `HandOver` | the value |
//! | 11 | `Operate`, `Previewed` | as in `versioned` |
//! | 12 | `RaiseLevel` | the level |
//! | 13 | `HookDone` | the value |
//! | 14 | `Emit` | as in [`payload`](crate::encoding::payload) |
//! | 15 | `Restore` | the cluster |
//! | 16 | `Surveyed` | the value |
//! | 17 | `Access` | the value |
//! | 18 | `Announce` | the node, its session, the processor and the number of workers |
//! | 19 | `Storage` | the value |
//! | 20 | `Workers` | the value |
//! | 21 | `Elected` | the node and the term |
//! | 22 | `Observed` | the node, its session and the observation |
//!
//! ```text
//! version 0           [body]
//! version 1 to 15     [len v][len bytes of fields][body]
//! ```
//!
//! A command has the lowest version that can represent it, so commands without new fields are written as before, at no
//! cost. Rules for changes:
//!
//! - *A value gains a field*: it becomes a tagged field (see [`fields`](crate::encoding::fields)) of the command, in
//!   version 1. Its tag is listed in `versioned`. A build that does not know the tag stops, as at an unknown kind: the
//!   meaning of the field must not be guessed.
//! - *An enum gains a variant*: it is added at the end, and commands that use it get the next version of their kind, at
//!   which an older build stops. (`Tried` of dead letters and `SkipEvent` came in version 1; `Reset`, `Split`, `Merge`
//!   and `Move` in version 2; `EditDeadLetter`, `CreateContext` and `DeleteContext` in version 3; `Edit`, `Promote`,
//!   the handler `Remote`, the policy `FirstOf` and the selection `Caused` in version 4; `Scale`, `MergeContexts`, the
//!   handler `WebhookBatch` and the policies `Function` and `Components` in version 5; the selections `FailedBefore`
//!   and `OfType` in version 6; `List` of dead letters in version 7; `ResetAsNew` in version 9; the changes of storage
//!   and access of level 17 in version 10; `Renew` of dead letters in version 11; the changes of workers of level 20 in
//!   version 13; `Drain` and the changes of workers of level 22 in version 15; `EditKeeping`, `SetLimit`, the scale
//!   `AUTOMATIC` and the changes of workers `Automatic`, `Reshape` and `AnnounceAfter`, and excused failures, in
//!   version 16.) Otherwise the older build would skip the command as unreadable, and its state would diverge.
//! - *The meaning of a field or the order changes*: a new kind.
//! - *A feature level changes what existing commands do*: the commands that set it get the next version, and so do
//!   checkpoints, so that an older build stops before it applies them in its own way. (Level 12 came in version 8,
//!   level 13 in version 9, level 17 in version 10, level 18 in version 11, level 19 in version 12, level 20 in
//!   version 13, level 21 in version 14, level 22 in version 15, and level 23 in version 16.)

use evener_core::{
    access::AccessChange,
    command::{Change, Command, DeadLetterMove, Emit, Handled, Selection, WorkerChange},
    common::{FeatureLevel, NodeId, ProcessorId, SessionId},
    erasure::{self, StorageChange, Target},
    events::{Event, append::Append, timer::Effect},
    processor::{Handler, Sequencing, scale::Scale},
};

use super::{
    KIND_APPEND, KIND_EMIT, check_append, kind_of, put_append, split_emit, take_append, version_of,
    versioned::{
        emit_fields, put_bootstrap, put_loaded, put_operate, put_timers, put_tracking, take_bootstrap, take_operate,
        unknown_field,
    },
};
use crate::encoding::{
    codec::{DecodeError, EncodedEvent, put, take_body},
    fields::{Fields, fields_of},
    varint,
};

const KIND_WORKERS: u16 = 20;
const KIND_ELECTED: u16 = 21;
/// The latest kind.
const KIND_OBSERVED: u16 = 22;

const EMIT_HEAD: &str = "the head of emitted events";

/// The version from which on a body has fields.
const VERSION_FIELDS: u16 = 1;
/// The latest version of every kind.
pub(super) const VERSION: u16 = 16;

/// Writes the body of a command and returns its row: kind and version.
pub(super) fn put_command(out: &mut Vec<u8>, command: &Command) -> u16 {
    let kind = number_of(command);
    let (from, mut fields) = (out.len(), Fields::default());
    match command {
        Command::Bootstrap(bootstrap) => put_bootstrap(out, &mut fields, bootstrap),
        Command::Append(append) => {
            put_whole_append(out, append);
            put_tracking(&mut fields, append.tracking.as_ref());
        }
        Command::Emit(Emit { node, session, processor, handled, append }) => {
            let mut head = Vec::new();
            put(&mut head, &(node, session, processor, handled));
            varint::encode(head.len() as u64, out);
            out.extend_from_slice(&head);
            put_whole_append(out, append);
        }
        Command::Advance(advance) => put(out, advance),
        Command::Admit(admit) => put(out, admit),
        Command::Remove(node) => put(out, node),
        Command::Begin(begin) => put(out, begin),
        Command::Drain(node, session) | Command::Expire(node, session) => put(out, &(node, session)),
        Command::Assign(assign) => put(out, assign),
        Command::HandOver(hand_over) => put(out, hand_over),
        Command::Operate(operate) => put_operate(out, &mut fields, operate, None),
        Command::Previewed(operate, preview) => put_operate(out, &mut fields, operate, Some(preview)),
        Command::RaiseLevel(level) => put(out, level),
        Command::HookDone(done) => put(out, done),
        Command::Restore(cluster) => put(out, cluster),
        Command::Surveyed(surveyed) => put(out, surveyed),
        Command::Storage(change) => put(out, change),
        Command::Access(change) => put(out, change),
        Command::Workers(change) => put(out, change),
        Command::Elected(node, term) => put(out, &(node, term)),
        Command::Observed(node, session, what) => put(out, &(node, session, what)),
        Command::Announce(node, session, processor, workers) => put(out, &(node, session, processor, workers)),
        Command::Unreadable { body, .. } => out.extend_from_slice(body),
    }
    put_timers(&mut fields, command.append().and_then(|append| append.timers.as_deref()));
    put_loaded(&mut fields, command.append().and_then(|append| append.loaded));
    put_fields(out, from, &fields, kind, version_needed(command))
}

/// Puts the fields of a command before its body, which begins at `from`, if it has any or needs this version. Returns
/// the command's row.
pub(super) fn put_fields(out: &mut Vec<u8>, from: usize, fields: &Fields, kind: u16, version: u16) -> u16 {
    let version = version.max(if fields.is_empty() { 0 } else { VERSION_FIELDS });
    if version == 0 {
        return kind;
    }
    let body = out.split_off(from);
    varint::encode(fields.bytes().len() as u64, out);
    out.extend_from_slice(fields.bytes());
    out.extend_from_slice(&body);
    kind | version << 8
}

fn put_whole_append(out: &mut Vec<u8>, append: &Append) {
    let expect: Vec<_> = append.expect.iter().map(|(expect, head)| (expect, *head)).collect();
    put_append(out, append.request, append.checked_to, &append.conditions, &expect, &append.events);
}

/// Returns the version that introduced the newest variant that a command uses. A build before that version would decode
/// another command or fail.
fn version_needed(command: &Command) -> u16 {
    let newest = |dead_letters: &[DeadLetterMove]| dead_letters.iter().map(version_of_dead_letter).max().unwrap_or(0);
    match command {
        Command::Advance(advance) => advance.items.iter().map(|item| newest(&item.dead_letters)).max().unwrap_or(0),
        Command::HandOver(hand_over) => newest(&hand_over.dead_letters),
        Command::Bootstrap(bootstrap) => version_of_level(bootstrap.first.level),
        Command::RaiseLevel(level) => version_of_level(*level),
        Command::Append(_) | Command::Emit(_) if command.level() >= FeatureLevel::SAFE_DEFAULTS => 16,
        Command::Append(append) => match append.timers.as_deref() {
            Some(Effect::Drop(..) | Effect::Recur(..) | Effect::Trust(_)) => 14,
            _ => 0,
        },
        Command::Storage(change) => version_of_storage(change),
        Command::Access(AccessChange::PrepareCa(..) | AccessChange::ActivateCa(_)) => 10,
        Command::Elected(..) => 15,
        Command::Workers(change) => version_of_workers(change),
        Command::Operate(operate) => version_of_change(&operate.change),
        Command::Previewed(..) | Command::Observed(..) => 16,
        _ => 0,
    }
}

fn version_of_level(level: FeatureLevel) -> u16 {
    match level {
        _ if level >= FeatureLevel::SAFE_DEFAULTS => 16,
        FeatureLevel::BLAME => 15,
        FeatureLevel::PROCESSES => 14,
        FeatureLevel::RECEIPTS => 13,
        FeatureLevel::TIMERS => 12,
        FeatureLevel::DEADLINES => 11,
        FeatureLevel::SAFEGUARDS => 10,
        _ if level >= FeatureLevel::DRAINS => 9,
        FeatureLevel::RECHECKS => 8,
        _ => 0,
    }
}

const fn version_of_storage(change: &StorageChange) -> u16 {
    use StorageChange::{Compaction, Erase, Live, Loss, Ownership, Requests, Retention};
    match change {
        Live(_) | Loss(_) | Erase(erasure::Erase { target: Target::Repeated(..), .. }) => 14,
        Erase(erasure::Erase { target: Target::Planned(_), .. }) => 10,
        Retention(_) | Requests(_) | Ownership(_) | Compaction(_) => 10,
        _ => 0,
    }
}

const fn version_of_workers(change: &WorkerChange) -> u16 {
    use WorkerChange::{
        Announce, AnnounceInstances, Crash, Deadline, Declare, EmitTo, HandleAdded, Receipts, Repair, Trouble,
    };
    match change {
        Deadline { .. } | Announce(..) => 0,
        Receipts(..) | Repair(..) | Declare(..) | HandleAdded(_) => 13,
        EmitTo { .. } => 14,
        AnnounceInstances(..) | Trouble(..) | Crash(..) => 15,
        WorkerChange::Automatic { .. } | WorkerChange::Reshape(..) | WorkerChange::AnnounceAfter(..) => 16,
    }
}

fn version_of_dead_letter(dead_letter: &DeadLetterMove) -> u16 {
    match dead_letter {
        _ if dead_letter.has_excuse() => 16,
        DeadLetterMove::Tried { .. } => 1,
        DeadLetterMove::List { .. } => 7,
        DeadLetterMove::Renew { .. } => 11,
        _ => 0,
    }
}

/// Returns the version that a change needs. It names every change, so that a new one does not compile without one.
fn version_of_change(change: &Change) -> u16 {
    match change {
        Change::DeadLetters(_, Selection::FailedBefore(_) | Selection::OfType(_), _) => 6,
        Change::Create(definition) if matches!(definition.handler, Handler::WebhookBatch(..)) => 5,
        Change::Create(definition)
            if matches!(definition.sequencing, Sequencing::Function(_) | Sequencing::Components(_)) =>
        {
            5
        }
        Change::Edit(_, edit) if matches!(edit.handler, Some(Handler::WebhookBatch(..))) => 5,
        Change::Scale(_, Some(Scale::AUTOMATIC)) => 16,
        Change::Scale(..) | Change::MergeContexts(..) => 5,
        Change::Create(definition) if matches!(definition.handler, Handler::Remote) => 4,
        Change::Create(definition) if matches!(definition.sequencing, Sequencing::FirstOf(_)) => 4,
        Change::DeadLetters(_, Selection::Caused(_), _) => 4,
        Change::Create(_)
        | Change::Delete(_)
        | Change::Pause(..)
        | Change::Release(..)
        | Change::Claim(..)
        | Change::Unpin(..)
        | Change::DeadLetters(..)
        | Change::SetLimits(_)
        | Change::Expect(_)
        | Change::Leave(_)
        | Change::Lead(..) => 0,
        Change::SkipEvent(..) => 1,
        Change::Reset(..) | Change::Split(..) | Change::Merge(..) | Change::Move(..) => 2,
        Change::EditDeadLetter(..) | Change::CreateContext(_) | Change::DeleteContext(_) => 3,
        Change::Edit(..) | Change::Promote(..) | Change::Throttle(..) => 4,
        Change::ResetAsNew(..) => 9,
        Change::Drain(..) => 15,
        Change::EditKeeping(..) | Change::SetLimit(..) => 16,
    }
}

const fn number_of(command: &Command) -> u16 {
    match command {
        Command::Bootstrap(_) => 1,
        Command::Append(_) => KIND_APPEND,
        Command::Advance(_) => 3,
        Command::Admit(_) => 4,
        Command::Remove(_) => 5,
        Command::Begin(_) => 6,
        Command::Drain(..) => 7,
        Command::Expire(..) => 8,
        Command::Assign(_) => 9,
        Command::HandOver(_) => 10,
        Command::Operate(_) | Command::Previewed(..) => 11,
        Command::RaiseLevel(_) => 12,
        Command::HookDone(_) => 13,
        Command::Emit(_) => KIND_EMIT,
        Command::Restore(_) => 15,
        Command::Surveyed(_) => 16,
        Command::Access(_) => 17,
        Command::Announce(..) => 18,
        Command::Storage(_) => 19,
        Command::Workers(_) => KIND_WORKERS,
        Command::Elected(..) => KIND_ELECTED,
        Command::Observed(..) => KIND_OBSERVED,
        Command::Unreadable { kind, .. } => *kind,
    }
}

/// Splits the body of a command into its fields and the rest, which has the layout of version 0.
pub(super) fn fields_and_body(row: u16, body: &[u8]) -> Result<(&[u8], &[u8]), DecodeError> {
    const WHAT: &str = "a command";
    match version_of(row) {
        0 => Ok((&[], body)),
        VERSION_FIELDS..=VERSION => {
            let mut rest = body;
            let short = |_| DecodeError::Short { what: WHAT, need: body.len() + 1, have: body.len() };
            let len = varint::decode(&mut rest).map_err(short)?;
            let len = usize::try_from(len).unwrap_or(usize::MAX);
            let need = len.saturating_add(body.len() - rest.len());
            rest.split_at_checked(len).ok_or(DecodeError::Short { what: WHAT, need, have: body.len() })
        }
        version => Err(DecodeError::Newer {
            what: WHAT,
            how: format!("version {version} of the body of kind {} is", kind_of(row)),
        }),
    }
}

/// Decodes a command from its row and its body.
pub(super) fn take_command<'p, E: From<EncodedEvent<'p>>>(
    number: usize,
    row: u16,
    body: &'p [u8],
) -> Result<Command<E>, DecodeError> {
    let kind = kind_of(row);
    if !(1..=KIND_OBSERVED).contains(&kind) {
        return Err(DecodeError::UnknownKind { number, kind });
    }
    let (fields, body) = fields_and_body(row, body)?;
    if !matches!(kind, 1 | KIND_APPEND | 11 | KIND_EMIT) {
        no_fields(fields)?;
    }
    Ok(match kind {
        1 => Command::Bootstrap(take_bootstrap(body, fields)?),
        KIND_APPEND => Command::Append(take_append(body, fields)?),
        3 => Command::Advance(take_body("an advance", body)?),
        4 => Command::Admit(take_body("a command to admit a node", body)?),
        5 => Command::Remove(take_body("a command to remove a node", body)?),
        6 => Command::Begin(take_body("a command to begin a session", body)?),
        7 => {
            let (node, session): (NodeId, SessionId) = take_body("a command to drain a node", body)?;
            Command::Drain(node, session)
        }
        8 => {
            let (node, session): (NodeId, SessionId) = take_body("a command to expire a session", body)?;
            Command::Expire(node, session)
        }
        9 => Command::Assign(take_body("a plan", body)?),
        10 => Command::HandOver(take_body("a hand-over", body)?),
        11 => take_operate(body, fields)?,
        12 => Command::RaiseLevel(take_body("a raise of the feature level", body)?),
        13 => Command::HookDone(take_body("a report of a hook", body)?),
        KIND_EMIT => {
            let (head, append) = split_emit(body)?;
            let (node, session, processor, handled) = take_body(EMIT_HEAD, head)?;
            Command::Emit(Emit {
                node,
                session,
                processor,
                handled,
                append: take_append(append, emit_fields(fields)?)?,
            })
        }
        15 => Command::Restore(take_body("a restore", body)?),
        16 => Command::Surveyed(take_body("the result of a survey", body)?),
        19 => Command::Storage(take_body("a change of storage", body)?),
        KIND_WORKERS => Command::Workers(take_body("a change of workers", body)?),
        KIND_ELECTED => take_body("an election", body).map(|(node, term)| Command::Elected(node, term))?,
        KIND_OBSERVED => {
            let (node, session, what) = take_body("an observation", body)?;
            Command::Observed(node, session, what)
        }
        17 => Command::Access(take_body("a change of access", body)?),
        _ => {
            let (node, session, processor, workers) = take_body("an announcement of workers", body)?;
            Command::Announce(node, session, processor, workers)
        }
    })
}

/// Checks that a command of a kind without fields has none.
fn no_fields(fields: &[u8]) -> Result<(), DecodeError> {
    const WHAT: &str = "a command";
    match fields_of(WHAT, fields).next() {
        None => Ok(()),
        Some(field) => Err(unknown_field(WHAT, field?.0)),
    }
}

/// Checks that [`take_command`] can read these bytes, without keeping values that may be large.
pub(super) fn check_command(number: usize, row: u16, body: &[u8]) -> Result<(), DecodeError> {
    if ![KIND_APPEND, KIND_EMIT].contains(&kind_of(row)) {
        return take_command::<Event>(number, row, body).map(drop);
    }
    let (fields, body) = fields_and_body(row, body)?;
    if kind_of(row) == KIND_APPEND {
        return check_append(body, fields);
    }
    let (head, append) = split_emit(body)?;
    take_body::<(NodeId, SessionId, ProcessorId, Handled)>(EMIT_HEAD, head)?;
    check_append(append, emit_fields(fields)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p3_builds_that_apply_appends_with_digests_stop_at_a_level_without_them() {
        let version = |level| version_of(put_command(&mut Vec::new(), &Command::RaiseLevel(level)));
        assert_eq!([FeatureLevel::MANY_SEQUENCES, FeatureLevel::RECHECKS].map(version), [0, 8]);
    }
}
