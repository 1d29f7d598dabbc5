//! Stalls of segments whose node cannot name the sequences of events.

use super::{
    Disturbance, assert_settled, disturb,
    test_cluster::{Faults, NODES, Step, TestCluster},
};
use crate::{
    common::{FeatureLevel, Limits},
    processor::OnError,
};

/// Returns whether the cluster can have a processor whose sequences only connected workers can name. No other
/// processor gets events without names, and an edit cannot change who names them.
pub(super) fn can_lack_names(cluster: &TestCluster) -> bool {
    cluster.state.level >= FeatureLevel::BOUNDS
}

/// No move reports the end of such a stall, and `Emit` may be the last command that moves the token.
#[test]
fn p6_no_stall_for_a_name_outlasts_the_emit_that_passes_its_event() {
    for level in FeatureLevel::ABILITIES.0..=FeatureLevel::CURRENT.0 {
        // The time decides whether `Emit` is applied before or after `Advance`.
        let were_stalled = [0, 1].map(|delay| {
            let mut cluster = TestCluster::new(1, OnError::SetAside, Limits::DEFAULT, Faults::default());
            cluster.state.level = FeatureLevel(level);
            cluster.append("s0");
            assert!(cluster.settle(cluster.now + 60_000));
            (1..=NODES).for_each(|node| disturb(&mut cluster, Disturbance::LoseNames(node)));
            cluster.append("s0");
            let emitter = |cluster: &TestCluster| {
                let mut nodes = cluster.nodes.iter();
                nodes.find(|(_, node)| node.progress.as_ref().is_some_and(|sent| !sent.2.is_empty())).map(|(id, _)| *id)
            };
            cluster.run_until(|cluster| emitter(cluster).is_some());
            let was_stalled = cluster.processor().segments.values().any(|record| record.stalled.is_some());
            cluster.pass(cluster.now + delay);
            cluster.take(Step::ApplyProgress(emitter(&cluster).unwrap()));
            assert!(cluster.settle(cluster.now + 60_000));
            assert_settled(&cluster);
            was_stalled
        });
        assert_eq!(were_stalled, [level >= FeatureLevel::BOUNDS.0; 2], "at level {level}");
    }
}
