//! Parking: a slow sequence is set aside without a failure, so that the token can pass it.
//!
//! Otherwise one slow call would hold back what the handler has emitted for all later events, and a crash would repeat
//! them. A parked event is a dead letter that has used no attempt, so the log, splits, merges and moves keep it like
//! any other. If its call is running, that call becomes its try.

use alloc::vec::Vec;
use core::time::Duration;

use super::{Draining, Effect, EmittedFor, EventNames, Fault, Settings, Work, Worker, tries::Try, window::Stage};
use crate::{
    common::{Moment, Position},
    processor::Sequencing,
};

/// How long a result waits for an earlier event before that is parked.
pub const PARK_AFTER: Duration = Duration::from_millis(250);
/// The time for a call from which on a sequence with a backlog is parked. Quicker calls would be slowed down by the
/// commits between the tries.
const PARKED_CALL_MIN: Duration = Duration::from_millis(20);

/// An event that was parked while the handler had it.
#[derive(Clone, Debug)]
pub(super) struct Parked {
    position: Position,
    /// The report that makes it a dead letter.
    report: u64,
    /// The result of its call. The log would refuse it before it has the dead letter.
    result: Option<(Option<Fault>, EmittedFor)>,
}

impl Parked {
    /// See [`Input::Erased`](super::Input::Erased).
    pub(super) fn may_quote_erased(&self, has_processes: bool) -> bool {
        self.result.as_ref().is_some_and(|(fault, emitted)| fault.is_some() || (has_processes && !emitted.is_empty()))
    }
}

impl<T: EventNames + Clone> Worker<T> {
    /// Parks the first event of the window if others have waited for it long enough. Returns whether it has.
    pub(super) fn park_if_due(&mut self, now: Moment, waiting_since: Moment, effects: &mut Vec<Effect<T>>) -> bool {
        let has_room = self.set_aside.len() + self.unprocessed.len() < self.settings.parked_max;
        // A renewal of the claim waits for the calls in the window, and would cancel a parked one.
        let stays = self.draining == Draining::No && !self.is_abandoned;
        let head = self.window.head().filter(|_| has_room && self.overlap > 1 && stays);
        let is_slow = self.pace.each >= PARKED_CALL_MIN;
        let (since, run) = match head {
            Some((_, Stage::Waiting)) if is_slow => (waiting_since, None),
            Some((_, Stage::Running(id))) => {
                let run = self.runs[id.0].as_ref().filter(|run| run.len == 1);
                let Some(began) = run.and_then(|run| run.began) else { return false };
                (if is_slow { waiting_since } else { waiting_since.max(began) }, Some(id.0))
            }
            _ => return false,
        };
        if now < since.after(PARK_AFTER) {
            effects.push(Effect::WakeAt(since.after(PARK_AFTER)));
            return false;
        }
        let (work, _) = self.window.pop();
        self.report_queued(&work);
        if let Some(run) = run {
            let parked = Parked { position: work.position, report: self.reports + 1, result: None };
            self.parked.insert(self.sequence_of(&work), parked);
            self.runs[run].as_mut().expect("it has the event").parked = Some(work);
        }
        true
    }

    /// Returns whether the backlog of one sequence keeps the events of all others out of the window.
    pub(super) fn is_crowded(&self) -> bool {
        let bytes = || self.window.iter().map(|(work, _)| work.event.bytes()).sum::<usize>();
        let Settings { batch_events_max, batch_bytes_max, .. } = self.settings;
        let is_alone = self.window.held() == 0 && self.open_runs().count() == 1 && self.window.len() > 1;
        is_alone
            && self.component.1 != Sequencing::Whole
            && (self.window.len() * 2 > batch_events_max || bytes() * 2 > batch_bytes_max)
    }

    /// Takes the result of a parked event; `None` if its handler was not called.
    pub(super) fn parked_ran(&mut self, work: &Work<T>, result: Option<(Option<Fault>, EmittedFor)>) {
        let sequence = self.sequence_of(work);
        match result {
            Some(_) => self.parked.get_mut(&sequence).expect("it is kept while its call runs").result = result,
            None => drop(self.parked.remove(&sequence)),
        }
    }

    /// Reports the results of parked events that the log has.
    pub(super) fn report_parked(&mut self) {
        for (sequence, mut parked) in core::mem::take(&mut self.parked) {
            let known = self.set_aside.get(&sequence).copied();
            match known.filter(|first| first.lease.is_some()) {
                Some(first)
                    if first.position == parked.position
                        && let Some((fault, emitted)) = parked.result.take() =>
                {
                    self.tries.insert(sequence.clone(), Try::Running(first));
                    self.tried(&sequence, &[parked.position], fault, emitted);
                }
                // An operator or an erasure has removed the dead letter.
                first if !self.is_outstanding(&parked) && (first.is_some() || known.is_none()) => {}
                _ => drop(self.parked.insert(sequence, parked)),
            }
        }
    }

    /// Returns whether a handler has a parked event, or its result is about to be reported. If the log has had no room
    /// for the dead letter, the next owner of the segment handles the event again.
    pub(super) const fn is_outstanding(&self, parked: &Parked) -> bool {
        parked.result.is_none() || self.settled < parked.report
    }
}
