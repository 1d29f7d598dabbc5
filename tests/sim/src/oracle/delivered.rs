//! P5: the order of all deliveries, also of those that fail or repeat. An event is delivered only after the one before
//! it in its sequence was handled. Under one claim, the deliveries of a sequence neither overlap nor go back,
//! and none begins beside one that has missed its deadline.

use std::collections::{BTreeMap, BTreeSet};

use evener_core::processor::Sequencing;

use super::{Handling, History, LogEvent, Violation};

/// Returns the deliveries of a processor that are out of order.
#[must_use]
pub fn check(history: &History, log: &[LogEvent], processor: &str, sequencing: &Sequencing) -> Vec<Violation> {
    let mut sequences: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for logged in log {
        sequences.entry(sequencing.name(&logged.event)).or_default().insert(logged.position);
    }
    let (mut handled_at, mut latest, mut found) = (BTreeMap::new(), BTreeMap::new(), Vec::new());
    for handling in history.handlings.iter().filter(|handling| handling.processor == processor) {
        let Handling { position, epoch, generation, during, .. } = handling;
        let Some(logged) = log.get(position.0 as usize) else { continue };
        let sequence = sequencing.name(&logged.event);
        if let Some(previous) = sequences[&sequence].range(..position).next_back()
            && handled_at.get(previous).is_none_or(|at| *at > during.start)
        {
            found.push(format!("{position} was delivered before {previous} was handled"));
        }
        if handling.done {
            handled_at.entry(*position).or_insert(during.end);
        }
        if handling.is_abandoned {
            let is_beside = |it: &&Handling| {
                (it.epoch, &it.processor) == (*epoch, &handling.processor)
                    && during.start < it.during.start
                    && it.during.start < during.end
                    && sequences[&sequence].contains(&it.position)
            };
            let beside = history.handlings.iter().find(is_beside);
            found.extend(
                beside.map(|it| format!("under epoch {epoch}, {} began beside overdue {position}", it.position)),
            );
        }
        // A borrower has its owner's epoch, also after it has lost the loan.
        if !handling.lent
            && !handling.is_abandoned
            && let Some(before) = latest.insert((sequence, epoch, generation), handling)
            && (before.position > *position || before.during.end > during.start)
        {
            found.push(format!("under epoch {epoch}, {position} overlaps or follows {}", before.position));
        }
    }
    found.into_iter().map(|what| Violation { promise: "P5", what: format!("{processor}: {what}") }).collect()
}

#[cfg(test)]
mod tests {
    use evener_core::common::Epoch;

    use super::*;
    use crate::oracle::samples::{Sample, handling_during as at};

    /// The events at 0 and 2 have the same sequence.
    fn violations(handlings: &[Handling]) -> Vec<String> {
        let Sample { mut history, log } = Sample::of_two_appends();
        history.handlings = handlings.into();
        check(&history, &log, "p", &Sequencing::KeyElseStream).into_iter().map(|it| it.what).collect()
    }

    #[test]
    fn a_delivery_before_the_previous_event_is_handled_is_found_even_if_it_fails() {
        let early = Handling { done: false, epoch: Epoch(2), ..at(2, 1..3) };
        assert_eq!(violations(&[at(0, 0..1), at(1, 0..2), early.clone()]), [""; 0]);
        assert_eq!(violations(&[at(0, 0..2), early]), ["p: 2 was delivered before 0 was handled"]);
    }

    #[test]
    fn only_another_claim_may_begin_beside_an_overdue_delivery() {
        let (late, again) = (Handling { is_abandoned: true, ..at(0, 0..4) }, Handling { lent: true, ..at(0, 3..3) });
        assert_eq!(violations(&[again.clone(), late.clone()]), ["p: under epoch 1, 0 began beside overdue 0"]);
        assert_eq!(violations(&[Handling { epoch: Epoch(2), ..again }, late]), [""; 0]);
    }

    #[test]
    fn only_another_claim_may_overlap_or_go_back() {
        for again in [at(0, 4..5), at(2, 2..5)] {
            assert_eq!(violations(&[at(0, 0..1), at(2, 1..3), again.clone()]).len(), 1);
            assert_eq!(violations(&[at(0, 0..1), at(2, 1..3), Handling { epoch: Epoch(2), ..again }]), [""; 0]);
        }
    }
}
