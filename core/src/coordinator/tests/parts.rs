//! A backlog is sent in parts, each within its bounds, with the same result as if sent at once (P4, P10).

use std::{string::String, vec::Vec};

use proptest::{collection, prelude::*};

use super::{
    Step, assert_all_handled_in_order, assert_settled, on_error,
    test_cluster::{Faults, TestCluster},
};
use crate::{
    common::{Limits, NodeId, Position, SegmentId},
    processor::{OnError, dead_letter::DeadLetter},
};

/// Takes only these steps until none is left; returns how often progress was processed.
fn take_only(cluster: &mut TestCluster, allowed: impl Fn(&Step) -> bool) -> usize {
    let mut processed = 0;
    while let Some(step) = cluster.enabled().into_iter().find(&allowed) {
        processed += usize::from(matches!(step, Step::ApplyProgress(_)));
        cluster.take(step);
    }
    processed
}

/// Lets events fail and be retried for a minute, while the log processes no progress.
fn retry_without_progress(cluster: &mut TestCluster) {
    let until = cluster.now + 60_000;
    loop {
        take_only(cluster, |step| !matches!(step, Step::ApplyProgress(_) | Step::HandOver(_)));
        let Some(wake) = cluster.next_wake().filter(|wake| *wake < until) else { return };
        cluster.pass(wake);
    }
}

/// Sends all pending progress, while no handler is called; returns the number of commands.
fn send_all(cluster: &mut TestCluster) -> usize {
    let allowed = |step: &Step| matches!(step, Step::ApplyProgress(_) | Step::Tick(_) | Step::Mail(_));
    let processed = take_only(cluster, allowed);
    // Progress over foreign events is sent a second later.
    cluster.pass(cluster.now + 1_000);
    processed + take_only(cluster, allowed)
}

type SegmentSummary = (SegmentId, Position, Option<NodeId>, Option<Position>);
type SetAsideContent = (String, Vec<DeadLetter>, String, u32, Option<NodeId>);

/// Returns the state of the log without times.
fn known(cluster: &TestCluster) -> (Vec<SegmentSummary>, Vec<SetAsideContent>, u64) {
    let processor = cluster.processor();
    let records = processor.segments.iter().map(|(id, record)| {
        (*id, record.token.low(), record.claim.owner, record.stalled.as_ref().map(|stall| stall.position))
    });
    let set_aside = processor.set_aside.iter().map(|(key, aside)| {
        let dead_letters = aside.dead_letters.iter().collect();
        (key.name.clone(), dead_letters, aside.cause.clone(), aside.wait_ms, aside.loan.map(|loan| loan.node))
    });
    (records.collect(), set_aside.collect(), processor.skipped)
}

fn cluster_of(on_error: OnError, faults: &Faults, room: Option<usize>) -> TestCluster {
    let mut cluster = TestCluster::new(8, on_error, Limits::DEFAULT, Faults { room, ..faults.clone() });
    (0..60).for_each(|nth| cluster.append(&std::format!("s{}", nth % 30)));
    cluster
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, ..ProptestConfig::default() })]

    #[test]
    fn p10_a_backlog_sent_in_parts_has_the_same_result_as_sent_at_once(
        on_error in on_error(),
        fail in collection::btree_map(0_u64..60, 1_u32..8, 0..40),
        skip in collection::btree_set(0_u64..60, 0..6),
        unable in collection::btree_map(0_u64..60, 1_u32..8, 0..4),
        room in 1_usize..8,
    ) {
        let faults = Faults { fail, skip, unable, ..Faults::default() };
        let clusters = [None, Some(room)].map(|room| {
            let mut cluster = cluster_of(on_error, &faults, room);
            retry_without_progress(&mut cluster);
            send_all(&mut cluster);
            cluster
        });
        prop_assert_eq!(known(&clusters[0]), known(&clusters[1]));
    }
}

#[test]
fn p10_many_segments_with_long_causes_drain_once_the_log_continues() {
    let limits = Limits { cause_bytes_max: 65_536, ..Limits::DEFAULT };
    let fail = (0..400).map(|position| (position, 3)).collect();
    let faults = Faults { fail, cause_bytes: 65_536, ..Faults::default() };
    let mut cluster = TestCluster::new(64, OnError::SetAside, limits, faults);
    (0..400).for_each(|nth| cluster.append(&std::format!("s{nth}")));
    retry_without_progress(&mut cluster);
    let causes = cluster.processor().set_aside.values().map(|aside| aside.cause.len()).max();
    assert_eq!(causes, None, "no progress was processed yet");
    assert!(send_all(&mut cluster) > 40, "25 MB do not fit a few entries");
    assert!(cluster.settle(cluster.now + 600_000));
    assert_all_handled_in_order(&cluster, false);
    assert_settled(&cluster);
}

#[test]
fn p10_a_stalled_event_is_not_retried_while_no_progress_can_be_sent() {
    let faults = Faults { fail: [(0, 1_000)].into(), ..Faults::default() };
    let mut cluster = TestCluster::new(1, OnError::Stop, Limits::DEFAULT, faults);
    cluster.append("s0");
    for _ in 0..20 {
        retry_without_progress(&mut cluster);
    }
    assert_eq!(cluster.calls.len(), 1);
    let node = cluster.calls[0].node;
    cluster.take(Step::ApplyProgress(node));
    retry_without_progress(&mut cluster);
    let (_, progress, _) = cluster.nodes[&node].progress.as_ref().expect("the next progress is sent");
    assert_eq!((cluster.calls.len(), progress.dead_letters.len()), (2, 1));
}

#[test]
fn an_inherited_back_off_ends_when_the_log_ends_it() {
    let faults = Faults { unable: [(0, 1)].into(), ..Faults::default() };
    let mut cluster = TestCluster::new(1, OnError::SetAside, Limits::DEFAULT, faults);
    cluster.append("s0");
    take_only(&mut cluster, |_| true);
    assert!(cluster.calls.iter().all(|call| !call.ok), "the next owner waits");
    // The first worker of a remote processor has this effect.
    let records = cluster.state.processors.values_mut().flat_map(|processor| processor.segments.values_mut());
    records.for_each(|record| record.stalled.as_mut().expect("it is stalled").failure.wait_ms = 0);
    cluster.state.processors.values_mut().for_each(|processor| processor.changed = processor.changed.next());
    take_only(&mut cluster, |_| true);
    assert!(cluster.calls.iter().any(|call| call.ok));
}
