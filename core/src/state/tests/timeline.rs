//! The timeline has every move with its cause, and nothing that has changed nothing.

use std::{format, string::String, vec, vec::Vec};

use super::{
    Log, OnError,
    dead_letters::{failure, send},
    definition,
};
use crate::{
    balance::plan,
    claim::Motion,
    command::{Assign, Change, Command, DeadLetterMove, HandOver, Observation, Outcome, WorkerChange, WorkerIdentity},
    common::{FeatureLevel, NodeId, Position, SegmentId, Term},
    processor::blame::Trouble,
    status::timeline::{Happening, Timeline},
};

/// Returns two nodes with two segments each, whose start is long past.
fn shared() -> Log {
    let mut log = Log::of(2);
    log.create(OnError::Stop);
    settle(&mut log);
    log.index += 60_000;
    news(&mut log);
    log
}

/// Acts for the balancer and the owners until nothing moves.
fn settle(log: &mut Log) {
    for _ in 0..2 {
        let (generation, moves) = (log.state.generation, plan(&log.state.balance_view(log.state.recorded)));
        log.apply(Command::Assign(Assign { generation, moves }));
        let known = log.processor().clone();
        for (segment, record) in &known.segments {
            let to = match record.claim.motion {
                Motion::To(node) => Some(node),
                Motion::Stay if !known.must_leave(record) => continue,
                _ => None,
            };
            let Some(node) = record.claim.owner else { continue };
            let (session, epoch, next) = (log.session(node.0).unwrap(), record.claim.epoch, record.token.low());
            let (processor, segment, dead_letters) = (known.id, *segment, vec![]);
            log.apply(Command::HandOver(HandOver { node, session, processor, segment, epoch, next, to, dead_letters }));
        }
    }
}

/// Takes the records so far.
fn news(log: &mut Log) -> Vec<String> {
    let text = |what| match what {
        Happening::Moved(route, all) => {
            format!("{} {}>{} {:?}", all.len(), route.from.unwrap_or_default(), route.to, route.cause)
        }
        Happening::Changed(change, _) => format!("{:?}", change.kind),
        other => format!("{other:?}").replace('"', ""),
    };
    log.state.timeline.records.drain(..).map(|record| text(record.what)).collect()
}

fn of_node(log: &Log, node: u64) -> SegmentId {
    *log.processor().segments.iter().find(|(_, record)| record.claim.owner == Some(NodeId(node))).unwrap().0
}

#[test]
fn segments_leave_a_lost_node_and_return_when_it_starts() {
    let mut log = shared();
    log.apply(Command::Expire(NodeId(2), log.session(2).unwrap()));
    settle(&mut log);
    let session = log.begin(2);
    settle(&mut log);
    log.apply(Command::Drain(NodeId(2), session));
    settle(&mut log);
    log.apply(Command::Expire(NodeId(2), session));
    log.change(Change::Leave(NodeId(2)));
    let lost = ["Member(n2, Lost)", "2 n2>n1 Lost", "Member(n2, Started)", "2 n1>n2 Newcomer"];
    assert_eq!(
        news(&mut log),
        [lost, ["2 n2>n1 Stopping", "Member(n2, Stopped)", "Member(n2, Left)", "Leave"]].concat()
    );
    assert!(log.state.timeline.vacant.is_empty());
}

#[test]
fn a_bad_place_is_ejected_tried_and_ejected_again() {
    let mut log = shared();
    for is_ejected in [true, false, true] {
        let trouble = Trouble { is_ejected, ..Trouble::default() };
        log.apply(Command::Workers(WorkerChange::Trouble(
            NodeId(2),
            log.session(2).unwrap(),
            log.processor().id,
            trouble,
        )));
        settle(&mut log);
    }
    let trial = ["Ejected(Node(n2), false)", "2 n2>n1 Ejected", "Trial(Node(n2))", "2 n1>n2 Trial"];
    assert_eq!(news(&mut log), [&trial[..], &["Ejected(Node(n2), true)", "2 n2>n1 Ejected"]].concat());
}

#[test]
fn a_worker_that_two_nodes_eject_has_one_record() {
    let mut log = shared();
    for (node, ejected_workers) in [(1, vec![7]), (2, vec![7]), (1, vec![]), (2, vec![])] {
        let names = [(7, "w".into())].into();
        let (trouble, session) = (Trouble { ejected_workers, names, ..Trouble::default() }, log.session(node).unwrap());
        log.apply(Command::Workers(WorkerChange::Trouble(NodeId(node), session, log.processor().id, trouble)));
    }
    assert_eq!(news(&mut log), ["Ejected(Worker(7, w), false)"], "a worker that has disconnected has no trial");
    let announced = crate::command::Announcement { workers: 1, ..Default::default() };
    let change =
        WorkerChange::AnnounceInstances(NodeId(1), log.session(1).unwrap(), log.processor().id, announced, vec![7]);
    log.apply(Command::Workers(change));
    assert_eq!(log.state.timeline.ejected_workers(&log.processor().definition.name).len(), 0);
}

#[test]
fn the_moves_that_operators_and_failures_cause_say_so() {
    let first_after = |change: fn(&Log) -> Change| {
        let mut log = shared();
        log.change(change(&log));
        settle(&mut log);
        news(&mut log)[..2].join(", ")
    };
    assert_eq!(first_after(|log| Change::Move("p".into(), of_node(log, 1), NodeId(2))), "Move, 1 n1>n2 Pinned");
    assert_eq!(first_after(|log| Change::Release("p".into(), of_node(log, 1))), "Release, 1 n1>n2 Released");
    assert_eq!(first_after(|_| Change::Drain(NodeId(1), true)), "Drain, 2 n1>n2 Drained");
    assert_eq!(
        first_after(|_| Change::Split("p".into(), Some(SegmentId(1)))),
        "Split, Split(SegmentId(1), SegmentId(5))"
    );
    // The balancer moves a third segment meanwhile.
    let mut log = shared();
    log.change(Change::Merge("p".into(), Some(SegmentId(3))));
    settle(&mut log);
    assert_eq!(news(&mut log)[..3], ["Merge", "1 n1>n2 Balance", "Merged(SegmentId(1), SegmentId(3))"]);
    for (unable, cause) in [(false, "Failed"), (true, "Unable")] {
        let mut log = shared();
        super::claims::events(&mut log, 1);
        let (segment, position, failure) = (of_node(&log, 1), Position(0), failure(3, false));
        let epoch = log.processor().segments[&segment].claim.epoch;
        send(&mut log, 1, vec![DeadLetterMove::Stall { segment, epoch, position, failure, unable }], vec![]);
        assert_eq!(news(&mut log), [format!("1 n1>n2 {cause}")]);
    }
}

#[test]
fn what_has_changed_nothing_is_left_out() {
    let mut log = shared();
    assert_eq!(log.change(Change::Create(definition(OnError::Stop).into())), Outcome::Changed(0));
    log.change(Change::Pause("other".into(), true));
    log.drain();
    for (node, term) in [(1, 2), (2, 3), (2, 3), (1, 2), (2, 4), (9, 5)] {
        log.apply(Command::Elected(NodeId(node), Term(term)));
    }
    assert_eq!(news(&mut log), ["Elected(n2, Term(3))"]);
}

fn observe(log: &mut Log, node: u64, what: Observation) {
    let session = log.session(node).unwrap();
    assert_eq!(log.apply(Command::Observed(NodeId(node), session, what)), Outcome::Done);
}

#[test]
fn a_worker_comes_and_goes_once_however_many_nodes_report_it() {
    let mut log = shared();
    let (id, worker) = (log.processor().id, WorkerIdentity { instance: 7, name: "w".into(), release: None });
    let count = |log: &Log| log.state.timeline.records.len();
    [1, 2, 2].into_iter().for_each(|node| observe(&mut log, node, Observation::Connected(id, worker.clone())));
    observe(&mut log, 1, Observation::Disconnected(id, worker.clone(), true));
    assert_eq!(count(&log), 1, "it is still connected to the other node");
    [2, 2, 1].into_iter().for_each(|node| observe(&mut log, node, Observation::Disconnected(id, worker.clone(), true)));
    assert!(matches!(&news(&mut log)[..], [_, end] if end.ends_with("Stopped)")));
}

#[test]
fn an_outage_is_recorded_once_and_splits_share_a_record() {
    let mut log = shared();
    let id = log.processor().id;
    for (node, has_begun) in [(1, false), (1, true), (2, true), (2, false), (1, false)] {
        observe(&mut log, node, Observation::Outage(id, has_begun));
    }
    assert_eq!(news(&mut log), ["Outage(true)", "Outage(false)"]);
    for (node, expected) in [(1, None), (2, Some(true))] {
        let trouble = Trouble { failing: 8, ..Trouble::default() };
        log.apply(Command::Workers(WorkerChange::Trouble(NodeId(node), log.session(node).unwrap(), id, trouble)));
        assert_eq!(log.state.outage_news(id, false, true, || false), expected, "one node alone may be broken");
    }
    for segment in 0..4 {
        log.change(Change::Split("p".into(), Some(SegmentId(segment))));
    }
    settle(&mut log);
    let splits =
        Vec::from_iter(news(&mut log).into_iter().filter(|it| it.contains("Split(") || it.contains("Reshaped")));
    assert!(matches!(&splits[..], [all] if all.starts_with("Reshaped(Split, 4,")), "{splits:?}");
}

#[test]
fn nothing_is_recorded_while_a_member_may_have_no_timeline() {
    let mut log = shared();
    (log.state.level, log.state.timeline) = (FeatureLevel::PROCESSES, Timeline::default());
    log.apply(Command::Expire(NodeId(2), log.session(2).unwrap()));
    log.change(Change::Split("p".into(), None));
    settle(&mut log);
    assert_eq!(log.state.timeline, Timeline::default());
}
