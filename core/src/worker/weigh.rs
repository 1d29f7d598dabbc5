//! Passes the results of a worker's calls to the evidence of its processor, which decides what their failures mean.

use alloc::vec::Vec;
use core::time::Duration;

use super::{EventNames, Fault, FaultKind, Input, Phase, Try, Work, Worker};
use crate::{
    blame::Attempted,
    evidence::{Evidence, Failed, Verdict},
    time::Moment,
};

impl<T: EventNames + Clone> Worker<T> {
    /// Adds the result of a run or a try to the evidence, and replaces the kinds of its faults with the verdicts.
    pub fn weigh(&self, now: Moment, evidence: &mut Evidence, call: &Attempted, result: &mut Input<T>) {
        // Each result from the first failure on: `None` is a success.
        let (has_handled, mut results): (bool, Vec<Option<(Failed, &mut Fault)>>) = match result {
            Input::Abandoned(result) => return self.weigh(now, evidence, call, result),
            Input::Ran { handled, fault, later, .. } => {
                let Phase::Running(works, attempt) = &self.phase else { return };
                let faults = fault.as_mut().map(Some).into_iter().chain(later.iter_mut().map(Option::as_mut));
                let failed = |nth: usize, work: &Work<T>| Failed {
                    sequence: self.sequence_of(work),
                    position: work.position,
                    attempt: if nth == 0 { *attempt + self.unable_stalls } else { 1 },
                    is_letter: false,
                    is_borrowed: false,
                };
                let results = works.iter().enumerate().skip(*handled).zip(faults);
                (*handled > 0, results.map(|((nth, work), fault)| fault.map(|it| (failed(nth, work), it))).collect())
            }
            Input::Tried { sequence, positions, fault, .. } => {
                let (Some(Try::Running(first)), Some(last)) = (self.tries.get(sequence), positions.last()) else {
                    return;
                };
                let attempt = if positions.len() == 1 { first.attempts + 1 } else { 1 };
                let is_borrowed = self.settings.claim.is_none() && attempt <= self.settings.backoff.attempts;
                let failed =
                    Failed { sequence: sequence.clone(), position: *last, attempt, is_letter: true, is_borrowed };
                (positions.len() > 1, Vec::from([fault.as_mut().map(|fault| (failed, fault))]))
            }
            _ => return,
        };
        if has_handled {
            evidence.succeeded(now, call);
        }
        for result in &results {
            match result {
                None => evidence.succeeded(now, call),
                Some((failed, fault)) if is_evidence(fault) => {
                    evidence.failed(now, call, failed, fault.kind != FaultKind::Retry);
                }
                Some((failed, Fault { kind: FaultKind::SetAside | FaultKind::Skip, .. })) => {
                    evidence.decided(now, call, failed);
                }
                Some(_) => {}
            }
        }
        let done = results.iter().rposition(Option::is_none).unwrap_or(0);
        for (nth, result) in results.iter_mut().enumerate() {
            let Some((failed, fault)) = result.as_mut().filter(|(_, it)| it.kind == FaultKind::Retry) else { continue };
            fault.kind = match evidence.verdict(now, call, failed) {
                Verdict::Retry => FaultKind::Retry,
                Verdict::Doubted => FaultKind::Doubted,
                Verdict::Wait if nth < done => FaultKind::Deferred,
                Verdict::Wait => FaultKind::Outage,
                Verdict::Dead => FaultKind::SetAside,
            };
        }
    }

    /// Returns the event that has failed first in the result of a run.
    #[must_use]
    pub fn first_failure<'w>(&'w self, result: &'w Input<T>) -> Option<(&'w Work<T>, &'w Fault)> {
        let (Input::Ran { handled, fault, .. }, Phase::Running(works, _)) = (result.result(), &self.phase) else {
            return None;
        };
        works.get(*handled).zip(fault.as_ref().filter(|fault| is_evidence(fault)))
    }
}

/// Returns whether a fault leaves open who is to blame. A handler that sets an event aside or skips it has decided, and
/// a batch that is repeated at once in parts will tell more.
fn is_evidence(fault: &Fault) -> bool {
    match fault.kind {
        FaultKind::Retry => true,
        FaultKind::Unable | FaultKind::Outage | FaultKind::Deferred => fault.after != Some(Duration::ZERO),
        FaultKind::Doubted | FaultKind::SetAside | FaultKind::Skip | FaultKind::NoHandler | FaultKind::Left => false,
    }
}
