//! What a failure makes of an event: a dead letter, a skipped event, or a stall of its segment.

use core::time::Duration;

use super::{
    EventNames, Fault, FaultKind, Rest, SetAsideSequence, Work, Worker,
    window::{Outcome, Stage},
};
use crate::{
    command::DeadLetterMove,
    common::Moment,
    processor::{
        OnError,
        blame::PROBE_WAIT,
        dead_letter::{Excuse, Failure, NO_HANDLER_WAIT, Record, Weight, truncate},
    },
};

/// The bounds of the failed sequences from which a segment is *flooded*, and pauses so that an outage does not fill
/// `sequences_max`. Between them, that number is the segment's part of half the limit. Each success takes two away.
pub const FLOOD_SEQUENCES: (usize, usize) = (20, 64);
/// How long a flooded segment pauses, unless one of its sequences recovers.
pub const FLOOD_REST: Duration = Duration::from_secs(30);
/// The further sequences that may fail after such a pause.
const FLOOD_STEP: usize = 16;

impl<T: EventNames + Clone> Worker<T> {
    /// Returns whether the segment should wait with an event that has this fault.
    pub(super) fn blocks(&self, fault: &Fault) -> bool {
        match fault.kind {
            FaultKind::Unable | FaultKind::Outage | FaultKind::Overloaded | FaultKind::NoHandler => true,
            FaultKind::SetAside | FaultKind::Skip => false,
            FaultKind::Retry | FaultKind::Excused(_) | FaultKind::Left => self.settings.on_error == OnError::Stop,
        }
    }

    /// Reports an event that has failed, and that the segment does not wait with.
    pub(super) fn failed(&mut self, now: Moment, work: Work<T>, attempt: u32, fault: Fault) {
        let Some((segment, epoch)) = self.settings.claim else { return };
        if self.blocks(&fault) {
            // A later event is handled already, so this one becomes a dead letter that has used no attempt.
            let sequence = self.sequence_of(&work);
            self.postponed.extend(fault.after.map(|after| (sequence, now.after(after))));
            return self.report_queued(&work);
        }
        self.done += 1;
        if attempt > 1 {
            self.dead_letters.push(DeadLetterMove::Resume { segment, epoch, position: work.position });
        }
        if fault.kind == FaultKind::Skip {
            let (position, sequence) = (work.position, self.sequence_of(&work));
            self.dead_letters.push(DeadLetterMove::Skipped { segment, epoch, sequence, position });
            return;
        }
        let cause = fault.cause.clone();
        // A process that is lost fails all its events at once.
        self.flood += usize::from(fault.kind != FaultKind::Excused(Excuse::Lost));
        let failure = self.failure(self.attempt_seen(attempt), Record::default(), fault);
        let (position, sequence, kind) = (work.position, self.sequence_of(&work), work.event.kind());
        // A skipped event is only counted by the log: no later event needs to wait for it.
        if !(self.settings.on_error == OnError::Skip && failure.is_last()) {
            self.unprocessed.insert(sequence.clone(), self.reports + 1);
            self.unusual.insert(work.hash);
        }
        self.dead_letters.push(DeadLetterMove::SetAside { segment, epoch, sequence, position, kind, failure });
        let flood_max = self.settings.parked_max.clamp(FLOOD_SEQUENCES.0, FLOOD_SEQUENCES.1);
        if self.flood >= flood_max && self.draining.takes_events() {
            self.flood = flood_max;
            self.rest = Some(Rest::Flooded(now.after(FLOOD_REST), cause, work.event));
        }
    }

    /// Ends the pause of a flooded segment if it is over, or if so many sequences have recovered.
    pub(super) fn end_flood(&mut self, now: Moment, recovered: usize) {
        self.flood = self.flood.saturating_sub(2 * recovered);
        let ended =
            self.rest.take_if(|rest| matches!(rest, Rest::Flooded(until, ..) if *until <= now || recovered > 0));
        if ended.is_some() && recovered == 0 {
            self.flood = self.flood.saturating_sub(FLOOD_STEP);
        }
    }

    /// Blocks the segment at its first event, which has failed. The later ones that have failed are handled again.
    pub(super) fn stall_at_head(&mut self, now: Moment) {
        let position = self.window.work(0).position;
        let Stage::Done(_, Some(outcome)) = self.window.rewind() else { return };
        let (Outcome::Failed { fault, attempt }, Some((segment, epoch))) = (*outcome, self.settings.claim) else {
            return;
        };
        let stays = matches!(fault.kind, FaultKind::Outage | FaultKind::Overloaded);
        let (unable, is_uncalled) = (fault.kind.is_unable() && !stays, stays || fault.kind == FaultKind::Unable);
        // Another node may have a handler for it, and takes the segment over at once.
        let is_first = fault.kind == FaultKind::NoHandler && attempt == 1;
        let after = if is_first { Some(NO_HANDLER_WAIT) } else { fault.after };
        let mut failure = self.failure(attempt + self.unable_stalls, Record::default(), Fault { after, ..fault });
        // The handler sees the attempts of a segment that stops, so only those count in which it was called.
        let is_no_attempt = is_uncalled && self.settings.on_error == OnError::Stop;
        let attempt = attempt - u32::from(is_no_attempt);
        (failure.attempt, self.unable_stalls) = (attempt, self.unable_stalls + u32::from(is_no_attempt));
        if stays {
            // The log moves a claim after a few attempts.
            failure.attempt = 0;
        }
        let (until, cause) = (now.after(failure.wait()), failure.cause.clone());
        let stall = DeadLetterMove::Stall { segment, epoch, position, failure, unable };
        if unable {
            self.held_stall = Some(stall);
        } else {
            self.report_stall(stall);
        }
        if self.draining.takes_events() {
            self.rest = Some(Rest::Stalled(attempt, until, cause));
        }
    }

    pub(super) fn report_stall(&mut self, stall: DeadLetterMove) {
        self.dead_letters.push(stall);
        self.unprocessed_stall = Some(self.reports + 1);
    }

    /// Returns the attempt that the handler receives for an event that blocked the segment. The handler was only called
    /// before if the segment stops for failures; otherwise it could not be called.
    pub(super) fn attempt_seen(&self, attempt: u32) -> u32 {
        if self.settings.on_error == OnError::Stop { attempt } else { 1 }
    }

    pub(super) fn report_queued(&mut self, work: &Work<T>) {
        let Some((segment, epoch)) = self.settings.claim else { return };
        let (position, sequence, kind) = (work.position, self.sequence_of(work), work.event.kind());
        self.unprocessed.insert(sequence.clone(), self.reports + 1);
        self.unusual.insert(work.hash);
        self.dead_letters.push(DeadLetterMove::Queue { segment, epoch, sequence, position, kind });
        self.done += 1;
    }

    /// Returns the failure of an attempt, after the earlier ones of this record.
    pub(super) fn failure(&self, attempt: u32, record: Record, fault: Fault) -> Failure {
        let backoff = self.settings.backoff;
        let scheduled = backoff.wait(attempt - record.probes, fault.random);
        let is_probed = fault.kind == FaultKind::Excused(Excuse::Suspected);
        let wait = fault.after.unwrap_or(if is_probed { scheduled.min(PROBE_WAIT) } else { scheduled });
        Failure {
            attempt,
            cause: truncate(&fault.cause, self.settings.cause_bytes_max),
            wait_ms: u32::try_from(wait.as_millis()).unwrap_or(u32::MAX),
            random: fault.random,
            weight: match fault.kind {
                FaultKind::SetAside | FaultKind::Skip => Weight::Last,
                // A segment that stops is tried without end: only the handler can make it continue.
                FaultKind::Retry | FaultKind::Left => {
                    Weight::of(self.settings.on_error != OnError::Stop && attempt - record.excused >= backoff.attempts)
                }
                FaultKind::Excused(excuse) => Weight::Excused(excuse),
                FaultKind::Overloaded => Weight::Excused(Excuse::Overload),
                FaultKind::Unable | FaultKind::Outage | FaultKind::NoHandler => Weight::Counts,
            },
        }
    }

    /// Returns the failure for a dead letter whose handler could not be called: its attempts do not change, and the
    /// waits double.
    pub(super) fn unable(&self, waits: &SetAsideSequence, fault: Fault) -> Failure {
        let wait = fault.after.unwrap_or_else(|| self.settings.backoff.after(waits.wait, fault.random));
        let fault = Fault { after: Some(wait), ..fault };
        Failure { attempt: waits.attempts, ..self.failure(waits.attempts + 1, waits.record, fault) }
    }
}
