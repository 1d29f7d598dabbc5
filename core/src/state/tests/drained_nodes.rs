//! A drained node gives up its work, and gets none until it is undrained.

use std::{vec, vec::Vec};

use uuid::Uuid;

use super::{
    Log, OnError,
    dead_letters::{key, place, send, set_aside, set_up},
};
use crate::{
    balance::plan,
    claim::Motion,
    command::{Assign, Change, Command, DeadLetterMove, HandOver, Invalid, NotFound, Outcome, SequenceLease},
    common::{ClusterId, LogIndex, NodeId, SegmentId},
    coordinator::ProcessorView,
    state::{Goal, invalid, not_found},
};

/// Returns a log in which three nodes share the four segments of a processor.
fn shared() -> Log {
    let mut log = Log::of(3);
    log.create(OnError::SetAside);
    assert_eq!(settle(&mut log), [2, 1, 1]);
    log
}

fn drain(log: &mut Log, node: u64, is_drained: bool) -> Outcome {
    log.change(Change::Drain(NodeId(node), is_drained))
}

fn assign(log: &mut Log) {
    let moves = plan(&log.state.balance_view(log.state.recorded));
    log.apply(Command::Assign(Assign { generation: log.state.generation, moves }));
}

/// Acts for the balancer and the owners, and returns how many segments each node has then.
fn settle(log: &mut Log) -> Vec<usize> {
    assign(log);
    let processor = log.processor().id;
    for (segment, record) in log.processor().segments.clone() {
        let to = match record.claim.motion {
            Motion::Stay => continue,
            Motion::To(node) => Some(node),
            Motion::Release => None,
        };
        let (node, epoch, next) = (record.claim.owner.unwrap(), record.claim.epoch, record.token.low());
        let session = log.session(node.0).unwrap();
        log.apply(Command::HandOver(HandOver {
            node,
            session,
            processor,
            segment,
            epoch,
            next,
            to,
            dead_letters: vec![],
        }));
    }
    (1..=3).map(|node| log.state.work_of(NodeId(node)).0).collect()
}

#[test]
fn p7_a_drained_node_has_no_segments_until_it_is_undrained_even_if_it_restarts() {
    let mut log = shared();
    assert_eq!([drain(&mut log, 1, true), drain(&mut log, 1, true)], [Outcome::Changed(1), Outcome::Changed(0)]);
    assert!(!log.state.reached(&Goal::Drained(NodeId(1))));
    assert_eq!(settle(&mut log), [0, 2, 2]);
    assert!(log.state.reached(&Goal::Drained(NodeId(1))));
    log.begin(1);
    assert_eq!(settle(&mut log), [0, 2, 2]);
    assert_eq!([drain(&mut log, 1, false), drain(&mut log, 1, false)], [Outcome::Changed(1), Outcome::Changed(0)]);
    assert_eq!(settle(&mut log)[0], 1);
}

#[test]
fn a_drain_ends_with_the_membership() {
    let mut log = shared();
    drain(&mut log, 1, true);
    drain(&mut log, 2, true);
    log.apply(Command::Remove(NodeId(1)));
    assert_eq!(log.state.drained, [NodeId(2)].into());
    assert_eq!(drain(&mut log, 1, true), not_found(NotFound::Member(NodeId(1))));
    log.apply(Command::Restore(ClusterId(Uuid::from_u128(2))));
    assert!(log.state.drained.is_empty());
}

#[test]
fn the_last_node_of_a_processor_is_drained_only_while_that_is_paused() {
    let mut log = shared();
    drain(&mut log, 1, true);
    drain(&mut log, 2, true);
    let refused = invalid(Invalid::LastNode { member: "n3".into(), processor: "p".into() });
    assert_eq!(drain(&mut log, 3, true), refused);
    assert_eq!(log.change(Change::Leave(NodeId(3))), refused);
    log.change(Change::Pause("p".into(), true));
    assert_eq!(drain(&mut log, 3, true), Outcome::Changed(1));
    assert_eq!(settle(&mut log), [0, 0, 0]);
}

#[test]
fn a_drained_node_releases_a_segment_whose_next_owner_is_lost() {
    let mut log = shared();
    drain(&mut log, 1, true);
    assign(&mut log);
    for node in [2, 3] {
        log.apply(Command::Expire(NodeId(node), log.session(node).unwrap()));
    }
    assert_eq!(settle(&mut log), [0, 0, 0]);
}

#[test]
fn a_pin_to_a_drained_node_applies_again_once_it_is_undrained() {
    let mut log = shared();
    let pin = |segment| Change::Move("p".into(), SegmentId(segment), NodeId(3));
    (0..4).for_each(|segment| drop(log.change(pin(segment))));
    drain(&mut log, 3, true);
    assert!(log.processor().segments.values().all(|record| record.claim.motion != Motion::To(NodeId(3))));
    assert_eq!(settle(&mut log), [2, 2, 0]);
    assert_eq!(log.change(pin(0)), invalid(Invalid::CannotRun { node: NodeId(3), processor: "p".into() }));
    drain(&mut log, 3, false);
    assert_eq!(settle(&mut log), [0, 0, 4]);
}

#[test]
fn a_drained_node_returns_its_loan() {
    let mut log = set_up(OnError::SetAside, 1);
    let failed = set_aside(&log, "s0", 0, 3);
    send(&mut log, 1, vec![failed], vec![]);
    let loan = log.processor().set_aside[&key("s0")].loan.unwrap();
    drain(&mut log, loan.node.0, true);
    let view = ProcessorView::of(&log.state, LogIndex(log.index), log.processor().id, loan.node).unwrap();
    assert!(view.returns_loans && !log.state.reached(&Goal::Drained(loan.node)));
    let (segment, claim) = place(&log, "s0");
    let lease = SequenceLease::Loan { epoch: loan.epoch, segment, claim };
    assert_eq!(send(&mut log, loan.node.0, vec![DeadLetterMove::Return { lease, sequence: key("s0") }], vec![]), []);
    assert!(log.state.reached(&Goal::Drained(loan.node)));
}
