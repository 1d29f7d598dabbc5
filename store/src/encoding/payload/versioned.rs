//! The bodies of commands whose values gain fields: their layout in version 0, and the fields added since.
//!
//! The order of the types here is fixed for all time. Values of `core` may change: they are converted, and values that
//! version 0 does not have become fields of the command (see [`kinds`](super::kinds)). A body without such fields is
//! written as version 0, so that older builds can read it.
//!
//! | command | field | content |
//! |---|---|---|
//! | `Bootstrap` | 1 | limits after the first 26, each as its number and its value, two varints |
//! | `Append` | 1 | the position of a source to record, a varint, and the source, UTF-8 |
//! | `Append`, `Emit` | 2 | the effect on timers, encoded by [`codec`](crate::encoding::codec) |
//! | `Append` | 3 | the entry of its read version, a varint |
//! | `Operate` | 1 | the principal, UTF-8 |
//! | | 2 | limits of `SetLimits`, as above |
//! | | 3 | how many events of a segment are handled at the same time, a varint: of `Create` if it is not 1, of `Edit` |
//! | | 4 | the preview, which makes the command `Previewed`, encoded by [`codec`](crate::encoding::codec) |

use evener_core::{
    access::principal::Principal,
    backoff::Backoff,
    command::{Admit, Bootstrap, Change, Command, DeadLetterChange, Operate, Preview, Selection},
    common::{ClusterId, ContextId, Limits, LogIndex, NodeId, Position, SegmentId, Term},
    events::{Criteria, timer::Effect, tracking::Tracking},
    processor::{
        Definition, DefinitionEdit, Handler, Kept, OnError, Sequencing, Start, dead_letter::DeadLetterEdit,
        replay::ResetTo, scale::Scale, version::Promote,
    },
};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::encoding::{
    codec::{DecodeError, put, take_body},
    fields::{Fields, fields_of},
    varint,
};

const BOOTSTRAP: &str = "a command to create a cluster";
const OPERATE: &str = "an operator's change";

const APPEND: &str = "an append";

const BOOTSTRAP_LIMITS: u32 = 1;
const APPEND_TRACKING: u32 = 1;
const APPEND_TIMERS: u32 = 2;
const APPEND_LOADED: u32 = 3;
const OPERATE_PRINCIPAL: u32 = 1;
const OPERATE_LIMITS: u32 = 2;
const OPERATE_CONCURRENCY: u32 = 3;
const OPERATE_PREVIEW: u32 = 4;

/// The number of limits in version 0.
const LIMITS_0: usize = 26;

#[derive(Serialize, Deserialize)]
struct Bootstrap0 {
    cluster: ClusterId,
    limits: Limits0,
    first: Admit,
}

#[derive(Serialize, Deserialize)]
struct Operate0 {
    operation: Uuid,
    reason: Option<String>,
    change: Change0,
}

/// Generates the changes in the order of their numbers, and their conversions from `core` and to it.
macro_rules! changes {
    ($($(#[$doc:meta])* $change:ident($($value:ident: $type:ty),*);)*) => {
        #[derive(Serialize, Deserialize)]
        enum Change0 {
            $($(#[$doc])* $change($($type),*),)*
        }

        impl From<Change> for Change0 {
            fn from(change: Change) -> Self {
                match change {
                    $(Change::$change($($value),*) => Self::$change($($value.into()),*),)*
                }
            }
        }

        impl From<Change0> for Change {
            fn from(change: Change0) -> Self {
                match change {
                    $(Change0::$change($($value),*) => Self::$change($($value.into()),*),)*
                }
            }
        }
    };
}

changes! {
    Create(definition: Definition0);
    Delete(name: String);
    Pause(name: String, paused: bool);
    Release(name: String, segment: SegmentId);
    Claim(name: String, segment: SegmentId, node: NodeId);
    Unpin(name: String, segment: SegmentId);
    DeadLetters(name: String, selection: Selection, change: DeadLetterChange);
    SetLimits(limits: Limits0);
    Expect(peer: String);
    Leave(node: NodeId);
    Lead(node: NodeId, term: Term);
    /// Since version 1.
    SkipEvent(name: String, segment: SegmentId, position: Position);
    /// Since version 2.
    Reset(name: String, to: ResetTo, context: Option<String>);
    /// Since version 2.
    Split(name: String, segment: Option<SegmentId>);
    /// Since version 2.
    Merge(name: String, segment: Option<SegmentId>);
    /// Since version 2.
    Move(name: String, segment: SegmentId, node: NodeId);
    /// Since version 3.
    EditDeadLetter(name: String, edit: DeadLetterEdit);
    /// Since version 3.
    CreateContext(name: String);
    /// Since version 3.
    DeleteContext(name: String);
    /// Since version 4.
    Edit(name: String, edit: DefinitionEdit0);
    /// Since version 4.
    Promote(name: String, promote: Promote);
    /// Since version 4.
    Throttle(name: String, rate: Option<u32>);
    /// Since version 5.
    Scale(name: String, scale: Option<Scale>);
    /// Since version 5.
    MergeContexts(name: String, sources: Vec<String>);
    /// Since version 9.
    ResetAsNew(name: String, to: ResetTo, context: Option<String>);
    /// Since version 15.
    Drain(node: NodeId, is_drained: bool);
    /// Since version 16.
    EditKeeping(name: String, edit: DefinitionEdit, kept: Kept);
    /// Since version 16.
    SetLimit(number: u16, value: u32);
}

/// The limits of version 0.
#[derive(Serialize, Deserialize)]
struct Limits0([u32; LIMITS_0]);

#[derive(Serialize, Deserialize)]
struct Definition0 {
    name: String,
    context: ContextId,
    handler: Handler,
    segments: u32,
    start: Start,
    criteria: Criteria,
    sequencing: Sequencing,
    on_error: OnError,
    backoff: Backoff,
}

#[derive(Serialize, Deserialize)]
struct DefinitionEdit0 {
    handler: Option<Handler>,
    criteria: Option<Criteria>,
    on_error: Option<OnError>,
    first_ms: Option<u32>,
    max_ms: Option<u32>,
    attempts: Option<u32>,
}

/// Writes the body of a command to create a cluster, and the fields that version 0 does not have.
pub(super) fn put_bootstrap(out: &mut Vec<u8>, fields: &mut Fields, bootstrap: &Bootstrap) {
    let Bootstrap { cluster, limits, first } = bootstrap;
    put(out, &Bootstrap0 { cluster: *cluster, limits: (*limits).into(), first: first.clone() });
    put_limits(fields, BOOTSTRAP_LIMITS, limits, LIMITS_0);
}

/// Reads the body and fields of a command to create a cluster.
pub(super) fn take_bootstrap(body: &[u8], fields: &[u8]) -> Result<Bootstrap, DecodeError> {
    let Bootstrap0 { cluster, limits, first } = take_body(BOOTSTRAP, body)?;
    let mut limits = Limits::from(limits);
    for field in fields_of(BOOTSTRAP, fields) {
        match field? {
            (BOOTSTRAP_LIMITS, bytes) => limits = take_limits(BOOTSTRAP, limits, bytes)?,
            (tag, _) => return Err(unknown_field(BOOTSTRAP, tag)),
        }
    }
    Ok(Bootstrap { cluster, limits, first })
}

/// Writes the position of a source that an append records.
pub(super) fn put_tracking(fields: &mut Fields, tracking: Option<&Tracking>) {
    if let Some(Tracking { source, position }) = tracking {
        let mut bytes = Vec::with_capacity(source.len() + 10);
        varint::encode(*position, &mut bytes);
        bytes.extend_from_slice(source.as_bytes());
        fields.put(APPEND_TRACKING, &bytes);
    }
}

/// Adds the effect on timers to the fields of an append.
pub(super) fn put_timers(fields: &mut Fields, effect: Option<&Effect>) {
    if let Some(effect) = effect {
        let mut bytes = Vec::new();
        put(&mut bytes, effect);
        fields.put(APPEND_TIMERS, &bytes);
    }
}

/// Adds the entry of its read version to the fields of an append.
pub(super) fn put_loaded(fields: &mut Fields, loaded: Option<LogIndex>) {
    if let Some(loaded) = loaded {
        let mut bytes = Vec::new();
        varint::encode(loaded.0, &mut bytes);
        fields.put(APPEND_LOADED, &bytes);
    }
}

/// Returns the fields of emitted events, which have none of those of an append but the effect on timers.
pub(super) fn emit_fields(fields: &[u8]) -> Result<&[u8], DecodeError> {
    for field in fields_of(APPEND, fields) {
        match field? {
            (APPEND_TIMERS, _) => {}
            (tag, _) => return Err(unknown_field(APPEND, tag)),
        }
    }
    Ok(fields)
}

type AppendFields = (Option<Tracking>, Option<Box<Effect>>, Option<LogIndex>);

/// Reads the fields of an append.
pub(super) fn take_append_fields(fields: &[u8]) -> Result<AppendFields, DecodeError> {
    let broken = || DecodeError::Invalid { what: APPEND, cause: "the position of its source is malformed".into() };
    let (mut tracking, mut timers, mut loaded) = (None, None, None);
    for field in fields_of(APPEND, fields) {
        match field? {
            (APPEND_TRACKING, mut bytes) => {
                let position = varint::decode(&mut bytes).map_err(|_| broken())?;
                let source = std::str::from_utf8(bytes).map_err(|_| broken())?.to_owned();
                tracking = Some(Tracking { source, position });
            }
            (APPEND_LOADED, mut bytes) => {
                let malformed = || DecodeError::Invalid { what: APPEND, cause: "its read version is malformed".into() };
                loaded =
                    Some(LogIndex(varint::decode(&mut bytes).ok().filter(|_| bytes.is_empty()).ok_or_else(malformed)?));
            }
            (APPEND_TIMERS, bytes) => {
                timers = Some(Box::new(crate::encoding::codec::take("the timers of an append", bytes)?))
            }
            (tag, _) => return Err(unknown_field(APPEND, tag)),
        }
    }
    Ok((tracking, timers, loaded))
}

/// Writes the body of an operator's change, and the fields that version 0 does not have.
pub(super) fn put_operate(out: &mut Vec<u8>, fields: &mut Fields, operate: &Operate, preview: Option<&Preview>) {
    let Operate { operation, principal, reason, change } = operate;
    put(out, &Operate0 { operation: *operation, reason: reason.clone(), change: Change0::from(change.clone()) });
    if let Some(Principal(principal)) = principal {
        fields.put(OPERATE_PRINCIPAL, principal.as_bytes());
    }
    match change {
        Change::SetLimits(limits) => put_limits(fields, OPERATE_LIMITS, limits, LIMITS_0),
        Change::Create(definition) if definition.concurrency != 1 => put_concurrency(fields, definition.concurrency),
        Change::Edit(_, DefinitionEdit { concurrency: Some(events), .. }) => put_concurrency(fields, *events),
        _ => {}
    }
    if let Some(preview) = preview {
        let mut bytes = Vec::new();
        put(&mut bytes, preview);
        fields.put(OPERATE_PREVIEW, &bytes);
    }
}

/// Reads the body and fields of an operator's change.
pub(super) fn take_operate<E>(body: &[u8], fields: &[u8]) -> Result<Command<E>, DecodeError> {
    let Operate0 { operation, reason, change } = take_body(OPERATE, body)?;
    let (mut principal, mut preview, mut change) = (None, None, Change::from(change));
    for field in fields_of(OPERATE, fields) {
        match (field?, &mut change) {
            ((OPERATE_PRINCIPAL, name), _) => principal = Some(Principal(text(OPERATE, name)?)),
            ((OPERATE_PREVIEW, bytes), _) => preview = Some(crate::encoding::codec::take(OPERATE, bytes)?),
            ((OPERATE_LIMITS, bytes), Change::SetLimits(limits)) => *limits = take_limits(OPERATE, *limits, bytes)?,
            ((OPERATE_CONCURRENCY, bytes), Change::Create(definition)) => {
                definition.concurrency = take_concurrency(bytes)?;
            }
            ((OPERATE_CONCURRENCY, bytes), Change::Edit(_, edit)) => {
                edit.concurrency = Some(take_concurrency(bytes)?);
            }
            ((tag, _), _) => return Err(unknown_field(OPERATE, tag)),
        }
    }
    let operate = Operate { operation, principal, reason, change };
    Ok(match preview {
        Some(preview) => Command::Previewed(operate, preview),
        None => Command::Operate(operate),
    })
}

fn put_concurrency(fields: &mut Fields, events: u32) {
    let mut bytes = Vec::new();
    varint::encode(u64::from(events), &mut bytes);
    fields.put(OPERATE_CONCURRENCY, &bytes);
}

fn take_concurrency(mut bytes: &[u8]) -> Result<u32, DecodeError> {
    let events = varint::decode(&mut bytes).ok().and_then(|events| u32::try_from(events).ok());
    let broken = || DecodeError::Invalid { what: OPERATE, cause: "its `concurrency` is malformed".into() };
    events.filter(|_| bytes.is_empty()).ok_or_else(broken)
}

/// Returns the error of an unknown field, whose meaning must not be guessed.
pub(super) fn unknown_field(what: &'static str, tag: u32) -> DecodeError {
    DecodeError::Newer { what, how: format!("its field {tag} is") }
}

fn text(what: &'static str, bytes: &[u8]) -> Result<String, DecodeError> {
    let text = std::str::from_utf8(bytes);
    text.map(str::to_owned).map_err(|_| DecodeError::Invalid { what, cause: "a text in it is not UTF-8".into() })
}

impl From<Limits> for Limits0 {
    fn from(limits: Limits) -> Self {
        let mut values = [0; LIMITS_0];
        values.iter_mut().zip(limits.rows()).for_each(|(value, (_, is, ..))| *value = is);
        Self(values)
    }
}

impl From<Limits0> for Limits {
    fn from(Limits0(values): Limits0) -> Self {
        let mut limits = Self::IF_NOT_STORED;
        for (number, value) in (1..).zip(values) {
            limits.set(number, value);
        }
        limits
    }
}

/// Adds the limits after the first `base`, except those with the value that an absent limit has.
fn put_limits(fields: &mut Fields, tag: u32, limits: &Limits, base: usize) {
    let mut bytes = Vec::new();
    for ((limit, value, ..), (_, absent, ..)) in limits.rows().zip(Limits::IF_NOT_STORED.rows()).skip(base) {
        if value != absent {
            varint::encode(u64::from(limit.number()), &mut bytes);
            varint::encode(u64::from(value), &mut bytes);
        }
    }
    if !bytes.is_empty() {
        fields.put(tag, &bytes);
    }
}

fn take_limits(what: &'static str, mut limits: Limits, mut bytes: &[u8]) -> Result<Limits, DecodeError> {
    let broken = || DecodeError::Invalid { what, cause: "its limits end too early".into() };
    while !bytes.is_empty() {
        let mut number = || varint::decode(&mut bytes).map_err(|_| broken());
        let (number, value) = (number()?, u32::try_from(number()?).map_err(|_| broken())?);
        if !u16::try_from(number).is_ok_and(|number| limits.set(number, value)) {
            return Err(DecodeError::Newer { what, how: format!("its limit {number} is") });
        }
    }
    Ok(limits)
}

impl From<Box<Definition>> for Definition0 {
    fn from(definition: Box<Definition>) -> Self {
        let Definition { name, context, handler, segments, start, criteria, sequencing, on_error, backoff, .. } =
            *definition;
        Self { name, context, handler, segments, start, criteria, sequencing, on_error, backoff }
    }
}

impl From<Definition0> for Box<Definition> {
    fn from(definition: Definition0) -> Self {
        let Definition0 { name, context, handler, segments, start, criteria, sequencing, on_error, backoff } =
            definition;
        Self::new(Definition {
            name,
            context,
            handler,
            concurrency: 1,
            segments,
            start,
            criteria,
            sequencing,
            on_error,
            backoff,
        })
    }
}

impl From<DefinitionEdit> for DefinitionEdit0 {
    fn from(edit: DefinitionEdit) -> Self {
        let DefinitionEdit { handler, criteria, on_error, first_ms, max_ms, attempts, .. } = edit;
        Self { handler, criteria, on_error, first_ms, max_ms, attempts }
    }
}

impl From<DefinitionEdit0> for DefinitionEdit {
    fn from(edit: DefinitionEdit0) -> Self {
        let DefinitionEdit0 { handler, criteria, on_error, first_ms, max_ms, attempts } = edit;
        Self { handler, concurrency: None, criteria, on_error, first_ms, max_ms, attempts }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_missing_from_a_version_are_kept_in_a_field() {
        let limits = Limits { own_attempts: 7, reset_context_bytes_max: 99, ..Limits::DEFAULT };
        for base in [0, 20, LIMITS_0] {
            let mut fields = Fields::default();
            put_limits(&mut fields, 1, &limits, base);
            let mut known = Limits::IF_NOT_STORED;
            for (limit, value, ..) in limits.rows().take(base) {
                assert!(known.set(limit.number(), value));
            }
            for field in fields_of(BOOTSTRAP, fields.bytes()) {
                known = take_limits(BOOTSTRAP, known, field.unwrap().1).unwrap();
            }
            assert_eq!(known, limits, "{base}");
        }
        let newer = take_limits(BOOTSTRAP, limits, &[120, 1]).unwrap_err();
        assert!(newer.is_from_a_newer_build(), "{newer}");
        assert!(!take_limits(BOOTSTRAP, limits, &[26]).unwrap_err().is_from_a_newer_build());
    }
}
