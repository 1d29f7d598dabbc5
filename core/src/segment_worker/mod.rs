//! A worker: handles the events of one segment, in order within each sequence.
//!
//! It is fed with events of its segment, calls the handler with a batch of them, and reports the results: events are
//! handled, or become dead letters in the log. A sequence whose event failed is *set aside* from that moment on: its
//! later events become dead letters too, while other sequences continue. Dead letters are retried when they are due.
//!
//! A segment worker learns from [`Input::SetAside`] the state of the log: which of its sequences are set aside, as of
//! which of its own reports. A sequence that it reported itself stays set aside until a later input says that it is
//! not.
//!
//! After an attempt under its claim was [abandoned](Input::Abandoned), a segment worker calls no handler any more. It
//! reports the failure together with a renewal of the claim, and a new segment worker continues under the new epoch.

mod failure;
mod flood;
mod message;
mod sequences;
#[cfg(test)]
pub(crate) mod tests;

use alloc::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    format,
    string::String,
    vec::Vec,
};
use core::mem::take;

use self::flood::Flood;
pub use self::{
    flood::{FLOOD_REST, FLOOD_SEQUENCES_MIN, FLOOD_WINDOW},
    message::{
        Effect, Emitted, EmittedFor, EventNames, FLOODED, Fault, FaultKind, Input, Report, Settings, Stalled, Status,
        TRY_DEAD_LETTERS_MAX, Work,
    },
    sequences::{SetAsideSequence, SetAsideSequences},
};
use crate::{
    command::DeadLetterMove,
    common::{ComponentId, Epoch, Moment, Position, SegmentId},
    processor::{
        OnError, Sequencing,
        dead_letter::{Found, SequenceKey},
    },
};

/// The number of dead letters that one segment worker tries at once.
pub const TRIES_MAX: usize = 16;

/// How many events a run may have if the handler is slow: enough to fill a batch, or for those at the same time.
const RUN_EVENTS_MIN: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq)]
enum Phase<T> {
    /// No handler runs.
    Idle,
    /// The handler has these events; the first is at this attempt.
    Running(Vec<Work<T>>, u32),
    /// This event blocks the segment until then, after this many attempts: `on_error: stop`, or a handler that cannot
    /// be called.
    Stalled(Work<T>, u32, Moment, String),
    /// Too many sequences failed, the last for this cause: the segment is paused until then.
    Flooded(Moment, String),
}

/// A try of a dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Try {
    /// The handler has it.
    Running(SetAsideSequence),
    /// Reported to the log in this report.
    Reported(u64),
}

impl Try {
    const fn runs(&self) -> bool {
        matches!(self, Self::Running(_))
    }

    /// Returns the claim that its handler has received.
    fn claim(&self) -> Option<(SegmentId, Epoch)> {
        let Self::Running(waits) = self else { return None };
        Some(waits.lease?.claim())
    }
}

/// See the [module](self).
#[derive(Clone, Debug)]
pub struct Worker<T> {
    settings: Settings,
    /// The component that has the events of its segment, and the policy that names their sequences.
    component: (ComponentId, Sequencing),
    phase: Phase<T>,
    queue: VecDeque<Work<T>>,
    /// What the log says is set aside.
    set_aside: SetAsideSequences,
    /// Sequences reported as set aside, or as queued behind, in a report that the log has not processed yet.
    unprocessed: BTreeMap<SequenceKey, u64>,
    tries: BTreeMap<SequenceKey, Try>,
    /// The report of a stall that the log has not processed yet. It may move the claim, and the next owner would then
    /// repeat what was handled meanwhile.
    unprocessed_stall: Option<u64>,
    /// A stall that would move the claim at once, and so is reported only when no handler runs.
    held_stall: Option<DeadLetterMove>,
    /// Whether an attempt under its claim was abandoned.
    is_abandoned: bool,
    /// The number of attempts in a row at the stalled event for which the handler could not be called.
    unable_stalls: u32,
    /// The hashes of all sequences in `unprocessed` and `tries`, and perhaps of some that have left them: an event with
    /// another hash needs no look into the maps.
    unusual: BTreeSet<u64>,
    flood: Flood,
    /// How many events a run may have: not many more than the last one could handle.
    run_events_max: usize,
    paused: bool,
    /// Whether it has reported that it is paused and no handler runs.
    pause_reported: bool,
    draining: Draining,
    reports: u64,
    // The next report.
    done: usize,
    dead_letters: Vec<DeadLetterMove>,
    emitted: Vec<Emitted>,
}

/// Whether it was asked to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Draining {
    No,
    /// It was asked to, and waits for the tries that run. Meanwhile it handles events: a try may take long, or hang.
    AfterTries,
    Asked,
    Reported,
}

impl Draining {
    /// Returns whether it still handles events.
    const fn takes_events(self) -> bool {
        matches!(self, Self::No | Self::AfterTries)
    }
}

impl<T: EventNames + Clone> Worker<T> {
    /// Makes a segment worker with nothing to do. `sequencing` is the policy of its processor.
    #[must_use]
    pub fn new(settings: Settings, sequencing: &Sequencing) -> Self {
        let (component, sequencing) = sequencing.component_of(settings.segment());
        Self {
            settings,
            component: (component, sequencing.clone()),
            phase: Phase::Idle,
            queue: VecDeque::new(),
            set_aside: SetAsideSequences::default(),
            unprocessed: BTreeMap::new(),
            tries: BTreeMap::new(),
            unprocessed_stall: None,
            held_stall: None,
            is_abandoned: false,
            unable_stalls: 0,
            unusual: BTreeSet::new(),
            flood: Flood::new(Moment(0)),
            run_events_max: settings.batch_events_max,
            paused: false,
            pause_reported: false,
            draining: Draining::No,
            reports: 0,
            done: 0,
            dead_letters: Vec::new(),
            emitted: Vec::new(),
        }
    }

    /// Takes one input and returns its effects.
    pub fn step(&mut self, now: Moment, input: Input<T>) -> Vec<Effect<T>> {
        let mut effects = Vec::new();
        self.take(now, input, &mut effects);
        if (!self.runs() || self.is_abandoned)
            && let Some(stall) = self.held_stall.take()
        {
            self.report_stall(stall);
        }
        if self.draining == Draining::AfterTries && !self.tries.values().any(Try::runs) {
            self.drain(&mut effects);
        }
        if !self.is_abandoned {
            self.begin(now, &mut effects);
            self.begin_tries(now, &mut effects);
        }
        if let Some(report) = self.report() {
            effects.push(Effect::Report(report));
        }
        if self.paused && !self.pause_reported && !self.runs() {
            self.pause_reported = true;
            effects.push(Effect::ReportPaused);
        }
        effects
    }

    fn take(&mut self, now: Moment, input: Input<T>, effects: &mut Vec<Effect<T>>) {
        match input {
            Input::Abandoned(result) => {
                let claim = match &*result {
                    Input::Tried { sequence, .. } => self.tries.get(sequence).and_then(Try::claim),
                    _ => self.settings.claim,
                };
                self.dead_letters.extend(claim.map(|(segment, epoch)| DeadLetterMove::Renew { segment, epoch }));
                self.is_abandoned |= self.settings.claim.is_some();
                self.take(now, *result, effects);
                if matches!(self.phase, Phase::Running(..)) {
                    effects.push(Effect::StopRun);
                }
            }
            Input::Feed(works) => {
                if self.draining.takes_events() {
                    self.queue.extend(works);
                }
            }
            Input::Ran { handled, fault, later, emitted } => self.ran(now, handled, fault, later, emitted),
            Input::Tried { sequence, positions, fault, emitted } => self.tried(&sequence, &positions, fault, emitted),
            Input::Listed { sequence, to, found } => self.listed(sequence, to, found),
            Input::SetAside { settled, sequences } => {
                self.unprocessed.retain(|_, report| *report > settled);
                self.tries.retain(|_, tried| !matches!(tried, Try::Reported(report) if *report <= settled));
                self.unprocessed_stall.take_if(|report| *report <= settled);
                self.set_aside = sequences;
                let sequences = self.unprocessed.keys().chain(self.tries.keys());
                self.unusual = sequences.map(|sequence| sequence.hash()).collect();
            }
            Input::Available => {
                if let Phase::Stalled(_, _, until, _) = &mut self.phase {
                    *until = now;
                }
            }
            Input::SetPaused(paused) => {
                (self.paused, self.pause_reported) = (paused, false);
                if paused && matches!(self.phase, Phase::Running(..)) {
                    effects.push(Effect::StopRun);
                }
            }
            Input::Drain => {
                if self.draining == Draining::No {
                    self.draining = Draining::AfterTries;
                }
            }
            Input::Woken => {}
        }
    }

    /// Returns whether a handler runs.
    fn runs(&self) -> bool {
        matches!(self.phase, Phase::Running(..)) || self.tries.values().any(Try::runs)
    }

    /// Returns its status, for display.
    #[must_use]
    pub fn status(&self) -> Status {
        let (phase, attempt, retry_at, reason) = match &self.phase {
            _ if self.draining != Draining::No => ("handing-over", 0, None, None),
            _ if self.paused => ("paused", 0, None, Some("paused by an operator".into())),
            Phase::Running(_, attempt) => ("handling", *attempt, None, None),
            Phase::Stalled(_, attempt, until, cause) => ("stalled", *attempt, Some(*until), Some(cause.clone())),
            Phase::Flooded(until, cause) => {
                let reason = format!("paused because too many sequences fail; the last failure: {cause}");
                (FLOODED, 0, Some(*until), Some(reason))
            }
            Phase::Idle if self.set_aside.is_empty() => ("idle", 0, None, None),
            Phase::Idle => {
                let due = self.set_aside.schedule().next().map(|(due, _)| due);
                ("waiting", 0, due, None)
            }
        };
        Status { phase, queue: self.queue.len(), attempt, retry_at, reason }
    }

    fn is_set_aside(&self, sequence: &SequenceKey) -> bool {
        // If its dead letters were dropped during a try, later events become dead letters, which wait until that try
        // ends.
        self.set_aside.contains(sequence)
            || self.unprocessed.contains_key(sequence)
            || self.tries.get(sequence).is_some_and(Try::runs)
    }

    /// Returns the events that the handler has, and the attempt at the first, with those at which it was not called.
    pub(crate) fn running(&self) -> Option<(&[Work<T>], u32)> {
        let Phase::Running(works, attempt) = &self.phase else { return None };
        Some((works, *attempt + self.unable_stalls))
    }

    /// Returns the attempt at the first dead letter of a sequence that is being tried.
    pub(crate) fn trying(&self, sequence: &SequenceKey) -> Option<u32> {
        let Some(Try::Running(first)) = self.tries.get(sequence) else { return None };
        Some(first.attempts + 1)
    }

    /// Returns whether a dead letter at this attempt is lent to the segment worker with attempts left.
    pub(crate) fn borrows(&self, attempt: u32) -> bool {
        self.settings.claim.is_none() && attempt <= self.settings.backoff.attempts
    }

    /// Returns the sequence of an event.
    pub(crate) fn sequence_of(&self, work: &Work<T>) -> SequenceKey {
        let (component, sequencing) = &self.component;
        SequenceKey { component: *component, name: work.event.sequence(sequencing) }
    }

    /// Calls the handler with the next events, if it is free and there are any.
    fn begin(&mut self, now: Moment, effects: &mut Vec<Effect<T>>) {
        if !self.draining.takes_events() || self.paused {
            return;
        }
        match &self.phase {
            Phase::Running(..) => return,
            Phase::Flooded(until, _) if now < *until => return effects.push(Effect::WakeAt(*until)),
            Phase::Flooded(..) => self.phase = Phase::Idle,
            Phase::Stalled(_, _, until, _) if now < *until => return effects.push(Effect::WakeAt(*until)),
            Phase::Stalled(..) if self.unprocessed_stall.is_some() => return,
            Phase::Stalled(work, attempts, ..) => {
                let (works, attempt) = (Vec::from([work.clone()]), attempts + 1);
                self.phase = Phase::Running(works.clone(), attempt);
                return effects.push(Effect::Run { works, attempt: self.attempt_seen(attempt) });
            }
            Phase::Idle => {}
        }
        let mut works = Vec::new();
        while let Some(work) = self.queue.front()
            && works.len() < self.run_events_max.min(self.settings.batch_events_max)
        {
            let (position, stalled) = (work.position, self.settings.stalled);
            let is_unusual = self.unusual.contains(&work.hash) || self.set_aside.contains_hash(work.hash);
            let sequence = is_unusual.then(|| self.sequence_of(work));
            let is_set_aside = sequence.as_ref().is_some_and(|sequence| self.is_set_aside(sequence));
            // Dead letters are reported in order with the handled events, and a stalled event is tried alone: a batch
            // ends there.
            if (is_set_aside || stalled.is_some_and(|stalled| position >= stalled.position)) && !works.is_empty() {
                break;
            }
            // A segment can have waited for a worker that names sequences, and then with an event of any sequence.
            if !is_set_aside && self.resumes_stall(now, position) {
                return self.begin(now, effects);
            }
            let work = self.queue.pop_front().expect("its front was checked just now");
            if is_set_aside {
                self.report_queued(work);
            } else {
                self.flood.saw(now, work.hash);
                works.push(work);
            }
        }
        if !works.is_empty() {
            self.phase = Phase::Running(works.clone(), 1);
            effects.push(Effect::Run { works, attempt: 1 });
        }
    }

    /// Resumes the stall of an earlier owner at the same event.
    fn resumes_stall(&mut self, now: Moment, front: Position) -> bool {
        let Some(stalled) = self.settings.stalled.filter(|stalled| front >= stalled.position) else { return false };
        self.settings.stalled = None;
        if front != stalled.position {
            return false;
        }
        let work = self.queue.pop_front().expect("its front was checked just now");
        if self.settings.on_error == OnError::Stop {
            // The log has only the wait, which goes on doubling.
            let is_longer =
                |n: &u32| self.settings.backoff.wait(stalled.attempts + 1 + n, 0) > stalled.due.since(now) * 3 / 2;
            self.unable_stalls = (0..u32::BITS).find(is_longer).unwrap_or(u32::BITS);
        }
        self.phase =
            Phase::Stalled(work, stalled.attempts, stalled.due, "has waited since an earlier owner failed".into());
        true
    }

    fn ran(
        &mut self,
        now: Moment,
        handled: usize,
        fault: Option<Fault>,
        later: Vec<Option<Fault>>,
        emitted: EmittedFor,
    ) {
        let Phase::Running(works, attempt) = core::mem::replace(&mut self.phase, Phase::Idle) else {
            return; // an abandoned run
        };
        if attempt > 1 && handled == 0 && fault.is_none() {
            // Its retry was called off before it began: it waits as before.
            if let Some(work) = works.into_iter().next().filter(|_| self.draining.takes_events()) {
                self.phase = Phase::Stalled(work, attempt - 1, now, "its retry was interrupted".into());
            }
            return;
        }
        self.held_stall = None;
        let was_stalled = attempt > 1 || self.unable_stalls > 0;
        if handled > 0 || fault.as_ref().is_none_or(|fault| !fault.kind.is_unable()) {
            self.unable_stalls = 0;
        }
        self.emitted.extend(emitted.into_iter().map(|(position, output)| Emitted {
            position,
            dead_letter: None,
            output,
        }));
        // Events that a run does not get to are put back into the queue, which costs time.
        if fault.is_none() {
            let handled = if handled < works.len() { handled } else { self.run_events_max };
            let max = self.settings.batch_events_max.max(RUN_EVENTS_MIN);
            self.run_events_max = handled.saturating_mul(2).clamp(RUN_EVENTS_MIN, max);
        }
        let mut works = works.into_iter();
        self.done += handled.min(works.len());
        let first = works.as_slice().first().map(|work| work.position);
        if handled > 0
            && was_stalled
            && let (Some(position), Some((segment, epoch))) = (first, self.settings.claim)
        {
            self.dead_letters.push(DeadLetterMove::Resume { segment, epoch, position });
        }
        let mut rest = works.by_ref().skip(handled).peekable();
        if let Some(fault) = fault
            && let Some(work) = rest.next()
        {
            self.flood.next_run();
            let mut last = work.position;
            let mut is_done = self.failed(now, work, if handled == 0 { attempt } else { 1 }, fault);
            // What follows an event that blocks the segment is handled again after it: events are done in order.
            for fault in later {
                let Some(work) = rest.next_if(|_| is_done) else { break };
                last = work.position;
                match fault {
                    // Its sequence was set aside just now.
                    Some(fault) if fault.kind == FaultKind::Left && self.is_set_aside(&self.sequence_of(&work)) => {
                        self.report_queued(work);
                    }
                    Some(fault) => is_done = self.failed(now, work, 1, fault),
                    None => self.done += 1,
                }
            }
            if !is_done {
                self.emitted.retain(|emitted| emitted.dead_letter.is_some() || emitted.position < last);
            }
        }
        let rest: Vec<_> = rest.collect();
        if self.draining.takes_events() {
            rest.into_iter().rev().for_each(|work| self.queue.push_front(work));
        }
    }

    /// Tries the dead letters that are due.
    fn begin_tries(&mut self, now: Moment, effects: &mut Vec<Effect<T>>) {
        let may_move = self.held_stall.is_some() || self.unprocessed_stall.is_some();
        if self.draining != Draining::No || self.paused || may_move {
            return;
        }
        let mut running = self.tries.values().filter(|tried| tried.runs()).count();
        for (due, (sequence, waits)) in self.set_aside.schedule() {
            let Some(lease) = waits.lease.filter(|_| !self.tries.contains_key(sequence)) else { continue };
            if due > now {
                return effects.push(Effect::WakeAt(due));
            }
            if waits.is_recalled {
                self.tries.insert(sequence.clone(), Try::Reported(self.reports + 1));
                self.dead_letters.push(DeadLetterMove::Return { lease, sequence: sequence.clone() });
                continue;
            }
            if running >= TRIES_MAX {
                return;
            }
            running += 1;
            self.tries.insert(sequence.clone(), Try::Running(*waits));
            let SetAsideSequence { position, attempts, mask, replaying, .. } = *waits;
            let (sequence, attempt) = (sequence.clone(), attempts + 1);
            effects.push(match waits.unlisted {
                Some(last) => Effect::List { sequence, from: position, last },
                None => Effect::Try { sequence, position, attempt, lease, mask, replaying },
            });
        }
    }

    fn tried(&mut self, sequence: &SequenceKey, positions: &[Position], fault: Option<Fault>, mut emitted: EmittedFor) {
        let Some(Try::Running(first)) = self.tries.get(sequence).copied() else { return };
        self.tries.insert(sequence.clone(), Try::Reported(self.reports + 1));
        let (Some(lease), Some((last, handled))) = (first.lease, positions.split_last()) else { return };
        if fault.is_none() || !handled.is_empty() {
            self.flood.recovered(sequence.hash());
        }
        let done = |position, skipped| DeadLetterMove::Done { lease, sequence: sequence.clone(), position, skipped };
        self.dead_letters.extend(handled.iter().map(|position| done(*position, false)));
        let (position, untried) = (*last, SetAsideSequence::untried(*last));
        let waits = if handled.is_empty() { first } else { SetAsideSequence { revision: first.revision, ..untried } };
        if let Some((_, output)) = emitted.pop() {
            return self.emitted.push(Emitted { position, dead_letter: Some((lease, sequence.clone())), output });
        }
        let skipped = fault.as_ref().is_some_and(|fault| fault.kind == FaultKind::Skip);
        self.dead_letters.push(match fault.filter(|_| !skipped) {
            None => done(position, skipped),
            Some(fault) => {
                let unable = fault.kind.is_unable();
                let failure = if unable { self.unable(&waits, fault) } else { self.failure(waits.attempts + 1, fault) };
                let (sequence, revision) = (sequence.clone(), waits.revision);
                DeadLetterMove::Tried { lease, sequence, position, revision, failure, unable }
            }
        });
    }

    /// Takes the dead letters of a sequence that were found in the log.
    fn listed(&mut self, sequence: SequenceKey, to: Position, found: Found) {
        let Some(Try::Running(SetAsideSequence { position: from, lease: Some(lease), .. })) = self.tries.get(&sequence)
        else {
            return;
        };
        let (from, lease, found) = (*from, *lease, found.dead_letters);
        if to <= from {
            // It could not be read, and is read again.
            self.tries.remove(&sequence);
            return;
        }
        self.tries.insert(sequence.clone(), Try::Reported(self.reports + 1));
        self.dead_letters.push(DeadLetterMove::List { lease, sequence, from, to, found });
    }

    /// Ends the handling of events.
    fn drain(&mut self, effects: &mut Vec<Effect<T>>) {
        if matches!(self.phase, Phase::Running(..)) {
            effects.push(Effect::StopRun);
        } else {
            self.phase = Phase::Idle;
        }
        self.queue.clear();
        self.draining = Draining::Asked;
    }

    /// Returns the next report, if there is anything to report.
    fn report(&mut self) -> Option<Report> {
        // The renewal would void what the run has handled.
        if self.is_abandoned && matches!(self.phase, Phase::Running(..)) {
            return None;
        }
        let drained = !self.runs() && self.draining == Draining::Asked;
        if self.done == 0 && self.dead_letters.is_empty() && self.emitted.is_empty() && !drained {
            return None;
        }
        if drained {
            self.draining = Draining::Reported;
        }
        self.reports += 1;
        let (number, done) = (self.reports, take(&mut self.done));
        Some(Report {
            number,
            done,
            dead_letters: take(&mut self.dead_letters),
            emitted: take(&mut self.emitted),
            drained,
        })
    }
}
