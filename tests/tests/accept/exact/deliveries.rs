//! The deliveries to the plain handler of `billing`, which may be repeated only next to a kill or a freeze.

use std::{collections::BTreeMap, ops::Range, path::Path};

/// How long after a fault a node may still call a handler under a claim that it has lost, in microseconds.
const AFTERMATH_US: u64 = 1_000_000;
/// The lease of the nodes.
const LEASE_US: u64 = 2_000_000;

/// Returns the times around the lost sessions in a node's log: a busy machine can freeze a node, too.
pub(super) fn lost_sessions(log: &Path) -> Vec<Range<u64>> {
    let text = std::fs::read_to_string(log).unwrap();
    let times = text.lines().filter(|line| line.contains("session lost")).filter_map(|line| line.split(' ').next());
    let times = times.map(|time| time.parse::<jiff::Timestamp>().unwrap().as_microsecond().cast_unsigned());
    times.map(|at| at - LEASE_US..at).collect()
}

/// Checks that a fault separates any two deliveries of an order as new, or in the same replay.
pub(super) fn assert_repeated_only_across(faults_us: &[Range<u64>], file: &Path) {
    let (text, mut latest) = (std::fs::read_to_string(file).unwrap(), BTreeMap::new());
    for (at, delivery) in text.lines().map(|line| line.split_once(' ').unwrap()) {
        let at: u64 = at.parse().unwrap();
        let Some(before) = latest.insert(delivery, at) else { continue };
        let separates = |fault: &Range<u64>| before < fault.end + AFTERMATH_US && fault.start < at;
        assert!(faults_us.iter().any(separates), "order {delivery} at {before} and {at}, faults at {faults_us:?}");
    }
}
