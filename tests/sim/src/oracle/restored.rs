//! P1 for backups: a restored context is a prefix of the original one. It ends where the backup says, and has
//! everything that was acknowledged before the backup began.

use evener_core::common::Position;

use super::{LogEvent, Violation};

/// What is known of one context in a backup.
#[derive(Clone, Copy, Debug)]
pub struct BackedUp {
    /// The end of the appends that were acknowledged before the backup began.
    pub acknowledged: Position,
    /// The head that the backup reported.
    pub head: Position,
}

/// Returns how a restored context differs from what its backup promises. `log` is the original at the end of the run.
#[must_use]
pub fn check(backed_up: BackedUp, restored: &[LogEvent], log: &[LogEvent]) -> Vec<Violation> {
    let (BackedUp { acknowledged, head }, events) = (backed_up, restored.len() as u64);
    let differs = (0..restored.len()).find(|at| log.get(*at) != restored.get(*at));
    let found = [
        differs.map(|at| format!("the restored event at {at} is not that of the original")),
        (events != head.0).then(|| format!("{events} events were restored, and the backup reported {head}")),
        (events < acknowledged.0).then(|| format!("{events} events were restored of {acknowledged} acknowledged ones")),
    ];
    found.into_iter().flatten().map(|what| Violation { promise: "P1", what }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracle::samples::{Sample, event};

    #[test]
    fn a_restored_log_that_is_no_prefix_or_has_another_length_than_promised_is_found() {
        let log = Sample::of_two_appends().log;
        let found = |acknowledged, head, restored: &[LogEvent], log: &[LogEvent]| {
            check(BackedUp { acknowledged: Position(acknowledged), head: Position(head) }, restored, log).len()
        };
        assert_eq!([found(1, 1, &log[..1], &log), found(1, 3, &log, &log)], [0, 0]);
        assert_eq!(found(3, 1, &log[..1], &log), 1, "an acknowledged event is missing");
        assert_eq!(found(1, 1, &log, &log), 1, "it has more than the backup reported");
        assert_eq!(found(1, 3, &log, &log[..1]), 1, "it has events that the original never committed");
        let mut changed = log.clone();
        changed[1].event = event(9, "t");
        assert_eq!(found(1, 3, &changed, &log), 1, "an event differs");
    }
}
