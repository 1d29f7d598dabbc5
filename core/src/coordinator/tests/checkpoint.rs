//! Handlers that write to a user's database, in any order of steps: each event takes effect there exactly once (P5),
//! although nodes are killed, fenced and frozen, transactions lose their answer, segments move, split and merge, and
//! failed events are tried elsewhere.

use std::{collections::BTreeSet, vec::Vec};

use proptest::{collection, prelude::*};

use super::{
    assert_settled,
    components::three_components,
    disturbance, faults, limits, on_error, repair,
    reshape::{self, reshape},
    test_cluster::TestCluster,
};
use crate::{
    command::{Change, Outcome},
    common::{Limits, Position},
    processor::{OnError, Sequencing, replay::ResetTo},
};

/// A random step: one of the others, or a reset.
#[derive(Clone, Copy, Debug)]
enum Action {
    Other(reshape::Action),
    Reset(ResetTo),
}

fn action() -> impl Strategy<Value = Action> {
    prop_oneof![
        30 => disturbance().prop_map(|other| Action::Other(reshape::Action::Other(other))),
        1 => reshape().prop_map(Action::Other),
    ]
}

fn action_or_reset() -> impl Strategy<Value = Action> {
    let to = prop_oneof![
        2 => Just(ResetTo::Beginning),
        1 => Just(ResetTo::Head),
        3 => (0_u64..60).prop_map(|position| ResetTo::At(Position(position))),
        1 => Just(ResetTo::ReplayEnd),
        1 => Just(ResetTo::TokensBeyondHead),
    ];
    prop_oneof![40 => action(), 1 => to.prop_map(Action::Reset)]
}

/// One policy, or several components.
fn sequencing() -> impl Strategy<Value = Sequencing> {
    prop_oneof![2 => Just(Sequencing::KeyElseStream), 1 => Just(three_components())]
}

/// So few sequences can be set aside that the log refuses dead letters.
fn few_sequences() -> impl Strategy<Value = Limits> {
    (1_u32..3).prop_map(|sequences_max| Limits { sequences_max, ..Limits::DEFAULT })
}

/// Takes these steps and repairs the cluster; returns it, and whether a reset may have skipped events.
fn run(cluster: &mut TestCluster, actions: Vec<Action>) -> bool {
    let mut skips = false;
    for action in actions {
        match action {
            Action::Other(action) => reshape::perform(cluster, action),
            Action::Reset(to) => {
                let is_done = matches!(cluster.change(Change::Reset("p".into(), to, None)), Outcome::Changed(_));
                cluster.operator_changes += 1;
                skips |= is_done && !matches!(to, ResetTo::Beginning | ResetTo::TokensBeyondHead);
            }
        }
    }
    repair(cluster);
    assert_settled(cluster);
    skips
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, max_shrink_iters: 3_000, ..ProptestConfig::default() })]

    #[test]
    fn p5_each_event_takes_effect_once_in_a_database_with_checkpoints(
        on_error in on_error(),
        sequencing in sequencing(),
        limits in prop_oneof![2 => limits(), 1 => few_sequences()],
        faults in faults(),
        actions in collection::vec(action(), 0..600),
    ) {
        let skips = on_error == OnError::Skip || !faults.skip.is_empty();
        let mut cluster = TestCluster::with_checkpoints(sequencing, on_error, limits, faults);
        run(&mut cluster, actions);
        let effects = cluster.assert_effects_once();
        let all: BTreeSet<u64> = (0..cluster.log.len() as u64).collect();
        prop_assert!(skips || effects == all, "lost: {:?}", all.difference(&effects).collect::<Vec<_>>());
    }

    #[test]
    fn p5_each_event_takes_effect_once_after_a_reset(
        on_error in on_error(),
        sequencing in sequencing(),
        limits in prop_oneof![2 => limits(), 1 => few_sequences()],
        faults in faults(),
        actions in collection::vec(action_or_reset(), 0..600),
    ) {
        let skips = on_error == OnError::Skip || !faults.skip.is_empty();
        let mut cluster = TestCluster::with_checkpoints(sequencing, on_error, limits, faults);
        let skips = run(&mut cluster, actions) || skips;
        let effects = cluster.assert_effects_once();
        let all: BTreeSet<u64> = (0..cluster.log.len() as u64).collect();
        prop_assert!(skips || effects == all, "lost: {:?}", all.difference(&effects).collect::<Vec<_>>());
        let components = cluster.processor().definition.sequencing.components().count();
        let new = cluster.assert_new_once();
        prop_assert!(skips || new == all.len() * components, "an event took effect only as a replay");
    }

    #[test]
    fn p5_each_event_takes_effect_as_new_once_whatever_fails_around_a_reset(
        sequencing in sequencing(),
        limits in prop_oneof![2 => limits(), 1 => few_sequences()],
        mut faults in faults(),
        actions in collection::vec(prop_oneof![150 => action(), 1 => Just(Action::Reset(ResetTo::Beginning))], 0..900),
    ) {
        faults.skip.clear();
        let components = sequencing.components().count();
        let mut cluster = TestCluster::with_checkpoints(sequencing, OnError::SetAside, limits, faults);
        run(&mut cluster, actions);
        prop_assert_eq!(cluster.assert_new_once(), cluster.log.len() * components);
    }
}
