//! A node's evidence with the log: failing places are ejected, outages span nodes and restarts, and suspects run alone.

use std::{format, time::Duration, vec, vec::Vec};

use super::{
    Log, OnError,
    blame::{announce, planned_for},
    dead_letters::{key, place, send, set_up},
};
use crate::{
    command::{Change, Command, DeadLetterChange, DeadLetterMove, Selection, SequenceLease, TokenMove},
    common::{FeatureLevel, Moment, NodeId, Position},
    delivery::{
        circuit_breaker::Circuit,
        evidence::{Evidence, Failed, InLog},
        quarantine::{self, Next, Plan},
    },
    processor::{
        Handler,
        blame::{Attempted, PlaceId, TRIAL_TIME, Trouble},
        dead_letter::{Excuse, Failure, SequenceKey, SetAside, Weight},
    },
    segment::Segment,
    segment_worker::FaultKind::{self, Excused, Retry},
};

/// Node 1, which owns everything, with its evidence.
struct Owner {
    log: Log,
    evidence: Evidence,
    now: Moment,
    place: PlaceId,
    /// Whether the calls end their program.
    is_lost: bool,
    has_slow_retries: bool,
    successes: u64,
}

fn sequence(nth: u64) -> SequenceKey {
    key(&format!("s{nth}"))
}

impl Owner {
    fn new() -> Self {
        let (log, place, evidence) = (set_up(OnError::SetAside, 12), PlaceId::NODE, Evidence::default());
        let mut owner =
            Self { log, evidence, now: Moment(0), place, is_lost: false, has_slow_retries: false, successes: 100 };
        owner.succeed(1);
        owner
    }

    fn of_worker() -> Self {
        let mut owner = Self { place: PlaceId(7), ..Self::new() };
        owner.restart(None, 1);
        owner
    }

    fn call(&mut self) -> Attempted {
        self.wait(Duration::from_millis(500));
        Attempted { place: Some(self.place), began: self.now, is_lost: self.is_lost, ..Attempted::default() }
    }

    fn succeed(&mut self, sequences: u64) {
        let (call, from) = (self.call(), self.successes);
        self.successes += sequences;
        self.evidence.succeeded(self.now, &call, (from..self.successes).map(|at| (at, Position(at))), false);
    }

    /// Fails at the event of the stream with this number.
    fn fail(&mut self, nth: u64) -> FaultKind {
        let (call, failed) = (self.call(), Failed { has_slow_retries: self.has_slow_retries, ..Failed::at(nth, 1) });
        self.evidence.failed(self.now, &call, &failed);
        let kind = self.evidence.judge(self.now, &call, &failed);
        let ((segment, epoch), position) = (place(&self.log, &failed.sequence.name), Position(nth));
        let weight = if let Excused(excuse) = kind { Weight::Excused(excuse) } else { Weight::Counts };
        let (sequence, failure) = (failed.sequence, failure(1, weight));
        let set_aside = DeadLetterMove::SetAside { segment, epoch, sequence, position, kind: "t".into(), failure };
        assert_eq!(
            send(&mut self.log, 1, vec![set_aside], vec![TokenMove { segment, epoch, next: position.next() }]),
            []
        );
        kind
    }

    fn aside(&self, nth: u64) -> &SetAside {
        &self.log.processor().set_aside[&sequence(nth)]
    }

    /// Records the next attempt at an event, by the node that has it: a success, or a failure of this weight.
    fn retry(&mut self, nth: u64, weight: Option<Weight>) {
        let (aside, sequence, position) = (self.aside(nth), sequence(nth), Position(nth));
        let ((segment, claim), node) = (place(&self.log, &sequence.name), aside.loan.map_or(1, |loan| loan.node.0));
        let lent = aside.loan.map(|loan| SequenceLease::Loan { epoch: loan.epoch, segment, claim });
        let lease = lent.unwrap_or(SequenceLease::Claim(segment, claim));
        let dead_letter = match weight.map(|weight| failure(aside.first().attempts + 1, weight)) {
            None => DeadLetterMove::Done { lease, sequence, position, skipped: false },
            Some(failure) => DeadLetterMove::Failed { lease, sequence, position, failure },
        };
        assert_eq!(send(&mut self.log, node, vec![dead_letter], vec![]), []);
        self.wait(Duration::ZERO);
    }

    /// Lets an event use up its attempts.
    fn kill(&mut self, nth: u64) {
        let attempts = self.log.processor().definition.backoff.attempts;
        (2..=attempts).for_each(|attempt| self.retry(nth, Some(Weight::of(attempt == attempts))));
    }

    fn in_log(log: &Log, me: u64) -> InLog<'_> {
        InLog { state: &log.state, processor: log.processor(), me: NodeId(me), time: log.state.recorded }
    }

    fn wait(&mut self, time: Duration) -> Vec<SequenceKey> {
        self.now = self.now.after(time);
        self.log.state.recorded = self.log.state.recorded.after(time);
        let revived = self.evidence.review(self.now, Self::in_log(&self.log, 1), |_| true);
        announce(&mut self.log, 1, self.evidence.trouble(self.now));
        revived
    }

    fn ejection(&mut self) -> Option<Circuit> {
        self.wait(Duration::ZERO);
        self.evidence.ejections(self.now).next().map(|(_, circuit)| circuit)
    }

    /// Returns the ejection once the evidence has held for long enough.
    fn lasting_ejection(&mut self) -> Option<Circuit> {
        self.wait(Duration::from_secs(2));
        self.ejection()
    }

    /// Has had an event that was handled elsewhere.
    fn suspected(mut self) -> Self {
        self.fail(0);
        self.retry(0, None);
        assert_eq!(self.lasting_ejection(), None, "an outage may just have ended");
        self
    }

    fn ejected() -> Self {
        let mut owner = Self::new().suspected();
        assert_eq!(owner.fail(1), Excused(Excuse::Suspected));
        assert!(owner.aside(1).loan.is_some(), "a probe is lent at once");
        owner.retry(1, None);
        owner.lasting_ejection();
        owner
    }

    /// Lets the worker exit during a call with a new event, and another process connect from this host.
    fn restart(&mut self, lost: Option<u64>, host: u8) {
        // Its end is known before the result of its call.
        self.evidence.set_workers(self.now, &[].into());
        self.is_lost = true;
        lost.into_iter().for_each(|nth| _ = self.fail(nth));
        // A probe is over before the successor has started.
        lost.into_iter().for_each(|nth| {
            self.evidence.set_workers(self.now, &[].into());
            self.retry(nth, None);
        });
        (self.place, self.is_lost) = (PlaceId(self.place.0 + 1), false);
        self.evidence.set_workers(self.now, &[(self.place, Some([10, 0, 0, host].into()))].into());
    }

    /// Has a worker that has exited so often at events that were then handled elsewhere.
    fn with_exits(count: u64, host: u8) -> Self {
        let mut owner = Self::of_worker();
        (0..count).for_each(|nth| owner.restart(Some(nth), if nth == 0 { 1 } else { host }));
        owner
    }
}

fn failure(attempt: u32, weight: Weight) -> Failure {
    Failure { weight, ..super::dead_letters::failure(attempt, false) }
}

#[test]
fn p6_the_log_counts_only_attempts_without_an_excuse_and_the_other_side_makes_the_last_one() {
    let mut owner = Owner::new();
    owner.log.state.limits.own_attempts = 100;
    owner.fail(0);
    (0..20).for_each(|_| owner.retry(0, Some(Weight::Excused(Excuse::Outage))));
    for _ in 2..owner.log.processor().definition.backoff.attempts {
        assert_eq!((owner.aside(0).record().excused, owner.aside(0).loan), (20, None));
        owner.retry(0, Some(Weight::Counts));
    }
    assert!(owner.aside(0).loan.is_some());
    owner.retry(0, Some(Weight::Excused(Excuse::Outage)));
    assert_eq!(owner.aside(0).loan, None, "the borrower could not decide");
    owner.log.change(Change::DeadLetters("p".into(), Selection::All, DeadLetterChange::Retry));
    owner.retry(0, Some(Weight::Counts));
    assert_eq!(owner.aside(0).record().excused, 0, "an operator's retry begins the count again");
}

#[test]
fn p7_a_loan_avoids_the_nodes_that_fail_too() {
    for (failing, healthy) in [(2, 3), (3, 2)] {
        let mut owner = Owner::new().suspected();
        announce(&mut owner.log, failing, Trouble { failing: 1, ..Trouble::default() });
        owner.fail(1);
        assert_eq!(owner.aside(1).loan.map(|loan| loan.node), Some(NodeId(healthy)));
    }
}

#[test]
fn p7_a_node_whose_events_succeed_elsewhere_loses_its_segments_unless_it_is_the_last() {
    let mut owner = Owner::ejected();
    assert!(matches!(owner.ejection(), Some(Circuit::Open(_))));
    assert_eq!(planned_for(&owner.log, 1), 0);
    for node in [2, 3] {
        owner.log.apply(Command::Expire(NodeId(node), owner.log.session(node).unwrap()));
    }
    assert!(owner.log.state.can_run(NodeId(1), owner.log.processor()));
}

#[test]
fn p6_a_place_is_not_ejected_if_its_probe_fails_or_it_succeeds_itself() {
    for is_outage in [true, false] {
        let mut owner = Owner::new().suspected();
        owner.fail(1);
        is_outage.then(|| owner.retry(1, Some(Weight::Excused(Excuse::Probe))));
        owner.retry(1, None);
        (!is_outage).then(|| owner.succeed(1));
        assert_eq!(owner.lasting_ejection(), None);
    }
}

#[test]
fn the_waits_between_trials_double_and_a_success_ends_them() {
    let mut owner = Owner::ejected();
    for (nth, seconds) in (2..).zip([10, 20, 40, 80, 120, 120]) {
        let until = owner.now.after(Duration::from_secs(seconds));
        assert_eq!(owner.ejection(), Some(Circuit::Open(until)));
        owner.wait(Duration::from_secs(seconds));
        assert_eq!(owner.ejection(), Some(Circuit::HalfOpen(until.after(TRIAL_TIME))));
        assert!(planned_for(&owner.log, 1) > 0);
        assert_eq!(owner.fail(nth), Excused(Excuse::Place));
    }
    owner.wait(Duration::from_secs(120));
    owner.succeed(1);
    assert_eq!((owner.ejection(), owner.log.state.troubles[&owner.log.processor().id].nodes.len()), (None, 0));
}

#[test]
fn with_slow_retries_a_few_events_are_probed() {
    let mut owner = Owner { has_slow_retries: true, ..Owner::new() };
    let probed = Excused(Excuse::Suspected);
    assert_eq!([0, 1, 2, 3, 4].map(|nth| owner.fail(nth)), [Retry, probed, probed, probed, Excused(Excuse::Outage)]);
    owner.wait(Duration::from_secs(5));
    assert_eq!(owner.fail(5), probed);
}

#[test]
fn p7_a_worker_that_another_node_suspects_gets_no_retries_and_is_ejected_when_it_fails_here_too() {
    let suspecting = Owner::of_worker().suspected();
    let announced = |seconds| suspecting.evidence.trouble(suspecting.now.after(Duration::from_secs(seconds)));
    assert_eq!([0, 30].map(|seconds| announced(seconds).failing_workers), [[(8, true)], [(8, false)]]);
    for (is_suspected, succeeds, is_ejected) in [(true, false, true), (true, true, false), (false, false, false)] {
        let mut owner = Owner::of_worker();
        announce(&mut owner.log, 2, Trouble { failing_workers: vec![(8, is_suspected)], ..Trouble::default() });
        assert_eq!(owner.ejection(), None);
        assert_eq!([true, false].map(|it| owner.evidence.avoided(1, Position(5), it)), [vec![PlaceId(8)], vec![]]);
        succeeds.then(|| owner.succeed(1));
        owner.fail(0);
        owner.retry(0, None);
        assert_eq!(owner.lasting_ejection().is_some(), is_ejected);
    }
}

#[test]
fn p6_a_worker_that_succeeds_for_another_node_is_not_ejected() {
    let (mut suspecting, mut other) = (Owner::of_worker().suspected(), Owner::of_worker());
    announce(&mut other.log, 2, suspecting.evidence.trouble(suspecting.now));
    other.succeed(1);
    announce(&mut suspecting.log, 2, other.evidence.trouble(other.now));
    suspecting.fail(1);
    suspecting.retry(1, None);
    assert_eq!(suspecting.lasting_ejection(), None);
}

#[test]
fn p6_a_worker_that_another_event_blocks_is_not_ejected() {
    for is_late in [true, false] {
        let mut owner = Owner::of_worker().suspected();
        let call = Attempted { is_late, ..owner.call() };
        owner.evidence.failed(owner.now, &call, &Failed { is_unable: true, ..Failed::at(1, 1) });
        let elsewhere = Attempted { place: Some(PlaceId(99)), ..owner.call() };
        owner.evidence.succeeded(owner.now, &elsewhere, [(sequence(1).hash(), Position(1))].into_iter(), false);
        assert_eq!(owner.lasting_ejection().is_none(), is_late);
    }
}

#[test]
fn p6_old_dead_sequences_add_up_to_no_outage_while_a_key_works() {
    let mut owner = Owner::new();
    for nth in 0..8 {
        assert_eq!(owner.fail(nth), Retry);
        owner.kill(nth);
        owner.wait(Duration::from_secs(86_400));
        owner.successes = 100;
        owner.succeed(1);
    }
}

#[test]
fn p7_a_worker_that_keeps_exiting_is_ejected_and_its_successors_too() {
    assert_eq!([(2, 1), (3, 2)].map(|(count, host)| Owner::with_exits(count, host).lasting_ejection()), [None, None]);
    let mut owner = Owner::with_exits(3, 1);
    owner.lasting_ejection();
    assert!(matches!(owner.ejection(), Some(Circuit::Open(_))));
    owner.wait(Duration::from_secs(10));
    owner.restart(Some(3), 1);
    assert_eq!(owner.ejection(), Some(Circuit::Open(owner.now.after(Duration::from_secs(20)))));
    owner.restart(None, 1);
    assert_eq!(owner.ejection(), None, "an operator has restarted it");
}

#[test]
fn p6_a_worker_is_not_blamed_for_the_exits_before_its_last_success_or_for_one_bad_event_after_a_kill() {
    let mut owner = Owner::with_exits(2, 1);
    owner.succeed(1);
    owner.restart(Some(2), 1);
    assert_eq!(owner.lasting_ejection(), None);

    let mut owner = Owner::with_exits(1, 1);
    assert_eq!((owner.fail(1), owner.lasting_ejection()), (Retry, None));
}

#[test]
fn p7_a_node_whose_process_ends_at_every_call_ejects_itself() {
    let mut owner = Owner::new();
    owner.evidence.crashed(owner.now, 4);
    assert_eq!(owner.ejection(), Some(Circuit::Open(owner.now.after(Duration::from_secs(20)))));
    assert!(owner.evidence.is_ejected_for_crashes(owner.now) && planned_for(&owner.log, 1) == 0);
}

#[test]
fn p6_neither_a_new_worker_nor_a_restart_of_the_node_hides_an_outage() {
    let mut owner = Owner::of_worker();
    (0..5).for_each(|nth| _ = owner.fail(nth));
    owner.restart(None, 1);
    assert_eq!(owner.fail(5), Excused(Excuse::Outage));
    owner.evidence = Evidence::default();
    assert_eq!(owner.fail(6), Excused(Excuse::Outage));
}

#[test]
fn p6_a_node_forgets_the_dead_sequences_of_segments_that_it_has_lost() {
    let mut owner = Owner::new();
    owner.fail(0);
    owner.kill(0);
    owner.wait(Duration::from_secs(1));
    for (seconds, failing) in [(1, 1), (60, 0)] {
        let now = owner.now.after(Duration::from_secs(seconds));
        owner.evidence.review(now, Owner::in_log(&owner.log, 2), |_| true);
        assert_eq!(owner.evidence.trouble(now).failing, failing);
    }
}

#[test]
fn p6_the_successes_of_one_node_end_the_doubt_of_the_others() {
    let mut owner = Owner::new();
    announce(&mut owner.log, 2, Trouble { failing: 5, ..Trouble::default() });
    assert_eq!(owner.fail(0), Excused(Excuse::Outage));
    announce(&mut owner.log, 3, Trouble { succeeds: true, ..Trouble::default() });
    assert_eq!(owner.fail(1), Retry);
    for (sequences, succeeds) in [(3, false), (1, true)] {
        owner.succeed(sequences);
        assert_eq!(owner.evidence.trouble(owner.now).succeeds, succeeds);
    }
}

#[test]
fn p6_an_outage_revives_the_dead_once_unless_others_have_succeeded_since() {
    for (restarts, successes, is_revived) in [(false, 0, true), (true, 0, true), (false, 1, true), (false, 3, false)] {
        let mut owner = Owner::new();
        owner.fail(0);
        owner.kill(0);
        restarts.then(|| owner.evidence = Evidence::default());
        (successes > 0).then(|| owner.succeed(successes));
        assert_eq!(owner.wait(Duration::from_secs(1)), []);
        announce(&mut owner.log, 2, Trouble { failing: 5, ..Trouble::default() });
        assert_eq!(
            owner.wait(Duration::ZERO),
            Vec::from_iter(is_revived.then(|| sequence(0))),
            "{restarts} {successes}"
        );
        owner.evidence.revived(&sequence(0));
        assert_eq!(owner.wait(Duration::ZERO), []);
    }
}

#[test]
fn p6_an_event_that_ends_its_program_is_revived_only_if_the_outage_outlasts_a_restart() {
    let mut owner = Owner { is_lost: true, ..Owner::new() };
    owner.fail(0);
    owner.kill(0);
    owner.is_lost = false;
    (1..6).for_each(|nth| _ = owner.fail(nth));
    assert_eq!([5, 10].map(|seconds| owner.wait(Duration::from_secs(seconds))), [vec![], vec![sequence(0)]]);
}

#[test]
fn p6_only_an_event_that_was_lost_runs_alone() {
    let mut owner = Owner { is_lost: true, ..Owner::new() };
    owner.fail(0);
    owner.is_lost = false;
    owner.fail(1);
    let id = owner.log.processor().id;
    owner.log.state.processors.get_mut(&id).unwrap().definition.handler = Handler::Remote;
    let alone = |log: &Log, nth| {
        let is_alone = |attempt: &u32| {
            let (first, sequence) = ((Position(nth), *attempt), &sequence(nth));
            let next = Next { first, part: Segment::ROOT, sequence: Some(sequence), events: &Vec::new, noted_max: 1 };
            quarantine::plan(Owner::in_log(log, 2), &next, || unreachable!()) == Plan::Shared { is_alone: true }
        };
        Vec::from_iter([2, 3, 10].into_iter().filter(is_alone))
    };
    assert_eq!([alone(&owner.log, 0), alone(&owner.log, 1)], [vec![3, 10], vec![]]);
    owner.log.state.level = FeatureLevel::BLAME;
    assert_eq!(alone(&owner.log, 1), [10], "a log of the previous release does not say which events were lost");
}
