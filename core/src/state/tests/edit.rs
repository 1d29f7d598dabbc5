//! Edits of dead letters and of definitions.

use std::{vec, vec::Vec};

use super::{
    Log, OnError,
    dead_letters::{key, place, send, set_aside, set_up},
};
use crate::{
    command::{Change, DeadLetterMove, Invalid, NotFound, Outcome, RefusalReason, SequenceLease, TokenMove},
    common::{FeatureLevel, LimitExceeded, LimitName, Limits, Measured, Position},
    events::{Criteria, Criterion, DataKind},
    processor::{
        DefinitionEdit, Handler,
        dead_letter::{DeadLetterEdit, Failure, Payload, WaitsFor, Weight},
        replay::ResetTo,
    },
};

fn payload(bytes: usize) -> Option<Payload> {
    Some(Payload { kind: DataKind::Json, data: vec![b'1'; bytes] })
}

fn edit(name: &str, position: Option<u64>, payload: Option<Payload>) -> Change {
    Change::EditDeadLetter(
        "p".into(),
        DeadLetterEdit { sequence: key(name), position: position.map(Position), payload },
    )
}

fn tried(log: &Log, revision: u32, attempt: u32, last: bool) -> DeadLetterMove {
    let (segment, epoch) = place(log, "s0");
    let failure = Failure { attempt, cause: "no".into(), wait_ms: 1_000, random: 0, weight: Weight::of(last) };
    let (lease, sequence, position) = (SequenceLease::Claim(segment, epoch), key("s0"), Position(0));
    DeadLetterMove::Tried { lease, sequence, position, revision, failure, unable: false }
}

/// Returns a log in which the events 0 and 1 of `s0` are set aside, and the first one has failed for good.
fn dead() -> Log {
    let mut log = set_up(OnError::SetAside, 2);
    let (segment, epoch) = place(&log, "s0");
    let behind = DeadLetterMove::Queue { segment, epoch, sequence: key("s0"), position: Position(1), kind: "t".into() };
    let first = set_aside(&log, "s0", 0, 1);
    let token = TokenMove { segment, epoch, next: Position(2) };
    assert_eq!(send(&mut log, 1, vec![first, behind], vec![token]), []);
    let last = tried(&log, 0, 2, true);
    assert_eq!(send(&mut log, 1, vec![last], vec![]), []);
    assert_eq!(log.processor().set_aside[&key("s0")].waits_for, WaitsFor::Operator);
    log
}

fn payloads(log: &Log) -> Vec<Option<Payload>> {
    log.processor().set_aside[&key("s0")]
        .dead_letters
        .iter()
        .map(|dead_letter| dead_letter.edited.as_deref().cloned())
        .collect()
}

#[test]
fn an_edited_dead_letter_is_tried_now_and_an_earlier_try_is_not_counted() {
    let mut log = dead();
    let before = log.processor().set_aside[&key("s0")].revision;
    assert_eq!(log.change(edit("s0", None, payload(3))), Outcome::Changed(1));
    assert_eq!(payloads(&log), [payload(3), None]);
    let set_aside = &log.processor().set_aside[&key("s0")];
    assert_eq!((set_aside.waits_for, set_aside.first().attempts), (WaitsFor::NextTry, 0));
    let outdated = tried(&log, before, 3, true);
    assert_eq!(send(&mut log, 1, vec![outdated], vec![]), [RefusalReason::Fenced]);
    assert_eq!(log.change(edit("s0", Some(0), payload(3))), Outcome::Changed(0), "the same payload again");
    assert_eq!(log.change(edit("s0", None, None)), Outcome::Changed(1), "the event's own payload again");
    assert_eq!(payloads(&log), [None, None]);
}

#[test]
fn an_edit_of_a_later_dead_letter_leaves_the_schedule() {
    let mut log = dead();
    assert_eq!(log.change(edit("s0", Some(1), payload(3))), Outcome::Changed(1));
    assert_eq!(payloads(&log), [None, payload(3)]);
    assert_eq!(log.processor().set_aside[&key("s0")].waits_for, WaitsFor::Operator);
}

#[test]
fn an_edit_survives_a_replay_that_is_ended() {
    let mut log = dead();
    log.change(edit("s0", Some(1), payload(3)));
    log.reset(ResetTo::Beginning, None);
    assert!(log.processor().set_aside.is_empty(), "its event is handled again as it is in the log");
    log.reset(ResetTo::ReplayEnd, None);
    assert_eq!(payloads(&log), [None, payload(3)]);
}

#[test]
fn p10_edited_payloads_are_bounded_each_and_together() {
    let mut log = dead();
    let limits = Limits { edited_bytes_max: 1_500, event_bytes_max: 1_200, ..Limits::DEFAULT };
    assert_eq!(log.change(Change::SetLimits(limits)), Outcome::Done);
    let exceeded = |limit, max, got, of| -> Outcome {
        Outcome::Refused(RefusalReason::Invalid(Invalid::LimitExceeded(LimitExceeded { limit, max, got, of })))
    };
    let one = exceeded(LimitName::EventBytes, 1_200, 1_201, Measured::EditedPayload);
    assert_eq!(log.change(edit("s0", None, payload(1_201))), one);
    assert_eq!(log.change(edit("s0", None, payload(1_000))), Outcome::Changed(1));
    let all = exceeded(LimitName::EditedBytes, 1_500, 1_501, Measured::EditedPayloads);
    assert_eq!(log.change(edit("s0", Some(1), payload(501))), all);
    assert_eq!(log.change(edit("s0", Some(1), payload(400))), Outcome::Changed(1));
    assert_eq!(log.change(edit("s0", None, payload(1_100))), Outcome::Changed(1), "the previous payload is replaced");
    // A dead letter that a reset dropped keeps its payload.
    log.reset(ResetTo::At(Position(1)), None);
    assert_eq!(log.change(edit("s0", None, payload(1_101))), all);
}

#[test]
fn an_edit_of_what_is_not_set_aside_names_it() {
    let mut log = dead();
    let before = log.state.changed;
    let dead_letter = NotFound::DeadLetter { processor: "p".into(), sequence: "s0".into(), position: Position(7) };
    assert_eq!(log.change(edit("s0", Some(7), payload(1))), Outcome::Refused(RefusalReason::NotFound(dead_letter)));
    let refused = log.change(edit("s1", None, payload(1)));
    assert!(matches!(refused, Outcome::Refused(RefusalReason::NotFound(NotFound::Sequence { .. }))), "{refused:?}");
    assert_eq!(log.state.changed, before);
}

#[test]
fn an_edited_processor_keeps_its_progress_and_claims() {
    let mut log = set_up(OnError::SetAside, 2);
    let before = log.processor().clone();
    let edit = |edit: DefinitionEdit| Change::Edit("p".into(), edit);
    let stop = DefinitionEdit { on_error: Some(OnError::Stop), attempts: Some(3), ..DefinitionEdit::default() };
    assert_eq!(log.change(edit(stop.clone())), Outcome::Changed(1));
    assert_eq!(log.change(edit(stop)), Outcome::Changed(0));
    let after = log.processor();
    assert_eq!((after.definition.on_error, after.definition.backoff.attempts), (OnError::Stop, 3));
    assert_eq!(after.definition.backoff.max_ms, before.definition.backoff.max_ms);
    assert_eq!((&after.segments, after.generation), (&before.segments, before.generation));
    assert!(after.changed > before.changed, "its coordinators see the change");
}

#[test]
fn an_edit_that_a_processor_cannot_have_is_refused() {
    let mut log = set_up(OnError::SetAside, 2);
    let none = DefinitionEdit::default;
    let refused = |log: &mut Log, edit: DefinitionEdit| match log.change(Change::Edit("p".into(), edit)) {
        Outcome::Refused(RefusalReason::Invalid(why)) => why,
        other => panic!("{other:?}"),
    };
    let criteria = Some(Criteria(vec![Criterion { types: vec!["t".into()], tags: vec![] }]));
    let of_program = Invalid::OfProgram("p".into());
    assert_eq!(refused(&mut log, DefinitionEdit { criteria, ..none() }), of_program);
    let handler = Some(Handler::Exec("true".into()));
    assert_eq!(refused(&mut log, DefinitionEdit { handler, ..none() }), of_program);
    assert_eq!(refused(&mut log, DefinitionEdit { attempts: Some(0), ..none() }), Invalid::Backoff);
    assert_eq!(refused(&mut log, DefinitionEdit { first_ms: Some(0), ..none() }), Invalid::Backoff);

    let exec = |command: &str| Handler::Exec(command.into());
    let definition =
        crate::processor::Definition { name: "x".into(), handler: exec("a"), ..super::definition(OnError::Stop) };
    log.change(Change::Create(definition.into()));
    let long = DefinitionEdit { handler: Some(exec(&"x".repeat(20_000))), ..none() };
    let outcome = log.change(Change::Edit("x".into(), long));
    assert!(matches!(outcome, Outcome::Refused(RefusalReason::Invalid(Invalid::LimitExceeded(_)))), "{outcome:?}");
    let fits = DefinitionEdit { handler: Some(exec("b")), ..none() };
    assert_eq!(log.change(Change::Edit("x".into(), fits.clone())), Outcome::Changed(1));
    let embedded = DefinitionEdit { handler: Some(Handler::Embedded), ..none() };
    let outcome = log.change(Change::Edit("x".into(), embedded));
    assert_eq!(outcome, Outcome::Refused(RefusalReason::Invalid(Invalid::OfProgram("x".into()))));
    let unknown = log.change(Change::Edit("y".into(), fits));
    assert_eq!(unknown, Outcome::Refused(RefusalReason::NotFound(NotFound::Processor("y".into()))));
}

#[test]
fn an_edit_holds_until_the_program_declares_another_value() {
    let mut log = Log::of(1);
    log.create(OnError::Skip);
    let edit = DefinitionEdit { on_error: Some(OnError::Stop), attempts: Some(77), ..DefinitionEdit::default() };
    log.change(Change::Edit("p".into(), edit));
    for (declared, expected) in
        [(OnError::Skip, OnError::Stop), (OnError::SetAside, OnError::SetAside), (OnError::Skip, OnError::Skip)]
    {
        log.change(Change::Create(super::definition(declared).into()));
        let known = &log.processor().definition;
        assert_eq!((known.on_error, known.backoff.attempts), (expected, 77));
    }
}

#[test]
fn only_added_criteria_make_it_unknown_how_the_events_so_far_were_passed() {
    let of = |types: &[&str]| Criteria::types(types.iter().copied());
    for (level, types, known_from) in [
        (FeatureLevel::CURRENT, &["a", "b", "c"][..], 3),
        (FeatureLevel::CURRENT, &["a"], 0),
        (FeatureLevel::PROCESSES, &["a", "b", "c"], 0),
    ] {
        let mut log = set_up(OnError::SetAside, 3);
        let id = log.processor().id;
        let definition = &mut log.state.processors.get_mut(&id).unwrap().definition;
        (definition.handler, definition.criteria, log.state.level) = (Handler::Remote, of(&["a", "b"]), level);
        let edit = DefinitionEdit { criteria: Some(of(types)), ..DefinitionEdit::default() };
        assert_eq!(log.change(Change::Edit("p".into(), edit)), Outcome::Changed(1));
        assert_eq!(log.state.skips[&id].known_from, Position(known_from), "{types:?} at {level:?}");
    }
}

#[test]
fn a_replay_does_not_count_as_the_delivery_of_events_that_an_edit_has_added() {
    for as_new in [false, true] {
        let mut log = set_up(OnError::SetAside, 3);
        let id = log.processor().id;
        let definition = &mut log.state.processors.get_mut(&id).unwrap().definition;
        (definition.handler, definition.criteria) = (Handler::Exec("x".into()), Criteria::types(["a"]));
        let select = |log: &mut Log, types: &[&str]| {
            let edit = DefinitionEdit { criteria: Some(Criteria::types(types.iter().copied())), ..Default::default() };
            assert_eq!(log.change(Change::Edit("p".into(), edit)), Outcome::Changed(1));
        };
        let pass_all = |log: &mut Log| {
            let records = log.state.processors.get_mut(&id).unwrap().segments.values_mut();
            records.for_each(|record| record.token.advance(Position(3)));
        };
        pass_all(&mut log);
        select(&mut log, &["a", "b"]);
        log.change(if as_new { Change::ResetAsNew } else { Change::Reset }("p".into(), ResetTo::Beginning, None));
        log.drain();
        pass_all(&mut log);
        select(&mut log, &["a"]);
        let event = crate::events::Event { kind: "b".into(), ..Default::default() };
        let former = log.state.formerly_selected(log.processor());
        assert_eq!(former.iter().any(|it| it.contains(0, Position(1), &event)), as_new);
    }
}
