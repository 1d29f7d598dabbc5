//! Segments whose calls overlap, and whose slow sequences are parked, in any order of steps.

use std::{format, time::Duration, vec, vec::Vec};

use proptest::{collection, prelude::*, sample::select};

use super::{
    Disturbance, SEQUENCES, assert_all_handled_in_order, assert_settled, disturbance, faults, harmless, limits,
    on_error, repair_and_check,
    reshape::{Action, perform, reshape},
    test_cluster::{Faults, Pacing, TestCluster},
};
use crate::{
    command::{Change, DeadLetterChange},
    common::{FeatureLevel, Limits, Position},
    processor::OnError,
};

/// A random step: one of the others, or a change of the calls that may overlap, as when workers replace each other.
#[derive(Clone, Copy, Debug)]
enum Move {
    Other(Action),
    Overlap(u32),
}

/// Handlers that are fast, wait, are slow enough to be parked, or are overtaken for as long as they may be.
fn pacing() -> impl Strategy<Value = Pacing> {
    let took = select(vec![0, 0, 0, 1, 3, 10, 30, 400, 1_500]).prop_map(Duration::from_millis);
    let all = (2_u32..6, select(vec![4, 8, 16]), collection::vec(took, 1..8));
    all.prop_map(|(overlap, batch, took)| Pacing { overlap, batch, took })
}

fn moves(others: impl Strategy<Value = Disturbance>) -> impl Strategy<Value = Vec<Move>> {
    let other = |disturbance| Move::Other(Action::Other(disturbance));
    let any = prop_oneof![
        120 => others.prop_map(other),
        // One sequence has a backlog.
        10 => Just(other(Disturbance::Append(0))),
        2 => reshape().prop_map(Move::Other),
        1 => (1_u32..6).prop_map(Move::Overlap),
    ];
    collection::vec(any, 0..800)
}

fn perform_all(cluster: &mut TestCluster, moves: Vec<Move>) {
    for next in moves {
        match next {
            Move::Other(action) => perform(cluster, action),
            Move::Overlap(calls) => cluster.pacing.overlap = calls,
        }
    }
}

/// The usual faults, handlers that hang, and operators who change dead letters.
fn with_operators() -> impl Strategy<Value = Disturbance> {
    let change = select(vec![DeadLetterChange::Retry, DeadLetterChange::Skip]);
    prop_oneof![
        60 => disturbance(),
        1 => (1_u64..=3).prop_map(Disturbance::ToggleHang),
        1 => (0..SEQUENCES, change).prop_map(|(sequence, change)| Disturbance::ChangeDeadLetters(sequence, change)),
    ]
}

fn cluster_of(segments: u32, on_error: OnError, limits: Limits, faults: Faults, pacing: Pacing) -> TestCluster {
    let mut cluster = TestCluster::new(segments, on_error, limits, faults);
    cluster.set_pacing(pacing);
    cluster
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, max_shrink_iters: 3_000, ..ProptestConfig::default() })]

    #[test]
    fn p5_overlapping_calls_keep_each_sequence_in_order_despite_faults(
        (segments, on_error, pacing) in (1_u32..4, on_error(), pacing()),
        limits in limits(),
        faults in faults(),
        moves in moves(disturbance()),
    ) {
        let mut cluster = cluster_of(segments, on_error, limits, faults.clone(), pacing);
        perform_all(&mut cluster, moves);
        repair_and_check(cluster, &faults);
    }

    #[test]
    fn p5_parked_sequences_stay_in_order_while_operators_change_them(
        pacing in pacing(),
        faults in faults(),
        moves in moves(with_operators()),
    ) {
        let mut cluster = cluster_of(1, OnError::SetAside, Limits::DEFAULT, faults.clone(), pacing);
        perform_all(&mut cluster, moves);
        repair_and_check(cluster, &faults);
    }

    #[test]
    fn p6_overlapping_calls_lose_nothing_if_the_log_has_little_room_or_parks_nothing(
        level in select(vec![FeatureLevel::ABILITIES, FeatureLevel::CURRENT]),
        pacing in pacing(),
        faults in faults(),
        moves in moves(disturbance()),
    ) {
        let limits = Limits { sequences_max: 2, letters_max: 3, ..Limits::DEFAULT };
        let mut cluster = cluster_of(1, OnError::SetAside, limits, faults.clone(), pacing);
        cluster.state.level = level;
        perform_all(&mut cluster, moves);
        repair_and_check(cluster, &faults);
    }

    #[test]
    fn p4_a_move_a_split_or_a_pause_repeats_no_overlapping_call(
        (segments, pacing) in (1_u32..4, pacing()),
        // A node that cannot name sequences loses its segments at once, with the tries that run.
        moves in moves(harmless().prop_filter("it is no planned move", |it| !matches!(it, Disturbance::LoseNames(_)))),
    ) {
        let mut cluster = cluster_of(segments, OnError::SetAside, Limits::DEFAULT, Faults::default(), pacing);
        perform_all(&mut cluster, moves);
        cluster.change(Change::Pause("p".into(), false));
        prop_assert!(cluster.settle(cluster.now + 600_000));
        assert_all_handled_in_order(&cluster, false);
        assert_settled(&cluster);
        prop_assert_eq!(cluster.calls.len(), cluster.log.len(), "each event once");
        prop_assert_eq!(cluster.assert_emitted_once().len(), (0..cluster.log.len()).filter(|at| at % 3 > 0).count());
    }
}

#[test]
fn p6_the_token_and_the_emitted_events_of_other_sequences_pass_a_slow_call() {
    let mut took = vec![Duration::ZERO; 12];
    took[1] = Duration::from_secs(60);
    let pacing = Pacing { overlap: 4, batch: 8, took };
    let mut cluster = cluster_of(1, OnError::SetAside, Limits::DEFAULT, Faults::default(), pacing);
    (0..12).for_each(|nth| cluster.append(&format!("s{}", nth % SEQUENCES)));
    assert!(!cluster.settle(cluster.now + 10_000), "the slow call runs");
    assert_eq!((cluster.processor().low(), cluster.processor().dead_letters), (Some(Position(12)), 2));
    assert!(cluster.processor().set_aside.values().all(|sequence| sequence.is_parked()));
    let emitted: Vec<_> = cluster.assert_emitted_once().into_keys().map(|(_, position)| position).collect();
    assert_eq!(emitted, [2, 4, 5, 8, 10, 11]);

    assert!(cluster.settle(cluster.now + 120_000));
    assert_all_handled_in_order(&cluster, false);
    assert_settled(&cluster);
    assert_eq!((cluster.calls.len(), cluster.parked_calls, cluster.assert_emitted_once().len()), (12, 1, 8));
}
