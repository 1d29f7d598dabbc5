//! Nodes that own as many segments as they take.

use std::{vec, vec::Vec};

use super::{
    Log, OnError, begin,
    dead_letters::{failure, place, send, set_up},
};
use crate::{
    balance::plan,
    command::{Change, Command, DeadLetterMove},
    common::{FeatureLevel, NodeId, Position, SegmentId},
    membership::session::TAKES_SEGMENTS,
};

/// Begins a session of a member's process that takes at most so many segments.
pub(super) fn limit(log: &mut Log, node: u64, max: u32) {
    let mut begin = begin(node, u128::from(log.index) << 64);
    begin.capabilities.insert(TAKES_SEGMENTS.into(), vec![max]);
    log.apply(Command::Begin(begin));
}

fn limits(log: &Log) -> Vec<Option<u32>> {
    log.state.balance_view(log.state.recorded).nodes.iter().map(|c| c.segments_max).collect()
}

#[test]
fn limits_apply_once_all_members_know_them() {
    let mut log = Log::of(2);
    log.create(OnError::SetAside);
    limit(&mut log, 2, 0);
    assert_eq!((limits(&log), log.state.full_nodes()), (vec![None, Some(0)], [NodeId(2)].into()));
    assert!(plan(&log.state.balance_view(log.state.recorded)).iter().all(|wanted| wanted.to == NodeId(1)));
    log.state.level = FeatureLevel::ABILITIES;
    assert_eq!((limits(&log), log.state.full_nodes()), (vec![None; 2], [].into()));
}

#[test]
fn a_segment_that_is_split_takes_room_until_its_owner_has_handed_it_over() {
    let mut log = Log::of(1);
    log.create(OnError::SetAside);
    limit(&mut log, 1, 9);
    log.change(Change::Claim("p".into(), SegmentId(0), NodeId(1)));
    assert_eq!(limits(&log), [Some(9)]);
    log.change(Change::Split("p".into(), Some(SegmentId(0))));
    assert_eq!(limits(&log), [Some(8)], "the plan leaves it alone, and gives away only the rest");
}

#[test]
fn a_blocked_segment_goes_to_a_node_with_room() {
    for (full, other) in [(2, 3), (3, 2)] {
        let mut log = set_up(OnError::Stop, 1);
        limit(&mut log, full, 0);
        let (segment, epoch) = place(&log, "s0");
        for attempt in 1..=4 {
            let (position, failure) = (Position(0), failure(attempt, false));
            let stall = DeadLetterMove::Stall { segment, epoch, position, failure, unable: false };
            send(&mut log, 1, vec![stall], vec![]);
        }
        assert_eq!(log.processor().segments[&segment].claim.owner, Some(NodeId(other)));
    }
}
