//! A process runs no more first attempts of a processor than it has slots. Retries need no slot.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use super::{Handling, History, Violation};

/// The time for which a retry that has succeeded goes on with the next dead letters of its sequence.
const TRY_TIME: Duration = Duration::from_millis(100);

/// Returns the nodes that have exceeded the slots of a processor.
#[must_use]
pub fn check(history: &History, processor: &str, slots: usize) -> Vec<Violation> {
    let own = || history.handlings.iter().filter(|it| it.processor == processor);
    let retries: Vec<_> = own().filter(|it| it.attempt > 1 && it.is_set_aside && it.done).collect();
    let continues_retry = |it: &Handling| {
        let follows = |retry: &&Handling| (retry.during.end..=retry.during.end + TRY_TIME).contains(&it.during.start);
        it.is_set_aside && retries.iter().any(|retry| retry.node == it.node && follows(retry))
    };
    let mut nodes = BTreeMap::<_, Vec<_>>::new();
    for handling in own().filter(|it| it.attempt == 1 && !continues_retry(it)) {
        nodes.entry(handling.node).or_default().push(handling.during.clone());
    }
    let excess = nodes.into_iter().map(|(node, calls)| (node, peak(calls))).filter(|(_, peak)| *peak > slots);
    let what = excess.map(|(node, peak)| format!("{processor}: node {node} ran {peak} calls in {slots} slots"));
    what.map(|what| Violation { promise: "slots", what }).collect()
}

/// Returns the most calls that have run at the same time.
pub fn peak(calls: impl IntoIterator<Item = Range<Duration>>) -> usize {
    // At the same time, ends come first.
    let mut changes: Vec<_> = calls.into_iter().flat_map(|call| [(call.start, 1), (call.end, -1_isize)]).collect();
    changes.sort_unstable();
    let running = changes.into_iter().scan(0_isize, |running, (_, change)| {
        *running += change;
        Some(*running)
    });
    running.max().unwrap_or_default().unsigned_abs()
}

/// Returns how many calls have begun while another one of their segment ran. Those of dead letters do not count.
#[must_use]
pub fn overlapped(history: &History) -> u64 {
    let mut calls: Vec<_> = history.handlings.iter().filter(|it| !it.is_set_aside).collect();
    calls.sort_by_key(|it| (it.during.start, it.during.end));
    let (mut ends, mut count) = (BTreeMap::<_, Duration>::new(), 0);
    for call in calls {
        let end = ends.entry((&call.processor, call.epoch)).or_default();
        count += u64::from(call.during.start < *end);
        *end = call.during.end.max(*end);
    }
    count
}

#[cfg(test)]
mod tests {
    use evener_core::common::NodeId;

    use super::*;
    use crate::oracle::samples::handling_during as at;

    /// Returns a history in which two calls run from 0 to 4, with more calls.
    fn beside_two(more: &[Handling]) -> History {
        let mut history = History::default();
        history.handlings.extend([at(0, 0..4), at(1, 0..4)]);
        history.handlings.extend_from_slice(more);
        history
    }

    #[test]
    fn only_first_attempts_on_one_node_count_towards_its_slots() {
        let violations = |more: &[Handling]| check(&beside_two(more), "p", 2).len();
        assert_eq!(violations(&[at(2, 4..5)]), 0);
        assert_eq!(violations(&[at(2, 3..5)]), 1);
        assert_eq!(violations(&[Handling { node: NodeId(2), ..at(2, 3..5) }]), 0);
        let parked = Handling { is_set_aside: true, ..at(3, 2..3) };
        let retry = Handling { attempt: 2, is_set_aside: true, ..at(2, 1..2) };
        assert_eq!(violations(std::slice::from_ref(&parked)), 1);
        assert_eq!(violations(&[retry, parked]), 0);
    }

    #[test]
    fn calls_that_follow_each_other_do_not_overlap() {
        assert_eq!(overlapped(&beside_two(&[at(2, 4..5)])), 1);
        assert_eq!(overlapped(&beside_two(&[at(2, 3..5)])), 2);
    }
}
