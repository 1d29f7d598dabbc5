//! Failing places are ejected, events that end a process are found, and hung calls are cancelled.

use std::{time::Duration, vec, vec::Vec};

use super::{
    Log, OnError,
    dead_letters::{failed, key, place, send, set_aside, set_up},
};
use crate::{
    balance::plan,
    command::{
        Assign, Change, Command, DeadLetterChange, DeadLetterMove, Outcome, Selection, SequenceLease, TokenMove,
        WorkerChange,
    },
    common::{Moment, NodeId, Position, SessionId},
    delivery::evidence::{Ejection, Evidence, Failed, RetryDecision},
    processor::{
        blame::{Attempted, Call, Crash, Hung, PlaceId, Precaution, TRIAL_TIME, Trouble, is_crashing_place},
        dead_letter::SequenceKey,
        replay::ResetTo,
    },
    segment::Segment,
};

/// Node 1, which owns everything, with its evidence.
struct Owner {
    log: Log,
    evidence: Evidence,
    now: Moment,
    place: PlaceId,
    /// Whether the calls end their program.
    is_lost: bool,
}

impl Owner {
    fn new() -> Self {
        let (log, place) = (set_up(OnError::SetAside, 12), PlaceId::NODE);
        let mut owner = Self { log, evidence: Evidence::default(), now: Moment(0), place, is_lost: false };
        owner.succeed();
        owner
    }

    fn call(&mut self) -> Attempted {
        self.wait(Duration::from_millis(500));
        Attempted { place: Some(self.place), began: self.now, is_lost: self.is_lost, ..Attempted::default() }
    }

    fn succeed(&mut self) {
        let call = self.call();
        self.evidence.succeeded(self.now, &call);
    }

    /// Fails at the event of the stream with this number, and sets it aside after so many attempts.
    fn fail(&mut self, nth: u64, attempts: u32) -> RetryDecision {
        let (call, name) = (self.call(), std::format!("s{nth}"));
        let event = Failed {
            sequence: key(&name),
            position: Position(nth),
            attempt: 1,
            is_dead_letter: false,
            is_borrowed: false,
        };
        self.evidence.failed(self.now, &call, &event, false);
        let ((segment, epoch), dead_letter) = (place(&self.log, &name), set_aside(&self.log, &name, nth, attempts));
        assert_eq!(
            send(&mut self.log, 1, vec![dead_letter], vec![TokenMove { segment, epoch, next: Position(nth + 1) }]),
            []
        );
        self.evidence.decide_retry(self.now, &call, &event)
    }

    /// Lets the borrower of a sequence handle its event, or fail at it.
    fn try_elsewhere(&mut self, nth: u64, succeeds: bool) {
        let (sequence, position) = (key(&std::format!("s{nth}")), Position(nth));
        let (loan, (segment, claim)) =
            (self.log.processor().set_aside[&sequence].loan, place(&self.log, &sequence.name));
        let (loan, failure) = (loan.unwrap(), super::dead_letters::failure(4, false));
        let lease = SequenceLease::Loan { epoch: loan.epoch, segment, claim };
        let dead_letter = match succeeds {
            true => DeadLetterMove::Done { lease, sequence, position, skipped: false },
            false => DeadLetterMove::Failed { lease, sequence, position, failure },
        };
        assert_eq!(send(&mut self.log, loan.node.0, vec![dead_letter], vec![]), []);
    }

    fn wait(&mut self, time: Duration) -> Vec<SequenceKey> {
        self.now = self.now.after(time);
        let revived = self.evidence.review(self.now, (&self.log.state, self.log.processor().id, NodeId(1)), |_| true);
        announce(&mut self.log, 1, self.evidence.trouble(self.now));
        revived
    }

    fn ejection(&mut self) -> Option<Ejection> {
        self.wait(Duration::ZERO);
        self.evidence.ejections().next().map(|(_, ejection)| ejection)
    }

    /// Returns the ejection once the evidence has held for long enough.
    fn lasting_ejection(&mut self) -> Option<Ejection> {
        self.wait(Duration::ZERO);
        self.wait(Duration::from_secs(1));
        self.ejection()
    }

    /// Has failed again after one of its events was handled elsewhere.
    fn accused() -> Self {
        let mut owner = Self::new();
        owner.fail(0, 3);
        owner.try_elsewhere(0, true);
        assert_eq!(owner.lasting_ejection(), None, "an outage may just have ended");
        owner.fail(1, 1);
        owner
    }

    fn ejected() -> Self {
        let mut owner = Self::accused();
        owner.lasting_ejection();
        owner
    }
}

fn announce(log: &mut Log, node: u64, trouble: Trouble) {
    let change = WorkerChange::Trouble(NodeId(node), log.session(node).unwrap(), log.processor().id, trouble);
    assert_eq!(log.apply(Command::Workers(change)), Outcome::Done);
}

fn planned_for(log: &Log, node: u64) -> usize {
    let moves = plan(&log.state.balance_view(log.state.recorded));
    let target = |id| moves.iter().find(|it| it.segment == id).map(|it| it.to);
    let owners = log.processor().segments.iter().filter_map(|(id, record)| target(*id).or(record.claim.owner));
    owners.filter(|owner| *owner == NodeId(node)).count()
}

#[test]
fn p7_a_node_whose_events_succeed_elsewhere_loses_its_segments_unless_it_is_the_last() {
    let mut owner = Owner::ejected();
    assert!(matches!(owner.ejection(), Some(Ejection::Until(_))));
    assert_eq!(planned_for(&owner.log, 1), 0);
    for node in [2, 3] {
        owner.log.apply(Command::Expire(NodeId(node), owner.log.session(node).unwrap()));
    }
    assert!(owner.log.state.can_run(NodeId(1), owner.log.processor()));
}

#[test]
fn p6_an_outage_that_returns_ejects_no_node_that_has_had_no_event_in_between() {
    let mut owner = Owner::accused();
    assert_eq!(owner.ejection(), None);
    for failing in [4, 0] {
        announce(&mut owner.log, 2, Trouble { failing, ..Trouble::default() });
        assert_eq!(owner.lasting_ejection(), None);
    }
}

#[test]
fn the_waits_between_trials_double_and_a_success_ends_them() {
    let mut owner = Owner::ejected();
    for (nth, seconds) in (2..).zip([10, 20, 40, 80, 120, 120]) {
        let until = owner.now.after(Duration::from_secs(seconds));
        assert_eq!(owner.ejection(), Some(Ejection::Until(until)));
        owner.wait(Duration::from_secs(seconds));
        assert_eq!(owner.ejection(), Some(Ejection::OnTrial(until.after(TRIAL_TIME))));
        assert!(planned_for(&owner.log, 1) > 0);
        assert_eq!(owner.fail(nth, 1), RetryDecision::Doubted);
    }
    owner.wait(Duration::from_secs(120));
    owner.succeed();
    assert_eq!((owner.ejection(), owner.log.state.troubles[&owner.log.processor().id].nodes.len()), (None, 0));
}

#[test]
fn a_node_announces_a_failing_worker_and_that_its_event_was_handled_elsewhere() {
    let mut owner = Owner { place: PlaceId(7), ..Owner::new() };
    let announced = |owner: &mut Owner, seconds| {
        owner.wait(Duration::from_secs(seconds));
        owner.evidence.trouble(owner.now).failing_workers
    };
    owner.fail(0, 3);
    assert_eq!(announced(&mut owner, 1), [(7, false)]);
    owner.try_elsewhere(0, true);
    assert_eq!([announced(&mut owner, 1), announced(&mut owner, 30)], [vec![(7, true)], vec![]]);
}

#[test]
fn p7_a_worker_that_fails_for_another_node_gets_no_retries_and_is_ejected_when_it_fails_here_too() {
    for (has_acquittal, succeeds, is_ejected) in [(true, false, true), (true, true, false), (false, false, false)] {
        let mut owner = Owner { place: PlaceId(7), ..Owner::new() };
        announce(&mut owner.log, 2, Trouble { failing_workers: vec![(7, has_acquittal)], ..Trouble::default() });
        assert_eq!(owner.ejection(), None);
        assert_eq!([true, false].map(|it| owner.evidence.avoided(1, Position(5), it)), [vec![PlaceId(7)], vec![]]);
        succeeds.then(|| owner.succeed());
        owner.fail(0, 1);
        assert_eq!(owner.lasting_ejection().is_some(), is_ejected);
    }
}

#[test]
fn p6_a_worker_that_succeeds_for_a_third_node_is_not_ejected() {
    let accused = Trouble { failing_workers: vec![(7, true)], ..Trouble::default() };
    let [mut third, mut owner] = [(); 2].map(|()| Owner { place: PlaceId(7), ..Owner::new() });
    announce(&mut third.log, 2, accused.clone());
    third.succeed();
    announce(&mut owner.log, 2, accused);
    announce(&mut owner.log, 3, third.evidence.trouble(third.now));
    owner.fail(0, 1);
    assert_eq!(owner.lasting_ejection(), None);
}

impl Owner {
    /// Lets the worker exit during a call with a new event, and another process connect from this host.
    fn restart(&mut self, lost: Option<u64>, host: u8) {
        self.is_lost = true;
        // Its end is known before the result of its call.
        self.evidence.set_workers(self.now, &[].into());
        lost.into_iter().for_each(|nth| _ = self.fail(nth, 3));
        self.place = PlaceId(self.place.0 + 1);
        self.evidence.set_workers(self.now, &[(self.place, Some([10, 0, 0, host].into()))].into());
    }

    /// Has a worker that has exited so often, and whose first event was handled elsewhere.
    fn with_exits(count: u64, host: u8) -> Self {
        let mut owner = Self { place: PlaceId(7), ..Self::new() };
        owner.restart(None, 1);
        owner.restart(Some(0), 1);
        owner.try_elsewhere(0, true);
        (1..count).for_each(|nth| owner.restart(Some(nth), host));
        owner
    }
}

#[test]
fn p7_a_worker_that_keeps_exiting_is_ejected_and_its_successors_too() {
    assert_eq!([(2, 1), (3, 2)].map(|(count, host)| Owner::with_exits(count, host).lasting_ejection()), [None, None]);
    let mut owner = Owner::with_exits(3, 1);
    assert_eq!(owner.lasting_ejection(), Some(Ejection::Until(owner.now.after(Duration::from_secs(10)))));
    owner.wait(Duration::from_secs(10));
    owner.restart(Some(3), 1);
    assert_eq!(owner.ejection(), Some(Ejection::Until(owner.now.after(Duration::from_secs(20)))));
    owner.restart(None, 1);
    assert_eq!(owner.ejection(), None, "an operator has restarted it");
}

#[test]
fn p6_a_worker_is_not_blamed_for_the_exits_before_its_last_success_or_for_one_bad_event_after_a_kill() {
    let mut owner = Owner::with_exits(2, 1);
    owner.succeed();
    owner.restart(Some(2), 1);
    assert_eq!(owner.lasting_ejection(), None);

    let mut owner = Owner::with_exits(1, 1);
    owner.is_lost = false;
    owner.fail(1, 1);
    assert_eq!(owner.lasting_ejection(), None);
}

#[test]
fn p6_the_restart_of_a_worker_does_not_hide_an_outage() {
    let mut owner = Owner { place: PlaceId(7), ..Owner::new() };
    owner.restart(None, 1);
    owner.is_lost = false;
    (0..5).for_each(|nth| _ = owner.fail(nth, 1));
    owner.restart(Some(5), 1);
    owner.is_lost = false;
    assert_eq!(owner.fail(6, 1), RetryDecision::Doubted);
}

#[test]
fn p6_a_node_forgets_the_dead_sequences_of_segments_that_it_has_lost() {
    let mut owner = Owner::new();
    owner.fail(0, 1);
    let last = failed(&owner.log, "s0", 0, 2, true);
    send(&mut owner.log, 1, vec![last], vec![]);
    owner.wait(Duration::from_secs(1));
    assert_eq!(owner.evidence.trouble(owner.now).failing, 1);
    for (seconds, is_forgotten) in [(1, false), (60, true)] {
        let now = owner.now.after(Duration::from_secs(seconds));
        owner.evidence.review(now, (&owner.log.state, owner.log.processor().id, NodeId(2)), |_| true);
        assert_eq!(owner.evidence.is_clear(), is_forgotten);
    }
}

#[test]
fn p6_events_that_fail_elsewhere_too_eject_no_place() {
    let mut owner = Owner::new();
    for nth in 0..8 {
        owner.fail(nth, 3);
        owner.try_elsewhere(nth, false);
        owner.wait(Duration::from_secs(7));
        assert_eq!(owner.lasting_ejection(), None);
    }
}

#[test]
fn with_slow_retries_a_place_is_ejected_if_another_succeeds_and_none_fails() {
    for (elsewhere, succeeds, is_ejected) in [(0, true, true), (1, true, false), (0, false, false)] {
        let mut owner = Owner::new();
        announce(&mut owner.log, 2, Trouble { failing: elsewhere, ..Trouble::default() });
        announce(&mut owner.log, 3, Trouble { succeeds, ..Trouble::default() });
        for nth in 0..3 {
            assert_eq!(owner.ejection(), None);
            owner.wait(Duration::from_secs(5));
            owner.fail(nth, 1);
        }
        assert_eq!(owner.lasting_ejection().is_some(), is_ejected);
    }
}

#[test]
fn p6_a_success_on_one_node_ends_the_doubt_of_the_others() {
    let mut owner = Owner::new();
    announce(&mut owner.log, 2, Trouble { failing: 5, ..Trouble::default() });
    owner.wait(Duration::from_secs(1));
    assert!(!owner.evidence.trouble(owner.now).succeeds, "its success is older");
    assert_eq!(owner.fail(0, 1), RetryDecision::Doubted);
    announce(&mut owner.log, 3, Trouble { succeeds: true, ..Trouble::default() });
    assert_eq!(owner.fail(1, 1), RetryDecision::Retry);
    owner.succeed();
    assert!(owner.evidence.trouble(owner.now).succeeds);
}

#[test]
fn the_failures_of_all_nodes_add_up_to_an_outage_which_revives_the_dead_once() {
    let mut owner = Owner::new();
    assert_eq!(owner.fail(0, 1), RetryDecision::Retry);
    let last = failed(&owner.log, "s0", 0, 2, true);
    send(&mut owner.log, 1, vec![last], vec![]);
    assert_eq!(owner.wait(Duration::ZERO), []);
    [2, 3].into_iter().for_each(|node| announce(&mut owner.log, node, Trouble { failing: 2, ..Trouble::default() }));
    assert_eq!(owner.wait(Duration::ZERO), [key("s0")]);
    owner.evidence.revived(owner.now, &key("s0"));
    assert_eq!((owner.wait(Duration::ZERO), owner.fail(1, 1)), (vec![], RetryDecision::Doubted));
}

#[test]
fn p6_an_event_that_ends_its_program_is_not_revived_for_the_events_that_it_takes_along() {
    let mut owner = Owner { is_lost: true, ..Owner::new() };
    (0..6).for_each(|nth| _ = owner.fail(nth, 1));
    let last = failed(&owner.log, "s0", 0, 2, true);
    send(&mut owner.log, 1, vec![last], vec![]);
    assert_eq!([owner.wait(Duration::ZERO), owner.wait(Duration::from_secs(5))], [[], []]);
    owner.fail(6, 1);
    assert_eq!(owner.wait(Duration::ZERO), [key("s0")], "the program ends without it too");
}

#[test]
fn p6_a_restarted_node_counts_its_retries_although_former_sessions_had_an_outage() {
    let mut owner = Owner { evidence: Evidence::default(), ..Owner::new() };
    for failing in [5, 0] {
        announce(&mut owner.log, 2, Trouble { failing, ..Trouble::default() });
        owner.wait(Duration::ZERO);
    }
    let (call, sequence) = (owner.call(), key("s0"));
    let retry = Failed { sequence, position: Position(0), attempt: 9, is_dead_letter: true, is_borrowed: false };
    owner.evidence.failed(owner.now, &call, &retry, false);
    assert!(!owner.evidence.is_clear());
}

#[test]
fn p6_a_restarted_node_revives_the_sequences_that_have_just_died_in_an_outage() {
    let mut owner = Owner::new();
    owner.fail(0, 1);
    let last = failed(&owner.log, "s0", 0, owner.log.processor().definition.backoff.attempts, true);
    send(&mut owner.log, 1, vec![last], vec![]);
    owner.evidence = Evidence::default();
    assert_eq!(owner.wait(Duration::ZERO), []);
    announce(&mut owner.log, 2, Trouble { failing: 5, ..Trouble::default() });
    assert_eq!(owner.wait(Duration::ZERO), [key("s0")]);
    owner.evidence.revived(owner.now, &key("s0"));
    assert_eq!(owner.wait(Duration::ZERO), []);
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
    let mut owner = Owner::new();
    owner.evidence.crashed(owner.now, 4);
    assert_eq!(owner.ejection(), Some(Ejection::Until(owner.now.after(Duration::from_secs(20)))));
    assert!(owner.evidence.is_ejected_for_crashes() && planned_for(&owner.log, 1) == 0);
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
