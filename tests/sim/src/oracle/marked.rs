//! P5 through resets and promotions: every event is new to some version of a processor, and is a replay for all of them
//! once the log has recorded it as handled. Otherwise effects that replays omit would be lost or repeated.

use std::collections::BTreeSet;

use evener_core::processor::version::split;

use super::{Handling, History, LogEvent, Violation};

/// Returns the events of `log` that no version of a processor handled as new, or that one handled as new again.
#[must_use]
pub fn check(history: &History, log: &[LogEvent], processor: &str) -> Vec<Violation> {
    let own = history.handlings.iter().filter(|handling| split(&handling.processor).0 == processor);
    let mut new = BTreeSet::new();
    let mut found = Vec::new();
    for Handling { processor: version, position, epoch, .. } in own.filter(|it| it.done && !it.replaying) {
        new.insert(*position);
        // The handler of an earlier claim may return at any time.
        let mut earlier = history.progress.iter().filter(|seen| seen.processor == processor && seen.epoch < *epoch);
        if earlier.any(|seen| *position < seen.next) {
            found.push(format!("{version} handled {position} as new again under epoch {epoch}"));
        }
    }
    for logged in log.iter().filter(|logged| !new.contains(&logged.position)) {
        found.push(format!("no version of {processor} handled {} as new", logged.position));
    }
    found.into_iter().map(|what| Violation { promise: "P5", what }).collect()
}

#[cfg(test)]
mod tests {
    use evener_core::common::{Epoch, Position};

    use super::*;
    use crate::oracle::{
        Progress,
        samples::{Sample, handling},
    };

    /// Checks a run in which version 1 handles two events and records the first, and version 2 gets these marks.
    fn promoted(marks: [bool; 3]) -> Vec<String> {
        let Sample { mut history, log } = Sample::of_two_appends();
        history.handlings.extend([0, 1].map(handling));
        history.progress.push(Progress { processor: "p".into(), next: Position(1), epoch: Epoch(1) });
        let second = |(at, replaying)| Handling { processor: "p@2".into(), epoch: Epoch(2), replaying, ..handling(at) };
        history.handlings.extend((0..).zip(marks).map(second));
        check(&history, &log, "p").into_iter().map(|violation| violation.what).collect()
    }

    #[test]
    fn an_event_whose_progress_was_not_recorded_may_be_new_again() {
        assert_eq!(promoted([true, true, false]), [""; 0]);
        assert_eq!(promoted([true, false, false]), [""; 0]);
    }

    #[test]
    fn a_version_that_continues_too_early_or_too_late_is_found() {
        assert_eq!(promoted([false; 3]), ["p@2 handled 0 as new again under epoch 2"]);
        assert_eq!(promoted([true; 3]), ["no version of p handled 2 as new"]);
    }
}
