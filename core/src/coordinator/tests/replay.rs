//! Resets that take effect at once, as they do until all members can drain. In any order of steps, a replay is
//! complete, in order, and marked exactly.

use std::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

use proptest::{collection, prelude::*};

use super::{
    assert_settled, by_sequence, disturbance, faults, limits, on_error, repair, reshape, scenario,
    test_cluster::TestCluster,
};
use crate::{
    command::{Change, Outcome},
    common::{ComponentId, Epoch, FeatureLevel, Position, hash},
    processor::{OnError, dead_letter::SequenceKey, replay::ResetTo},
};

/// One reset.
struct Reset {
    /// The last epoch before it.
    epoch: Epoch,
    /// The position to which it moved the processor.
    from: u64,
    /// The events that had been passed before it, or before an earlier one.
    passed: BTreeSet<u64>,
    /// Events of dead letters that it dropped and that were never handled.
    unhandled: BTreeSet<u64>,
}

/// A naive record of all resets.
#[derive(Default)]
struct Resets {
    all: Vec<Reset>,
    /// Whether the last replay was ended by an operator.
    ended: bool,
    /// The last epoch before each end of a replay by an operator.
    ends: Vec<Epoch>,
    /// Events that a reset skipped.
    skipped: BTreeSet<u64>,
}

impl Resets {
    fn reset(&mut self, cluster: &mut TestCluster, to: ResetTo) {
        let processor = cluster.processor();
        let passed = (0..cluster.log.len() as u64).filter(|position| {
            let hash = hash::sequence(cluster.log[*position as usize].as_bytes());
            let (_, record) = processor.segment_of(hash).expect("every hash has a segment");
            !record.token.wants(hash, Position(*position))
        });
        let mut passed: BTreeSet<u64> = passed.collect();
        let current = passed.clone();
        passed.extend(self.all.iter().flat_map(|before| &before.passed));
        let epoch = cluster.state.issued.epoch;
        let is_done = matches!(cluster.change(Change::Reset("p".into(), to, None)), Outcome::Changed(_));
        let from = match to {
            ResetTo::Beginning => 0,
            ResetTo::Head => cluster.log.len() as u64,
            ResetTo::At(position) => position.0,
            // Every token of the log stays.
            ResetTo::TokensBeyondHead => return,
            ResetTo::ReplayEnd => {
                self.ended |= is_done;
                self.ends.extend(is_done.then_some(epoch));
                return;
            }
        };
        if is_done {
            self.skipped.extend((0..from).filter(|position| !current.contains(position)));
            self.ended = false;
            let is_unhandled = |position: &u64| {
                let name = cluster.log[*position as usize].clone();
                let sequence = SequenceKey { component: ComponentId(0), name };
                let replay = cluster.processor().replay.as_ref();
                replay.is_some_and(|replay| replay.is_unhandled(&sequence, Position(*position)))
            };
            let unhandled = (0..cluster.log.len() as u64).filter(is_unhandled).collect();
            self.all.push(Reset { epoch, from, passed, unhandled });
        }
    }

    /// Returns whether an event must be marked as a replay for a handler that has received this epoch, if that is
    /// certain.
    fn replays(&self, position: u64, epoch: Epoch) -> Option<bool> {
        // An event before the position of a reset is a dead letter that the reset has kept as it was.
        let reset = self.all.iter().rev().find(|reset| reset.epoch < epoch && reset.from <= position);
        let Some(reset) = reset else { return Some(false) };
        let replays = reset.passed.contains(&position) && !reset.unhandled.contains(&position);
        // After the end of a replay, its dead letters are marked, and dead letters from before the reset are as they
        // were.
        let ended = self.ends.iter().any(|end| *end >= reset.epoch && *end < epoch);
        (!(ended && replays)).then_some(replays)
    }

    fn assert_marked(&self, cluster: &TestCluster) {
        let mut handled = BTreeSet::new();
        for call in &cluster.calls {
            let replays = self.replays(call.position, call.epoch);
            // A node also marks events that it had handled before the reset, even if the log did not know that yet.
            let is_known_here = call.replaying && handled.contains(&call.position);
            assert!(is_known_here || replays.is_none_or(|replays| call.replaying == replays), "{call:?}");
            if call.ok {
                handled.insert(call.position);
            }
        }
    }

    /// Checks that no event was lost: each was handled some time, or skipped by a reset.
    fn assert_nothing_lost(&self, cluster: &TestCluster) {
        let handled: BTreeSet<u64> = cluster.calls.iter().filter(|call| call.ok).map(|call| call.position).collect();
        for position in 0..cluster.log.len() as u64 {
            let skipped = self.skipped.contains(&position);
            assert!(skipped || handled.contains(&position), "event {position} was never handled");
        }
    }

    /// Checks P5 for the time since the last reset.
    fn assert_complete_in_order(&self, cluster: &TestCluster, skips: bool) {
        let Some(last) = self.all.last() else { return };
        let mut first = BTreeMap::new();
        for (nth, call) in cluster.calls.iter().enumerate().filter(|(_, call)| call.ok && call.epoch > last.epoch) {
            first.entry(call.position).or_insert(nth);
        }
        for (sequence, positions) in by_sequence(cluster) {
            let replayed = positions.iter().filter(|position| **position >= last.from);
            let needed = replayed.clone().filter(|position| !self.ended || !last.passed.contains(position));
            for position in needed.filter(|_| !skips) {
                assert!(first.contains_key(position), "{sequence}: event {position} was not handled after the reset");
            }
            let order: Vec<_> = replayed.filter_map(|position| first.get(position)).collect();
            assert!(order.is_sorted(), "{sequence}: handled in the order {order:?}");
        }
    }
}

/// A random step: one of the others, or a reset.
#[derive(Clone, Copy, Debug)]
enum Action {
    Other(reshape::Action),
    Reset(ResetTo),
}

fn action() -> impl Strategy<Value = Action> {
    let to = prop_oneof![
        2 => Just(ResetTo::Beginning),
        1 => Just(ResetTo::Head),
        3 => (0_u64..60).prop_map(|position| ResetTo::At(Position(position))),
        1 => Just(ResetTo::ReplayEnd),
    ];
    prop_oneof![
        40 => disturbance().prop_map(|other| Action::Other(reshape::Action::Other(other))),
        1 => reshape::reshape().prop_map(Action::Other),
        1 => to.prop_map(Action::Reset),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, max_shrink_iters: 3_000, ..ProptestConfig::default() })]

    #[test]
    fn p5_a_replay_is_complete_in_order_and_marked_exactly(
        on_error in on_error(),
        limits in limits(),
        faults in faults(),
        actions in collection::vec(action(), 0..600),
    ) {
        let skips = on_error == OnError::Skip || !faults.skip.is_empty();
        let mut cluster = TestCluster::new(3, on_error, limits, faults);
        cluster.state.level = FeatureLevel::RECHECKS;
        let mut resets = Resets::default();
        for action in actions {
            match action {
                Action::Other(action) => reshape::perform(&mut cluster, action),
                Action::Reset(to) => resets.reset(&mut cluster, to),
            }
        }
        cluster.operator_changes += resets.all.len();
        repair(&mut cluster);
        assert_settled(&cluster);
        resets.assert_marked(&cluster);
        resets.assert_complete_in_order(&cluster, skips);
        cluster.assert_emitted_once();
        if !skips {
            resets.assert_nothing_lost(&cluster);
        }
    }
}

#[test]
fn p4_progress_in_flight_cannot_skip_a_part_of_a_replay() {
    let mut cluster = scenario(&[]);
    cluster.state.level = FeatureLevel::RECHECKS;
    for nth in 0..30 {
        cluster.append(&std::format!("s{}", nth % 6));
    }
    cluster.settle(cluster.now + 60_000);
    for _ in 0..10 {
        cluster.append("s1");
    }
    // Takes steps until progress is in flight, and resets before it is processed.
    while cluster.nodes.values().all(|node| node.progress.is_none()) {
        let step = cluster.enabled().first().expect("the new events are to be handled").clone();
        cluster.take(step);
    }
    // Events whose handlers have emitted something are none of them: the log refuses that after the reset.
    let owned = cluster.nodes.values().flat_map(|node| node.coordinator.segments.values());
    let handled: BTreeMap<_, _> = owned.map(|owned| (owned.segment, owned.handled_before_reset(true))).collect();
    let is_handled = |position: &u64| {
        let (_, record) =
            cluster.processor().segment_of(hash::sequence(cluster.log[*position as usize].as_bytes())).unwrap();
        Position(*position) < handled[&record.segment]
    };
    let done: Vec<u64> = (0..cluster.log.len() as u64).filter(is_handled).collect();
    assert!(done.len() > 30, "the log does not know the last of them");
    let mut resets = Resets::default();
    resets.reset(&mut cluster, ResetTo::Beginning);
    assert!(cluster.processor().segments.values().all(|record| record.token.low() == Position(0)));
    assert!(cluster.settle(cluster.now + 60_000));
    resets.assert_marked(&cluster);
    resets.assert_complete_in_order(&cluster, false);
    let replayed = cluster.calls.iter().filter(|call| call.ok && call.replaying).count();
    assert!(replayed >= 30, "{replayed} events were replayed");
    for position in done {
        let as_new = cluster.calls.iter().filter(|call| call.ok && call.position == position && !call.replaying);
        assert_eq!(as_new.count(), 1, "event {position}, whose progress was in flight, is a replay too");
    }
}
