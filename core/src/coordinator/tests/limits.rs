//! Limits of what is set aside, and of the rate.

use super::{
    SEQUENCES, assert_all_handled_in_order, assert_settled, scenario,
    test_cluster::{Faults, Step, TestCluster},
};
use crate::{
    command::{Change, DeadLetterMove},
    common::{FeatureLevel, LimitName, Limits},
    coordinator::{Halt, STALLED},
    processor::OnError,
};

#[test]
fn one_busy_sequence_gets_the_whole_rate() {
    let mut cluster = scenario(&[]);
    cluster.change(Change::Throttle("p".into(), Some(30)));
    (0..60).for_each(|_| cluster.append("s0"));
    let begun = cluster.now;
    cluster.run_until(|cluster| cluster.calls.len() >= 60);
    assert!((1_000..3_500).contains(&(cluster.now - begun)), "60 events took {} ms", cluster.now - begun);
}

#[test]
fn a_throttled_processor_handles_events_at_its_rate_until_the_limit_is_removed() {
    let mut cluster = scenario(&[]);
    cluster.change(Change::Throttle("p".into(), Some(10)));
    (0..40).for_each(|nth| cluster.append(&std::format!("s{}", nth % SEQUENCES)));
    let begun = cluster.now;
    cluster.run_until(|cluster| cluster.calls.len() >= 20);
    assert!((1_500..4_000).contains(&(cluster.now - begun)), "20 events took {} ms", cluster.now - begun);
    cluster.change(Change::Throttle("p".into(), None));
    let begun = cluster.now;
    cluster.run_until(|cluster| cluster.calls.len() >= 40);
    assert!(cluster.now - begun < 1_000, "20 events took {} ms", cluster.now - begun); // a step takes 1 ms
    assert_all_handled_in_order(&cluster, false);
}

#[test]
fn a_stalled_segment_reports_the_limit_it_reached() {
    let faults = Faults { fail: [(0, 2)].into(), ..Faults::default() };
    let limits = Limits { letters_max: 1, ..Limits::DEFAULT };
    let mut cluster = TestCluster::new(1, OnError::SetAside, limits, faults);
    cluster.state.level = FeatureLevel::ABILITIES;
    (0..3).for_each(|_| cluster.append("s0"));
    let stalled = |cluster: &TestCluster| {
        let mut segments = cluster.nodes.values().flat_map(|node| node.coordinator.segments());
        segments.find(|segment| segment.phase == STALLED)
    };
    while stalled(&cluster).is_none() {
        let step = cluster.enabled().first().cloned().expect("it is not settled before it is stalled");
        cluster.take(step);
    }
    let segment = stalled(&cluster).expect("a segment is stalled");
    let reason = segment.reason.expect("a stalled segment has a reason");
    let full = matches!(&reason, Halt::Limit(reached) if reached.limit == LimitName::Letters);
    assert!(full && segment.until.is_some(), "{reason:?}");
    assert!(cluster.settle(cluster.now + 600_000) && stalled(&cluster).is_none(), "the segment is still stalled");
}

#[test]
fn a_sequence_stays_set_aside_while_refused_dead_letters_are_sent_again() {
    let faults = Faults { fail: [(0, 1)].into(), ..Faults::default() };
    let limits = Limits { letters_max: 1, ..Limits::DEFAULT };
    let mut cluster = TestCluster::new(3, OnError::SetAside, limits, faults);
    cluster.state.level = FeatureLevel::ABILITIES;
    (0..2).for_each(|_| cluster.append("s0"));
    // Dead letters that had room are done, and those that had none are in flight again.
    let sent_again = |cluster: &TestCluster| {
        let sent = cluster
            .nodes
            .values()
            .filter_map(|node| node.progress.as_ref())
            .flat_map(|(_, progress, _)| &progress.dead_letters);
        cluster.calls.len() > 1
            && cluster.processor().set_aside.is_empty()
            && sent.filter_map(DeadLetterMove::holds).count() > 0
    };
    while !sent_again(&cluster) {
        match cluster.enabled().first().cloned() {
            Some(step) => cluster.take(step),
            None => cluster.pass(cluster.next_wake().expect("a retry is scheduled")),
        }
    }
    // Meanwhile a new view arrives, and the sequence continues.
    cluster.change(Change::Pause("p".into(), true));
    cluster.change(Change::Pause("p".into(), false));
    cluster.append("s0");
    while let Some(step) = cluster.enabled().into_iter().find(|step| !matches!(step, Step::ApplyProgress(_))) {
        cluster.take(step);
    }
    assert!(cluster.calls.iter().all(|call| call.position < 2), "event 2 overtakes the dead letters");
    assert!(cluster.settle(cluster.now + 600_000));
    assert_all_handled_in_order(&cluster, false);
    assert_settled(&cluster);
}
