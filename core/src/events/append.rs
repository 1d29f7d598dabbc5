//! Adding events: all or nothing, under conditions that are evaluated at the append's place in the log (P2, P3).
//!
//! A condition may concern the whole history. So that no append waits while another one is checked against a long
//! history, the evaluation has two halves. [`check`] runs off the append path, against the [`History`] up to the
//! leader's applied head, and refuses what is already wrong; an append that passes is stamped with that head as
//! `checked_to`. [`evaluate`] runs when the log applies the append, with the same result on every node, and evaluates
//! only `[checked_to, here)`, which the [`Tail`] has in memory.

pub(crate) mod effect;

use alloc::{boxed::Box, string::String, vec::Vec};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use self::effect::Effect;
use crate::{
    common::{ContextId, LimitExceeded, LimitName, Limits, LogIndex, Measured, Position, Revision},
    events::{
        criteria::{Criteria, Criterion},
        event::{Event, EventContent},
        tail::Tail,
        tracking::{self, Tracking},
    },
};

/// Queries on the history of a context. The store implements them; tests use a naive implementation.
pub trait History {
    /// Returns the next position to be assigned, which is the number of events.
    fn head(&self, context: ContextId) -> Position;
    /// Returns the revision of a stream's last event; `None` if the stream has no events.
    fn stream_head(&self, context: ContextId, stream: &str) -> Option<Revision>;
    /// Returns the last event at or after `from` that `item` matches, with its type.
    fn last_match(&self, context: ContextId, item: &Criterion, from: Position) -> Option<(Position, String)>;
    /// Returns the position of the event with this id, and the digest of its content.
    fn event_id(&self, context: ContextId, id: Uuid) -> Option<(Position, u64)>;
    /// Returns what [`event_id`](Self::event_id) finds for the ids of these events, each with the number of its event.
    /// An index may find many of them faster together.
    fn event_ids(&self, context: ContextId, events: &[impl EventContent]) -> Vec<(usize, (Position, u64))> {
        let found = events.iter().map(|event| self.event_id(context, event.id()));
        found.enumerate().filter_map(|(nth, found)| Some((nth, found?))).collect()
    }
    /// Returns the event at a position; `None` if it cannot be read. Called rarely, since it may read from disk.
    fn event_at(&self, context: ContextId, position: Position) -> Option<Event>;
}

/// An append as a client requests it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request<E = Event> {
    /// The context to which the events are appended.
    pub context: ContextId,
    /// Identifies the append in logs and answers. Repeating an append is harmless because of the event ids, not because
    /// of this.
    pub request: Uuid,
    /// The conditions, each with a marker of its own.
    pub conditions: Vec<Condition>,
    /// The expected revisions of streams.
    pub expect: Vec<Expect>,
    /// The events. All of them are stored, next to each other, or none.
    pub events: Vec<E>,
    /// The position of a source to record with the events.
    pub tracking: Option<Tracking>,
}

impl Default for Request {
    fn default() -> Self {
        let (context, request, conditions, expect, events, tracking) = Default::default();
        Self { context, request, conditions, expect, events, tracking }
    }
}

impl<E: EventContent> Request<E> {
    /// Returns whether it has conditions, expected revisions or the position of a source.
    #[must_use]
    pub const fn is_guarded(&self) -> bool {
        !(self.conditions.is_empty() && self.expect.is_empty() && self.tracking.is_none())
    }

    /// Returns a copy that owns its events.
    #[must_use]
    pub fn owned(&self) -> Request {
        Request {
            context: self.context,
            request: self.request,
            conditions: self.conditions.clone(),
            expect: self.expect.clone(),
            events: self.events.iter().map(EventContent::to_event).collect(),
            tracking: self.tracking.clone(),
        }
    }
}

/// Fails the append if an event that matches is at or after `marker`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Condition {
    /// The events that make the condition fail.
    pub criteria: Criteria,
    /// The position at which the client's read ended.
    pub marker: Position,
}

/// Fails the append if the stream has another revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expect {
    /// The stream.
    pub stream: String,
    /// The expected revision before the append.
    pub at: Expected,
}

/// The expected revision of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expected {
    /// Any revision.
    Any,
    /// The stream has no event yet.
    NoStream,
    /// The last event has this revision.
    At(Revision),
}

/// A request that passed [`check`], as the log stores it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Append<E = Event> {
    /// Identifies the append.
    pub request: Uuid,
    /// The history is checked up to this position; the rest is evaluated when the append is applied.
    pub checked_to: Position,
    /// As in the request.
    pub conditions: Vec<Condition>,
    /// As in the request, each with the stream's revision as of `checked_to`.
    pub expect: Vec<(Expect, Option<Revision>)>,
    /// As in the request.
    pub events: Vec<E>,
    /// As in the request.
    pub tracking: Option<Tracking>,
    /// What it does to timers if it is stored.
    pub timers: Option<Box<Effect>>,
    /// The entry of its [read version](crate::events::ReadVersion), if it confirms a load.
    pub loaded: Option<LogIndex>,
}

/// The positions of an append's events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Appended {
    /// The position of the first event; the head if the append has no events.
    pub first: Position,
    /// The position after the last event, which is a reader's marker.
    pub next: Position,
    /// Whether the events were already stored, so that this is the answer to a repetition.
    pub repeated: bool,
}

/// Why an append was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// A condition does not hold, because this event is at or after its marker.
    Conflict {
        /// The index of the condition, from 0.
        condition: u32,
        /// The last event that matches.
        position: Position,
        /// The type of that event.
        kind: String,
    },
    /// A stream has another revision than expected.
    Revision {
        /// The stream.
        stream: String,
        /// The expected revision.
        expected: Expected,
        /// The actual revision.
        actual: Option<Revision>,
    },
    /// Some of the events already exist, and the others do not; or they exist apart from each other, or with other
    /// content.
    Duplicate {
        /// Ids that exist with the same content, and their positions.
        stored: Vec<(Uuid, Position)>,
        /// Ids that exist with other content, and their positions.
        other: Vec<(Uuid, Position)>,
    },
    /// The check is older than the tail that `apply` keeps, or than an event with one of the ids: the append must be
    /// checked again.
    Retry,
    /// A limit is exceeded.
    Limit(LimitExceeded),
    /// The append has two events with this id.
    SameIdTwice(Uuid),
    /// The event with this id has no type.
    NoType(Uuid),
    /// A condition's marker is beyond the last event. No read can have ended there, and the condition would hold
    /// whatever was appended.
    Ahead {
        /// The index of the condition, from 0.
        condition: u32,
        /// Its marker.
        marker: Position,
        /// The head of the history.
        head: Position,
    },
    /// The recorded position of a source is not less than the one to record.
    Tracked {
        /// The source.
        source: String,
        /// The position to record.
        position: u64,
        /// The recorded position.
        recorded: u64,
    },
}

/// The state of the history against which a request was checked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stamp {
    /// The head of the history.
    pub checked_to: Position,
    /// The revisions of the streams in the request's expectations, in their order.
    pub heads: Vec<Option<Revision>>,
}

impl Append {
    /// Joins a request and what it was checked against.
    #[must_use]
    pub fn new(request: Request, stamp: Stamp) -> Self {
        let Request { request, conditions, expect, events, tracking, .. } = request;
        let expect = expect.into_iter().zip(stamp.heads).collect();
        Self { request, checked_to: stamp.checked_to, conditions, expect, events, tracking, ..Self::default() }
    }
}

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Checked {
    /// Nothing up to `checked_to` contradicts the append: it may be proposed.
    Passed(Stamp),
    /// The append needs no place in the log: it is already stored, or adds no events.
    Answered(Appended),
    /// The append is already known to be wrong.
    Refused(Refusal),
}

/// Events of an append that match only stubs: their payloads are not stored, and cannot be stored again.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OnlyStubs {
    /// Their ids, and the positions of the stubs.
    pub stubs: Vec<(Uuid, Position)>,
}

/// Evaluates a request against everything before the history's head. Runs off the append path and may take long.
///
/// An event that was erased counts as stored with other content; [`check_with_stubs`] tells the two apart.
#[must_use]
pub fn check(history: &impl History, limits: &Limits, request: &Request<impl EventContent>) -> Checked {
    let refused = |OnlyStubs { stubs }| Checked::Refused(Refusal::Duplicate { stored: Vec::new(), other: stubs });
    check_with_stubs(history, limits, request).unwrap_or_else(refused)
}

/// Evaluates a request as [`check`] does.
///
/// # Errors
///
/// Some of its events were stored and have been erased, and no id belongs to another event.
pub fn check_with_stubs(
    history: &impl History,
    limits: &Limits,
    request: &Request<impl EventContent>,
) -> Result<Checked, OnlyStubs> {
    let context = request.context;
    let checked_to = history.head(context);
    // Without events, only the position of a source is worth an entry.
    if request.events.is_empty() && request.tracking.is_none() {
        return Ok(Checked::Answered(Appended { first: checked_to, next: checked_to, repeated: false }));
    }
    if let Err(refusal) = within(limits, request) {
        return Ok(Checked::Refused(refusal));
    }
    let mut found = history.event_ids(context, &request.events);
    found.sort_unstable();
    let stored = |(nth, event)| {
        let same_id = found.binary_search_by_key(&nth, |(nth, _)| *nth).ok().map(|at| found[at].1);
        stored(history, context, event, same_id)
    };
    match repetition(&request.events, request.events.iter().enumerate().map(stored)) {
        Ok(Some(appended)) => Ok(Checked::Answered(appended)),
        Ok(None) => Ok(check_preconditions(history, request, checked_to)),
        Err(Taken { erased, other, .. }) if other.is_empty() && !erased.is_empty() => Err(OnlyStubs { stubs: erased }),
        Err(taken) => Ok(Checked::Refused(taken.refusal())),
    }
}

/// Evaluates the conditions and expected revisions of a request against the history.
fn check_preconditions<E>(history: &impl History, request: &Request<E>, checked_to: Position) -> Checked {
    let context = request.context;
    for (nth, condition) in (0..).zip(&request.conditions) {
        let marker = condition.marker;
        if marker > checked_to {
            return Checked::Refused(Refusal::Ahead { condition: nth, marker, head: checked_to });
        }
        let any = [Criterion::default()];
        let items = if condition.criteria.0.is_empty() { &any[..] } else { &condition.criteria.0 };
        let found = items.iter().filter_map(|item| history.last_match(context, item, condition.marker)).max();
        if let Some((position, kind)) = found {
            return Checked::Refused(Refusal::Conflict { condition: nth, position, kind });
        }
    }
    let mut heads = Vec::with_capacity(request.expect.len());
    for wanted in &request.expect {
        let head = history.stream_head(context, &wanted.stream);
        if !wanted.at.may_become(head) {
            return Checked::Refused(wanted.refused(head));
        }
        heads.push(head);
    }
    Checked::Passed(Stamp { checked_to, heads })
}

/// Evaluates a checked append at its place in the log, from memory. `Ok` means that its events are to be stored now.
///
/// # Errors
///
/// The reason for the refusal. It is [`Refusal::Retry`] if the check is older than the tail, or if one of the ids was
/// stored since: only a check compares the content of events.
pub fn evaluate(tail: &Tail, append: &Append<impl EventContent>) -> Result<(), Refusal> {
    let is_stored = |id| tail.id(id, append.checked_to).is_some();
    let mut events = append.events.iter();
    if append.checked_to < tail.start()
        || events.any(|event| is_stored(event.id()) || event.bare_id().is_some_and(is_stored))
    {
        return Err(Refusal::Retry);
    }
    preconditions_hold(tail, append)
}

/// Evaluates a checked append against a tail with digests, which also recognizes repetitions. `Ok(None)` means that its
/// events are to be stored now.
///
/// # Errors
///
/// The reason for the refusal; [`Refusal::Retry`] if the check is older than the tail.
pub fn evaluate_with_digests<E: EventContent>(tail: &Tail, append: &Append<E>) -> Result<Option<Appended>, Refusal> {
    if append.checked_to < tail.start() {
        return Err(Refusal::Retry);
    }
    let stored = |event: &E| {
        if let Some((position, digest)) = tail.id(event.id(), Position(0)) {
            return Some((position, Match::same_if(same_content(digest, event.digest()))));
        }
        // The same event was appended through a member that ran an older build a moment ago.
        let bare = event.bare_id()?;
        let (position, digest) = tail.id(bare, Position(0))?;
        same_content(digest, event.bare_digest(bare)).then_some((position, Match::Same))
    };
    if let Some(appended) = repetition(&append.events, append.events.iter().map(stored)).map_err(Taken::refusal)? {
        return Ok(Some(appended));
    }
    preconditions_hold(tail, append).map(|()| None)
}

/// Returns whether two events with one id are the same, by their digests. A stub stands for any content, because a
/// blanked entry must have the outcomes of the original.
const fn same_content(one: u64, other: u64) -> bool {
    one == other || one == Event::ERASED_DIGEST || other == Event::ERASED_DIGEST
}

/// Returns the ids of the events whose content [`evaluate_with_digests`] finds to differ.
pub(crate) fn contested(tail: &Tail, events: &[impl EventContent]) -> Vec<Uuid> {
    let mut ids = Vec::new();
    for event in events {
        for id in [event.id()].into_iter().chain(event.bare_id()) {
            let digest = || if id == event.id() { event.digest() } else { event.bare_digest(id) };
            if tail.id(id, Position(0)).is_some_and(|(_, known)| !same_content(known, digest())) {
                ids.extend([id, event.id()]);
            }
        }
    }
    ids
}

/// Evaluates the conditions and expected revisions of an append against the events since its check.
fn preconditions_hold<E>(tail: &Tail, append: &Append<E>) -> Result<(), Refusal> {
    for (nth, condition) in (0..).zip(&append.conditions) {
        let from = condition.marker.max(append.checked_to);
        if let Some((position, kind)) = tail.last_match(&condition.criteria, from) {
            return Err(Refusal::Conflict { condition: nth, position, kind: kind.into() });
        }
    }
    for (wanted, head) in &append.expect {
        let since = tail.of_stream(&wanted.stream, append.checked_to);
        let events = head.map_or(0, |revision| revision.0 + 1) + since;
        let actual = events.checked_sub(1).map(Revision);
        if !wanted.at.admits(actual) {
            return Err(wanted.refused(actual));
        }
    }
    Ok(())
}

impl Expected {
    /// Returns whether a stream whose last event is `actual` meets the expectation.
    #[must_use]
    pub fn admits(self, actual: Option<Revision>) -> bool {
        match self {
            Self::Any => true,
            Self::NoStream => actual.is_none(),
            Self::At(revision) => actual == Some(revision),
        }
    }

    /// Returns whether a stream at revision `now` may still meet the expectation later: streams only grow.
    #[must_use]
    pub fn may_become(self, now: Option<Revision>) -> bool {
        match self {
            Self::Any => true,
            Self::NoStream => now.is_none(),
            Self::At(revision) => now <= Some(revision),
        }
    }
}

impl Expect {
    fn refused(&self, actual: Option<Revision>) -> Refusal {
        Refusal::Revision { stream: self.stream.clone(), expected: self.at, actual }
    }
}

/// How an event compares with the stored one of the same identity.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Match {
    /// All that it has is stored.
    Same,
    /// Only its stub is stored.
    Erased,
    /// They differ.
    Other,
}

impl Match {
    const fn same_if(is_same: bool) -> Self {
        if is_same { Self::Same } else { Self::Other }
    }

    /// Compares two events of which at least one is a stub.
    fn by_stubs(event: &impl EventContent, stored: &Event) -> Self {
        match Self::same_if(event.stub_digest() == stored.stub_digest()) {
            Self::Same if !event.is_erased() => Self::Erased,
            compared => compared,
        }
    }
}

/// The ids of an append that exist and their positions, for each [`Match`].
struct Taken {
    same: Vec<(Uuid, Position)>,
    erased: Vec<(Uuid, Position)>,
    other: Vec<(Uuid, Position)>,
}

impl Taken {
    fn refusal(self) -> Refusal {
        Refusal::Duplicate { stored: self.same, other: self.other }
    }
}

/// Returns the position at which an event with this identity is stored, and how the two compare. `found` is
/// what the history has under its id.
///
/// An event is identified by its source and the id that its producer gave it, and [`Event::id`] follows from the two.
/// Events that have no `given_id` are stored under a bare UUID instead; among them are those that were stored before
/// the id followed from the source as well. Such an event is found by its UUID, and is the requested one if its source
/// is the same.
fn stored(
    history: &impl History,
    context: ContextId,
    event: &impl EventContent,
    found: Option<(Position, u64)>,
) -> Option<(Position, Match)> {
    if let Some((position, digest)) = found {
        if digest != Event::ERASED_DIGEST && !event.is_erased() {
            return Some((position, Match::same_if(digest == event.digest())));
        }
        let stored = history.event_at(context, position);
        return Some((position, stored.map_or(Match::Other, |stored| Match::by_stubs(event, &stored))));
    }
    let id = event.bare_id()?;
    let (position, digest) = history.event_id(context, id)?;
    if digest == event.bare_digest(id) && !event.is_erased() {
        return Some((position, Match::Same));
    }
    match history.event_at(context, position) {
        Some(found) if found.given_id.is_some() || found.source != event.source() => None,
        Some(found) if found.is_erased() || event.is_erased() => Some((position, Match::by_stubs(event, &found))),
        // The same event with other content; or the event cannot be read, and then nothing else may be stored with its
        // id.
        _ => Some((position, Match::Other)),
    }
}

/// Returns the positions at which these events are already stored, if all of them are, next to each other and with the
/// same content. `found` has for each the position of an event with the same identity, and how the two compare.
fn repetition<E: EventContent>(
    events: &[E],
    found: impl Iterator<Item = Option<(Position, Match)>> + Clone,
) -> Result<Option<Appended>, Taken> {
    let Some(first) = found.clone().flatten().map(|(position, _)| position).min() else { return Ok(None) };
    let found: Vec<_> = found.collect();
    if (first.0..).zip(&found).all(|(place, found)| *found == Some((Position(place), Match::Same))) {
        return Ok(Some(Appended { first, next: Position(first.0 + events.len() as u64), repeated: true }));
    }
    let with = |wanted: Match| {
        let found = events.iter().zip(&found).filter_map(|(event, found)| Some((event.id(), (*found)?)));
        found.filter(|(_, (_, same))| *same == wanted).map(|(id, (position, _))| (id, position)).collect()
    };
    Err(Taken { same: with(Match::Same), erased: with(Match::Erased), other: with(Match::Other) })
}

impl Refusal {
    /// Returns why an append is refused whose position of a source cannot be recorded.
    #[must_use]
    pub fn untracked(tracking: &Tracking, error: tracking::Error) -> Self {
        let Tracking { source, position } = tracking.clone();
        match error {
            tracking::Error::Recorded(recorded) => Self::Tracked { source, position, recorded },
            tracking::Error::Limit(exceeded) => Self::Limit(exceeded),
        }
    }
}

impl From<LimitExceeded> for Refusal {
    fn from(exceeded: LimitExceeded) -> Self {
        Self::Limit(exceeded)
    }
}

/// Checks that a request keeps the limits and is consistent in itself.
///
/// # Errors
///
/// The first thing that is wrong with it.
pub fn within(limits: &Limits, request: &Request<impl EventContent>) -> Result<(), Refusal> {
    let Request { conditions, expect, events, tracking, .. } = request;
    LimitExceeded::check(LimitName::AppendEvents, limits.append_events_max, events.len(), || Measured::AppendEvents)?;
    LimitExceeded::check(LimitName::Conditions, limits.conditions_max, conditions.len(), || Measured::Conditions)?;
    LimitExceeded::check(LimitName::Conditions, limits.conditions_max, expect.len(), || Measured::Expectations)?;
    Criteria::together_within(conditions.iter().map(|condition| &condition.criteria), Measured::AppendCriteria)?;
    for condition in conditions {
        condition.criteria.items_within(limits)?;
    }
    for Expect { stream, .. } in expect {
        LimitExceeded::check(LimitName::NameBytes, limits.name_bytes_max, stream.len(), || Measured::Stream)?;
    }
    let source_bytes = tracking.as_ref().map_or(0, |tracking| tracking.source.len());
    LimitExceeded::check(LimitName::NameBytes, limits.name_bytes_max, source_bytes, || Measured::TrackedSource)?;
    if let Some(id) = repeated_id(events) {
        return Err(Refusal::SameIdTwice(id));
    }
    let mut size = 0;
    for (nth, event) in events.iter().enumerate() {
        size += event.size();
        event.within(limits, nth)?;
        if event.kind().is_empty() {
            return Err(Refusal::NoType(event.id()));
        }
    }
    Ok(LimitExceeded::check(LimitName::AppendBytes, limits.append_bytes_max, size, || Measured::AppendBytes)?)
}

/// Returns the least id that two of these events have.
fn repeated_id(events: &[impl EventContent]) -> Option<Uuid> {
    fn repeated<T: Copy + Ord>(values: impl Iterator<Item = T>) -> Option<T> {
        let mut values: Vec<T> = values.collect();
        values.sort_unstable();
        values.windows(2).find(|pair| pair[0] == pair[1]).map(|pair| pair[0])
    }
    let ids = || events.iter().map(EventContent::id);
    // Shorter numbers are sorted twice as fast, and seldom equal for different ids.
    let folded = ids().map(|id| id.as_u64_pair()).map(|(high, low)| high ^ low);
    if events.len() > 1 && repeated(folded).is_some() { repeated(ids()) } else { None }
}
