//! Attempts whose handlers may still run, and handlers that cannot be called.

use std::boxed::Box;

use super::*;

fn abandoned(result: Input<TestEvent>) -> Input<TestEvent> {
    Input::Abandoned(Box::new(result))
}

fn due(settled: u64, lease: SequenceLease) -> Input<TestEvent> {
    let waits =
        SetAsideSequence { attempts: 1, due: Some(T0), lease: Some(lease), ..SetAsideSequence::untried(Position(0)) };
    Input::SetAside { settled, sequences: [(key("a"), waits)].into() }
}

fn calls(effects: &[Effect<TestEvent>]) -> bool {
    effects.iter().any(|effect| matches!(effect, Effect::Run { .. } | Effect::Try { .. }))
}

#[test]
fn p5_no_handler_is_called_under_the_epoch_of_an_abandoned_attempt() {
    for (on_error, failure, dead_letter) in [
        (OnError::SetAside, fault(), "aside 0 false"),
        (OnError::SetAside, unable(), "stall 0 1 1000"),
        (OnError::Stop, fault(), "stall 0 1 1000"),
    ] {
        let mut worker = worker(on_error);
        worker.step(T0, Input::Feed(vec![work(0, "a"), work(1, "b")]));
        let effects = worker.step(T0, abandoned(ran(0, failure)));
        assert_eq!(describe(&report(&effects)), ["renew 7", dead_letter]);
        let later = worker.step(T0.after(WAIT), due(1, SequenceLease::Claim(SegmentId(0), Epoch(7))));
        assert!(!calls(&effects) && !calls(&later));
    }
}

#[test]
fn an_abandoned_try_is_reported_with_the_run_that_its_renewal_would_void() {
    let mut worker = worker(OnError::SetAside);
    worker.step(T0, due(0, SequenceLease::Claim(SegmentId(0), Epoch(7))));
    worker.step(T0, Input::Feed(vec![work(1, "b"), work(2, "b")]));
    assert_eq!(worker.step(T0, abandoned(tried("a", [0], fault()))), [Effect::StopRun]);
    let report = report(&worker.step(T0, ran(1, None)));
    assert_eq!((describe(&report), report.done), (vec!["renew 7".into(), "failed 0 2".into()], 1));
}

#[test]
fn p5_a_borrower_renews_the_claim_of_the_owner_and_goes_on() {
    let mut worker =
        Worker::new(Settings { claim: None, ..worker(OnError::SetAside).settings }, &Sequencing::default());
    let loan = |claim| SequenceLease::Loan { epoch: Epoch(9), segment: SegmentId(3), claim: Epoch(claim) };
    worker.step(T0, due(0, loan(5)));
    assert_eq!(describe(&report(&worker.step(T0, abandoned(tried("a", [0], fault()))))), ["renew 5", "failed 0 2"]);
    assert!(calls(&worker.step(T0, due(1, loan(10)))));
}

#[test]
fn a_handler_that_cannot_be_called_uses_no_attempt() {
    let mut stops = worker(OnError::Stop);
    stops.step(T0, Input::Feed(vec![work(0, "a")]));
    let mut now = T0;
    for (failure, stall, next) in
        [(unable(), "0 1000", 1), (fault(), "1 1000", 2), (unable(), "1 2000", 2), (unable(), "1 4000", 2)]
    {
        let effects = stops.step(now, ran(0, failure));
        assert_eq!(describe(&report(&effects)), [format!("stall 0 {stall}")]);
        now = now.after(WAIT);
        assert_eq!(runs(&settle(&mut stops, now, &effects)), [(vec![0], next)]);
    }

    let mut worker = worker(OnError::SetAside);
    worker.step(T0, Input::Feed(vec![work(0, "a"), work(1, "b")]));
    let fault = fault().map(|fault| Fault { kind: FaultKind::Outage, ..fault });
    let report = report(&worker.step(T0, Input::Ran(Ran { fault, later: vec![None], ..Ran::default() })));
    assert_eq!((describe(&report), report.done), (vec!["queue 0".into()], 2));
}

#[test]
fn the_wait_for_a_handler_goes_on_doubling_under_the_next_epoch() {
    let stalled = Some(Stalled { position: Position(0), attempts: 0, due: T0.after(WAIT) });
    let mut worker = Worker::new(Settings { stalled, ..worker(OnError::Stop).settings }, &Sequencing::default());
    worker.step(T0, Input::Feed(vec![work(0, "a")]));
    assert_eq!(runs(&worker.step(T0.after(WAIT), Input::Woken)), [(vec![0], 1)]);
    assert_eq!(describe(&report(&worker.step(T0.after(WAIT), ran(0, unable())))), ["stall 0 0 16000"]);
}
