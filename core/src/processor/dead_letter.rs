//! Failed events: a sequence set aside, its dead letters, and the loan of one try to another node.

mod attempt;
mod queue;
mod weight;

use alloc::{string::String, sync::Arc, vec::Vec};
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Processor, blame::BACK_PRESSURE_WAIT_MAX};
use crate::{
    common::{ComponentId, Epoch, NodeId, Position, Timestamp},
    events::DataKind,
};

pub use attempt::{ATTEMPTS_KEPT, Attempt};
pub(crate) use queue::dead_letter_bytes;
pub use queue::{DeadLetterQueue, Found, LISTED_BYTES_MAX, Unlisted};
pub use weight::{Excuse, Record, Weight};

/// How long a segment waits with an event that the program of its node has no handler for, before it is tried there
/// again: other nodes take it over at once.
pub const NO_HANDLER_WAIT: Duration = Duration::from_millis(100);

/// A sequence of one component.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SequenceKey {
    /// The component whose policy named it.
    pub component: ComponentId,
    /// Its name: the event's key, stream, tag, as the policy says.
    pub name: String,
}

impl SequenceKey {
    /// Returns its hash, which selects its segment.
    #[must_use]
    pub fn hash(&self) -> u64 {
        self.component.hash(&self.name)
    }
}

/// An event that waits in a sequence set aside.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadLetter {
    /// The position of the event.
    pub position: Position,
    /// Its type.
    pub kind: Arc<str>,
    /// How often it was tried.
    pub attempts: u32,
    /// Whether the event was a replay when its segment passed it.
    pub replaying: bool,
    /// The payload that handlers receive in place of the event's own, if an operator has edited it.
    pub edited: Option<Arc<Payload>>,
}

/// The payload of an event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Payload {
    /// How it is carried in JSON.
    pub kind: DataKind,
    /// The JSON text, or the bytes.
    pub data: Vec<u8>,
}

/// An operator's edit of the payload of a dead letter. The event in the log stays as it is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadLetterEdit {
    /// The sequence of the dead letter.
    pub sequence: SequenceKey,
    /// The position of its event; `None` means the first dead letter of the sequence.
    pub position: Option<Position>,
    /// The payload that handlers receive from now on; `None` means that of the event.
    pub payload: Option<Payload>,
}

impl DeadLetterEdit {
    /// Returns the edit that gives the first dead letter of a sequence this payload, a JSON text.
    #[must_use]
    pub fn json(sequence: impl Into<String>, json: impl Into<Vec<u8>>) -> Self {
        let payload = Some(Payload { kind: DataKind::Json, data: json.into() });
        Self { payload, ..Self::original(sequence) }
    }

    /// Returns the edit that restores the original payload of the first dead letter of a sequence.
    #[must_use]
    pub fn original(sequence: impl Into<String>) -> Self {
        let sequence = SequenceKey { component: ComponentId::default(), name: sequence.into() };
        Self { sequence, position: None, payload: None }
    }

    /// Selects the dead letter at this position in place of the first one.
    #[must_use]
    pub const fn at(mut self, position: Position) -> Self {
        self.position = Some(position);
        self
    }
}

/// One failed try, as reported by the node that tried it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// The number of the attempt, from 1.
    pub attempt: u32,
    /// The cause, as the handler describes it.
    pub cause: String,
    /// The wait before the next attempt, jitter included.
    pub wait_ms: u32,
    /// The random number for the jitter, in 1/65536, kept so that the schedule can be explained.
    pub random: u16,
    /// What it means for the event.
    pub weight: Weight,
}

impl Failure {
    /// Returns whether no further attempt is made automatically.
    #[must_use]
    pub const fn is_last(&self) -> bool {
        matches!(self.weight, Weight::Last)
    }

    /// Returns whether the stall that it causes is only a brief wait for an overloaded service.
    #[must_use]
    pub fn is_back_pressure(&self) -> bool {
        self.weight == Weight::Excused(Excuse::Overload) && self.attempt == 0 && self.wait() <= BACK_PRESSURE_WAIT_MAX
    }

    /// Returns the wait before the next attempt.
    #[must_use]
    pub const fn wait(&self) -> Duration {
        Duration::from_millis(self.wait_ms as u64)
    }
}

/// What a sequence waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WaitsFor {
    /// Its first dead letter is tried again on its schedule.
    NextTry,
    /// It is *dead*: only an operator can retry, skip or drop it.
    Operator,
    /// It is *parked*: it is slow, and has not failed since it was set aside. Its events are pending like those beyond
    /// the token, and operators do not see them as dead letters. Only from level 23 on.
    Turn,
}

/// The attempts that mark the first of the parked events which a reset has dropped. No failed event has so many.
pub(crate) const WAS_PARKED: u32 = u32::MAX;

/// One try of a sequence, lent to another node. The claim does not move.
///
/// It has an epoch of its own, by which the log knows it. Its holder passes another epoch to handlers: that of the
/// segment's claim when the try begins, see [`claim`](crate::claim).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loan {
    /// The borrower.
    pub node: NodeId,
    /// The fence: no other loan, and no claim, has the same.
    pub epoch: Epoch,
}

/// A sequence set aside: its first dead letter has failed or is slow, and the others queue behind it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetAside {
    /// The dead letters. Never empty.
    pub dead_letters: DeadLetterQueue,
    /// The cause of the first dead letter's latest failure.
    pub cause: String,
    /// The latest attempts at the first dead letter, oldest first.
    pub attempts: Vec<Attempt>,
    /// When the log recorded that failure.
    pub recorded: Timestamp,
    /// The wait from `recorded` to the next attempt.
    pub wait_ms: u32,
    /// The random number for the jitter of that wait.
    pub random: u16,
    /// What it waits for.
    pub waits_for: WaitsFor,
    /// The loan of its next try, if another node than the owner is to make it.
    pub loan: Option<Loan>,
    /// Grows whenever the schedule is changed by anything but an attempt. The result of a try that began under an
    /// earlier revision is not counted.
    pub revision: u32,
}

impl SetAside {
    /// Returns when the next attempt is due, on the log's clock; `None` if it waits for an operator.
    #[must_use]
    pub fn due(&self) -> Option<Timestamp> {
        (self.waits_for != WaitsFor::Operator)
            .then(|| self.recorded.after(Duration::from_millis(u64::from(self.wait_ms))))
    }

    /// Returns whether it is [parked](WaitsFor::Turn). One that has failed stays listed until it has caught up.
    #[must_use]
    pub const fn is_parked(&self) -> bool {
        matches!(self.waits_for, WaitsFor::Turn)
    }

    /// Returns whether its failed event has been handled, and the events that queued behind that one are left.
    #[must_use]
    pub fn is_catching_up(&self) -> bool {
        self.waits_for == WaitsFor::NextTry && self.cause.is_empty() && self.first().attempts == 0
    }

    /// Returns the dead letter that is tried next. If it is not [listed](DeadLetterQueue::to_list), it has no type yet.
    #[must_use]
    pub fn first(&self) -> DeadLetter {
        self.dead_letters.first().expect("a sequence set aside has at least one dead letter")
    }
}

/// Events that a processor has passed and not handled, with the cause of the first failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unfinished<'p> {
    /// So many of their sequences wait for an operator.
    Dead(usize, &'p str),
    /// All are retried.
    Retried(&'p str),
}

impl Processor {
    /// Returns its parked sequences.
    pub fn parked(&self) -> impl Iterator<Item = (&SequenceKey, &SetAside)> + Clone {
        self.set_aside.iter().filter(|(_, it)| it.is_parked())
    }

    /// Returns the sequences that a failure has set aside.
    pub fn failed(&self) -> impl Iterator<Item = (&SequenceKey, &SetAside)> + Clone {
        self.set_aside.iter().filter(|(_, it)| !it.is_parked())
    }

    /// Returns the number of events in the sequences that a failure has set aside.
    #[must_use]
    pub fn failed_events(&self) -> u64 {
        self.failed().map(|(_, it)| it.dead_letters.len() as u64).sum()
    }

    /// Returns what is left of the events before a position that failures have set aside, if anything.
    #[must_use]
    pub fn unfinished_before(&self, position: Position) -> Option<Unfinished<'_>> {
        let mut awaited = self.failed().map(|(_, it)| it).filter(|it| it.first().position < position);
        // A replaced version retries nothing.
        let mut dead = awaited
            .clone()
            .filter(|it| self.role == super::version::Role::Previous || it.waits_for == WaitsFor::Operator);
        match dead.next() {
            Some(first) => Some(Unfinished::Dead(1 + dead.count(), &first.cause)),
            None => awaited.next().map(|first| Unfinished::Retried(&first.cause)),
        }
    }

    /// Returns the position of its oldest parked event.
    #[must_use]
    pub fn first_parked(&self) -> Option<Position> {
        self.parked().map(|(_, it)| it.first().position).min()
    }

    /// Returns the position before which each event is handled, skipped or has failed: unlike [`low`](Self::low), it
    /// does not pass parked events.
    #[must_use]
    pub fn pending_from(&self) -> Option<Position> {
        self.low().into_iter().chain(self.first_parked()).min()
    }
}

/// Returns at most `max` bytes of a text, cut at a character's end.
#[must_use]
pub fn truncate(text: &str, max: u32) -> String {
    text[..text.floor_char_boundary(max as usize)].into()
}
