//! Events that end a process are found, and hung calls are cancelled.

use std::{time::Duration, vec};

use super::{
    Log, OnError,
    dead_letters::{key, place, send, set_aside, set_up},
};
use crate::{
    balance::plan,
    command::{Assign, Change, Command, DeadLetterChange, Outcome, Selection, WorkerChange},
    common::{NodeId, Position, SessionId},
    processor::{
        blame::{Call, Crash, Hung, Precaution, Trouble, is_crashing_place},
        replay::ResetTo,
    },
    segment::Segment,
};

pub(super) fn announce(log: &mut Log, node: u64, trouble: Trouble) {
    let change = WorkerChange::Trouble(NodeId(node), log.session(node).unwrap(), log.processor().id, trouble);
    assert_eq!(log.apply(Command::Workers(change)), Outcome::Done);
}

pub(super) fn planned_for(log: &Log, node: u64) -> usize {
    let moves = plan(&log.state.balance_view(log.state.recorded));
    let target = |id| moves.iter().find(|it| it.segment == id).map(|it| it.to);
    let owners = log.processor().segments.iter().filter_map(|(id, record)| target(*id).or(record.claim.owner));
    owners.filter(|owner| *owner == NodeId(node)).count()
}

#[test]
fn turns_go_to_the_nodes_in_order_and_end_with_their_sessions() {
    let mut log = set_up(OnError::SetAside, 0);
    let turns = |log: &Log| log.state.troubles[&log.processor().id].turns.clone();
    [3, 1, 2, 3]
        .into_iter()
        .for_each(|node| announce(&mut log, node, Trouble { wants_turn: true, ..Trouble::default() }));
    assert_eq!(turns(&log), [3, 1, 2].map(NodeId));
    log.begin(3);
    announce(&mut log, 2, Trouble::default());
    assert_eq!(turns(&log), [NodeId(1)]);
}

fn precaution(log: &Log, nth: u64) -> Precaution {
    let (processor, event) = (log.processor(), (key(&std::format!("s{nth}")).hash(), Position(nth)));
    log.state
        .troubles
        .get(&processor.id)
        .map_or(Precaution::None, |it| it.suspects.precaution(processor, [event], None).1)
}

/// Restarts node 1, which reports a call with the events from 0 to `last`. Returns the report.
fn crash(log: &mut Log, last: u64, is_deciding: bool) -> Command {
    let session: SessionId = log.session(1).unwrap();
    log.begin(1);
    let part = if last == 0 { Segment::of_hash(key("s0").hash()) } else { Segment::ROOT };
    let crash = Crash { session, calls: vec![Call { part, first: Position(0), last: Position(last) }], is_deciding };
    let report = Command::Workers(WorkerChange::Crash(NodeId(1), log.processor().id, crash));
    assert_eq!(log.apply(report.clone()), Outcome::Done);
    let processor = log.processor().id;
    let moves =
        log.processor().segments.keys().map(|it| crate::command::Move { processor, segment: *it, to: NodeId(1) });
    log.apply(Command::Assign(Assign { generation: log.state.generation, moves: moves.collect() }));
    report
}

#[test]
fn an_event_is_refused_after_four_noted_crashes_and_its_neighbours_are_not() {
    let mut log = set_up(OnError::SetAside, 3);
    assert_eq!(precaution(&log, 0), Precaution::None);
    let (report, deciding) = (crash(&mut log, 1, true), |seconds| Precaution::Deciding(Duration::from_secs(seconds)));
    (0..5).for_each(|_| drop(log.apply(report.clone())));
    assert_eq!(
        [0, 1, 2, 3].map(|nth| precaution(&log, nth)),
        [Precaution::Alone, Precaution::Alone, Precaution::Noted, Precaution::None]
    );
    for seconds in [10, 20, 20] {
        crash(&mut log, 1, false);
        assert_eq!(precaution(&log, 0), deciding(seconds), "no call has decided");
    }
    crash(&mut log, 0, true);
    assert_eq!([0, 1].map(|nth| precaution(&log, nth)), [Precaution::Refused(5), deciding(20)]);

    let dead_letter = set_aside(&log, "s0", 0, 1);
    send(&mut log, 1, vec![dead_letter], vec![]);
    let refused = |log: &Log| log.state.troubles[&log.processor().id].suspects.refused(log.processor());
    assert_eq!(refused(&log), [(Position(0), 5)].into());
    log.change(Change::DeadLetters("p".into(), Selection::All, DeadLetterChange::Retry));
    assert_eq!((precaution(&log, 0), refused(&log).len()), (deciding(20), 0));
    log.reset(ResetTo::Beginning, None);
    assert_eq!(precaution(&log, 0), Precaution::None);
}

#[test]
fn p6_a_deciding_call_waits_for_a_quiet_time_unless_the_clock_was_set_back() {
    let mut log = set_up(OnError::SetAside, 3);
    log.state.recorded = log.state.recorded.after(Duration::from_secs(100));
    crash(&mut log, 0, false);
    let (suspects, crashed) = (&log.state.troubles[&log.processor().id].suspects, log.state.recorded);
    let times = [0, 4, 10].map(|seconds| crashed.after(Duration::from_secs(seconds)));
    let delay = |now| suspects.delay(Duration::from_secs(10), now).as_secs();
    assert_eq!((times.map(delay), delay(crate::common::Timestamp(0))), ([10, 6, 0], 0));
}

#[test]
fn p7_three_crashes_are_the_fault_of_their_node_unless_they_have_an_event_in_common() {
    let call = |first, last| vec![Call { part: Segment::ROOT, first: Position(first), last: Position(last) }];
    assert!(!is_crashing_place(&[call(0, 0), call(1, 1)]));
    assert!(!is_crashing_place(&[call(0, 9), call(5, 5), call(5, 5), [call(5, 5), call(20, 20)].concat()]));
    assert!(is_crashing_place(&[call(0, 9), call(5, 5), call(6, 6)]));
}

#[test]
fn only_a_repeated_crash_delays_the_takeover() {
    let mut log = set_up(OnError::SetAside, 3);
    let waits = |log: &Log| log.state.troubles[&log.processor().id].suspects.wait(log.state.recorded).is_some();
    crash(&mut log, 0, false);
    assert!(!waits(&log));
    crash(&mut log, 0, false);
    assert!(waits(&log));
}

#[test]
fn a_hung_call_is_cancelled_only_by_an_operator_or_a_deadline() {
    let changes: [fn(crate::common::SegmentId) -> Change; 5] = [
        |segment| Change::Release("p".into(), segment),
        |segment| Change::Move("p".into(), segment, NodeId(2)),
        |segment| Change::SkipEvent("p".into(), segment, Position(0)),
        |_| Change::Pause("p".into(), true),
        |_| Change::Drain(NodeId(1), true),
    ];
    for change in changes.map(Some).into_iter().chain([None]) {
        let mut log = set_up(OnError::SetAside, 3);
        let (segment, epoch) = place(&log, "s0");
        let hung = Hung { segment, epoch, position: Position(0), is_batch: false, is_lent: false, is_overdue: false };
        announce(&mut log, 1, Trouble { hung: vec![hung], ..Trouble::default() });
        assert_eq!(place(&log, "s0").1, epoch);
        let overdue = Trouble { hung: vec![Hung { is_overdue: true, ..hung }], ..Trouble::default() };
        match change.map(|change| change(segment)) {
            Some(change) => {
                assert_eq!(log.change(change.clone()), Outcome::Changed(1));
                assert_eq!(precaution(&log, 0) == Precaution::Skipped, matches!(change, Change::SkipEvent(..)));
            }
            None => announce(&mut log, 1, overdue.clone()),
        }
        let renewed = place(&log, "s0").1;
        announce(&mut log, 1, overdue);
        assert!(epoch < renewed && renewed == place(&log, "s0").1, "a late report cancels nothing");
    }
}
