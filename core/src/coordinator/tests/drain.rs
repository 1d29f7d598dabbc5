//! Resets that wait for running handlers, in any order of steps: unless a node fails, no handler is cancelled and each
//! event is new exactly once.

use std::vec::Vec;

use proptest::{collection, prelude::*};

use super::{
    Disturbance, SEQUENCES, assert_settled,
    reshape::{self, Action},
    scenario,
    test_cluster::{Faults, NODES, TestCluster},
};
use crate::{
    command::{Change, DeadLetterChange},
    common::{Limits, Position},
    processor::{OnError, replay::ResetTo},
};

/// A step that is no fault; `None` is a reset.
fn step() -> impl Strategy<Value = Option<Action>> {
    let other = prop_oneof![
        12 => (0..SEQUENCES).prop_map(Disturbance::Append),
        2 => Just(Disturbance::Balance),
        1 => (1..=NODES).prop_map(Disturbance::Move),
        4 => Just(Disturbance::PassTime),
        1 => (1..=NODES).prop_map(Disturbance::ToggleHang),
        1 => (0..SEQUENCES).prop_map(|sequence| Disturbance::ChangeDeadLetters(sequence, DeadLetterChange::Retry)),
        120 => (0_usize..1_000).prop_map(Disturbance::TakeStep),
    ];
    let action = prop_oneof![100 => other.prop_map(Action::Other), 1 => reshape::reshape()];
    prop_oneof![120 => action.prop_map(Some), 1 => Just(None)]
}

/// Returns the events that were handled with this mark, sorted.
fn handled(cluster: &TestCluster, replaying: bool) -> Vec<u64> {
    let calls = cluster.calls.iter().filter(|call| call.ok && call.replaying == replaying);
    let mut positions: Vec<u64> = calls.map(|call| call.position).collect();
    positions.sort_unstable();
    positions
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, max_shrink_iters: 3_000, ..ProptestConfig::default() })]

    #[test]
    fn p5_without_faults_each_event_is_new_once_and_no_handler_is_cancelled(
        fail in collection::btree_map(0_u64..60, 1_u32..5, 0..10),
        steps in collection::vec(step(), 0..900),
    ) {
        let limits = Limits { own_attempts: 1, ..Limits::DEFAULT };
        let mut cluster = TestCluster::new(3, OnError::SetAside, limits, Faults { fail, ..Faults::default() });
        for step in steps {
            match step {
                Some(action) => reshape::perform(&mut cluster, action),
                None => drop(cluster.change(Change::Reset("p".into(), ResetTo::Beginning, None))),
            }
            prop_assert!(cluster.database.delayed.is_empty(), "a handler was cancelled");
        }
        cluster.slow.clear();
        prop_assert!(cluster.settle(cluster.now + 600_000));
        assert_settled(&cluster);
        cluster.assert_emitted_once();
        prop_assert_eq!(handled(&cluster, false), (0..cluster.log.len() as u64).collect::<Vec<_>>());
    }
}

#[test]
fn skipped_events_are_new_after_a_reset_as_new_and_replays_after_the_next_reset() {
    let mut cluster = scenario(&[(2, 2)]);
    ["a", "b", "c", "c"].into_iter().for_each(|sequence| cluster.append(sequence));
    cluster.change(Change::Reset("p".into(), ResetTo::Head, None));
    cluster.change(Change::ResetAsNew("p".into(), ResetTo::At(Position(1)), None));
    assert!(cluster.settle(cluster.now + 600_000));
    assert_eq!((handled(&cluster, false), handled(&cluster, true)), ([1, 2, 3].into(), [].into()));
    cluster.change(Change::Reset("p".into(), ResetTo::Beginning, None));
    assert!(cluster.settle(cluster.now + 600_000));
    assert_eq!((handled(&cluster, false), handled(&cluster, true)), ([1, 2, 3].into(), [0, 1, 2, 3].into()));
}
