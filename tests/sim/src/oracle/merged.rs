//! P2 for a merged context: it has the events of its sources and no others, each once, in the order of their source.

use std::collections::BTreeSet;

use super::{LogEvent, Violation};

/// Returns a violation unless `merged` is an interleaving of two sources, which may have equal events.
#[must_use]
pub fn check(merged: &[LogEvent], [one, other]: [&[LogEvent]; 2]) -> Vec<Violation> {
    let violation = |what| vec![Violation { promise: "P2", what }];
    // The numbers of events from the first source with which the events so far can be explained.
    let mut taken = BTreeSet::from([0]);
    for (at, logged) in merged.iter().enumerate() {
        let is_next = |source: &[LogEvent], next: usize| source.get(next).is_some_and(|e| e.event == logged.event);
        let next = |n: usize| [is_next(one, n).then_some(n + 1), is_next(other, at - n).then_some(n)];
        taken = taken.into_iter().flat_map(next).flatten().collect();
        if taken.is_empty() || logged.position.0 != at as u64 {
            return violation(format!("{} at {at} of the merged context is not next in a source", logged.event.id));
        }
    }
    match one.len() + other.len() {
        all if all == merged.len() => Vec::new(),
        all => violation(format!("the merged context has {} of the {all} events of its sources", merged.len())),
    }
}

#[cfg(test)]
mod tests {
    use evener_core::common::Position;

    use super::*;
    use crate::oracle::samples::event;

    fn log(ids: &[u128]) -> Vec<LogEvent> {
        let logged = |(id, position)| LogEvent { position: Position(position), revision: None, event: event(id, "s") };
        ids.iter().copied().zip(0..).map(logged).collect()
    }

    #[test]
    fn merged_events_that_are_missing_repeated_foreign_or_out_of_order_are_found() {
        let found = |merged: &[u128]| check(&log(merged), [&log(&[1, 2]), &log(&[1, 3])]).len();
        assert_eq!([&[1, 2, 1, 3], &[1, 3, 1, 2], &[1, 1, 3, 2]].map(|merged| found(merged)), [0; 3]);
        assert_eq!([&[1, 2, 1][..], &[1, 2, 1, 3, 3], &[1, 2, 1, 4], &[1, 2, 3, 1]].map(found), [1; 4]);
    }
}
