//! Components of one processor: each handles each event once and in its own order, as a processor of its own would.

use core::mem::take;
use std::{string::String, vec, vec::Vec};

use proptest::{collection, prelude::*};

use super::{
    Disturbance, Faults, assert_all_handled_in_order, assert_few_handled_again, assert_settled, disturbance, faults,
    harmless, on_error, repair,
    reshape::{Action, perform, reshape},
    test_cluster::{TestCluster, name_under},
};
use crate::{
    command::{Change, Outcome},
    common::{ComponentId, Limits, SegmentId},
    processor::{Component, Handler, OnError, Sequencing, replay::ResetTo},
};

/// Returns the policy of three components: two by stream, and one in which half of the streams are one sequence.
pub(super) fn three_components() -> Sequencing {
    let component = |name: &str, sequencing| Component { name: name.into(), sequencing };
    let policies = [("a", Sequencing::Stream), ("b", Sequencing::Tag("half".into())), ("c", Sequencing::Stream)];
    Sequencing::Components(policies.map(|(name, policy)| component(name, policy)).into())
}

fn cluster_of(on_error: OnError, faults: Faults) -> TestCluster {
    TestCluster::with_handler(Handler::Exec("true".into()), three_components(), 4, on_error, Limits::DEFAULT, faults)
}

/// Checks each component as if it were the only one, with the names that it gives the sequences.
fn check_each(cluster: &mut TestCluster, check: impl Fn(&TestCluster)) {
    let (log, calls) = (take(&mut cluster.log), take(&mut cluster.calls));
    let sequencing = cluster.processor().definition.sequencing.clone();
    for (component, policy) in sequencing.components() {
        cluster.log = log.iter().map(|stream| name_under(policy, stream)).collect();
        cluster.calls = calls.iter().filter(|call| call.component == component).copied().collect();
        check(cluster);
    }
    (cluster.log, cluster.calls) = (log, calls);
}

fn among(others: impl Strategy<Value = Disturbance>) -> impl Strategy<Value = Action> {
    prop_oneof![30 => others.prop_map(Action::Other), 1 => reshape()]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, max_shrink_iters: 3_000, ..ProptestConfig::default() })]

    #[test]
    fn p5_each_component_handles_all_events_in_its_order(
        on_error in on_error(),
        faults in faults(),
        actions in collection::vec(among(disturbance()), 0..600),
    ) {
        let skips = on_error == OnError::Skip || !faults.skip.is_empty();
        let mut cluster = cluster_of(on_error, faults);
        for action in actions {
            perform(&mut cluster, action);
        }
        repair(&mut cluster);
        check_each(&mut cluster, |cluster| assert_all_handled_in_order(cluster, skips));
        assert_settled(&cluster);
        cluster.assert_emitted_once();
    }

    #[test]
    fn p4_each_component_handles_each_event_once_if_no_handler_is_interrupted(
        actions in collection::vec(among(harmless()), 0..400),
    ) {
        let mut cluster = cluster_of(OnError::SetAside, Faults::default());
        for action in actions {
            perform(&mut cluster, action);
        }
        cluster.change(Change::Pause("p".into(), false));
        prop_assert!(cluster.settle(cluster.now + 600_000));
        check_each(&mut cluster, |cluster| {
            assert_all_handled_in_order(cluster, false);
            assert_few_handled_again(cluster);
        });
        assert_settled(&cluster);
    }

    #[test]
    fn p5_each_component_handles_all_events_again_in_a_replay(
        faults in faults(),
        before in collection::vec(among(disturbance()), 0..200),
        after in collection::vec(among(disturbance()), 0..200),
    ) {
        let skips = !faults.skip.is_empty();
        let mut cluster = cluster_of(OnError::SetAside, faults);
        before.into_iter().for_each(|action| perform(&mut cluster, action));
        let epoch = cluster.state.issued.epoch;
        cluster.change(Change::Reset("p".into(), ResetTo::Beginning, None));
        after.into_iter().for_each(|action| perform(&mut cluster, action));
        repair(&mut cluster);
        cluster.calls.retain(|call| call.epoch > epoch);
        check_each(&mut cluster, |cluster| assert_all_handled_in_order(cluster, skips));
        assert_settled(&cluster);
    }
}

#[test]
fn p6_an_event_that_one_component_cannot_handle_delays_no_other_component() {
    for on_error in [OnError::SetAside, OnError::Stop] {
        let mut cluster = cluster_of(on_error, Faults::default());
        (0..10).for_each(|_| cluster.append("s1"));
        // The first call of all is that of one component, which fails from then on.
        cluster.faults.fail = [(0, 1)].into();
        cluster.run_until(|cluster| !cluster.calls.is_empty());
        let failed = cluster.calls[0].component;
        let handled = |cluster: &TestCluster, component: ComponentId| -> Vec<u64> {
            let of = cluster.calls.iter().filter(|call| call.component == component && call.ok);
            let mut positions: Vec<u64> = of.map(|call| call.position).collect();
            // A dead letter that emits events may be tried again, before the log knows that those before it are
            // handled.
            positions.dedup();
            positions
        };
        let at = cluster.now;
        cluster.run_until(|cluster| {
            let others = cluster.processor().definition.sequencing.components().filter(|(id, _)| *id != failed);
            others.map(|(id, _)| handled(cluster, id).len()).sum::<usize>() == 20
        });
        assert!(cluster.now < at + 1_000, "{on_error:?}: the others did not wait for the retry");
        assert_eq!(handled(&cluster, failed), vec![0_u64; 0], "{on_error:?}");
        assert!(cluster.settle(cluster.now + 60_000));
        assert_eq!(handled(&cluster, failed), (0..10).collect::<Vec<u64>>(), "{on_error:?}");
    }
}

#[test]
fn segments_of_different_components_are_not_merged() {
    let mut cluster = cluster_of(OnError::SetAside, Faults::default());
    let names = |cluster: &TestCluster| -> Vec<String> {
        let segments = cluster.processor().segments.values();
        let sequencing = &cluster.processor().definition.sequencing;
        let of = |segment| sequencing.component_name(sequencing.component_of(segment).0).unwrap_or_default().into();
        segments.map(|record| of(record.segment)).collect()
    };
    assert_eq!(names(&cluster), ["a", "b", "c", "b"]);
    assert!(matches!(cluster.change(Change::Merge("p".into(), Some(SegmentId(0)))), Outcome::Refused(_)));
    assert_eq!(cluster.change(Change::Merge("p".into(), None)), Outcome::Changed(1));
    assert!(cluster.settle(cluster.now + 60_000));
    assert_eq!(names(&cluster), ["a", "b", "c"]);
    assert!(matches!(cluster.change(Change::Merge("p".into(), None)), Outcome::Refused(_)));
}
