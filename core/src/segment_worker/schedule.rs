//! The scheduler: which events of a segment go to the handler next, for every kind of handler.
//!
//! Whenever a slot is free, a *run* begins with the oldest events whose sequences are not busy. It has as many as the
//! handler takes in [`RUN_TIME`]: one if the handler waits, and many if it is fast. The runs of a fast handler, and all
//! runs of a serial segment, follow each other. If a call in such a run turns out to be slow, the run returns its other
//! events, and others begin beside it.
//!
//! Its invariants:
//!
//! - **S1.** The events of a sequence are in one run at most, and none begins while an earlier one waits.
//! - **S2.** Results are reported in the order of the log, so the token never passes an event that the log lacks.
//! - **S3.** A segment has no more runs than may overlap, and at most one of them waits for a slot.
//! - **S4.** A segment worker that is drained or paused holds no result, so a move repeats nothing.

use alloc::{boxed::Box, vec::Vec};
use core::time::Duration;

use super::{
    Effect, Emitted, EventNames, FaultKind, Overlap, Ran, Rest, RunId, Work, Worker,
    window::{Outcome, Stage},
};
use crate::{
    command::DeadLetterMove,
    common::{Moment, Position},
    processor::OnError,
};

/// How long a run should last, unless a single event takes longer: if the process is killed, unreported events are
/// handled again.
pub const RUN_TIME: Duration = Duration::from_millis(5);
/// How long a run keeps other events from beginning while one of its calls is slow.
pub const SLOW_CALL: Duration = Duration::from_millis(20);
/// For how long events may overtake one that cannot be parked. A crash repeats those calls.
pub const OVERTAKE_TIME_MAX: Duration = Duration::from_secs(1);
/// How many events a run may have if the handler is slow: enough to fill a batch.
const RUN_EVENTS_MIN: usize = 16;
/// The events in [`RUN_TIME`] from which on a handler is fast: overlapping its calls would cost more than they take.
const FAST_EVENTS: usize = 64;
/// The earlier events that count towards the pace.
const PACE_EVENTS: u32 = 32;

/// Events that the handler has.
#[derive(Clone, Debug)]
pub(super) struct Run<T> {
    pub first: Position,
    pub len: usize,
    /// The attempt at the first event.
    pub attempt: u32,
    pub overlap: Overlap,
    /// When it got its slot, if others may begin beside it.
    pub began: Option<Moment>,
    /// Its only event, once that has left the window.
    pub parked: Option<Work<T>>,
}

/// The time that the handler has lately taken for an event.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Pace {
    pub each: Duration,
    events: u32,
    /// Twice the events of the last run, as far as they fit into [`RUN_TIME`] at its pace. So runs grow again soon
    /// after one long pause, which dominates the mean.
    grown: usize,
}

impl Pace {
    fn add(&mut self, events: usize, took: Duration) {
        let earlier = self.events.min(PACE_EVENTS);
        if events > 0 {
            self.events = earlier + events as u32;
            self.each = (self.each * earlier + took) / self.events;
            self.grown = Self { each: took / events as u32, ..*self }.run_events().min(2 * events);
        }
    }

    /// Returns the number of events that take [`RUN_TIME`].
    fn run_events(self) -> usize {
        (RUN_TIME.as_nanos() / self.each.as_nanos().max(1)).max(1) as usize
    }
}

impl<T: EventNames + Clone> Worker<T> {
    /// Begins the next run, if there is room for one.
    pub(super) fn schedule(&mut self, now: Moment, effects: &mut Vec<Effect<T>>) {
        while self.is_active() && self.rest.is_none() && self.may_begin() && !self.resumes_stall(now) {
            let is_exclusive = self.overlap == 1 || self.pace.run_events() >= FAST_EVENTS;
            let overlapping = self.pace.run_events().max(self.pace.grown);
            let next = self.next(now, if is_exclusive { self.run_events_max } else { overlapping });
            if !next.is_empty() {
                let exclusive = if self.overlap == 1 { Overlap::Never } else { Overlap::IfSlow };
                return self.begin(&next, 1, if is_exclusive { exclusive } else { Overlap::Always }, effects);
            }
            if !self.is_crowded() || !self.park_if_due(now, Moment(0), effects) {
                return;
            }
            self.settle(now, effects);
        }
        match &self.rest {
            _ if !self.is_active() => {}
            Some(Rest::Flooded(until, ..) | Rest::Stalled(_, until, _)) if now < *until => {
                effects.push(Effect::WakeAt(*until));
            }
            Some(Rest::Stalled(attempts, ..)) if self.unprocessed_stall.is_none() => {
                let attempt = attempts + 1;
                self.rest = None;
                self.begin(&[0], attempt, Overlap::Never, effects);
            }
            _ => {}
        }
    }

    /// Returns whether a run is to return its other events if a call is slow, and let others begin.
    #[must_use]
    pub fn returns_rest(&self, id: RunId) -> bool {
        let run = self.runs.get(id.0).and_then(Option::as_ref);
        run.is_some_and(|run| run.overlap == Overlap::IfSlow || (run.overlap == Overlap::Always && run.len > 1))
    }

    /// Returns the runs whose events are in the window.
    pub(super) fn open_runs(&self) -> impl Iterator<Item = &Run<T>> {
        self.runs.iter().flatten().filter(|run| run.parked.is_none())
    }

    /// Returns whether a handler may be called.
    pub(super) fn is_active(&self) -> bool {
        self.draining.takes_events() && !self.paused && !self.is_abandoned
    }

    /// Returns whether the segment has room for another first attempt. Retries need none, so that they delay nothing.
    pub(super) fn has_room(&self) -> bool {
        self.runs.iter().flatten().count() + self.first_tries() < self.overlap
    }

    fn may_begin(&self) -> bool {
        match self.overlap {
            1 => self.open_runs().next().is_none(),
            _ => self.has_room() && self.open_runs().all(|run| run.began.is_some()),
        }
    }

    /// Returns the indices of the events for the next run.
    fn next(&self, now: Moment, events_max: usize) -> Vec<usize> {
        let mut next = Vec::new();
        for (index, (work, stage)) in self.window.iter().enumerate() {
            // An event that has blocked the segment is tried alone.
            let is_stalled = self.settings.stalled.is_some_and(|stalled| work.position >= stalled.position);
            match stage {
                _ if is_stalled || next.len() >= events_max.min(self.settings.batch_events_max) => break,
                Stage::Done(since, _) if now.since(*since) > OVERTAKE_TIME_MAX => break,
                _ if stage.fault().is_some_and(|fault| self.blocks(fault)) => break,
                Stage::Waiting if self.window.is_busy(work.hash) => {}
                // A `Checkpoint` must learn of a dead letter before a transaction passes it.
                Stage::Waiting if self.overlap == 1 && self.is_set_aside(work) => break,
                // The first event is not set aside, or it would be reported. The others are not worth naming.
                Stage::Waiting if self.overlap > 1 && index > 0 && self.may_be_set_aside(work.hash) => {}
                Stage::Waiting => next.push(index),
                _ => {}
            }
        }
        next
    }

    fn begin(&mut self, indices: &[usize], attempt: u32, overlap: Overlap, effects: &mut Vec<Effect<T>>) {
        let works: Vec<_> = indices.iter().map(|index| self.window.work(*index).clone()).collect();
        debug_assert!(works.iter().all(|work| !self.window.is_busy(work.hash)), "S1");
        debug_assert!(self.open_runs().all(|run| run.began.is_some()), "S3");
        let run = self.runs.iter().position(Option::is_none).unwrap_or(self.runs.len());
        self.runs.resize_with(self.runs.len().max(run + 1), || None);
        let (first, len) = (works[0].position, works.len());
        self.runs[run] = Some(Run { first, len, attempt, overlap, began: None, parked: None });
        let stage = if overlap == Overlap::Always { Stage::Running } else { Stage::Exclusive };
        indices.iter().for_each(|index| drop(self.window.set(*index, stage(RunId(run)))));
        effects.push(Effect::Run { run: RunId(run), works, attempt: self.attempt_seen(attempt), overlap });
    }

    /// Resumes the stall of an earlier owner at the same event. The segment can have waited for a worker that names
    /// sequences, and then with an event of any sequence.
    fn resumes_stall(&mut self, now: Moment) -> bool {
        let Some(first) = self.window.head().map(|(work, _)| work.position) else { return false };
        let stalled = self.settings.stalled.take_if(|stalled| first >= stalled.position);
        let Some(stalled) = stalled.filter(|stalled| first == stalled.position) else { return false };
        if self.settings.on_error == OnError::Stop {
            // The log has only the wait, which goes on doubling.
            let is_longer =
                |n: &u32| self.settings.backoff.wait(stalled.attempts + 1 + n, 0) > stalled.due.since(now) * 3 / 2;
            self.unable_stalls = (0..u32::BITS).find(is_longer).unwrap_or(u32::BITS);
        }
        self.rest =
            Some(Rest::Stalled(stalled.attempts, stalled.due, "has waited since an earlier owner failed".into()));
        true
    }

    /// Takes the results of a run.
    pub(super) fn ran(&mut self, now: Moment, ran: Ran) {
        let Some(run) = self.runs.get_mut(ran.run.0).and_then(Option::take) else { return };
        let Ran { run: id, handled, fault, later, emitted, took, continues } = ran;
        self.pace.add(handled + usize::from(fault.is_some() || continues) + later.len(), took);
        if let Some(work) = &run.parked {
            return self.parked_ran(work, (handled > 0 || fault.is_some()).then_some((fault, emitted)));
        }
        self.note_stall(now, &run, handled, fault.as_ref().map(|fault| fault.kind));
        // Events that a run does not get to have cost time.
        if fault.is_none() && run.overlap != Overlap::Always {
            let handled = if handled < run.len { handled } else { self.run_events_max };
            let max = self.settings.batch_events_max.max(RUN_EVENTS_MIN);
            self.run_events_max = handled.saturating_mul(2).clamp(RUN_EVENTS_MIN, max);
        }
        let faults = fault.map(|fault| [Some(fault)].into_iter().chain(later));
        let mut results = core::iter::repeat_n(None, handled).chain(faults.into_iter().flatten());
        let (mut emitted, mut is_blocked) = (emitted.into_iter().peekable(), false);
        let indices: Vec<_> = self.window.of_run(id, run.first).take(run.len).collect();
        for (nth, index) in indices.into_iter().enumerate() {
            let position = self.window.work(index).position;
            let stage = match results.next().filter(|_| !is_blocked) {
                Some(Some(fault)) => {
                    // A serial segment handles what follows again, after the event that blocks it. In an outage the
                    // handler was called and has failed, so the order is lost already, and nothing need be repeated.
                    is_blocked =
                        run.overlap == Overlap::Never && self.blocks(&fault) && fault.kind != FaultKind::Outage;
                    let attempt = if nth == 0 { run.attempt } else { 1 };
                    Stage::Done(now, Some(Box::new(Outcome::Failed { fault, attempt })))
                }
                Some(None) => {
                    let output = emitted.next_if(|(cause, _)| *cause == position);
                    Stage::Done(now, output.map(|(_, output)| Box::new(Outcome::Emitted(output))))
                }
                None if continues && nth == handled => {
                    let (overlap, began) = (Overlap::Always, Some(now));
                    self.runs[id.0] = Some(Run { first: position, len: 1, overlap, began, parked: None, ..run });
                    Stage::Running(id)
                }
                None => Stage::Waiting,
            };
            self.window.set(index, stage);
        }
        assert!(is_blocked || emitted.peek().is_none(), "emitted events come in the order of their causes");
    }

    /// Reports the results at the head of the window, and the events there that become dead letters.
    pub(super) fn settle(&mut self, now: Moment, effects: &mut Vec<Effect<T>>) {
        while let Some((work, stage)) = self.window.head() {
            let is_passing = self.window.held() > 0 || (self.is_active() && self.rest.is_none());
            match stage {
                // The segment waits with the event, unless that would repeat a later one.
                _ if stage.fault().is_some_and(|fault| self.blocks(fault)) && !self.window.has_handled() => {
                    if self.open_runs().next().is_none() {
                        self.stall_at_head(now);
                    }
                    return;
                }
                Stage::Done(..) => self.report_head(now),
                Stage::Waiting if is_passing && self.is_set_aside(work) => self.queue_head(),
                // S4: nothing begins that could close the gap.
                Stage::Waiting if is_passing && (!self.is_active() || self.rest.is_some()) => self.queue_head(),
                _ => {
                    if !self.window.held_since().is_some_and(|since| self.park_if_due(now, since, effects)) {
                        return;
                    }
                }
            }
        }
    }

    fn report_head(&mut self, now: Moment) {
        let (work, Stage::Done(_, outcome)) = self.window.pop() else { unreachable!("S2: only results are reported") };
        match outcome.map(|outcome| *outcome) {
            Some(Outcome::Failed { fault, attempt }) => return self.failed(now, work, attempt, fault),
            Some(Outcome::Emitted(output)) => {
                self.emitted.push(Emitted { position: work.position, dead_letter: None, output });
            }
            None => {}
        }
        (self.done, self.flood) = (self.done + 1, self.flood.saturating_sub(2));
    }

    fn queue_head(&mut self) {
        let (work, _) = self.window.pop();
        self.report_queued(&work);
    }

    /// Records how a run has ended that may have retried the event which blocks the segment.
    fn note_stall(&mut self, now: Moment, run: &Run<T>, handled: usize, fault: Option<FaultKind>) {
        if run.attempt > 1 && handled == 0 && fault.is_none() {
            // Its retry was called off before it began: it waits as before.
            let rest = Rest::Stalled(run.attempt - 1, now, "its retry was interrupted".into());
            self.rest = self.draining.takes_events().then_some(rest);
            return;
        }
        self.held_stall = None;
        if let Some((segment, epoch)) = self.settings.claim
            && handled > 0
            && (run.attempt > 1 || self.unable_stalls > 0)
        {
            self.dead_letters.push(DeadLetterMove::Resume { segment, epoch, position: run.first });
        }
        if handled > 0 || fault.is_none_or(|kind| !kind.is_unable()) {
            self.unable_stalls = 0;
        }
    }
}
