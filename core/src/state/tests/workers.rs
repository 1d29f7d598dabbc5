//! Segments of remote processors follow their workers.

use std::{boxed::Box, time::Duration, vec};

use uuid::Uuid;

use super::{
    Log, OnError,
    dead_letters::{failure, key, place, send, set_aside, set_up},
    definition,
};
use crate::{
    balance::plan,
    command::{
        Announcement, Change, Command, DeadLetterMove, Entry, Operate, Outcome, RefusalReason, SequenceLease,
        WorkerChange,
    },
    common::{ContextId, FeatureLevel, LogIndex, NodeId, Position, SessionId},
    processor::{Definition, DefinitionEdit, Handler, dead_letter::Failure},
};

#[test]
fn p7_segments_are_shared_by_the_workers_of_the_nodes() {
    let mut log = Log::of(3);
    let remote = Definition { handler: Handler::Remote, segments: 12, ..definition(OnError::SetAside) };
    log.change(Change::Create(Box::new(remote)));
    let id = log.processor().id;
    for (node, workers, shares) in [(2, 1, [0, 12, 0]), (3, 3, [0, 3, 9]), (2, 0, [0, 0, 12]), (3, 0, [4, 4, 4])] {
        assert_eq!(log.apply(Command::Announce(NodeId(node), log.session(node).unwrap(), id, workers)), Outcome::Done);
        let moves = plan(&log.state.balance_view(log.state.recorded));
        assert_eq!([1, 2, 3].map(|node| moves.iter().filter(|it| it.to == NodeId(node)).count()), shares);
    }
    let stale = log.apply(Command::Announce(NodeId(1), SessionId(99), id, 1));
    assert_eq!((stale, log.state.workers(id).count()), (Outcome::Refused(RefusalReason::Fenced), 0));
}

#[test]
fn a_worker_of_several_nodes_counts_once() {
    let mut log = Log::of(3);
    let remote = Definition { handler: Handler::Remote, segments: 12, ..definition(OnError::SetAside) };
    log.change(Change::Create(Box::new(remote)));
    for (node, instance) in [(1, 7), (2, 7), (3, 8)] {
        let (session, id) = (log.session(node).unwrap(), log.processor().id);
        let one = Announcement { workers: 1, ..Announcement::default() };
        log.apply(Command::Workers(WorkerChange::AnnounceInstances(NodeId(node), session, id, one, vec![instance])));
    }
    let moves = plan(&log.state.balance_view(log.state.recorded));
    assert_eq!([1, 2, 3].map(|node| moves.iter().filter(|it| it.to == NodeId(node)).count()), [3, 3, 6]);
}

#[test]
fn instance_numbers_last_until_the_next_announcement_or_the_end_of_their_session_or_processor() {
    let ends: [fn(&mut Log); 3] = [
        |log| drop(log.apply(Command::Announce(NodeId(1), log.session(1).unwrap(), log.processor().id, 2))),
        |log| _ = log.begin(1),
        |log| drop(log.change(Change::Delete("p".into()))),
    ];
    for end in ends {
        let mut log = set_up(OnError::SetAside, 0);
        let (id, session) = (log.processor().id, log.session(1).unwrap());
        let announced = Announcement { workers: 2, ..Announcement::default() };
        log.apply(Command::Workers(WorkerChange::AnnounceInstances(NodeId(1), session, id, announced, vec![0, 7, 8])));
        assert_eq!(log.state.instances_at(NodeId(1), id), [0, 7], "there are no more numbers than workers");
        end(&mut log);
        assert!(log.state.instances_at(NodeId(1), id).is_empty());
    }
}

#[test]
fn hung_workers_are_announced_and_forgotten() {
    let mut log = set_up(OnError::SetAside, 0);
    let (id, session) = (log.processor().id, log.session(1).unwrap());
    for announced in [Announcement { workers: 2, stand_ins: 2, overdue: vec![0, 7] }, Announcement::default()] {
        log.apply(Command::Workers(WorkerChange::Announce(NodeId(1), session, id, announced.clone())));
        assert_eq!(log.state.sessions[&NodeId(1)].announced(id), announced);
    }
}

#[test]
fn p5_a_failure_and_the_renewal_of_its_claim_take_effect_together_and_once() {
    let mut log = set_up(OnError::SetAside, 1);
    let (segment, epoch) = place(&log, "s0");
    let dead_letters = vec![DeadLetterMove::Renew { segment, epoch }, set_aside(&log, "s0", 0, 1)];
    assert_eq!(send(&mut log, 1, dead_letters, vec![]), []);
    let renewed = place(&log, "s0").1;
    assert!(renewed > epoch && log.processor().set_aside[&key("s0")].first().attempts == 1);
    send(&mut log, 2, vec![DeadLetterMove::Renew { segment, epoch }], vec![]);
    assert_eq!(place(&log, "s0").1, renewed);
}

#[test]
fn p6_an_abandoned_event_for_which_there_is_no_room_stalls_its_segment() {
    let mut log = set_up(OnError::SetAside, 1);
    log.state.limits.sequences_max = 0;
    let (segment, epoch) = place(&log, "s0");
    let dead_letters = vec![DeadLetterMove::Renew { segment, epoch }, set_aside(&log, "s0", 0, 1)];
    assert_eq!(send(&mut log, 1, dead_letters, vec![]).len(), 1);
    let stall = log.processor().segments[&segment].stalled.as_ref().unwrap();
    assert!(place(&log, "s0").1 > epoch && stall.failure.cause.contains("sequences_max") && stall.failure.wait_ms > 0);
}

#[test]
fn a_handler_that_cannot_be_called_leaves_the_cause_of_the_last_attempt() {
    for (level, cause) in [(FeatureLevel::DEADLINES, "attempt 1 failed"), (FeatureLevel::SAFEGUARDS, "no worker")] {
        let mut log = set_up(OnError::Stop, 1);
        log.state.sessions.retain(|node, _| *node == NodeId(1));
        log.state.level = level;
        let ((segment, epoch), position) = (place(&log, "s0"), Position(0));
        let absent = Failure { cause: "no worker".into(), ..failure(1, false) };
        let stall = |failure, unable| DeadLetterMove::Stall { segment, epoch, position, failure, unable };
        let (lease, sequence) = (SequenceLease::Claim(segment, epoch), key("s0"));
        let tried =
            DeadLetterMove::Tried { lease, sequence, position, revision: 0, failure: absent.clone(), unable: true };
        let dead_letters =
            vec![set_aside(&log, "s0", 0, 1), tried, stall(failure(1, false), false), stall(absent, true)];
        assert_eq!(send(&mut log, 1, dead_letters, vec![]), []);
        let (aside, stalled) = (&log.processor().set_aside[&key("s0")], &log.processor().segments[&segment].stalled);
        assert_eq!([&aside.cause, &stalled.as_ref().unwrap().failure.cause], [cause; 2]);
    }
}

#[test]
fn a_deadline_is_set_only_with_a_new_operation_that_succeeds() {
    let mut log = set_up(OnError::SetAside, 0);
    let (id, name) = (log.processor().id, log.processor().definition.name.clone());
    for (operation, attempts, deadline_ms, expected) in
        [(1, 3, 500, 500), (2, 3, 900, 900), (1, 3, 500, 900), (3, 0, 700, 900)]
    {
        let operation = Uuid::from_u128(900 + operation);
        let change =
            Change::Edit(name.clone(), DefinitionEdit { attempts: Some(attempts), ..DefinitionEdit::default() });
        let commands = vec![
            Command::Operate(Operate { operation, principal: None, reason: None, change }),
            Command::Workers(WorkerChange::Deadline { operation, processor: name.clone(), deadline_ms }),
        ];
        log.index += 1;
        let entry: Entry = Entry { proposed: log.state.recorded, context: ContextId::DEFAULT, commands };
        log.state.apply(LogIndex(log.index), &entry);
        assert_eq!(log.state.deadline(id), Some(Duration::from_millis(expected)));
    }
    log.change(Change::Delete(name));
    assert!(log.state.deadlines.is_empty());
}
