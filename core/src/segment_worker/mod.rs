//! A worker: handles the events of one segment, in order within each sequence.
//!
//! It is fed with events of its segment, schedules the calls of the handler, and reports the results:
//! events are handled, or become dead letters in the log. A sequence whose event failed is *set aside* from that moment
//! on: its later events become dead letters too, while other sequences continue. So is one that is too slow, without a
//! failure. Dead letters are tried when they are due.
//!
//! A segment worker learns from [`Input::SetAside`] the state of the log: which of its sequences are set aside, as of
//! which of its own reports. A sequence that it reported itself stays set aside until a later input says that it is
//! not.
//!
//! After an attempt under its claim was [abandoned](Input::Abandoned), a segment worker calls no handler any more. It
//! reports the failure together with a renewal of the claim, and a new segment worker continues under the new epoch.

mod demand;
mod failure;
mod message;
mod parking;
mod schedule;
mod sequences;
#[cfg(test)]
pub(crate) mod tests;
mod tries;
mod window;

use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
    vec::Vec,
};
use core::mem::take;

pub use self::{
    demand::Demand,
    failure::{FLOOD_REST, FLOOD_SEQUENCES},
    message::{
        Effect, Emitted, EmittedFor, EventNames, FLOODED, Fault, FaultKind, Input, Overlap, Ran, Report, RunId,
        Settings, Stalled, Status, TRY_DEAD_LETTERS_MAX, Work,
    },
    parking::PARK_AFTER,
    schedule::{OVERTAKE_TIME_MAX, RUN_TIME, SLOW_CALL},
    sequences::{SetAsideSequence, SetAsideSequences},
    tries::TRIES_MAX,
};
use self::{
    parking::Parked,
    schedule::{Pace, Run},
    tries::Try,
    window::{Outcome, Window},
};
use crate::{
    command::DeadLetterMove,
    common::{ComponentId, Moment},
    processor::{
        OnError, Sequencing,
        capacity::Capacity,
        dead_letter::{Record, SequenceKey},
    },
};

/// Why no run begins.
#[derive(Clone, Debug)]
enum Rest<T> {
    /// The first event blocks the segment after this many attempts, until then: `on_error: stop`, or a handler that
    /// cannot be called.
    Stalled(u32, Moment, String),
    /// Too many sequences failed, the last for this cause at this event: the segment is paused until then.
    Flooded(Moment, String, T),
}

/// See the [module](self).
#[derive(Clone, Debug)]
pub struct Worker<T> {
    settings: Settings,
    /// The component that has the events of its segment, and the policy that names their sequences.
    component: (ComponentId, Sequencing),
    window: Window<T>,
    /// The runs, each at the index of its id.
    runs: Vec<Option<Run<T>>>,
    /// How many calls of the segment may overlap.
    overlap: usize,
    pace: Pace,
    rest: Option<Rest<T>>,
    parked: BTreeMap<SequenceKey, Parked>,
    /// The last report that the log has processed.
    settled: u64,
    /// What the log says is set aside.
    set_aside: SetAsideSequences,
    /// Sequences reported as set aside, or as queued behind, in a report that the log has not processed yet.
    unprocessed: BTreeMap<SequenceKey, u64>,
    tries: BTreeMap<SequenceKey, Try>,
    /// Until when the handler has asked to wait with each sequence that was parked instead of blocking the segment.
    postponed: BTreeMap<SequenceKey, Moment>,
    /// The report of a stall that the log has not processed yet. It may move the claim, and the next owner would then
    /// repeat what was handled meanwhile.
    unprocessed_stall: Option<u64>,
    /// A stall that would move the claim at once, and so is reported only when no handler runs.
    held_stall: Option<DeadLetterMove>,
    /// Whether an attempt under its claim was abandoned.
    is_abandoned: bool,
    /// The number of attempts in a row at the stalled event for which the handler could not be called.
    unable_stalls: u32,
    /// The hashes of all sequences in `unprocessed`, `tries` and `parked`, and perhaps of some that have left them: an
    /// event with another hash needs no look into the maps.
    unusual: BTreeSet<u64>,
    /// The failed sequences that count towards a [flood](FLOOD_SEQUENCES).
    flood: usize,
    /// How many events an exclusive run may have: not many more than the last one could handle.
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
            window: Window::new(),
            runs: Vec::new(),
            overlap: 1,
            pace: Pace::default(),
            rest: None,
            parked: BTreeMap::new(),
            settled: 0,
            set_aside: SetAsideSequences::default(),
            unprocessed: BTreeMap::new(),
            tries: BTreeMap::new(),
            postponed: BTreeMap::new(),
            unprocessed_stall: None,
            held_stall: None,
            is_abandoned: false,
            unable_stalls: 0,
            unusual: BTreeSet::new(),
            flood: 0,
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

    /// Sets what the handler can take, which changes as workers come and go. Until then, the segment is serial.
    pub fn set_capacity(&mut self, capacity: Capacity) {
        // An event that fails may block the segment, so that no later one may be handled beside it.
        let is_serial = self.settings.on_error == OnError::Stop;
        self.overlap = if is_serial { 1 } else { capacity.overlap(self.settings.is_automatic) as usize };
    }

    /// Takes one input and returns its effects.
    pub fn step(&mut self, now: Moment, input: Input<T>) -> Vec<Effect<T>> {
        let mut effects = Vec::new();
        self.take(now, input, &mut effects);
        self.report_parked();
        if self.draining == Draining::AfterTries && !self.is_trying() {
            self.drain(&mut effects);
        }
        self.settle(now, &mut effects);
        if (!self.runs() || self.is_abandoned)
            && let Some(stall) = self.held_stall.take()
        {
            self.report_stall(stall);
        }
        if !self.is_abandoned {
            self.begin_tries(now, &mut effects);
        }
        self.schedule(now, &mut effects);
        if let Some(report) = self.report() {
            effects.push(Effect::Report(report));
        }
        if self.paused && !self.pause_reported && !self.runs() {
            assert_eq!(self.window.held(), 0, "S4");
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
                self.stop_runs(effects);
            }
            Input::Feed(works) => {
                if self.draining.takes_events() {
                    self.window.extend(works);
                }
            }
            Input::Began(run) => {
                if let Some(Some(run)) = self.runs.get_mut(run.0) {
                    run.began = Some(now);
                }
            }
            Input::Ran(ran) => self.ran(now, ran),
            Input::Tried { sequence, positions, fault, emitted } => self.tried(&sequence, &positions, fault, emitted),
            Input::Listed { sequence, to, found } => self.listed(sequence, to, found),
            Input::SetAside { settled, sequences } => {
                self.unprocessed.retain(|_, report| *report > settled);
                self.tries.retain(|_, tried| !matches!(tried, Try::Reported(report) if *report <= settled));
                self.unprocessed_stall.take_if(|report| *report <= settled);
                self.end_flood(now, self.set_aside.len().saturating_sub(sequences.len()));
                (self.set_aside, self.settled) = (sequences, settled);
                let sequences = self.unprocessed.keys().chain(self.tries.keys()).chain(self.parked.keys());
                self.unusual = sequences.map(|sequence| sequence.hash()).collect();
            }
            Input::Available => {
                if let Some(Rest::Stalled(_, until, _)) = &mut self.rest {
                    *until = now;
                }
            }
            Input::Erased { has_processes } => {
                self.window.forget(|outcome| has_processes || matches!(outcome, Outcome::Failed { .. }));
                self.parked.retain(|_, parked| !parked.may_quote_erased(has_processes));
            }
            Input::SetPaused(paused) => {
                (self.paused, self.pause_reported) = (paused, false);
                if paused {
                    self.stop_runs(effects);
                }
            }
            Input::Drain => {
                if self.draining == Draining::No {
                    self.draining = Draining::AfterTries;
                }
            }
            Input::Woken => {}
        }
        self.end_flood(now, 0);
    }

    /// Returns whether a result may be waiting to be reported, so that an erasure matters.
    #[must_use]
    pub fn holds_results(&self) -> bool {
        self.window.held() > 0 || !self.parked.is_empty()
    }

    /// Returns whether a handler runs.
    fn runs(&self) -> bool {
        self.open_runs().next().is_some() || self.is_trying()
    }

    fn stop_runs(&self, effects: &mut Vec<Effect<T>>) {
        effects.extend(self.open_runs().next().map(|_| Effect::StopRun));
    }

    /// Returns its status, for display.
    #[must_use]
    pub fn status(&self) -> Status {
        let (phase, attempt, retry_at, reason) = match (&self.rest, self.runs.iter().flatten().next()) {
            _ if self.draining != Draining::No => ("handing-over", 0, None, None),
            _ if self.paused => ("paused", 0, None, Some("paused by an operator".into())),
            (Some(Rest::Stalled(attempt, until, cause)), _) => ("stalled", *attempt, Some(*until), Some(cause.clone())),
            (Some(Rest::Flooded(until, cause, _)), _) => {
                let reason = format!("paused because too many sequences fail; the last failure: {cause}");
                (FLOODED, 0, Some(*until), Some(reason))
            }
            (None, Some(run)) => ("handling", run.attempt, None, None),
            (None, None) if self.first_tries() > 0 => ("handling", 1, None, None),
            (None, None) if self.set_aside.is_empty() => ("idle", 0, None, None),
            (None, None) => ("waiting", 0, self.set_aside.schedule().next().map(|(due, _)| due), None),
        };
        // The calls of a run follow each other, so all but one of its events wait.
        let begun = self.window.held() + self.open_runs().count() + usize::from(phase == "stalled");
        let queue = if self.draining.takes_events() { self.window.len().saturating_sub(begun) } else { 0 };
        Status { phase, queue, attempt, retry_at, reason }
    }

    /// Returns the event that the reason in its status may quote.
    #[must_use]
    pub fn quoted(&self) -> Option<&T> {
        match self.rest.as_ref()? {
            Rest::Stalled(..) => self.window.head().map(|(work, _)| &work.event),
            Rest::Flooded(.., event) => Some(event),
        }
    }

    fn may_be_set_aside(&self, hash: u64) -> bool {
        self.unusual.contains(&hash) || self.set_aside.contains_hash(hash)
    }

    fn is_set_aside(&self, work: &Work<T>) -> bool {
        // If its dead letters were dropped during a try, later events become dead letters, which wait until that try
        // ends.
        self.may_be_set_aside(work.hash) && {
            let sequence = &self.sequence_of(work);
            self.set_aside.get(sequence).is_some()
                || self.unprocessed.contains_key(sequence)
                || self.parked.contains_key(sequence)
                || self.tries.get(sequence).is_some_and(Try::runs)
        }
    }

    /// Returns the events of a run, the attempt at the first, with those at which the handler was not called, and
    /// whether it is parked.
    pub(crate) fn running(&self, id: RunId) -> Option<(impl Iterator<Item = &Work<T>>, u32, bool)> {
        let run = self.runs.get(id.0)?.as_ref()?;
        let open = self.window.of_run(id, run.first).take(run.len).map(|index| self.window.work(index));
        Some((run.parked.iter().chain(open), run.attempt + self.unable_stalls, run.parked.is_some()))
    }

    /// Returns the attempt at the first dead letter of a sequence that is being tried, and the earlier ones.
    pub(crate) fn trying(&self, sequence: &SequenceKey) -> Option<(u32, Record)> {
        let Some(Try::Running(first)) = self.tries.get(sequence) else { return None };
        Some((first.attempts + 1, first.record))
    }

    pub(crate) const fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Returns the sequence of an event.
    pub(crate) fn sequence_of(&self, work: &Work<T>) -> SequenceKey {
        let (component, sequencing) = &self.component;
        SequenceKey { component: *component, name: work.event.sequence(sequencing) }
    }

    /// Ends the handling of events.
    fn drain(&mut self, effects: &mut Vec<Effect<T>>) {
        self.stop_runs(effects);
        (self.rest, self.draining) = (None, Draining::Asked);
    }

    /// Returns the next report, if there is anything to report.
    fn report(&mut self) -> Option<Report> {
        // The renewal would void what the runs have handled.
        if self.is_abandoned && self.open_runs().next().is_some() {
            return None;
        }
        let drained = !self.runs() && self.draining == Draining::Asked;
        if self.done == 0 && self.dead_letters.is_empty() && self.emitted.is_empty() && !drained {
            return None;
        }
        if drained {
            assert_eq!(self.window.held(), 0, "S4");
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
