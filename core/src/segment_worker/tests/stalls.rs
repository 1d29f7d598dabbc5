//! The report of a stall may move the claim, and the next owner would repeat what is handled meanwhile.

use super::*;

#[test]
fn an_event_is_not_tried_again_while_the_report_of_its_stall_may_move_the_claim() {
    for (failure, later, input, attempt) in
        [(unable(), T0, Input::Available, 1), (fault(), T0.after(WAIT), Input::Woken, 2)]
    {
        let mut worker = worker(OnError::Stop);
        worker.step(T0, Input::Feed(vec![work(0, "a")]));
        let effects = worker.step(T0, ran(0, failure));
        assert_eq!(runs(&worker.step(later, input)), []);
        assert_eq!(runs(&worker.step(later, Input::SetAside { settled: 0, sequences: [].into() })), []);
        assert_eq!(runs(&settle(&mut worker, later, &effects)), [(vec![0], attempt)]);
    }
}

fn dead_letter_is_due(settled: u64) -> Input<TestEvent> {
    let lease = Some(SequenceLease::Claim(SegmentId(0), Epoch(7)));
    let waits = SetAsideSequence { attempts: 1, due: Some(T0), lease, ..SetAsideSequence::untried(Position(0)) };
    Input::SetAside { settled, sequences: [(key("a"), waits)].into() }
}

#[test]
fn no_dead_letter_is_tried_while_the_report_of_a_stall_may_move_the_claim() {
    let mut worker = worker(OnError::SetAside);
    worker.step(T0, Input::Feed(vec![work(1, "b")]));
    let number = report(&worker.step(T0, ran(0, unable()))).number;
    let mut tries =
        |settled| worker.step(T0, dead_letter_is_due(settled)).iter().any(|it| matches!(it, Effect::Try { .. }));
    assert_eq!([tries(number - 1), tries(number)], [false, true]);
}

#[test]
fn a_stall_that_moves_the_claim_is_reported_with_the_running_tries_unless_it_has_ended() {
    for has_ended in [false, true] {
        let mut worker = worker(OnError::SetAside);
        worker.step(T0, dead_letter_is_due(0));
        worker.step(T0, Input::Feed(vec![work(1, "b")]));
        assert!(!worker.step(T0, ran(0, unable())).iter().any(|effect| matches!(effect, Effect::Report(_))));
        if has_ended {
            assert_eq!(runs(&worker.step(T0, Input::Available)), [(vec![1], 1)]);
            worker.step(T0, ran(1, None));
        }
        let dead_letters = describe(&report(&worker.step(T0, tried("a", [0], None))));
        assert_eq!(dead_letters, ["done 0", "stall 1 1 1000"][..if has_ended { 1 } else { 2 }]);
    }
}
