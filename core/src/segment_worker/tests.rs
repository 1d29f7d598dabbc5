//! A worker alone: inputs and expected effects. Random orders are tested with its coordinator.

mod abandoned;
mod parking;
mod schedule;
mod stalls;

use std::{format, string::String, time::Duration, vec, vec::Vec};

use super::*;
use crate::{
    backoff::Backoff,
    command::SequenceLease,
    common::{ComponentId, Epoch, Position, SegmentId, hash},
    events::Event,
};

const T0: Moment = Moment(1_000_000);
const WAIT: Duration = Duration::from_secs(8);

/// An event that consists of the name of its sequence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TestEvent(pub(crate) String);

impl EventNames for TestEvent {
    fn sequence(&self, _: &Sequencing) -> String {
        self.0.clone()
    }

    fn kind(&self) -> String {
        String::from("t")
    }

    fn bytes(&self) -> usize {
        self.0.len()
    }
}

fn work(position: u64, name: &str) -> Work<TestEvent> {
    let (position, hash) = (Position(position), hash::sequence(name.as_bytes()));
    Work { position, hash, replaying: false, event: TestEvent(name.into()) }
}

fn key(name: &str) -> SequenceKey {
    SequenceKey { component: ComponentId(0), name: name.into() }
}

fn worker(on_error: OnError) -> Worker<TestEvent> {
    let (claim, backoff) = (Some((SegmentId(0), Epoch(7))), Backoff::default());
    let (batch_events_max, cause_bytes_max, stalled, is_automatic, parked_max) = (64, 64, None, false, 8);
    let settings = Settings {
        claim,
        mask: 0,
        on_error,
        backoff,
        batch_events_max,
        batch_bytes_max: 1 << 20,
        cause_bytes_max,
        stalled,
        is_automatic,
        parked_max,
    };
    Worker::new(settings, &Sequencing::default())
}

fn fault() -> Option<Fault> {
    Some(Fault { cause: String::from("no"), kind: FaultKind::Retry, after: None, random: 0 })
}

fn set_aside() -> Option<Fault> {
    fault().map(|fault| Fault { kind: FaultKind::SetAside, ..fault })
}

fn skip() -> Option<Fault> {
    fault().map(|fault| Fault { kind: FaultKind::Skip, ..fault })
}

fn unable() -> Option<Fault> {
    fault().map(|fault| Fault { kind: FaultKind::Unable, ..fault })
}

/// Returns the result of a run in which nothing was emitted.
fn ran(handled: usize, fault: Option<Fault>) -> Input<TestEvent> {
    Input::Ran(Ran { handled, fault, ..Ran::default() })
}

/// Returns the result of a try of dead letters in which nothing was emitted.
fn tried<const N: usize>(name: &str, positions: [u64; N], fault: Option<Fault>) -> Input<TestEvent> {
    Input::Tried { sequence: key(name), positions: positions.map(Position).into(), fault, emitted: vec![] }
}

fn runs(effects: &[Effect<TestEvent>]) -> Vec<(Vec<u64>, u32)> {
    let run = |effect: &Effect<TestEvent>| match effect {
        Effect::Run { works, attempt, .. } => Some((works.iter().map(|work| work.position.0).collect(), *attempt)),
        _ => None,
    };
    effects.iter().filter_map(run).collect()
}

fn report(effects: &[Effect<TestEvent>]) -> Report {
    let report = effects.iter().find_map(|effect| match effect {
        Effect::Report(report) => Some(report.clone()),
        _ => None,
    });
    report.expect("it reports")
}

/// Informs the worker that the log has processed the report among these effects.
fn settle(worker: &mut Worker<TestEvent>, now: Moment, effects: &[Effect<TestEvent>]) -> Vec<Effect<TestEvent>> {
    worker.step(now, Input::SetAside { settled: report(effects).number, sequences: [].into() })
}

/// Describes the dead letters of a report.
fn describe(report: &Report) -> Vec<String> {
    let dead_letters = report.dead_letters.iter().map(|dead_letter| match dead_letter {
        DeadLetterMove::SetAside { position, failure, .. } => format!("aside {position} {}", failure.is_last()),
        DeadLetterMove::Queue { position, .. } => format!("queue {position}"),
        DeadLetterMove::Skipped { position, .. } => format!("skipped {position}"),
        DeadLetterMove::Done { position, skipped, .. } => {
            format!("done {position}{}", if *skipped { " skipped" } else { "" })
        }
        DeadLetterMove::Failed { position, failure, .. } => format!("failed {position} {}", failure.attempt),
        DeadLetterMove::Tried { position, failure, unable, .. } => {
            format!("{} {position} {}", if *unable { "unable" } else { "failed" }, failure.attempt)
        }
        DeadLetterMove::Stall { position, failure, .. } => {
            format!("stall {position} {} {}", failure.attempt, failure.wait_ms)
        }
        DeadLetterMove::Resume { position, .. } => format!("resume {position}"),
        DeadLetterMove::Renew { epoch, .. } => format!("renew {epoch}"),
        DeadLetterMove::Return { sequence, .. } => format!("return {}", sequence.name),
        DeadLetterMove::List { sequence, found, .. } => format!("list {} of {}", found.len(), sequence.name),
    });
    dead_letters.collect()
}

#[test]
fn p6_a_failed_event_sets_its_sequence_aside_and_the_others_go_on() {
    let mut worker = worker(OnError::SetAside);
    let effects = worker.step(T0, Input::Feed(vec![work(0, "a"), work(1, "b"), work(2, "a"), work(3, "c")]));
    assert_eq!(runs(&effects), [(vec![0, 1, 2, 3], 1)]);
    let effects = worker.step(T0, ran(0, fault()));
    assert_eq!(describe(&report(&effects)), ["aside 0 false"]);
    assert_eq!(runs(&effects), [(vec![1], 1)], "a queued event ends the run: dead letters are reported in order");
    let effects = worker.step(T0, ran(1, None));
    assert_eq!((describe(&report(&effects)), report(&effects).done), (vec![String::from("queue 2")], 2));
    assert_eq!(runs(&effects), [(vec![3], 1)]);
}

#[test]
fn a_reported_sequence_stays_set_aside_until_the_log_has_processed_the_report() {
    let mut worker = worker(OnError::SetAside);
    worker.step(T0, Input::Feed(vec![work(0, "a")]));
    let number = report(&worker.step(T0, ran(0, fault()))).number;
    // An older state of the log does not include it yet.
    worker.step(T0, Input::SetAside { settled: number - 1, sequences: [].into() });
    let effects = worker.step(T0, Input::Feed(vec![work(1, "a")]));
    assert_eq!((runs(&effects), describe(&report(&effects))), (vec![], vec![String::from("queue 1")]));
    // It was reported, tried and done: the sequence is like any other.
    worker.step(T0, Input::SetAside { settled: report(&effects).number, sequences: [].into() });
    assert_eq!(runs(&worker.step(T0, Input::Feed(vec![work(2, "a")]))), [(vec![2], 1)]);
}

#[test]
fn a_handler_that_returned_set_aside_is_not_called_again_even_with_on_error_stop() {
    for on_error in [OnError::SetAside, OnError::Stop] {
        let mut worker = worker(on_error);
        worker.step(T0, Input::Feed(vec![work(0, "a"), work(1, "b")]));
        let effects = worker.step(T0, ran(0, set_aside()));
        assert_eq!(describe(&report(&effects)), ["aside 0 true"]);
        assert_eq!(runs(&effects), [(vec![1], 1)]);
    }
}

#[test]
fn a_skipped_event_is_reported_and_blocks_nothing() {
    for on_error in [OnError::SetAside, OnError::Skip, OnError::Stop] {
        let mut worker = worker(on_error);
        worker.settings.stalled = Some(Stalled { position: Position(0), attempts: 1, due: T0 });
        worker.step(T0, Input::Feed(vec![work(0, "a"), work(1, "a"), work(2, "b")]));
        let effects = worker.step(T0, ran(0, skip()));
        assert_eq!(
            (describe(&report(&effects)), report(&effects).done),
            (vec!["resume 0".into(), "skipped 0".into()], 1)
        );
        assert_eq!(runs(&effects), [(vec![1, 2], 1)]);
        let effects = worker.step(T0, ran(1, skip()));
        assert_eq!((describe(&report(&effects)), report(&effects).done), (vec!["skipped 2".into()], 2));
        assert_eq!(worker.status().phase, "idle");
    }
}

#[test]
fn an_event_that_blocked_the_segment_is_queued_if_its_sequence_is_set_aside() {
    let mut worker = worker(OnError::SetAside);
    worker.settings.stalled = Some(Stalled { position: Position(1), attempts: 0, due: T0 });
    let sequences = [(key("a"), SetAsideSequence::untried(Position(0)))].into();
    worker.step(T0, Input::SetAside { settled: 0, sequences });
    let effects = worker.step(T0, Input::Feed(vec![work(1, "a"), work(2, "b")]));
    assert_eq!((describe(&report(&effects)), runs(&effects)), (vec!["queue 1".into()], vec![(vec![2], 1)]));
}

#[test]
fn a_skipped_dead_letter_is_done_and_counted() {
    let mut worker = worker(OnError::SetAside);
    let lease = Some(SequenceLease::Claim(SegmentId(0), Epoch(7)));
    let waits = SetAsideSequence { attempts: 1, due: Some(T0), lease, ..SetAsideSequence::untried(Position(0)) };
    worker.step(T0, Input::SetAside { settled: 0, sequences: [(key("a"), waits)].into() });
    let report = report(&worker.step(T0, tried("a", [0], skip())));
    assert_eq!(describe(&report), ["done 0 skipped"]);
}

#[test]
fn dead_letters_that_were_tried_in_a_row_are_done_and_the_last_one_fails_for_the_first_time() {
    let mut worker = worker(OnError::SetAside);
    let lease = Some(SequenceLease::Claim(SegmentId(0), Epoch(7)));
    let waits = SetAsideSequence { attempts: 5, due: Some(T0), lease, ..SetAsideSequence::untried(Position(0)) };
    worker.step(T0, Input::SetAside { settled: 0, sequences: [(key("a"), waits)].into() });
    let report = report(&worker.step(T0, tried("a", [0, 3, 9], fault())));
    assert_eq!(describe(&report)[..2], ["done 0", "done 3"]);
    let DeadLetterMove::Tried { position: Position(9), failure, .. } = &report.dead_letters[2] else {
        panic!("{report:?}")
    };
    assert_eq!((failure.attempt, report.dead_letters.len()), (1, 3));
}

#[test]
fn a_stalled_segment_keeps_its_event_and_the_number_of_attempts() {
    let mut worker = worker(OnError::Stop);
    worker.step(T0, Input::Feed(vec![work(0, "a"), work(1, "b")]));
    let effects = worker.step(T0, ran(0, fault()));
    assert_eq!((describe(&report(&effects)), runs(&effects)), (vec![String::from("stall 0 1 1000")], vec![]));
    assert_eq!(runs(&settle(&mut worker, Moment(T0.0 + 999), &effects)), []);
    let due = Moment(T0.0 + 1_000);
    assert_eq!(runs(&worker.step(due, Input::Woken)), [(vec![0], 2)]);
    // An operator pauses the processor and the run ends before the event was begun: nothing was tried.
    worker.step(due, Input::SetPaused(true));
    assert_eq!(runs(&worker.step(due, ran(0, None))), []);
    assert_eq!(runs(&worker.step(due, Input::SetPaused(false))), [(vec![0], 2)]);
    let effects = worker.step(due, ran(0, fault()));
    assert_eq!(describe(&report(&effects)), ["stall 0 2 2000"]);
    let effects = settle(&mut worker, Moment(due.0 + 2_000), &effects);
    assert_eq!(runs(&effects), [(vec![0], 3)]);
    let effects = worker.step(Moment(due.0 + 2_000), ran(1, None));
    assert_eq!((describe(&report(&effects)), runs(&effects)), (vec![String::from("resume 0")], vec![(vec![1], 1)]));
}

#[test]
fn p6_an_event_whose_handler_cannot_be_called_becomes_no_dead_letter() {
    for on_error in [OnError::SetAside, OnError::Skip, OnError::Stop] {
        let mut worker = worker(on_error);
        worker.settings.backoff.attempts = 2;
        worker.step(T0, Input::Feed(vec![work(0, "a"), work(1, "b")]));
        let mut now = T0;
        for (attempt, wait) in [(1, 1_000), (2, 2_000), (3, 4_000)] {
            // Only if the segment stops does the handler see this number.
            let attempt = if on_error == OnError::Stop { 0 } else { attempt };
            let effects = worker.step(now, ran(0, unable()));
            assert_eq!(
                (describe(&report(&effects)), runs(&effects)),
                (vec![format!("stall 0 {attempt} {wait}")], vec![])
            );
            now = now.after(Duration::from_millis(wait));
            let seen = if on_error == OnError::Stop { attempt + 1 } else { 1 };
            assert_eq!(runs(&settle(&mut worker, now, &effects)), [(vec![0], seen)], "{on_error:?}");
        }
        let effects = worker.step(now, ran(1, None));
        assert_eq!((describe(&report(&effects)), runs(&effects)), (vec!["resume 0".into()], vec![(vec![1], 1)]));
    }
}

#[test]
fn a_handler_that_is_available_again_gets_the_waiting_event_at_once() {
    let mut worker = worker(OnError::SetAside);
    worker.step(T0, Input::Feed(vec![work(0, "a")]));
    let effects = worker.step(T0, ran(0, unable()));
    assert_eq!(runs(&settle(&mut worker, T0, &effects)), []);
    assert_eq!(runs(&worker.step(T0, Input::Available)), [(vec![0], 1)]);
}

#[test]
fn attempts_without_a_handler_call_do_not_count_when_the_event_fails() {
    for on_error in [OnError::SetAside, OnError::Skip] {
        let mut worker = worker(on_error);
        worker.settings.backoff.attempts = 2;
        worker.settings.stalled = Some(Stalled { position: Position(0), attempts: 7, due: T0 });
        assert_eq!(runs(&worker.step(T0, Input::Feed(vec![work(0, "a"), work(1, "b")]))), [(vec![0], 1)]);
        let effects = worker.step(T0, ran(0, fault()));
        assert_eq!(describe(&report(&effects)), ["resume 0", "aside 0 false"], "{on_error:?}");
        assert_eq!(runs(&effects), [(vec![1], 1)]);
    }
}

#[test]
fn a_sequence_is_not_dead_while_its_handler_cannot_be_called() {
    let mut worker = worker(OnError::SetAside);
    let lease = SequenceLease::Claim(SegmentId(0), Epoch(7));
    let waits = SetAsideSequence {
        attempts: 50,
        due: Some(T0),
        lease: Some(lease),
        wait: WAIT,
        ..SetAsideSequence::untried(Position(0))
    };
    worker.step(T0, Input::SetAside { settled: 0, sequences: [(key("a"), waits)].into() });
    let report = report(&worker.step(T0, tried("a", [0], unable())));
    let [DeadLetterMove::Tried { failure, unable: true, .. }] = report.dead_letters.as_slice() else {
        panic!("{report:?}")
    };
    assert_eq!(
        (failure.attempt, failure.is_last(), failure.wait_ms),
        (50, false, 16_000),
        "no attempt; the waits double"
    );
}

#[test]
fn the_handlers_own_wait_is_used_and_the_last_attempt_is_marked() {
    let mut worker = worker(OnError::SetAside);
    let lease = SequenceLease::Claim(SegmentId(0), Epoch(7));
    let attempts = Backoff::default().attempts;
    let waits = SetAsideSequence {
        attempts: attempts - 1,
        due: Some(T0),
        lease: Some(lease),
        wait: WAIT,
        ..SetAsideSequence::untried(Position(0))
    };
    let effects = worker.step(T0, Input::SetAside { settled: 0, sequences: [(key("a"), waits)].into() });
    let retried =
        Effect::Try { sequence: key("a"), position: Position(0), attempt: attempts, lease, mask: 0, replaying: false };
    assert_eq!(effects, [retried]);
    let after = Some(Duration::from_secs(30));
    let fault = fault().map(|fault| Fault { after, ..fault });
    let report = report(&worker.step(T0, tried("a", [0], fault)));
    let [DeadLetterMove::Tried { failure, .. }] = report.dead_letters.as_slice() else { panic!("{report:?}") };
    assert_eq!((failure.attempt, failure.wait_ms, failure.is_last()), (attempts, 30_000, true));
}

#[test]
fn a_dead_letter_is_not_tried_again_before_the_log_has_processed_the_try() {
    let mut worker = worker(OnError::SetAside);
    let lease = Some(SequenceLease::Claim(SegmentId(0), Epoch(7)));
    let waits = SetAsideSequence { attempts: 1, due: Some(T0), lease, ..SetAsideSequence::untried(Position(0)) };
    let aside = |settled| Input::SetAside { settled, sequences: [(key("a"), waits)].into() };
    assert_eq!(worker.step(T0, aside(0)).len(), 1);
    assert_eq!(worker.step(T0, aside(0)), []);
    let report = report(&worker.step(T0, tried("a", [0], None)));
    assert_eq!(describe(&report), ["done 0"]);
    assert_eq!(worker.step(T0, aside(report.number - 1)), []);
    assert_eq!(worker.step(T0, aside(report.number)).len(), 1, "the log refused the report: it is tried again");
}

#[test]
fn p5_p6_only_events_behind_a_dropped_dead_letter_wait_for_the_end_of_its_try() {
    let mut worker = worker(OnError::SetAside);
    let lease = Some(SequenceLease::Claim(SegmentId(0), Epoch(7)));
    let waits = SetAsideSequence { attempts: 1, due: Some(T0), lease, ..SetAsideSequence::untried(Position(0)) };
    worker.step(T0, Input::SetAside { settled: 0, sequences: [(key("a"), waits)].into() });
    // An operator drops it, while the handler has it.
    worker.step(T0, Input::SetAside { settled: 0, sequences: [].into() });
    assert_eq!(runs(&worker.step(T0, Input::Feed(vec![work(1, "a"), work(2, "b")]))), [(vec![2], 1)]);
    let queued = SetAsideSequences::from([(key("a"), SetAsideSequence { position: Position(1), ..waits })]);
    assert_eq!(worker.step(T0, Input::SetAside { settled: 1, sequences: queued.clone() }), []);
    worker.step(T0, tried("a", [0], None));
    let effects = worker.step(T0, Input::SetAside { settled: 2, sequences: queued });
    assert!(matches!(effects[..], [Effect::Try { position: Position(1), .. }]), "{effects:?}");
}

#[test]
fn p10_concurrent_tries_are_bounded() {
    let mut worker = worker(OnError::SetAside);
    let lease = Some(SequenceLease::Loan { epoch: Epoch(8), segment: SegmentId(0), claim: Epoch(7) });
    let waits = SetAsideSequence { attempts: 4, due: Some(T0), lease, ..SetAsideSequence::untried(Position(0)) };
    let sequences = (0..3 * TRIES_MAX).map(|nth| (key(&format!("s{nth}")), waits)).collect();
    assert_eq!(worker.step(T0, Input::SetAside { settled: 0, sequences }).len(), TRIES_MAX);
    let effects = worker.step(T0, tried("s0", [0], None));
    assert_eq!(effects.iter().filter(|effect| matches!(effect, Effect::Try { .. })).count(), 1);
}

#[test]
fn a_paused_worker_reports_when_no_handler_runs() {
    let mut worker = worker(OnError::SetAside);
    assert_eq!(worker.step(T0, Input::SetPaused(true)), [Effect::ReportPaused]);
    assert_eq!(worker.step(T0, Input::Feed(vec![work(0, "a"), work(1, "b")])), [], "once");
    assert_eq!(runs(&worker.step(T0, Input::SetPaused(false))), [(vec![0, 1], 1)]);
    assert_eq!(worker.step(T0, Input::SetPaused(true)), [Effect::StopRun]);
    let effects = worker.step(T0, ran(1, None));
    assert!(matches!(effects.as_slice(), [Effect::Report(_), Effect::ReportPaused]), "after its report: {effects:?}");
}

#[test]
fn p5_a_segment_is_not_handed_over_while_a_handler_has_a_dead_letter() {
    let mut worker = worker(OnError::SetAside);
    let lease = Some(SequenceLease::Claim(SegmentId(0), Epoch(7)));
    let waits = SetAsideSequence { attempts: 1, due: Some(T0), lease, ..SetAsideSequence::untried(Position(0)) };
    worker.step(T0, Input::SetAside { settled: 0, sequences: [(key("a"), waits)].into() });
    assert_eq!(worker.step(T0, Input::Drain), []);
    let late = T0.after(Duration::from_secs(3_600));
    assert_eq!(worker.step(late, Input::Woken), [], "the next owner would call a handler beside this one");
    assert!(report(&worker.step(late, tried("a", [0], None))).drained);
}

#[test]
fn p6_a_segment_that_is_to_move_is_handled_while_a_retry_hangs() {
    let mut worker = worker(OnError::SetAside);
    let lease = Some(SequenceLease::Claim(SegmentId(0), Epoch(7)));
    let waits = |position| SetAsideSequence { due: Some(T0), lease, ..SetAsideSequence::untried(Position(position)) };
    worker.step(T0, Input::SetAside { settled: 0, sequences: [(key("a"), waits(0))].into() });
    worker.step(T0, Input::Feed(vec![work(1, "b")]));
    assert_eq!(worker.step(T0, Input::Drain), [], "the running event is not interrupted either");
    assert_eq!(report(&worker.step(T0, ran(1, None))).done, 1);
    assert_eq!(runs(&worker.step(T0, Input::Feed(vec![work(2, "b")]))), [(vec![2], 1)]);
    let sequences = [(key("a"), waits(0)), (key("c"), waits(3))].into();
    assert_eq!(worker.step(T0, Input::SetAside { settled: 0, sequences }), [], "it begins no other retry");
    // Once the retry ends, so does the worker.
    let effects = worker.step(T0, tried("a", [0], None));
    assert_eq!(effects.first(), Some(&Effect::StopRun));
    assert!(!report(&effects).drained);
    assert!(report(&worker.step(T0, ran(1, None))).drained);
}

#[test]
fn a_draining_worker_finishes_running_events_and_takes_no_more() {
    let mut worker = worker(OnError::SetAside);
    worker.step(T0, Input::Feed(vec![work(0, "a"), work(1, "b"), work(2, "c")]));
    assert_eq!(worker.step(T0, Input::Drain), [Effect::StopRun]);
    assert_eq!(worker.step(T0, Input::Feed(vec![work(3, "d")])), []);
    let effects = worker.step(T0, ran(1, None));
    assert_eq!(runs(&effects), []);
    let report = report(&effects);
    assert_eq!((report.done, report.drained), (1, true));
    assert_eq!(worker.step(T0, Input::Woken), [], "a drained worker sends nothing more");
}

#[test]
fn p6_a_flood_pauses_the_segment_and_is_reported() {
    let mut worker = worker(OnError::SetAside);
    let mut effects = Vec::new();
    for nth in 0..FLOOD_SEQUENCES.0 as u64 {
        assert_eq!(worker.status().reason, None);
        effects = worker.step(T0, Input::Feed(vec![work(nth, &format!("s{nth}"))]));
        assert_eq!(runs(&effects).len(), 1);
        effects = worker.step(T0, ran(0, fault()));
    }
    assert_eq!(describe(&report(&effects)).len(), 1, "the last one is set aside like the others: nothing is lost");
    assert_eq!(worker.status().phase, FLOODED);
    assert!(worker.status().reason.is_some_and(|reason| reason.ends_with("the last failure: no")));
    assert_eq!(runs(&worker.step(T0, Input::Feed(vec![work(99, "other")]))), []);
    let over = T0.after(FLOOD_REST);
    assert_eq!(worker.status().retry_at, Some(over));
    assert_eq!(runs(&worker.step(over, Input::Woken)), [(vec![99], 1)]);
}

#[test]
fn p6_a_flood_ends_when_a_sequence_recovers_and_a_lost_program_is_none() {
    let mut worker = worker(OnError::SetAside);
    let mut floods = |positions: core::ops::Range<u64>, kind| {
        let works: Vec<_> = positions.map(|nth| work(nth, &format!("s{nth}"))).collect();
        let fault = fault().map(|fault| Fault { kind, ..fault });
        let later = vec![fault.clone(); works.len() - 1];
        worker.step(T0, Input::Feed(works));
        worker.step(T0, Input::Ran(Ran { fault, later, ..Ran::default() }));
        worker.status().phase == FLOODED
    };
    assert!(!floods(0..60, FaultKind::Excused(crate::processor::dead_letter::Excuse::Lost)));
    assert!(floods(60..80, FaultKind::Retry));
    for (count, is_flooded) in [(80, true), (79, false)] {
        let sequences = (0..count).map(|nth| (key(&format!("s{nth}")), SetAsideSequence::untried(Position(nth))));
        worker.step(T0, Input::SetAside { settled: 2, sequences: sequences.collect() });
        assert_eq!(worker.status().phase == FLOODED, is_flooded);
    }
}

#[test]
fn p6_sequences_that_recover_are_no_flood() {
    let mut worker = worker(OnError::SetAside);
    let lease = Some(SequenceLease::Claim(SegmentId(0), Epoch(7)));
    for nth in 0..3 * FLOOD_SEQUENCES.0 as u64 {
        let name = format!("s{nth}");
        worker.step(T0, Input::Feed(vec![work(nth, &name)]));
        let failed = report(&worker.step(T0, ran(0, fault())));
        let waits = SetAsideSequence { attempts: 1, due: Some(T0), lease, ..SetAsideSequence::untried(Position(nth)) };
        let known = Input::SetAside { settled: failed.number, sequences: [(key(&name), waits)].into() };
        assert!(worker.step(T0, known).iter().any(|effect| matches!(effect, Effect::Try { .. })));
        let done = report(&worker.step(T0, tried(&name, [nth], None)));
        worker.step(T0, Input::SetAside { settled: done.number, sequences: [].into() });
        assert_ne!(worker.status().phase, FLOODED, "after {nth} failures");
    }
}

#[test]
fn p6_keys_that_fail_among_successes_are_no_flood() {
    let mut worker = worker(OnError::SetAside);
    for nth in 0..200 {
        assert_eq!(runs(&worker.step(T0, Input::Feed(vec![work(nth, &format!("s{nth}"))]))).len(), 1);
        worker.step(T0, if nth % 10 < 6 { ran(0, fault()) } else { ran(1, None) });
    }
}

#[test]
fn an_event_skipped_after_its_only_attempt_is_reported_and_blocks_nothing() {
    let mut worker = worker(OnError::Skip);
    worker.settings.backoff.attempts = 1;
    worker.step(T0, Input::Feed(vec![work(0, "a"), work(1, "a")]));
    let effects = worker.step(T0, ran(0, fault()));
    assert_eq!((describe(&report(&effects)), report(&effects).done), (vec!["aside 0 true".into()], 1));
    assert_eq!(runs(&effects), [(vec![1], 1)]);
}

#[test]
fn p10_a_cause_is_truncated_by_the_worker() {
    for on_error in [OnError::SetAside, OnError::Stop] {
        let mut worker = worker(on_error);
        worker.step(T0, Input::Feed(vec![work(0, "a")]));
        let fault = fault().map(|fault| Fault { cause: "\u{e9}".repeat(40), ..fault });
        let report = report(&worker.step(T0, ran(0, fault)));
        let [DeadLetterMove::SetAside { failure, .. } | DeadLetterMove::Stall { failure, .. }] =
            report.dead_letters.as_slice()
        else {
            panic!("{report:?}")
        };
        assert_eq!(failure.cause, "\u{e9}".repeat(32), "64 bytes, at a character's end");
    }
}

#[test]
fn p5_what_two_components_emit_for_one_event_is_kept_apart() {
    let mut worker = worker(OnError::SetAside);
    let lease = Some(SequenceLease::Claim(SegmentId(0), Epoch(7)));
    let waits = SetAsideSequence { attempts: 3, due: Some(T0), lease, ..SetAsideSequence::untried(Position(4)) };
    let dead_letters = [0, 1].map(|component| SequenceKey { component: ComponentId(component), name: "a".into() });
    let sequences = dead_letters.iter().map(|dead_letter| (dead_letter.clone(), waits)).collect();
    assert_eq!(worker.step(T0, Input::SetAside { settled: 0, sequences }).len(), 2);
    let event = |kind: &str| Event { kind: kind.into(), ..Event::default() };
    for (nth, dead_letter) in dead_letters.iter().enumerate() {
        let emitted = vec![(Position(4), vec![event(&format!("e{nth}"))].into())];
        let result = Input::Tried { sequence: dead_letter.clone(), positions: vec![Position(4)], fault: None, emitted };
        let [Emitted { position, dead_letter: Some((_, sequence)), output }] =
            &report(&worker.step(T0, result)).emitted[..]
        else {
            panic!("one event is emitted for each")
        };
        assert_eq!((*position, sequence, &output.events[0].kind), (Position(4), dead_letter, &format!("e{nth}")));
    }
}

#[test]
fn events_that_were_handled_beside_one_that_failed_are_done() {
    let mut worker = worker(OnError::SetAside);
    worker.step(T0, Input::Feed((0..5).map(|at| work(at, ["a", "b", "c", "d", "e"][at as usize])).collect()));
    let beside = |fault, later| Input::Ran(Ran { fault, later, ..Ran::default() });
    let effects = worker.step(T0, beside(fault(), vec![None, fault()]));
    assert_eq!(
        (describe(&report(&effects)), report(&effects).done),
        (vec!["aside 0 false".into(), "aside 2 false".into()], 3)
    );
    assert_eq!(runs(&effects), [(vec![3, 4], 1)]);
    // An event that cannot be handled blocks the segment: those after it are handled again.
    let effects = worker.step(T0, beside(unable(), vec![None]));
    assert_eq!(report(&effects).done, 0);
    assert_eq!(runs(&settle(&mut worker, T0.after(WAIT), &effects)), [(vec![3], 1)]);
    assert_eq!(runs(&worker.step(T0.after(WAIT), ran(1, None))), [(vec![4], 1)]);
}

#[test]
fn a_run_has_not_many_more_events_than_the_last_one_could_handle() {
    let mut worker = worker(OnError::SetAside);
    let length = |effects: &[Effect<TestEvent>]| runs(effects)[0].0.len();
    let effects = worker.step(T0, Input::Feed((0..400).map(|at| work(at, "a")).collect()));
    assert_eq!(length(&effects), 64);
    assert_eq!(length(&worker.step(T0, ran(1, None))), 16);
    assert_eq!(length(&worker.step(T0, ran(16, None))), 32);
}

#[test]
fn a_worker_that_is_drained_does_not_pass_an_event_that_blocks_its_segment() {
    let mut worker = worker(OnError::SetAside);
    worker.step(T0, Input::Feed(vec![work(0, "a"), work(1, "b"), work(2, "c")]));
    worker.step(T0, Input::Drain);
    let emitted = [0, 2].map(|at| (Position(at), vec![Event::default()].into())).into();
    let ran = Ran { handled: 1, fault: unable(), later: vec![None], emitted, ..Ran::default() };
    let report = report(&worker.step(T0, Input::Ran(ran)));
    let emitted: Vec<_> = report.emitted.iter().map(|emitted| emitted.position.0).collect();
    assert_eq!((report.done, emitted, report.drained), (1, vec![0], true), "the next owner handles 1 and 2");
}
