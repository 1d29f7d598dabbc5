//! The retry decisions that follow from a node's own calls. Those that need the log are tested with the state.

use std::{format, vec::Vec};

use super::{RetryDecision::*, *};
use crate::{common::ComponentId, processor::blame::Blame};

/// A place at which each call takes a millisecond.
#[derive(Default)]
struct Calls {
    evidence: Evidence,
    now: Moment,
    borrows: bool,
}

impl Calls {
    fn call(&mut self) -> Attempted {
        let began = self.now;
        self.now = began.after(Duration::from_millis(1));
        Attempted { place: Some(PlaceId::NODE), began, ..Attempted::default() }
    }

    fn succeed(&mut self) {
        let call = self.call();
        self.evidence.succeeded(self.now, &call);
    }

    fn fail_in(&mut self, call: &Attempted, position: u64, attempt: u32) -> RetryDecision {
        let sequence = SequenceKey { component: ComponentId(0), name: format!("s{position}") };
        let failed = Failed {
            sequence,
            position: Position(position),
            attempt,
            is_dead_letter: attempt > 1,
            is_borrowed: self.borrows,
        };
        self.evidence.failed(self.now, call, &failed, false);
        self.evidence.decide_retry(self.now, call, &failed)
    }

    fn fail(&mut self, position: u64, attempt: u32, sign: Sign) -> RetryDecision {
        let call = Attempted { signs: [(Position(position), sign)].into(), ..self.call() };
        self.fail_in(&call, position, attempt)
    }
}

#[test]
fn no_attempt_is_the_last_while_everything_fails_and_events_are_blamed_again_after_a_success() {
    let mut calls = Calls::default();
    calls.succeed();
    assert_eq!(
        [0, 1, 2, 3, 4, 5].map(|at| calls.fail(at, 1, Sign::Error)),
        [Retry, Retry, Retry, Retry, Doubted, Doubted]
    );
    assert_eq!(calls.fail(0, 10, Sign::Error), Doubted);
    assert_eq!(calls.evidence.sees_outage(calls.now), Some(false), "a healthy place may be about to succeed");
    assert_eq!(calls.evidence.sees_outage(calls.now.after(Duration::from_secs(3))), Some(true));
    calls.succeed();
    assert_eq!([0, 1, 2, 3, 4, 5].map(|at| calls.fail(at, 11, Sign::Error)), [Retry; 6]);
    assert_eq!(calls.evidence.sees_outage(calls.now.after(Duration::from_secs(3))), None);
}

#[test]
fn a_call_that_fails_while_the_places_recover_is_not_the_last_attempt() {
    let mut calls = Calls::default();
    (0..5).for_each(|position| _ = calls.fail(position, 1, Sign::Error));
    calls.now = calls.now.after(OUTAGE_AFTER);
    let slow = calls.call();
    calls.succeed();
    assert_eq!(calls.fail(0, 11, Sign::Error), Doubted);
    calls.now = calls.now.after(RECOVERY_TIME);
    assert_eq!([calls.fail_in(&slow, 1, 11), calls.fail(0, 12, Sign::Error)], [Doubted, Retry]);
}

#[test]
fn p6_the_retries_of_events_that_failed_among_successes_are_no_outage() {
    let mut calls = Calls::default();
    for position in 0..20 {
        assert_eq!(calls.fail(position, 1, Sign::Error), Retry);
        calls.succeed();
    }
    (0..20).for_each(|position| assert_eq!(calls.fail(position, 2, Sign::Error), Retry));
}

#[test]
fn a_node_that_starts_during_an_outage_learns_of_it_from_retries() {
    let mut calls = Calls::default();
    assert_eq!([0, 1, 2, 3, 4].map(|at| calls.fail(at, 12, Sign::Error))[4], Doubted);
}

#[test]
fn p6_bad_events_die_on_a_node_that_has_only_borrowed_them() {
    let mut calls = Calls { borrows: true, ..Calls::default() };
    (0..20).for_each(|position| assert_eq!(calls.fail(position, 4, Sign::Error), Retry));
}

#[test]
fn p6_the_last_failures_of_many_workers_are_no_outage_if_another_worker_has_succeeded_since() {
    let mut calls = Calls::default();
    for worker in 1..20 {
        let call = Attempted { place: Some(PlaceId(worker)), ..calls.call() };
        assert_eq!(calls.fail_in(&call, worker, 1), Retry);
        calls.succeed();
    }
}

#[test]
fn the_success_of_a_call_that_began_before_an_outage_does_not_hide_it() {
    let mut calls = Calls::default();
    let slow = calls.call();
    (0..5).for_each(|position| _ = calls.fail(position, 1, Sign::Error));
    calls.evidence.succeeded(calls.now, &slow);
    (0..5).for_each(|position| _ = calls.fail(position, 2, Sign::Error));
    assert_eq!(calls.fail(0, 3, Sign::Error), Doubted);
    calls.succeed();
    assert_eq!([0, 1, 2, 3, 4].map(|at| calls.fail(at, 4, Sign::Error)), [Retry; 5]);
}

#[test]
fn workers_that_exit_at_every_call_are_an_outage() {
    let mut calls = Calls::default();
    calls.succeed();
    let decisions = [1, 2, 3, 4, 5].map(|worker| {
        let call = Attempted { place: Some(PlaceId(worker)), ..calls.call() };
        calls.evidence.set_workers(calls.now, &Workers::new());
        calls.fail_in(&call, worker, 1)
    });
    assert_eq!(decisions, [Retry, Retry, Retry, Retry, Doubted]);
    calls.succeed();
    calls.evidence.set_workers(calls.now, &Workers::new());
    assert!(calls.evidence.is_clear());
}

#[test]
fn p6_the_events_that_are_lost_with_one_program_are_no_outage_while_it_restarts() {
    let mut calls = Calls::default();
    let call = Attempted { is_lost: true, ..calls.call() };
    (0..10).for_each(|position| assert_eq!(calls.fail_in(&call, position, 1), Doubted));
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
        calls.fail_in(&call, id.0, 1);
    }
    for (time, count) in [(Duration::ZERO, workers::EXITED_MAX), (LOSS_REMEMBERED, 0)] {
        calls.evidence.set_workers(calls.now.after(time), &Workers::new());
        assert_eq!(calls.evidence.exited.len(), count);
    }
}

#[test]
fn a_lost_event_is_blamed_only_if_it_ran_alone() {
    let mut calls = Calls::default();
    calls.succeed();
    let alone = |calls: &Calls, position, attempts| -> Vec<u32> {
        (1..=attempts).filter(|nth| calls.evidence.runs_alone(calls.now, Position(position), *nth, attempts)).collect()
    };
    assert_eq!(alone(&calls, 0, 5), []);
    let call = Attempted { is_lost: true, ..calls.call() };
    assert_eq!(calls.fail_in(&call, 0, 1), Doubted);
    assert_eq!(
        [alone(&calls, 0, 3), alone(&calls, 0, 6), alone(&calls, 1, 6)],
        [&[1, 2, 3][..], &[1, 3, 4, 5, 6], &[5, 6]]
    );
    assert_eq!(calls.fail_in(&Attempted { is_alone: true, ..call }, 0, 3), Retry);
}

#[test]
fn p6_an_event_that_is_lost_beside_rows_has_three_attempts() {
    let mut calls = Calls::default();
    calls.succeed();
    let call = Attempted { is_lost: true, is_alone: true, takes_rows: true, ..calls.call() };
    assert_eq!([1, 2, 3].map(|attempt| calls.fail_in(&call, 0, attempt)), [Doubted, Doubted, Retry]);
    assert_eq!(calls.fail_in(&Attempted { takes_rows: false, ..call }, 1, 2), Retry);
}

#[test]
fn p6_events_that_an_endpoint_refuses_among_accepted_ones_are_at_fault() {
    for (refusal, expected) in [(Refusal::NotFound, Dead), (Refusal::Invalid, Dead), (Refusal::Other, Retry)] {
        let mut calls = Calls::default();
        for position in 0..20 {
            assert_eq!(calls.fail(position, 1, Sign::Refused(refusal)), Retry);
            calls.succeed();
        }
        (0..20).for_each(|position| assert_eq!(calls.fail(position, 2, Sign::Refused(refusal)), expected));
    }
}

#[test]
fn without_other_events_only_a_404_gets_all_its_attempts() {
    let attempts = |refusal| {
        let mut calls = Calls::default();
        calls.succeed();
        (1..20).find(|attempt| calls.fail(0, *attempt, Sign::Refused(refusal)) == Dead)
    };
    assert_eq!([attempts(Refusal::Invalid), attempts(Refusal::NotFound)], [Some(2), Some(10)]);
}

#[test]
fn a_request_that_was_under_way_is_no_evidence() {
    let mut calls = Calls::default();
    let earlier = calls.call();
    calls.fail(0, 1, Sign::Refused(Refusal::NotFound));
    calls.evidence.succeeded(calls.now, &earlier);
    assert_eq!(calls.fail(0, 2, Sign::Refused(Refusal::NotFound)), Retry);
}

#[test]
fn no_event_dies_while_an_endpoint_is_down_and_probes_are_rare() {
    for sign in [Refusal::NotFound, Refusal::Invalid, Refusal::Other].map(Sign::Refused) {
        let mut calls = Calls::default();
        assert_eq!([0, 1, 2, 3, 4].map(|position| calls.fail(position, 1, sign)), [Retry, Retry, Retry, Retry, Wait]);
        for position in 4..100 {
            assert_eq!(calls.fail(position, 1, sign), Wait);
            calls.now = calls.now.after(Duration::from_secs(60));
            assert_eq!([calls.fail(0, 2, sign), calls.fail(position, 1, sign)], [Wait, Doubted]);
        }
        calls.succeed();
        calls.now = calls.now.after(RECOVERY_TIME);
        assert_eq!(calls.fail(200, 1, sign), Retry);
    }
}

#[test]
fn an_endpoint_that_gives_verdicts_is_not_down() {
    let mut calls = Calls::default();
    (0..20).for_each(|position| assert_eq!(calls.fail(position, 1, Sign::Answered), Retry));
}

#[test]
fn p10_the_oldest_lost_events_are_forgotten() {
    let mut calls = Calls::default();
    let call = Attempted { is_lost: true, ..calls.call() };
    (0..5_000).for_each(|position| _ = calls.fail_in(&call, position, 1));
    let is_known = |position| calls.evidence.runs_alone(calls.now, Position(position), 3, 10);
    assert_eq!((0..5_000).filter(|position| is_known(*position)).count(), 4_096);
}

#[test]
fn stalls_are_blamed_on_their_events_unless_every_segment_has_one() {
    let blame = |stalled, segments| Blame::of_stalls(stalled, segments, false);
    assert_eq!([blame(1, 1), blame(2, 8), blame(4, 4)], [Blame::Event, Blame::Event, Blame::Outage]);
    assert_eq!(Blame::of_stalls(6, 16, true), Blame::Outage);
}

#[test]
fn p10_the_evidence_of_many_failures_is_bounded() {
    let mut calls = Calls::default();
    for position in 0..=REMEMBERED_MAX as u64 {
        let signs = [(Position(position), Sign::Refused(Refusal::NotFound))].into();
        let call = Attempted { is_lost: true, signs, ..calls.call() };
        calls.fail_in(&call, position, 1);
    }
    let Evidence { lost, refused, places, .. } = &calls.evidence;
    assert_eq!([lost.len(), refused.len()], [REMEMBERED_MAX; 2]);
    assert_eq!(places[&PlaceId::NODE].streak.len(), STREAK_MAX);
}
