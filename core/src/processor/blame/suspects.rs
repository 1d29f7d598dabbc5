//! Finds the event that ends the process of an embedded handler.
//!
//! 1. When a session ends without a hand-over, the events that exist by then are *watched*: a node notes each call with
//!    them on its own disk. Before that, nothing is noted.
//! 2. A node that starts reports the notes that it finds, before it calls any handler. Their events become *suspects*.
//! 3. A suspect is handled alone, while no other noted call runs on its node.
//! 4. A kill looks like a crash, but does not wait for the event. So after two noted crashes, the event gets only
//!    *deciding* calls, each after a time in which no session has ended. Its sequence is set aside meanwhile.
//! 5. An event that was in flight at [`CRASHES_MAX`] crashes, one of them in a deciding call, is not passed to a
//!    handler again.
//!
//! The first crash has no note, and with three nodes one more can happen while a crashed node is still down. So an
//! event causes at most `CRASHES_MAX + 2` crashes there.
//!
//! A node also notes all its calls during a deciding one, and until its first success: see [`is_crashing_place`].

use alloc::{collections::BTreeMap, vec::Vec};
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{
    common::{Generation, LogIndex, NodeId, Position, SessionId, Timestamp},
    processor::Processor,
    segment::Segment,
};

/// The number of noted crashes after which an event is at fault.
pub const CRASHES_MAX: usize = 4;
/// The number of noted crashes from which the calls with an event are deciding.
const DECIDING_FROM: usize = 2;
/// For how long no session must have ended before the first deciding call, and before each further one.
const QUIET_TIMES: [Duration; 2] = [Duration::from_secs(10), Duration::from_secs(20)];
/// The most calls that are noted on one node, and remembered for one processor.
pub const NOTES_MAX: usize = 4_096;
/// How long the tries of dead letters are noted after a session has ended. Their positions do not tell when they were
/// due.
const DEAD_LETTERS_WATCH: Duration = Duration::from_secs(60);
/// The wait after a repeated crash, in which the nodes that have restarted report their notes.
const REPORT_WAIT: Duration = Duration::from_secs(1);

/// The events that a handler was given together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Call {
    /// The hashes of their sequences.
    pub part: Segment,
    /// The first position.
    pub first: Position,
    /// The last position.
    pub last: Position,
}

impl Call {
    fn has(&self, hash: u64, position: Position) -> bool {
        self.part.holds(hash) && (self.first..=self.last).contains(&position)
    }

    /// Returns whether one of its events may still have to be handled.
    fn is_open(&self, processor: &Processor, dead_letters: &[(Position, u64)]) -> bool {
        let is_unread = processor.token_items().any(|it| it.part.overlaps(self.part) && it.next <= self.last);
        is_unread
            || dead_letters.iter().take_while(|(first, _)| *first <= self.last).any(|(_, hash)| self.part.holds(*hash))
    }
}

/// The calls of one processor that were in flight when a process ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Crash {
    /// The last session of that process.
    pub session: SessionId,
    /// The calls.
    pub calls: Vec<Call>,
    /// Whether the process had a [deciding](Precaution::Deciding) call, and no other noted call of any processor.
    pub is_deciding: bool,
}

/// Returns whether these crashes of one node, without a success between them, are too many and have no event in common.
#[must_use]
pub fn is_crashing_place(crashes: &[Vec<Call>]) -> bool {
    // Ranges with a common position have one that is the first of one of them.
    let shares = |a: &Call, b: &Call| a.part.overlaps(b.part) && (b.first..=b.last).contains(&a.first);
    let is_common = |call| crashes.iter().all(|calls| calls.iter().any(|other| shares(call, other)));
    crashes.len() >= super::EXITS_MIN as usize && !crashes.iter().flatten().any(is_common)
}

/// How events are to be passed to an embedded handler.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Precaution {
    /// As usual.
    None,
    /// With a note on the disk.
    Noted,
    /// With a note, and while no other noted call runs, except for slow ones.
    Alone,
    /// The same without that exception, and only after this time without a crash: see [`Suspects::delay`].
    Deciding(Duration),
    /// Not at all: the event has ended the process this many times.
    Refused(usize),
    /// Not at all: an operator has skipped the event.
    Skipped,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Watch {
    /// The head when the session ended.
    until: Position,
    index: LogIndex,
    recorded: Timestamp,
    /// Whether the events of the previous watch were not handled yet.
    is_repeated: bool,
}

/// The events that were in flight when a process ended, and may be its cause.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Suspects {
    /// The generation of the processor. A reset voids the rest.
    generation: Generation,
    watch: Option<Watch>,
    /// The calls of all crashes, the oldest first, each with whether it was a deciding one.
    crashed: Vec<(Call, bool)>,
    /// The last session of each node whose crash is known.
    reported: BTreeMap<NodeId, SessionId>,
    /// The hung events that an operator has skipped, until their segments have passed them.
    skipped: Vec<Call>,
}

impl Suspects {
    /// Returns how many of these events, each given as the hash of its sequence and its position, go to the handler
    /// together, and how. `tried_at` is the log's time if they are dead letters.
    #[must_use]
    pub fn precaution(
        &self,
        processor: &Processor,
        events: impl IntoIterator<Item = (u64, Position)>,
        tried_at: Option<Timestamp>,
    ) -> (usize, Precaution) {
        let mut events = events.into_iter();
        let Some((hash, first)) = events.next().filter(|_| self.generation == processor.generation) else {
            return (usize::MAX, Precaution::None);
        };
        if let Some(precaution) = self.of_event(hash, first) {
            return (1, precaution);
        }
        let is_watched = |watch: Watch| match tried_at {
            Some(now) => now.since(watch.recorded) < DEAD_LETTERS_WATCH,
            None => first < watch.until,
        };
        let count = match self.calls().any(|call| call.last > first) {
            true => 1 + events.take_while(|(hash, position)| self.of_event(*hash, *position).is_none()).count(),
            false => usize::MAX,
        };
        (count, if self.watch.is_some_and(is_watched) { Precaution::Noted } else { Precaution::None })
    }

    /// Returns the entry of the latest crash and how long handlers have to wait after it, if it was a repeated one.
    #[must_use]
    pub fn wait(&self, now: Timestamp) -> Option<(LogIndex, Duration)> {
        let watch = self.watch.filter(|watch| watch.is_repeated)?;
        Some((watch.index, REPORT_WAIT.saturating_sub(now.since(watch.recorded))))
    }

    /// Returns what is left of the time for which no session must have ended before a deciding call.
    #[must_use]
    pub fn delay(&self, quiet_time: Duration, now: Timestamp) -> Duration {
        // The log's time may have been set back.
        let watch = self.watch.filter(|watch| watch.recorded <= now);
        watch.map_or(Duration::ZERO, |watch| quiet_time.saturating_sub(now.since(watch.recorded)))
    }

    /// Returns the events that are refused and wait for an operator, each with the number of its crashes.
    #[must_use]
    pub fn refused(&self, processor: &Processor) -> BTreeMap<Position, usize> {
        let deciding = self.crashed.iter().filter(|(_, decides)| *decides && self.generation == processor.generation);
        let refused = |(call, _): &(Call, bool)| {
            let is_dead_letter = || processor.set_aside_in(call.part).any(|(_, it)| it.first().position == call.first);
            let (_, record) = processor.segment_of(call.part.id.into())?;
            let is_stall = record.stalled.as_ref().is_some_and(|stall| stall.position == call.first);
            let Precaution::Refused(crashes) = self.of_event(call.part.id.into(), call.first)? else { return None };
            (is_stall || is_dead_letter()).then_some((call.first, crashes))
        };
        deciding.filter_map(refused).collect()
    }

    /// Returns whether an operator has skipped an event while it was hung.
    pub(crate) fn is_skipped(&self, hash: u64, position: Position) -> bool {
        self.skipped.iter().any(|call| call.has(hash, position))
    }

    fn calls(&self) -> impl Iterator<Item = &Call> {
        self.crashed.iter().map(|(call, _)| call).chain(&self.skipped)
    }

    fn of_event(&self, hash: u64, position: Position) -> Option<Precaution> {
        if self.is_skipped(hash, position) {
            return Some(Precaution::Skipped);
        }
        let crashes = || self.crashed.iter().filter(|(call, _)| call.has(hash, position));
        match crashes().count() {
            0 => None,
            count if count >= CRASHES_MAX && crashes().any(|(_, decides)| *decides) => Some(Precaution::Refused(count)),
            count @ DECIDING_FROM.. => Some(Precaution::Deciding(QUIET_TIMES[usize::from(count > DECIDING_FROM)])),
            _ => Some(Precaution::Alone),
        }
    }

    /// Watches the events before `head`, because the session of a node has ended while it had work.
    pub(crate) fn watch(
        &mut self,
        processor: &Processor,
        node: NodeId,
        head: Position,
        (index, now): (LogIndex, Timestamp),
    ) {
        self.prune(processor);
        let lost = || processor.segments.values().filter(|record| record.claim.owner == Some(node));
        let is_open = |watch: &Watch| !self.crashed.is_empty() || lost().any(|record| record.token.low() < watch.until);
        let is_repeated =
            self.watch.is_some_and(|watch| now.since(watch.recorded) < DEAD_LETTERS_WATCH && is_open(&watch));
        self.watch = Some(Watch { until: head, index, recorded: now, is_repeated });
    }

    /// Adds a crash, unless it is known.
    pub(crate) fn add(&mut self, processor: &Processor, node: NodeId, crash: &Crash) {
        let reported = self.reported.entry(node).or_default();
        if core::mem::replace(reported, crash.session.max(*reported)) >= crash.session {
            return;
        }
        self.renew(processor);
        let calls = crash.calls.iter().take(NOTES_MAX);
        self.crashed.extend(calls.map(|call| (*call, crash.is_deciding && call.first == call.last)));
        self.prune(processor);
        self.crashed.drain(..self.crashed.len().saturating_sub(NOTES_MAX));
    }

    /// Has the next owner skip an event of a segment.
    pub(crate) fn skip(&mut self, processor: &Processor, part: Segment, position: Position) {
        self.prune(processor);
        self.skipped.push(Call { part, first: position, last: position });
        self.skipped.drain(..self.skipped.len().saturating_sub(NOTES_MAX));
    }

    /// Lets the refused events in `part` run once more.
    pub(crate) fn pardon(&mut self, part: Segment) {
        self.crashed.iter_mut().for_each(|(call, decides)| *decides &= !call.part.overlaps(part));
    }

    /// Forgets the sessions of nodes that are no members.
    pub(crate) fn retain_nodes(&mut self, is_member: impl Fn(&NodeId) -> bool) {
        self.reported.retain(|node, _| is_member(node));
    }

    fn renew(&mut self, processor: &Processor) {
        if self.generation != processor.generation {
            let reported = core::mem::take(&mut self.reported);
            *self = Self { generation: processor.generation, reported, ..Self::default() };
        }
    }

    /// Forgets the calls whose events are done.
    fn prune(&mut self, processor: &Processor) {
        self.renew(processor);
        if self.calls().next().is_none() {
            return;
        }
        let mut dead_letters: Vec<_> =
            processor.set_aside.iter().map(|(key, it)| (it.first().position, key.hash())).collect();
        dead_letters.sort_unstable();
        self.crashed.retain(|(call, _)| call.is_open(processor, &dead_letters));
        self.skipped.retain(|call| call.is_open(processor, &dead_letters));
    }
}
