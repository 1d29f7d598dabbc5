//! P5: an event that was handled is handled again only if its node was interrupted before it could report that, and
//! only once for each interruption. Hand-overs, splits, merges and elections repeat nothing.

use std::{collections::BTreeMap, time::Duration};

use super::{Handling, History, Violation};

/// Returns the events that a processor handled too often. A node reports its progress within `report_time_max`, or
/// loses its session.
#[must_use]
pub fn check(history: &History, processor: &str, report_time_max: Duration) -> Vec<Violation> {
    let mut events: BTreeMap<_, Vec<&Handling>> = BTreeMap::new();
    for handling in history.handlings.iter().filter(|it| it.processor == processor && it.done && !it.is_abandoned) {
        events.entry((handling.generation, handling.position)).or_default().push(handling);
    }
    let excess = events.into_iter().filter(|(_, all)| all.len() > 1).filter_map(|((_, position), mut all)| {
        all.sort_by_key(|handling| handling.during.start);
        let mut unused = history.interruptions.clone();
        let repeated = all[..all.len() - 1].iter().find(|Handling { node, during, .. }| {
            let unreported = during.start..=during.end + report_time_max;
            let cause = unused.iter().position(|(of, at)| of == node && unreported.contains(at));
            cause.map(|nth| unused.remove(nth)).is_none()
        })?;
        Some(format!("{processor}: {position} was handled {} times, and no fault followed {repeated:?}", all.len()))
    });
    excess.map(|what| Violation { promise: "P5", what }).collect()
}

#[cfg(test)]
mod tests {
    use evener_core::id::NodeId;

    use super::*;
    use crate::oracle::samples::handling_during;

    /// Node 1 handles one event in each of these seconds.
    fn violations(handled: &[u64], interruptions: &[(u64, u64)]) -> usize {
        let mut history = History::default();
        history.handlings.extend(handled.iter().map(|at| handling_during(0, *at..*at)));
        history.interruptions.extend(interruptions.iter().map(|(node, at)| (NodeId(*node), Duration::from_secs(*at))));
        check(&history, "p", Duration::from_secs(5)).len()
    }

    #[test]
    fn each_repeat_needs_an_interruption_of_its_own_soon_after_the_delivery() {
        assert_eq!(violations(&[1, 3, 20], &[(1, 2), (1, 4)]), 0);
        assert_eq!(violations(&[1, 3, 20], &[(1, 4)]), 1, "one interruption for two repeats");
        assert_eq!(violations(&[1, 20], &[]), 1);
        assert_eq!(violations(&[1, 20], &[(2, 2)]), 1, "another node");
        assert_eq!(violations(&[1, 20], &[(1, 0), (1, 10)]), 1, "too early, and too late");
    }
}
