//! What the leader decides from the loads that the nodes report.

use std::{collections::BTreeMap, vec::Vec};

use super::{Log, OnError, dead_letters::set_up, full_nodes::limit, versions::assign};
use crate::{
    balance::{Check, Load, LoadControl, LoadReport, SlotUse},
    command::Change,
    common::{FeatureLevel, Moment, NodeId, SegmentId},
    processor::{Reshape, scale::Scale},
};

/// Returns an automatic processor with a backlog, whose four segments are on the first of three nodes.
fn automatic(on_error: OnError) -> Log {
    let mut log = set_up(on_error, 8);
    log.state.level = FeatureLevel::SAFE_DEFAULTS;
    log.change(Change::Scale("p".into(), Some(Scale::AUTOMATIC)));
    log
}

/// Returns the leader and its last decision after five seconds in which this many segments are far behind.
fn behind(log: &Log, segments: u32) -> (LoadControl, Option<(Reshape, u32)>) {
    let (mut control, mut decision) = (LoadControl::default(), None);
    for second in 0..5 {
        let load = Load { backlog: 10_000, done: 100 * second, ..Load::default() };
        let report = LoadReport { segments: (0..segments).map(|id| (id, load)).collect(), ..LoadReport::default() };
        let (state, reports) = (&log.state, &[(NodeId(1), report)].into());
        let (now, log_time, processor) = (Moment(1_000 * second), state.recorded, log.processor());
        decision = control.lead(Check { now, log_time, state, processor, reports });
    }
    (control, decision)
}

#[test]
fn a_processor_is_split_for_its_nodes_only_if_several_segments_are_behind_and_it_may_go_faster() {
    let mut log = automatic(OnError::SetAside);
    assert_eq!([4, 1].map(|segments| behind(&log, segments).1), [Some((Reshape::Split, 32)), None]);
    assert_eq!(behind(&automatic(OnError::Stop), 4).1, Some((Reshape::Split, 128)), "one call for each segment");
    log.change(Change::Pause("p".into(), true));
    assert_eq!(behind(&log, 4).1, None);
}

#[test]
fn p7_a_split_leaves_every_segment_an_owner_after_the_loss_of_a_node() {
    let mut log = automatic(OnError::SetAside);
    (1..=3).for_each(|node| limit(&mut log, node, 12));
    assign(&mut log);
    assert_eq!(behind(&log, 4).1, Some((Reshape::Split, 16)));
}

#[test]
fn a_pinned_segment_does_not_move_by_its_load() {
    let mut log = automatic(OnError::SetAside);
    let moved = |log: &Log| behind(log, 4).0.placed().values().filter(|node| **node != NodeId(1)).count();
    assert!(moved(&log) > 0);
    for segment in 0..4 {
        log.change(Change::Claim("p".into(), SegmentId(segment), NodeId(1)));
    }
    assert_eq!(moved(&log), 0);
}

#[test]
fn shifts_are_sent_while_they_last_and_once_more() {
    let mut control = LoadControl::default();
    let mut shifts = |waiting| {
        let used = |running, waiting| SlotUse { part: 8, credits: 16, running, waiting };
        let report = |used| LoadReport { slots: [(7, used)].into(), ..LoadReport::default() };
        let reports = BTreeMap::from([(NodeId(1), report(used(7, waiting))), (NodeId(2), report(used(0, 0)))]);
        Vec::from_iter(control.shift_slots(&reports).into_values().map(|shifts| shifts.get(&7).copied()))
    };
    assert_eq!(
        [0, 3, 3, 0, 0].map(&mut shifts),
        [&[][..], &[Some(3), Some(-3)], &[Some(3), Some(-3)], &[None; 2], &[]]
    );
}
