//! The quarantine: how events that may end or block their handler's process are passed to it.
//!
//! An event is a *suspect* once a process has ended while it had the event. Suspects run one at a time, and only such
//! a call can count against them. The log knows the suspects: those of a node from its notes, see
//! [`Suspects`](crate::processor::blame::Suspects), and those of a worker or a webhook from their
//! [excuses](Excuse::Lost). A worker that is lost with a run hides which event it had, so [`Isolation`] sends the next
//! ones singly.

use alloc::{collections::BTreeMap, format, string::String, vec::Vec};
use core::time::Duration;

use super::evidence::InLog;
use crate::{
    common::{FeatureLevel, Position, SegmentId},
    processor::{
        Handler, OnError,
        blame::{Call, OWN_ATTEMPTS, Precaution},
        dead_letter::{Excuse, SequenceKey, SetAside, Weight},
    },
    segment::Segment,
    segment_worker::{FaultKind, TRY_DEAD_LETTERS_MAX},
};

/// The events of a run, or the sequence of a try.
pub struct Next<'e> {
    /// The position of the first event, and its attempt.
    pub first: (Position, u32),
    /// The hashes that the call covers.
    pub part: Segment,
    /// The sequence of a try.
    pub sequence: Option<&'e SequenceKey>,
    /// Lists the events of a run, with their hashes.
    pub events: &'e dyn Fn() -> Vec<(u64, Position)>,
    /// The most events if the call is noted.
    pub noted_max: usize,
}

/// What a node knows of the crashes of its own process.
#[derive(Clone, Copy, Debug)]
pub struct Crashes {
    /// Whether no call has succeeded since it has started.
    pub is_unproven: bool,
    /// Whether it is ejected for them.
    pub is_ejected: bool,
    /// Whether a [deciding](Precaution::Deciding) call of any processor waits or runs.
    pub has_deciding: bool,
}

/// What is done with the next events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Plan {
    /// All go to the handler.
    Usual,
    /// The same, in a process that suspects from other nodes may be in. A suspect waits for its turn.
    Shared {
        /// Whether the first event is a suspect.
        is_alone: bool,
    },
    /// So many of them go to an embedded handler, as this call.
    Embedded(usize, Call, Precaution),
    /// The first one has a fault of this kind without a call, with its cause and its wait.
    Refuse(FaultKind, String, Option<Duration>),
}

/// Decides how the next events go to the handler. `crashes` is asked only for an embedded one.
pub fn plan(log: InLog<'_>, next: &Next<'_>, crashes: impl FnOnce() -> Crashes) -> Plan {
    match log.processor.definition.handler {
        Handler::Embedded => plan_embedded(log, next, crashes()),
        // Each retry has a program of its own.
        Handler::Exec(_) => Plan::Usual,
        _ => Plan::Shared { is_alone: runs_alone(log, next) },
    }
}

fn runs_alone(log: InLog<'_>, next: &Next<'_>) -> bool {
    let (processor, (position, attempt)) = (log.processor, next.first);
    let Some(sequence) = next.sequence else {
        let stall = processor.segments.get(&next.part.name()).and_then(|record| record.stalled.as_ref());
        let is_lost =
            stall.is_some_and(|it| it.position == position && it.failure.weight == Weight::Excused(Excuse::Lost));
        return is_lost && attempt >= OWN_ATTEMPTS;
    };
    let record = processor.set_aside.get(sequence).map(SetAside::record).unwrap_or_default();
    // Also the attempt before the last one: otherwise it could end the last attempt at another event.
    let is_ending = attempt.saturating_sub(record.excused) + 1 >= processor.definition.backoff.attempts;
    if log.state.level < FeatureLevel::SAFE_DEFAULTS {
        // The log records no excuses until all nodes are upgraded.
        return attempt > 1 && is_ending;
    }
    // The second attempt is spared, because a killed worker loses many events that are not at fault.
    record.was_lost && (attempt != 2 || is_ending)
}

fn plan_embedded(log: InLog<'_>, next: &Next<'_>, crashes: Crashes) -> Plan {
    let InLog { state, processor, me, time } = log;
    let suspects = state.troubles.get(&processor.id).map(|it| &it.suspects);
    let notes_all = crashes.has_deciding || (suspects.is_some() && crashes.is_unproven);
    if suspects.is_none() && !notes_all {
        return Plan::Usual;
    }
    if crashes.is_ejected && state.has_sound_node_beside(me, processor) {
        return Plan::Refuse(FaultKind::Unable, "every call ends the process of this node".into(), None);
    }
    let events = next.sequence.map_or_else(next.events, |sequence| dead_letters(log, sequence, next.first.0));
    let found = suspects.map(|it| it.precaution(processor, events.iter().copied(), next.sequence.map(|_| time)));
    let (count, precaution) = match found.unwrap_or((usize::MAX, Precaution::None)) {
        (count, Precaution::None) if !notes_all => (count, Precaution::None),
        (count, Precaution::None | Precaution::Noted) => (count.min(next.noted_max), Precaution::Noted),
        (_, Precaution::Skipped) => {
            return Plan::Refuse(FaultKind::Skip, "an operator has skipped it while it hung".into(), None);
        }
        (_, Precaution::Refused(count)) => {
            let cause = format!("the process has ended at least {count} times while its handler had this event");
            let stops = processor.definition.on_error == OnError::Stop;
            return Plan::Refuse(if stops { FaultKind::Retry } else { FaultKind::SetAside }, cause, None);
        }
        (_, Precaution::Deciding(quiet_time))
            if let Some(delay) = suspects.map(|it| it.delay(quiet_time, time)).filter(|delay| !delay.is_zero()) =>
        {
            let cause = format!(
                "the process has ended repeatedly while its handler had this event; it runs again once no node has \
                 ended for {quiet_time:?}"
            );
            // A dead letter keeps its attempts.
            let kind = if next.sequence.is_some() { FaultKind::Unable } else { FaultKind::Excused(Excuse::Lost) };
            return Plan::Refuse(kind, cause, Some(delay));
        }
        (_, precaution @ (Precaution::Alone | Precaution::Deciding(_))) => (1, precaution),
    };
    let count = count.min(events.len());
    let ((hash, first), (_, last)) = (events[0], events[count - 1]);
    let part = if count == 1 { Segment::of_hash(hash) } else { next.part };
    Plan::Embedded(count, Call { part, first, last }, precaution)
}

/// Lists the dead letters that one try of a sequence may reach.
fn dead_letters(log: InLog<'_>, sequence: &SequenceKey, from: Position) -> Vec<(u64, Position)> {
    let later = log.processor.set_aside.get(sequence).into_iter().flat_map(|it| it.dead_letters.iter_from(from.next()));
    let (positions, hash) = ([from].into_iter().chain(later.map(|dead_letter| dead_letter.position)), sequence.hash());
    positions.take(TRY_DEAD_LETTERS_MAX).map(|position| (hash, position)).collect()
}

/// The events of each segment that go to workers singly, because they may have been in a lost run. If one of them ends
/// a worker again, that event is known.
#[derive(Clone, Debug, Default)]
pub struct Isolation {
    left: BTreeMap<SegmentId, usize>,
    /// Those of any other segment.
    default: usize,
}

impl Isolation {
    /// Takes the loss of a worker whose runs have up to so many events.
    pub fn lose_worker(&mut self, events: usize) {
        *self = Self { left: BTreeMap::new(), default: events };
    }

    /// Takes a segment from another node, which may have lost such a run.
    pub fn add_segment(&mut self, segment: SegmentId, events: usize) {
        self.left.insert(segment, events);
    }

    /// Counts the events of a segment whose handlers have run.
    pub fn count(&mut self, segment: SegmentId, events: usize) {
        let left = self.left.entry(segment).or_insert(self.default);
        *left = left.saturating_sub(events);
    }

    /// Returns whether the next event of a segment goes alone.
    #[must_use]
    pub fn applies(&self, segment: SegmentId) -> bool {
        *self.left.get(&segment).unwrap_or(&self.default) > 0
    }
}
