//! P5: every event is handled at least once, and the events of a sequence are first handled in order. After a reset
//! the same holds again for all events from its position on.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    ops::Range,
};

use evener_core::{common::Position, processor::Sequencing};

use super::{Handling, History, LogEvent, Violation};

/// Returns the events of `log` that a processor handled out of order, and those before `until` that it did not handle:
/// since its start at the beginning, and since each reset.
#[must_use]
pub fn check(
    history: &History,
    log: &[LogEvent],
    processor: &str,
    sequencing: &Sequencing,
    until: Position,
) -> Vec<Violation> {
    let own = history.handlings.iter().filter(|handling| handling.processor == processor && handling.done);
    let mut found = Vec::new();
    for (from, resets) in iter::once(Position(0)).chain(history.resets_of(processor)).zip(0..) {
        let since = own.clone().filter(|handling| handling.generation.0 >= resets && handling.position >= from);
        let faults = check_pass(since, log, sequencing, from..until).into_iter();
        found.extend(faults.map(|what| format!("{processor} in generation {resets}: {what}")));
    }
    found.into_iter().map(|what| Violation { promise: "P5", what }).collect()
}

/// Checks one pass over the log, which has to include the events that are `due`.
fn check_pass<'h>(
    handlings: impl Iterator<Item = &'h Handling>,
    log: &[LogEvent],
    sequencing: &Sequencing,
    due: Range<Position>,
) -> Vec<String> {
    let mut done = BTreeSet::new();
    let mut reached: BTreeMap<String, Position> = BTreeMap::new();
    let mut found = Vec::new();
    for handling in handlings.filter(|handling| done.insert(handling.position)) {
        let Some(logged) = usize::try_from(handling.position.0).ok().and_then(|index| log.get(index)) else {
            found.push(format!("{} was handled and is not in the log", handling.position));
            continue;
        };
        let sequence = sequencing.name(&logged.event).into_owned();
        if let Some(before) = reached.get(&sequence).filter(|before| **before > handling.position) {
            found.push(format!("{} was handled after {before}, both of sequence {sequence}", handling.position));
        }
        reached.insert(sequence, handling.position);
    }
    let missing = log.iter().filter(|logged| due.contains(&logged.position) && !done.contains(&logged.position));
    found.extend(missing.map(|logged| format!("{} was never handled", logged.position)));
    found
}

#[cfg(test)]
mod tests {
    use evener_core::common::Generation;

    use super::*;
    use crate::oracle::{
        Reset,
        samples::{Sample, handling},
    };

    fn violations(sample: &Sample, until: u64) -> Vec<String> {
        let violations = check(&sample.history, &sample.log, "p", &Sequencing::KeyElseStream, Position(until));
        violations.into_iter().map(|violation| violation.what).collect()
    }

    fn handled(positions: &[(u64, bool)]) -> Vec<String> {
        let mut sample = Sample::of_two_appends();
        sample.history.handlings.extend(positions.iter().map(|&(at, done)| Handling { done, ..handling(at) }));
        violations(&sample, 3)
    }

    /// Returns a complete first run, followed by resets, each with the positions that were handled after it.
    fn replayed(resets: &[(u64, &[u64])]) -> Sample {
        let mut sample = Sample::of_two_appends();
        sample.history.handlings.extend([0, 1, 2].map(handling));
        for (&(from, positions), generation) in resets.iter().zip((1..).map(Generation)) {
            sample.history.resets.push(Reset { processor: "p".into(), from: Position(from) });
            sample.history.handlings.extend(positions.iter().map(|&at| Handling { generation, ..handling(at) }));
        }
        sample
    }

    #[test]
    fn a_replay_may_be_interrupted_by_another_reset_or_by_a_promotion() {
        assert_eq!(violations(&replayed(&[(0, &[0]), (1, &[2, 1])]), 3), [""; 0]);
        assert_eq!(violations(&replayed(&[(0, &[0])]), 1), [""; 0]);
    }

    #[test]
    fn a_replay_that_is_incomplete_or_out_of_order_is_found() {
        assert_eq!(violations(&replayed(&[(1, &[2])]), 3), ["p in generation 1: 1 was never handled"]);
        assert_eq!(violations(&replayed(&[(0, &[2, 1, 0])]), 3).len(), 1);
        assert_eq!(violations(&replayed(&[(1, &[1, 2]), (1, &[])]), 3).len(), 2, "each reset has its own replay");
    }

    #[test]
    fn handling_in_order_within_each_sequence_and_repeatedly_is_allowed() {
        assert_eq!(handled(&[(1, true), (0, false), (0, true), (0, true), (2, true), (0, true)]), [""; 0]);
    }

    #[test]
    fn events_never_handled_or_handled_out_of_order_are_found() {
        assert_eq!(handled(&[(0, true), (2, true)]).len(), 1);
        assert_eq!(handled(&[(0, true), (1, false), (2, true)]).len(), 1, "a failed event is not handled");
        assert_eq!(
            handled(&[(1, true), (2, true), (0, true)]),
            ["p in generation 0: 0 was handled after 2, both of sequence s"]
        );
        assert_eq!(
            handled(&[(0, true), (1, true), (2, true), (7, true)]),
            ["p in generation 0: 7 was handled and is not in the log"]
        );
    }
}
