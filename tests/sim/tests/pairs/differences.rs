//! The comparison of two runs. A result may differ, or come at another time, only if the manual says so and the
//! product has reported the cause.

use std::{collections::BTreeSet, fs, ops::Range, time::Duration};

use super::{
    run::Outcome,
    script::PERIOD,
    shop::{Bill, FORGIVEN, Fact, STOCKTAKING, tab_of},
};

/// Times that are this close count as equal.
const TOLERANCE: Duration = Duration::from_secs(1);

const STATED: &[Stated] = &[
    Stated {
        page: "reference/process-managers.md",
        statement: "If a process manager lags, its results come later",
        covers: |difference, reports| match (difference, &reports.lag) {
            (
                Difference::Moved { fact: Fact::Served(_) | Fact::Rewarded(_) | Fact::Closed(_), from, to },
                Some(lag),
            ) => lag.start < *from + TOLERANCE && from < to && *to < lag.end + TOLERANCE,
            _ => false,
        },
    },
    Stated {
        page: "reference/timers.md",
        statement: "They leave pending timers out, and say how many.",
        covers: |difference, reports| match difference {
            Difference::Missing(Fact::Expired(key) | Fact::Pending(key) | Fact::Refused(key), at)
            | Difference::Extra(Fact::Paid(key), at) => reports.copy_without(key, *at).is_some(),
            Difference::Missing(Fact::Stocktaking(_), at) => reports.copy_without(STOCKTAKING, *at).is_some(),
            _ => false,
        },
    },
    Stated {
        page: "reference/process-managers.md",
        statement: "Copied events get new recorded times, so a timer that is set again is due later.",
        covers: |difference, reports| match difference {
            Difference::Moved { fact: Fact::Closed(bill), from, to } => reports.moves.iter().any(|it| {
                let visit = Duration::from_secs(bill.at);
                let is_unhandled = reports.lag.as_ref().is_some_and(|lag| lag.contains(&it.at));
                let is_reported = it.left_out.contains(&tab_of(&bill.customer)) || is_unhandled;
                is_reported && visit < it.at && from < to && *to + visit < *from + it.at + TOLERANCE
            }),
            _ => false,
        },
    },
    Stated {
        page: "reference/process-managers.md",
        statement: "If the event for which a timer was set has expired, that timer is not set again.",
        covers: |difference, reports| match difference {
            Difference::Missing(Fact::Closed(bill), at)
            | Difference::Moved { fact: Fact::Closed(bill), from: at, .. } => {
                let copy = reports.copy_without(&tab_of(&bill.customer), *at);
                copy.is_some_and(|it| it.has_retention && bill.at + PERIOD <= it.at.as_secs())
            }
            _ => false,
        },
    },
    Stated {
        page: "reference/process-managers.md",
        statement: "Cancellations by clients are not copied.",
        covers: |difference, reports| match difference {
            Difference::Extra(Fact::FalseAlarm(customer) | Fact::Closed(Bill { customer, .. }), _) => {
                customer == FORGIVEN && reports.moves.iter().any(|it| !it.is_restored)
            }
            Difference::Extra(Fact::Pending(key), _) => {
                *key == tab_of(FORGIVEN) && reports.moves.iter().any(|it| !it.is_restored)
            }
            _ => false,
        },
    },
    Stated {
        page: "reference/erased-events.md",
        statement: "These contexts cannot drop stubs: `system`, the sources of a merged context",
        covers: |difference, _| matches!(difference, Difference::Refusal(message) if message.contains("merged")),
    },
];

/// A kind of difference that the manual states.
struct Stated {
    page: &'static str,
    statement: &'static str,
    covers: fn(&Difference, &Reports) -> bool,
}

#[derive(Debug)]
enum Difference<'a> {
    Missing(&'a Fact, Duration),
    Extra(&'a Fact, Duration),
    Moved { fact: &'a Fact, from: Duration, to: Duration },
    Refusal(&'a str),
}

/// What the product has told the operator.
#[derive(Default)]
pub(super) struct Reports {
    /// The pause of the manager, if its status has shown a backlog.
    pub(super) lag: Option<Range<Duration>>,
    pub(super) moves: Vec<Move>,
    /// Why stubs cannot be dropped.
    pub(super) refusal: Option<String>,
}

/// A copy of events to an empty or a restored cluster.
pub(super) struct Move {
    pub(super) at: Duration,
    /// The keys of the timers that the source lists and the destination lacks.
    pub(super) left_out: BTreeSet<String>,
    pub(super) is_restored: bool,
    pub(super) has_retention: bool,
}

impl Reports {
    /// Returns the copy to an empty cluster that has left out a timer before this time.
    fn copy_without(&self, key: &str, time: Duration) -> Option<&Move> {
        self.moves.iter().find(|it| !it.is_restored && it.at < time + TOLERANCE && it.left_out.contains(key))
    }
}

/// Describes the differences that no statement covers.
pub(super) fn unexplained(undisturbed: &Outcome, disturbed: &Outcome) -> Vec<String> {
    if disturbed.results.is_empty() {
        return vec!["the run has no results".into()];
    }
    let mut all = Vec::from_iter(disturbed.reports.refusal.as_deref().map(Difference::Refusal));
    for (fact, times) in &undisturbed.results {
        match (times[0], disturbed.results.get(fact).map(|times| times[0])) {
            (at, None) => all.push(Difference::Missing(fact, at)),
            (from, Some(to)) if from.abs_diff(to) > TOLERANCE => all.push(Difference::Moved { fact, from, to }),
            _ => {}
        }
    }
    for (fact, times) in &disturbed.results {
        let expected = usize::from(undisturbed.results.contains_key(fact));
        all.extend(times[expected..].iter().map(|at| Difference::Extra(fact, *at)));
    }
    all.retain(|difference| !STATED.iter().any(|stated| (stated.covers)(difference, &disturbed.reports)));
    all.iter().map(|difference| format!("{difference:?}")).collect()
}

#[test]
fn the_manual_states_each_allowed_difference() {
    for Stated { page, statement, .. } in STATED {
        let text = fs::read_to_string(format!("{}/../../docs/{page}", env!("CARGO_MANIFEST_DIR"))).unwrap();
        assert!(text.replace('\n', " ").contains(statement), "{page} does not say: {statement}");
    }
}
