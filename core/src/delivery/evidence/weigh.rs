//! Passes the results of a segment worker's calls to the evidence of its processor, which decides what their failures
//! mean.

use alloc::vec::Vec;
use core::time::Duration;

use super::{Evidence, Failed};
use crate::{
    common::{Moment, Position},
    processor::{
        OnError,
        blame::{Attempted, OWN_ATTEMPTS},
        dead_letter::{Record, SequenceKey},
    },
    segment_worker::{EventNames, Fault, FaultKind, Input, Ran, Settings, Work, Worker},
};

/// Retries are slow if an event waits for longer than this until its attempt at another place.
const SLOW_RETRIES: Duration = Duration::from_secs(10);

impl Evidence {
    /// Adds the result of a run or a try, and replaces the kinds of its faults with what they mean.
    pub fn weigh<T>(&mut self, now: Moment, worker: &Worker<T>, call: &Attempted, result: &mut Input<T>)
    where
        T: EventNames + Clone,
    {
        let mut faults = Vec::new();
        match result {
            Input::Abandoned(result) => {
                return self.weigh(now, worker, &Attempted { is_late: !call.is_lost, ..call.clone() }, result);
            }
            Input::Ran(Ran { run, handled, fault, later, took, .. }) => {
                let Some((mut works, attempt, is_dead_letter)) = worker.running(*run) else { return };
                let calls = handled.div_ceil(call.batch.max(1)) as u32;
                let mut first = works.by_ref().take(*handled);
                if calls > 0 {
                    self.pressure.succeeded(now, calls, Some(*took / calls));
                    self.succeeded(now, call, first.by_ref().map(|work| (work.hash, work.position)), false);
                }
                let results = fault.as_mut().map(Some).into_iter().chain(later.iter_mut().map(Option::as_mut));
                if results.size_hint().0 > 0 {
                    first.for_each(drop);
                }
                for (nth, (result, work)) in (*handled..).zip(results.zip(works)) {
                    let Some(fault) = result else {
                        self.pressure.succeeded(now, 1, None);
                        self.succeeded(now, call, [(work.hash, work.position)].into_iter(), false);
                        continue;
                    };
                    let attempt = (if nth == 0 { attempt } else { 1 }, Record::default());
                    let failed = describe(worker.settings(), (worker.sequence_of(work), work.position), attempt, fault);
                    faults.push(self.add(now, call, Failed { is_dead_letter, ..failed }, fault));
                }
            }
            Input::Tried { sequence, positions, fault, .. } => {
                let (Some(attempt), Some(last)) = (worker.trying(sequence), positions.last()) else { return };
                let (handled, hash) = (&positions[..positions.len() - usize::from(fault.is_some())], sequence.hash());
                if !handled.is_empty() {
                    self.pressure.succeeded(now, handled.len() as u32, None);
                    self.succeeded(now, call, handled.iter().map(|position| (hash, *position)), true);
                }
                if let Some(fault) = fault {
                    let attempt = if handled.is_empty() { attempt } else { (1, Record::default()) };
                    let failed = describe(worker.settings(), (sequence.clone(), *last), attempt, fault);
                    faults.push(self.add(now, call, failed, fault));
                }
            }
            _ => {}
        }
        // Only now, so that the first failures of a run are judged with the later ones.
        for (failed, fault) in faults.into_iter().filter(|(_, fault)| is_evidence(fault)) {
            fault.kind = self.judge(now, call, &failed);
        }
    }

    /// Returns the event that has failed first in the result of a run.
    #[must_use]
    pub fn first_failure<'w, T>(worker: &'w Worker<T>, result: &'w Input<T>) -> Option<(&'w Work<T>, &'w Fault)>
    where
        T: EventNames + Clone,
    {
        let Input::Ran(Ran { run, handled, fault, .. }) = result.result() else { return None };
        let fault = fault.as_ref().filter(|fault| is_evidence(fault))?;
        Some((worker.running(*run)?.0.nth(*handled)?, fault))
    }

    fn add<'f>(
        &mut self,
        now: Moment,
        call: &Attempted,
        failed: Failed,
        fault: &'f mut Fault,
    ) -> (Failed, &'f mut Fault) {
        if is_evidence(fault) {
            self.failed(now, call, &failed);
        } else if matches!(fault.kind, FaultKind::SetAside | FaultKind::Skip) {
            self.decided(now, call, &failed);
        }
        (failed, fault)
    }
}

/// Describes the failure of a dead letter.
fn describe(
    settings: &Settings,
    (sequence, position): (SequenceKey, Position),
    (attempt, record): (u32, Record),
    fault: &Fault,
) -> Failed {
    let attempts = if settings.on_error == OnError::Stop { u32::MAX } else { settings.backoff.attempts };
    let until_lent: Duration = (attempt..=OWN_ATTEMPTS).map(|nth| settings.backoff.wait(nth, 0)).sum();
    Failed {
        sequence,
        position,
        attempt,
        record,
        left: attempts.saturating_sub(attempt - 1 - record.excused).max(1),
        has_slow_retries: until_lent > SLOW_RETRIES && fault.after.is_none(),
        is_dead_letter: true,
        is_borrowed: settings.claim.is_none(),
        after: fault.after,
        is_unable: fault.kind == FaultKind::Unable,
    }
}

/// Returns whether a fault leaves open who is to blame. A handler that sets an event aside or skips it has decided, and
/// a batch that is repeated at once in parts will tell more.
fn is_evidence(fault: &Fault) -> bool {
    fault.kind == FaultKind::Retry || (fault.kind == FaultKind::Unable && fault.after != Some(Duration::ZERO))
}
