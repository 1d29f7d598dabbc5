//! P5: an event that was handled is handled again only if a node was interrupted before that was reported, and
//! only once for each interruption; or if its claim ended with an abandoned attempt. Hand-overs, splits, merges and
//! elections repeat nothing.

use std::{collections::BTreeMap, time::Duration};

use super::{Handling, History, LongCall, Violation};

/// The time within which the calls of one batch begin.
const BATCH_TIME: Duration = Duration::from_millis(100);
/// The work of a segment that may wait for an earlier call, and that a crash therefore repeats.
const HELD_TIME_MAX: Duration = Duration::from_secs(1);

/// Returns the events that a processor handled too often. A node reports its progress within `report_time_max`, or
/// loses its session. A processor `lends` sequences if it sets them aside.
#[must_use]
pub fn check(history: &History, processor: &str, lends: bool, report_time_max: Duration) -> Vec<Violation> {
    let mut events: BTreeMap<_, Vec<&Handling>> = BTreeMap::new();
    for handling in history.handlings.iter().filter(|it| it.processor == processor && it.done && !it.is_abandoned) {
        events.entry((handling.generation, handling.position)).or_default().push(handling);
    }
    let excess = events.into_iter().filter(|(_, all)| all.len() > 1).filter_map(|((_, position), mut all)| {
        all.sort_by_key(|handling| handling.during.start);
        let mut unused = history.interruptions.clone();
        let repeated = all.windows(2).find(|pair| {
            let (first, again) = (pair[0], pair[1]);
            if again.epoch > first.epoch && history.abandoned_epochs.contains(&first.epoch) {
                return false;
            }
            let due = end_of_batch(history, first) + report_time_max;
            let full = history.full_disks.iter().filter(|(node, full)| *node == first.node && full.start <= due);
            let unreported = first.during.start..=full.fold(due, |due, (_, full)| due.max(full.end));
            let own = unused.iter().position(|(node, at)| *node == first.node && unreported.contains(at));
            // Taking a loan back from an interrupted node renews the owner's claim, which fences its progress too.
            // The segment may move on before the event is repeated.
            let is_next_claim =
                |it: &Handling| it.node == first.node && first.epoch < it.epoch && it.epoch <= again.epoch;
            let of_segment = |it: &&Handling| it.processor == processor && it.segment == first.segment && !it.lent;
            let is_renewed = lends && history.handlings.iter().filter(of_segment).chain([again]).any(is_next_claim);
            let recently = first.during.start.saturating_sub(report_time_max)..=again.during.start;
            // Without a leader, that can be long after the interruption. The borrower handles nothing meanwhile.
            let is_away = |node, at| {
                let since = at..*recently.start();
                at <= *recently.end()
                    && !history.handlings.iter().any(|it| it.node == node && since.contains(&it.during.start))
            };
            let borrower = || {
                unused.iter().position(|(node, at)| {
                    // The renewed claim may move on before its owner handles anything.
                    (is_renewed || (again.epoch > first.epoch && history.loans.contains(&(first.epoch, *node))))
                        && (recently.contains(at) || (*node != first.node && is_away(*node, *at)))
                })
            };
            // A former owner that wakes up may begin a call before it notices that its session has ended.
            let is_stale = again.epoch < first.epoch;
            let former =
                || unused.iter().position(|(node, at)| is_stale && *node == again.node && recently.contains(at));
            borrower().or(own).or_else(former).map(|nth| unused.remove(nth)).is_none()
        })?[0];
        Some(format!("{processor}: {position} was handled {} times, and no fault followed {repeated:?}", all.len()))
    });
    excess.map(|what| Violation { promise: "P5", what }).collect()
}

/// Returns when the batch of a delivery may have ended. Its progress is reported only then.
fn end_of_batch(history: &History, handling: &Handling) -> Duration {
    let calls = history.long_calls.iter().filter(|call| call.epoch == handling.epoch);
    let awaited = calls.filter(|call| !must_be_parked(history, call, handling)).map(|call| &call.during);
    awaited.fold(handling.during.end, |end, call| if call.start <= end + BATCH_TIME { end.max(call.end) } else { end })
}

/// Returns whether a delivery has overtaken a call too long after another one did. Then the call must be parked, and
/// delays no report.
fn must_be_parked(history: &History, call: &LongCall, handling: &Handling) -> bool {
    let overtakes = |it: &Handling| {
        it.epoch == call.epoch
            && !it.is_set_aside
            && it.position > call.position
            && call.during.contains(&it.during.start)
    };
    let is_long_before = |it: &Handling| {
        it.position < handling.position && it.during.end + HELD_TIME_MAX + BATCH_TIME < handling.during.start
    };
    overtakes(handling) && history.handlings.iter().any(|it| overtakes(it) && is_long_before(it))
}

#[cfg(test)]
mod tests {
    use evener_core::common::{Epoch, NodeId, Position};

    use super::*;
    use crate::oracle::samples::handling_during;

    /// Node 1 handles one event in each of these seconds.
    fn violations(handled: &[u64], interruptions: &[(u64, u64)]) -> usize {
        let mut history = History::default();
        history.handlings.extend(handled.iter().map(|at| handling_during(0, *at..*at)));
        history.interruptions.extend(interruptions.iter().map(|(node, at)| (NodeId(*node), Duration::from_secs(*at))));
        check(&history, "p", true, Duration::from_secs(5)).len()
    }

    #[test]
    fn each_repeat_needs_an_interruption_of_its_own_soon_after_the_delivery() {
        assert_eq!(violations(&[1, 3, 20], &[(1, 2), (1, 4)]), 0);
        assert_eq!(violations(&[1, 3, 20], &[(1, 4)]), 1, "one interruption for two repeats");
        assert_eq!(violations(&[1, 20], &[]), 1);
        assert_eq!(violations(&[1, 20], &[(2, 2)]), 1, "another node");
        assert_eq!(violations(&[1, 20], &[(1, 0), (1, 10)]), 1, "too early, and too late");
    }

    #[test]
    fn a_long_call_holds_back_only_a_second_of_the_work_that_overtakes_it() {
        for (began, expected) in [(2, 0), (3, 1)] {
            let (mut history, during) = (History::default(), Duration::ZERO..Duration::from_secs(20));
            history.long_calls.push(LongCall { epoch: Epoch(1), position: Position(0), during });
            history.handlings.extend([(1, 1), (2, began), (2, 30)].map(|(at, time)| handling_during(at, time..time)));
            history.interruptions.push((NodeId(1), Duration::from_secs(19)));
            assert_eq!(check(&history, "p", false, Duration::from_secs(5)).len(), expected);
        }
    }

    #[test]
    fn a_node_reports_nothing_while_its_disk_is_full() {
        for (node, from, to, expected) in [(1, 2, 13, 0), (2, 2, 13, 1), (1, 8, 13, 1), (1, 2, 11, 1)] {
            let mut history = History::default();
            history.handlings.extend([1, 20].map(|at| handling_during(0, at..at)));
            history.interruptions.push((NodeId(1), Duration::from_secs(12)));
            history.full_disks.push((NodeId(node), Duration::from_secs(from)..Duration::from_secs(to)));
            assert_eq!(check(&history, "p", false, Duration::from_secs(5)).len(), expected);
        }
    }

    #[test]
    fn a_renewed_claim_repeats_an_event_only_while_a_borrower_is_away() {
        let mut history = History::default();
        history.handlings.extend([1, 2].map(|epoch| Handling { epoch: Epoch(epoch), ..handling_during(0, 20..20) }));
        history.interruptions.push((NodeId(2), Duration::from_secs(3)));
        assert_eq!(check(&history, "p", true, Duration::from_secs(5)), []);
        history.handlings.push(Handling { node: NodeId(2), ..handling_during(1, 9..9) });
        assert_eq!(check(&history, "p", true, Duration::from_secs(5)).len(), 1);
    }

    #[test]
    fn the_next_owner_repeats_an_event_only_if_the_interrupted_node_was_a_borrower() {
        for (borrower, expected) in [(2, 0), (4, 1)] {
            let mut history = History::default();
            let on = |node| Handling { epoch: Epoch(node), node: NodeId(node), ..handling_during(0, node..node) };
            history.handlings.extend([1, 3].map(on));
            history.interruptions.push((NodeId(2), Duration::from_secs(2)));
            history.loans.push((Epoch(1), NodeId(borrower)));
            assert_eq!(check(&history, "p", true, Duration::from_secs(5)).len(), expected);
        }
    }

    #[test]
    fn a_former_owner_repeats_an_event_only_after_its_own_interruption() {
        for (epoch, interrupted, expected) in [(1, 2, 0), (1, 3, 1), (3, 2, 1)] {
            let mut history = History::default();
            history.handlings.push(Handling { epoch: Epoch(2), ..handling_during(0, 4..4) });
            history.handlings.push(Handling { epoch: Epoch(epoch), node: NodeId(2), ..handling_during(0, 9..9) });
            history.interruptions.push((NodeId(interrupted), Duration::from_secs(3)));
            assert_eq!(check(&history, "p", false, Duration::from_secs(5)).len(), expected);
        }
    }
}
