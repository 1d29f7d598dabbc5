//! Passes the results of a worker's calls to the evidence of its processor, which decides what their failures mean.

use alloc::vec::Vec;
use core::time::Duration;

use super::{Evidence, Failed, RetryDecision};
use crate::{
    common::Moment,
    processor::blame::{Attempted, PlaceId},
    segment_worker::{EventNames, Fault, FaultKind, Input, Ran, Work, Worker},
};

impl Evidence {
    /// Adds the result of a worker's run or try, and replaces the kinds of its faults with the retry decisions.
    pub fn weigh<T>(&mut self, now: Moment, worker: &Worker<T>, call: &Attempted, result: &mut Input<T>)
    where
        T: EventNames + Clone,
    {
        // Each result from the first failure on: `None` is a success.
        let (has_handled, mut results): (bool, Vec<Option<(Failed, &mut Fault)>>) = match result {
            Input::Abandoned(result) => {
                // One event that blocks a worker makes its other calls late too. That ejects no worker: a hung one gets
                // no events anyway.
                let spared = call.place.filter(|id| *id != PlaceId::NODE && !call.is_lost);
                let before = spared.and_then(|id| self.places.get(&id)).map(|place| place.failed);
                self.last_late = Some(now);
                self.weigh(now, worker, call, result);
                if let Some(place) = spared.and_then(|id| self.places.get_mut(&id)) {
                    place.failed = before.unwrap_or_default();
                }
                return;
            }
            Input::Ran(Ran { run, handled, fault, later, .. }) => {
                let Some((works, attempt, is_dead_letter)) = worker.running(*run) else { return };
                let faults = fault.as_mut().map(Some).into_iter().chain(later.iter_mut().map(Option::as_mut));
                let failed = |nth: usize, work: &Work<T>| Failed {
                    sequence: worker.sequence_of(work),
                    position: work.position,
                    attempt: if nth == 0 { attempt } else { 1 },
                    is_dead_letter,
                    is_borrowed: false,
                };
                let results = faults.zip(works.enumerate().skip(*handled));
                (*handled > 0, results.map(|(fault, (nth, work))| fault.map(|it| (failed(nth, work), it))).collect())
            }
            Input::Tried { sequence, positions, fault, .. } => {
                let (Some(attempt), Some(last)) = (worker.trying(sequence), positions.last()) else { return };
                let attempt = if positions.len() == 1 { attempt } else { 1 };
                let is_borrowed = worker.borrows(attempt);
                let failed =
                    Failed { sequence: sequence.clone(), position: *last, attempt, is_dead_letter: true, is_borrowed };
                (positions.len() > 1, Vec::from([fault.as_mut().map(|fault| (failed, fault))]))
            }
            _ => return,
        };
        if has_handled {
            self.succeeded(now, call);
        }
        for result in &results {
            match result {
                None => self.succeeded(now, call),
                Some((failed, fault)) if is_evidence(fault) => {
                    self.failed(now, call, failed, fault.kind != FaultKind::Retry);
                }
                Some((failed, Fault { kind: FaultKind::SetAside | FaultKind::Skip, .. })) => {
                    self.decided(now, call, failed);
                }
                Some(_) => {}
            }
        }
        for (failed, fault) in results.iter_mut().flatten().filter(|(_, fault)| fault.kind == FaultKind::Retry) {
            fault.kind = match self.decide_retry(now, call, failed) {
                RetryDecision::Retry => FaultKind::Retry,
                RetryDecision::Doubted => FaultKind::Doubted,
                RetryDecision::Wait => FaultKind::Outage,
                RetryDecision::Dead => FaultKind::SetAside,
            };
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
}

/// Returns whether a fault leaves open who is to blame. A handler that sets an event aside or skips it has decided, and
/// a batch that is repeated at once in parts will tell more.
fn is_evidence(fault: &Fault) -> bool {
    match fault.kind {
        FaultKind::Retry => true,
        FaultKind::Unable | FaultKind::Outage => fault.after != Some(Duration::ZERO),
        FaultKind::Doubted | FaultKind::SetAside | FaultKind::Skip | FaultKind::NoHandler | FaultKind::Left => false,
    }
}
