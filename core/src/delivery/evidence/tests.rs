//! What follows from a node's own calls. What needs the log is tested with the state.

use std::{format, ops::Range, vec::Vec};

use super::*;
use crate::{
    common::ComponentId,
    processor::{blame::Blame, dead_letter::Excuse::*},
    segment_worker::FaultKind::{Excused, Retry, SetAside},
};

/// A place at which each call takes a millisecond.
#[derive(Default)]
struct Calls {
    evidence: Evidence,
    now: Moment,
    borrows: bool,
}

fn key(position: u64) -> SequenceKey {
    SequenceKey { component: ComponentId(0), name: format!("s{position}") }
}

impl Failed {
    /// Returns a failure of the only event of a sequence, with the default retries.
    pub(crate) fn at(position: u64, attempt: u32) -> Self {
        Self {
            sequence: key(position),
            position: Position(position),
            attempt,
            record: Record::default(),
            left: 11_u32.saturating_sub(attempt).max(1),
            has_slow_retries: false,
            is_dead_letter: attempt > 1,
            is_borrowed: false,
            after: None,
            is_unable: false,
        }
    }
}

impl Calls {
    fn wait(&mut self, seconds: u64) {
        self.now = self.now.after(Duration::from_secs(seconds));
    }

    fn call(&mut self) -> Attempted {
        let began = self.now;
        self.now = began.after(Duration::from_millis(1));
        Attempted { place: Some(PlaceId::NODE), began, ..Attempted::default() }
    }

    fn succeed_in(&mut self, call: &Attempted, positions: Range<u64>, are_dead_letters: bool) {
        self.evidence.pressure.succeeded(self.now, positions.clone().count() as u32, None);
        self.evidence.succeeded(self.now, call, positions.map(|at| (key(at).hash(), Position(at))), are_dead_letters);
    }

    fn succeed(&mut self, positions: Range<u64>) {
        let call = self.call();
        self.succeed_in(&call, positions, false);
    }

    fn recover(&mut self, positions: Range<u64>) {
        let call = self.call();
        self.succeed_in(&call, positions, true);
    }

    fn judge(&mut self, call: &Attempted, failed: Failed) -> FaultKind {
        let failed = Failed { is_borrowed: self.borrows, ..failed };
        self.evidence.failed(self.now, call, &failed);
        self.evidence.judge(self.now, call, &failed)
    }

    fn refuse(&mut self, position: u64, attempt: u32, sign: Sign) -> FaultKind {
        let call = Attempted { signs: [(Position(position), sign)].into(), ..self.call() };
        self.judge(&call, Failed::at(position, attempt))
    }

    fn fail(&mut self, position: u64, attempt: u32) -> FaultKind {
        self.refuse(position, attempt, Sign::Error)
    }

    /// Has had an outage of so many sequences.
    fn with_outage(count: u64) -> Self {
        let mut calls = Self::default();
        calls.succeed(9_000..9_001);
        (0..count).for_each(|position| _ = calls.fail(position, 1));
        calls
    }
}

#[test]
fn p6_attempts_do_not_count_from_the_fifth_failure_until_half_as_many_sequences_succeed() {
    let mut calls = Calls::with_outage(3);
    assert_eq!([3, 4, 5].map(|at| calls.fail(at, 1)), [Retry, Excused(Outage), Excused(Outage)]);
    let is_outage = |calls: &Calls| calls.evidence.sees_outage(calls.now.after(Duration::from_secs(3)));
    assert_eq!((calls.evidence.sees_outage(calls.now), is_outage(&calls)), (Some(false), Some(true)));
    calls.succeed(100..102);
    assert_eq!(calls.fail(0, 2), Excused(Outage));
    calls.succeed(102..103);
    assert_eq!([0, 1, 2, 3, 4, 5].map(|at| calls.fail(at, 3)), [Retry; 6]);
    assert_ne!(is_outage(&calls), Some(true));
}

#[test]
fn p6_neither_a_busy_key_nor_recovered_events_end_an_outage() {
    let mut calls = Calls::default();
    for position in 0..40 {
        calls.succeed(100..101);
        assert_eq!(calls.fail(position, 1), if position < 4 { Retry } else { Excused(Outage) });
    }
    calls.recover(0..35);
    calls.wait(60);
    assert_eq!(calls.fail(39, 2), Excused(Outage));
}

#[test]
fn a_call_that_fails_while_the_places_recover_does_not_count() {
    let mut calls = Calls::with_outage(5);
    calls.wait(3);
    calls.fail(0, 2);
    let slow = calls.call();
    calls.succeed(100..110);
    assert_eq!(calls.fail(0, 11), Excused(Outage));
    calls.wait(11);
    assert_eq!([calls.judge(&slow, Failed::at(1, 11)), calls.fail(0, 12)], [Excused(Outage), Retry]);
}

#[test]
fn p6_keys_that_fail_among_successes_are_no_outage() {
    let mut calls = Calls::default();
    for position in (0..3_000).step_by(3) {
        assert_eq!(calls.fail(position, 1), Retry);
        calls.succeed(position + 1..position + 2);
    }
    (0..3_000).step_by(3).for_each(|position| assert_eq!(calls.fail(position, 2), Retry));
    assert_eq!(calls.evidence.outage.entries.len(), outage::ENTRIES_MAX);
}

#[test]
fn p6_a_node_that_starts_during_an_outage_continues_from_the_log() {
    let record = Record { excused: 8, previous: Some(Outage), ..Record::default() };
    for borrows in [false, true] {
        let mut calls = Calls { borrows, ..Calls::default() };
        let fail = |calls: &mut Calls, position| {
            let call = calls.call();
            calls.judge(&call, Failed { record, ..Failed::at(position, 12) })
        };
        assert_eq!([0, 1, 2, 3, 4].map(|at| fail(&mut calls, at)), [Excused(Outage); 5]);
        calls.wait(11);
        assert_eq!(fail(&mut calls, 0), Excused(Outage));
        calls.succeed(100..103);
        calls.wait(9);
        assert_eq!(fail(&mut calls, 0), if borrows { Retry } else { Excused(Outage) }, "the owner has reported it");
    }
}

#[test]
fn p10_more_retries_than_a_node_remembers_do_not_sustain_an_outage() {
    let count = outage::ENTRIES_MAX as u64 + 100;
    let mut calls = Calls::with_outage(count);
    calls.succeed(1_000..2_000);
    calls.wait(11);
    let record = Record { excused: 1, previous: Some(Outage), ..Record::default() };
    for position in 0..count {
        let call = calls.call();
        assert_eq!(calls.judge(&call, Failed { record, ..Failed::at(position, 2) }), Retry);
    }
}

#[test]
fn p6_keys_that_are_always_unavailable_do_not_slow_the_others() {
    let mut calls = Calls::default();
    for round in 0..60 {
        let call = Attempted { place: Some(PlaceId(1 + round.min(1))), ..calls.call() };
        for position in 0..5 {
            calls.succeed_in(&call, 100 + position..102 + position, false);
            calls.judge(
                &call,
                Failed { is_unable: true, after: Some(Duration::from_secs(1)), ..Failed::at(position, 1) },
            );
        }
        calls.wait(1);
    }
    assert_eq!(calls.evidence.pressure.burst(calls.now), None);
}

#[test]
fn p6_bad_events_die_on_a_node_that_has_only_borrowed_them() {
    let mut calls = Calls { borrows: true, ..Calls::default() };
    (0..20).for_each(|position| assert_eq!(calls.fail(position, 4), Retry));
}

#[test]
fn the_successes_of_calls_that_began_before_an_outage_do_not_hide_it() {
    let mut calls = Calls::default();
    let slow = calls.call();
    (0..5).for_each(|position| _ = calls.fail(position, 1));
    calls.succeed_in(&slow, 100..200, false);
    assert_eq!(calls.fail(0, 2), Excused(Outage));
}

#[test]
fn p6_an_attempt_does_not_count_while_many_events_fail_and_then_succeed() {
    let mut calls = Calls::default();
    for position in 0..10 {
        calls.fail(position, 1);
        calls.succeed(100 + position..101 + position);
        calls.recover(position..position + 1);
    }
    assert_eq!([calls.fail(50, 1), calls.fail(50, OVERLOAD_ATTEMPTS_MAX + 1)], [Excused(Overload), Retry]);
    calls.wait(10);
    assert_eq!(calls.fail(51, 1), Retry);
}

#[test]
fn a_refusal_is_back_pressure_if_it_is_brief_or_other_calls_succeed() {
    let judge = |succeeds: bool, attempt, after: Option<u64>| {
        let mut calls = Calls::default();
        succeeds.then(|| calls.succeed(100..101));
        let (call, after) = (calls.call(), after.map(Duration::from_secs));
        calls.judge(&call, Failed { is_unable: true, after, ..Failed::at(0, attempt) }) == FaultKind::Overloaded
    };
    assert!(judge(false, 1, Some(1)) && judge(true, REFUSALS_MAX, Some(60)));
    assert!(!judge(false, 2, Some(1)) && !judge(false, 1, Some(60)) && !judge(true, REFUSALS_MAX + 1, Some(1)));
    assert!(!judge(true, 1, None), "the handler could not be called");
}

#[test]
fn workers_that_exit_at_every_call_are_an_outage_and_one_exit_is_none() {
    let mut calls = Calls::default();
    let lost = |calls: &mut Calls, worker| Attempted { place: Some(PlaceId(worker)), is_lost: true, ..calls.call() };
    let call = lost(&mut calls, 1);
    (10..30).for_each(|position| assert_eq!(calls.judge(&call, Failed::at(position, 1)), Excused(Lost)));
    assert_eq!(calls.evidence.sees_outage(calls.now), None);
    for worker in 2..6 {
        let call = lost(&mut calls, worker);
        calls.judge(&call, Failed::at(worker, 1));
    }
    let is_outage = |seconds| calls.evidence.sees_outage(calls.now.after(Duration::from_secs(seconds)));
    assert_eq!([14, 15].map(is_outage), [Some(false), Some(true)]);
}

#[test]
fn p10_the_workers_that_wait_for_a_successor_are_limited_in_number_and_time() {
    let mut calls = Calls::default();
    let workers: Workers = (1..100).map(|id| (PlaceId(id), None)).collect();
    calls.evidence.set_workers(calls.now, &workers);
    for id in workers.keys() {
        let call = Attempted { place: Some(*id), is_lost: true, ..calls.call() };
        calls.judge(&call, Failed::at(id.0, 1));
    }
    for (time, count) in [(Duration::ZERO, workers::EXITED_MAX), (workers::SUCCESSOR_WAIT, 0)] {
        calls.evidence.set_workers(calls.now.after(time), &Workers::new());
        assert_eq!(calls.evidence.exited.len(), count);
    }
}

#[test]
fn p6_a_lost_or_late_call_counts_only_if_it_ran_alone() {
    let mut calls = Calls::default();
    let lost = Attempted { is_lost: true, ..calls.call() };
    let alone = Attempted { is_alone: true, ..lost.clone() };
    assert_eq!([&lost, &alone].map(|call| calls.judge(call, Failed::at(0, 2))), [Excused(Lost), Retry]);
    let in_row = Attempted { takes_rows: true, ..alone };
    assert_eq!([2, 3].map(|attempt| calls.judge(&in_row, Failed::at(0, attempt))), [Excused(Lost), Retry]);
    let late = Attempted { is_late: true, can_isolate: true, ..calls.call() };
    assert_eq!([8, 9].map(|attempt| calls.judge(&late, Failed::at(1, attempt))), [Retry, Excused(Lost)]);
}

#[test]
fn p6_events_that_an_endpoint_refuses_among_accepted_ones_are_at_fault() {
    for (refusal, expected) in [(Refusal::NotFound, SetAside), (Refusal::Invalid, SetAside), (Refusal::Other, Retry)] {
        let mut calls = Calls::default();
        for position in 0..20 {
            assert_eq!(calls.refuse(position, 1, Sign::Refused(refusal)), Retry);
            calls.succeed(100 + position..101 + position);
        }
        (0..20).for_each(|position| assert_eq!(calls.refuse(position, 2, Sign::Refused(refusal)), expected));
    }
}

#[test]
fn without_later_requests_only_a_404_gets_all_its_attempts() {
    let attempts = |refusal| {
        let mut calls = Calls::default();
        let earlier = calls.call();
        calls.refuse(0, 1, Sign::Refused(refusal));
        calls.succeed_in(&earlier, 100..101, false);
        (2..20).find(|attempt| calls.refuse(0, *attempt, Sign::Refused(refusal)) == SetAside)
    };
    assert_eq!([attempts(Refusal::Invalid), attempts(Refusal::NotFound)], [Some(2), Some(10)]);
}

#[test]
fn no_event_dies_while_an_endpoint_is_down_and_few_are_set_aside() {
    let wait = FaultKind::Outage;
    for sign in [Refusal::NotFound, Refusal::Invalid, Refusal::Other].map(Sign::Refused) {
        let mut calls = Calls::default();
        assert_eq!([0, 1, 2, 3, 4].map(|position| calls.refuse(position, 1, sign)), [Retry, Retry, Retry, Retry, wait]);
        for position in 4..100 {
            assert_eq!(calls.refuse(position, 1, sign), wait);
            calls.wait(60);
            assert_eq!([calls.refuse(0, 2, sign), calls.refuse(position, 1, sign)], [wait, Excused(Outage)]);
        }
        calls.succeed(1_000..1_100);
        calls.wait(11);
        assert_eq!(calls.refuse(200, 1, sign), Retry);
    }
}

#[test]
fn an_endpoint_that_gives_verdicts_is_not_down() {
    let mut calls = Calls::default();
    assert_eq!(Vec::from_iter((0..20).map(|position| calls.refuse(position, 1, Sign::Answered))), [Retry; 20]);
}

#[test]
fn stalls_are_blamed_on_their_events_unless_every_segment_has_one() {
    let blame = |stalled, segments| Blame::of_stalls(stalled, segments, false);
    assert_eq!([blame(1, 1), blame(2, 8), blame(4, 4)], [Blame::Event, Blame::Event, Blame::Outage]);
    assert_eq!(Blame::of_stalls(6, 16, true), Blame::Outage);
}
