//! Slow sequences, which are set aside without a failure.

use std::boxed::Box;

use super::{schedule::Scheduled, *};

const LEASE: SequenceLease = SequenceLease::Claim(SegmentId(0), Epoch(7));

/// Returns a segment that has parked event 0, of the sequence `a`, while the handler has it.
fn parked() -> Scheduled {
    let mut segment = Scheduled::new(4);
    segment.feed("ab");
    segment.end(1, None);
    assert_eq!(segment.effects, [Effect::WakeAt(T0.after(PARK_AFTER))]);
    segment.pass(PARK_AFTER - Duration::from_millis(1));
    segment.assert_reports(0, &[]);
    segment.pass(Duration::from_millis(1));
    segment.assert_reports(2, &["queue 0"]);
    segment
}

fn stored(position: u64) -> Option<SetAsideSequence> {
    Some(SetAsideSequence { due: Some(T0), lease: Some(LEASE), ..SetAsideSequence::untried(Position(position)) })
}

impl Scheduled {
    /// Informs the worker that the log has processed all its reports, and has this of the sequence `a`.
    fn settle(&mut self, first: Option<SetAsideSequence>) {
        let sequences = first.into_iter().map(|first| (key("a"), first)).collect();
        self.step(Input::SetAside { settled: self.worker.reports, sequences });
    }

    fn assert_tries(&self, expected: u64) {
        let is_expected =
            matches!(self.effects[..], [Effect::Try { position, attempt: 1, .. }] if position.0 == expected);
        assert!(is_expected, "{:?}", self.effects);
    }
}

#[test]
fn a_slow_call_is_parked_and_its_result_becomes_that_of_a_try() {
    for (result, dead_letter) in
        [(None, "done 0"), (fault(), "failed 0 1"), (skip(), "done 0 skipped"), (unable(), "unable 0 0")]
    {
        let mut segment = parked();
        segment.settle(stored(0));
        assert_eq!(segment.effects, [], "it is not tried beside its call");
        assert_eq!(segment.feed("ac"), [3]);
        segment.assert_reports(1, &["queue 2"]);
        segment.end(0, result);
        segment.assert_reports(0, &[dead_letter]);
    }
}

#[test]
fn p5_the_result_of_a_parked_call_waits_until_the_log_has_its_dead_letter() {
    let mut segment = parked();
    segment.emit(0);
    assert_eq!(segment.effects, []);
    segment.step(Input::SetAside { settled: 0, sequences: [].into() });
    assert_eq!(segment.effects, []);
    segment.settle(stored(0));
    let [Emitted { position, dead_letter, .. }] = &report(&segment.effects).emitted[..] else { panic!("one emits") };
    assert_eq!((*position, dead_letter), (Position(0), &Some((LEASE, key("a")))));
}

#[test]
fn s4_a_segment_is_handed_over_only_with_the_result_of_its_parked_call() {
    let mut segment = parked();
    segment.step(Input::Drain);
    assert_eq!(segment.effects, []);
    segment.end(0, None);
    assert_eq!(segment.effects, []);
    segment.settle(stored(0));
    segment.assert_reports(0, &["done 0"]);
    assert!(report(&segment.effects).drained);
}

#[test]
fn a_parked_event_whose_handler_was_not_called_is_tried() {
    let mut segment = parked();
    segment.settle(stored(0));
    segment.end_with(0, Ran::default());
    segment.assert_tries(0);
}

#[test]
fn a_backlog_that_fills_the_window_is_parked_at_once_only_if_its_calls_are_slow() {
    let queued: Vec<_> = (0..33).map(|position| format!("queue {position}")).collect();
    let queued: Vec<_> = queued.iter().map(String::as_str).collect();
    for is_slow in [true, false] {
        let mut segment = Scheduled::new(4);
        if is_slow {
            segment.worker.pace.each = Duration::from_millis(50);
        }
        assert_eq!(segment.feed(&"a".repeat(32)), [0]);
        assert_eq!(segment.worker.reports, 0, "the coordinator still feeds it");
        segment.feed("a");
        if !is_slow {
            segment.assert_reports(0, &[]);
            segment.pass(PARK_AFTER);
        }
        segment.assert_reports(33, &queued);
        assert_eq!(segment.feed("b"), [33]);
    }
}

#[test]
fn the_result_of_a_parked_event_that_the_log_has_refused_waits_for_room_but_delays_no_move() {
    for moves in [false, true] {
        let mut segment = parked();
        segment.settle(Some(SetAsideSequence::untried(Position(0))));
        segment.end(0, None);
        assert_eq!(segment.effects, []);
        if moves {
            segment.step(Input::Drain);
            assert!(report(&segment.effects).drained);
        } else {
            segment.settle(stored(0));
            segment.assert_reports(0, &["done 0"]);
        }
    }
}

#[test]
fn p5_the_events_behind_a_parked_one_that_was_removed_wait_for_the_end_of_its_call() {
    let mut segment = parked();
    segment.settle(None);
    assert!(segment.feed("a").is_empty());
    segment.assert_reports(1, &["queue 2"]);
    segment.settle(stored(2));
    assert_eq!(segment.effects, []);
    segment.end(0, None);
    segment.assert_tries(2);
}

#[test]
fn p10_no_more_sequences_are_parked_than_the_limit_allows() {
    for (parked_max, done, dead_letters) in
        [(0, 0, &[][..]), (1, 1, &["queue 0"][..]), (2, 3, &["queue 0", "queue 1"][..])]
    {
        let mut segment = Scheduled::new(4);
        segment.worker.settings.parked_max = parked_max;
        segment.feed("abc");
        segment.end(2, None);
        segment.pass(PARK_AFTER);
        segment.assert_reports(done, dead_letters);
    }
}

#[test]
fn p11_the_calls_of_held_results_that_may_quote_erased_events_are_repeated() {
    for (has_processes, repeated) in [(false, &[1][..]), (true, &[1, 2][..])] {
        let mut segment = Scheduled::new(4);
        segment.feed("abcd");
        segment.end(1, fault());
        segment.emit(2);
        segment.end(3, None);
        assert_eq!(segment.step(Input::Erased { has_processes }), repeated);
    }
    let mut segment = parked();
    segment.end(0, fault());
    segment.step(Input::Erased { has_processes: false });
    segment.settle(stored(0));
    segment.assert_tries(0);
}

#[test]
fn a_backlog_of_large_events_is_parked_too() {
    let mut segment = Scheduled::new(4);
    (segment.worker.pace.each, segment.worker.settings.batch_bytes_max) = (Duration::from_millis(50), 3);
    segment.feed("aa");
    segment.assert_reports(2, &["queue 0", "queue 1"]);
}

#[test]
fn the_renewal_after_a_missed_deadline_waits_for_a_slow_call_beside_it() {
    let mut segment = Scheduled::new(4);
    segment.feed("ab");
    segment.step(Input::Abandoned(Box::new(Input::Ran(Ran { run: RunId(1), fault: fault(), ..Ran::default() }))));
    segment.pass(PARK_AFTER * 2);
    segment.assert_reports(0, &[]);
    segment.end(0, None);
    segment.assert_reports(2, &["renew 7", "aside 1 false"]);
}

#[test]
fn an_unavailable_event_that_another_has_overtaken_still_waits_as_long_as_the_handler_has_asked() {
    let mut segment = Scheduled::new(4);
    segment.feed("ab");
    segment.end(1, None);
    segment.end(0, unable().map(|fault| Fault { after: Some(WAIT), ..fault }));
    segment.assert_reports(2, &["queue 0"]);
    segment.settle(stored(0));
    assert_eq!(segment.effects, [Effect::WakeAt(T0.after(WAIT))]);
    segment.pass(WAIT);
    segment.assert_tries(0);
}
