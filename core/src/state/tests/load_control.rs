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
fn shifts_are_revoked_once_they_end_unless_a_node_does_not_answer() {
    let mut control = LoadControl::default();
    // Takes the running and the waiting calls of the nodes that report.
    let mut shifts = |calls: &[(u32, u32)]| {
        let used = |&(running, waiting): &_| SlotUse { part: 8, credits: 16, running, waiting };
        let report = |calls| LoadReport { slots: [(7, used(calls))].into(), ..LoadReport::default() };
        let reports: BTreeMap<_, _> = (1..).map(NodeId).zip(calls.iter().map(report)).collect();
        Vec::from_iter(control.shift_slots(&reports).values().map(|shifts| shifts.get(&7).copied().unwrap_or(0)))
    };
    let (calm, uneven) = ([(0, 0), (7, 0)], [(0, 0), (8, 1)]);
    assert_eq!(shifts(&calm), []);
    for (next, expected) in [(&calm[..], &[0, 0][..]), (&[], &[0, 0]), (&uneven[..1], &[])] {
        assert_eq!([shifts(&uneven), shifts(&uneven)], [[-4, 4]; 2]);
        assert_eq!(shifts(next), expected);
        assert_eq!(shifts(next), []);
    }
}
