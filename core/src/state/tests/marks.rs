//! A confirmed change does what its dry run showed.

use std::{string::ToString, vec};

use super::{dead_letters::*, *};
use crate::{
    command::{DeadLetterChange, Mark, Preview, RefusalReason, Selection},
    common::Position,
    processor::dead_letter::DeadLetterEdit,
};

const OUTDATED: Outcome = Outcome::Refused(RefusalReason::Outdated);

fn fail(log: &mut Log, name: &str, position: u64) {
    let dead_letter = set_aside(log, name, position, 1);
    assert_eq!(send(log, 1, vec![dead_letter], vec![]), []);
}

/// Makes a dry run of a change, and confirms it after something else has happened.
fn confirm(log: &mut Log, change: Change, meanwhile: impl FnOnce(&mut Log)) -> Outcome {
    let as_of = log.state.mark(&change).and_then(|mark| Mark::parse(&mark.to_string()));
    meanwhile(log);
    let operate = Operate { operation: Uuid::from_u128(log.index.into()), principal: None, reason: None, change };
    let command = Command::Previewed(operate, Preview { as_of, skipped: 0 });
    let outcome = log.apply(command.clone());
    assert_eq!(log.apply(command), outcome, "a repetition has the same outcome");
    outcome
}

fn drop_of(selection: Selection) -> Change {
    Change::DeadLetters("p".into(), selection, DeadLetterChange::Drop)
}

#[test]
fn a_drop_spares_later_dead_letters_and_is_refused_for_earlier_ones() {
    let mut log = set_up(OnError::SetAside, 6);
    fail(&mut log, "s1", 1);
    assert_eq!(confirm(&mut log, drop_of(Selection::All), |log| fail(log, "s4", 4)), Outcome::Changed(1));
    assert_eq!(confirm(&mut log, drop_of(Selection::All), |log| fail(log, "s3", 3)), OUTDATED);
    assert_eq!((log.processor().dead_letters, log.processor().skipped), (2, 1));
}

#[test]
fn a_refusal_keeps_the_text_that_selected_the_causes() {
    let mut log = set_up(OnError::SetAside, 6);
    fail(&mut log, "s4", 4);
    assert_eq!(confirm(&mut log, drop_of(Selection::Caused("failed".into())), |log| fail(log, "s3", 3)), OUTDATED);
    assert_eq!(log.state.storage.copies.searches["failed"], [Position(3), Position(4)].into());
}

#[test]
fn an_edit_does_not_overwrite_another() {
    let mut log = set_up(OnError::SetAside, 1);
    fail(&mut log, "s0", 0);
    let edit = |json: &str| Change::EditDeadLetter("p".into(), DeadLetterEdit::json("s0", json));
    assert_eq!(confirm(&mut log, edit("1"), |log| drop(log.change(edit("2")))), OUTDATED);
    assert_eq!(confirm(&mut log, edit("1"), |_| {}), Outcome::Changed(1));
}

#[test]
fn a_mark_is_void_for_another_processor_of_the_same_name() {
    let recreate = |log: &mut Log| {
        log.change(Change::Delete("p".into()));
        log.create(OnError::SetAside);
    };
    for change in [Change::Delete("p".into()), Change::Reset("p".into(), ResetTo::Head, None), drop_of(Selection::All)]
    {
        assert_eq!(confirm(&mut set_up(OnError::SetAside, 1), change, recreate), OUTDATED);
    }
}

/// If this fails, the confirmed changes in existing logs would be refused when they are applied again.
#[test]
fn golden_marks() {
    let mut log = set_up(OnError::SetAside, 3);
    fail(&mut log, "s1", 1);
    let edit = Change::EditDeadLetter("p".into(), DeadLetterEdit::json("s1", "1"));
    log.change(edit.clone());
    let dead_letters = |change| Change::DeadLetters("p".into(), Selection::All, change);
    let changes = [
        Change::Reset("p".into(), ResetTo::Head, None),
        Change::Reset("p".into(), ResetTo::Beginning, None),
        dead_letters(DeadLetterChange::Retry),
        dead_letters(DeadLetterChange::Skip),
        dead_letters(DeadLetterChange::Drop),
        edit,
        Change::Delete("p".into()),
        Change::SkipEvent("p".into(), crate::common::SegmentId(0), Position(0)),
        Change::Promote("p".into(), crate::processor::version::Promote::default()),
        Change::Leave(NodeId(2)),
    ];
    let marks = changes.map(|change| log.state.mark(&change).unwrap().to_string()).join(" ");
    assert_eq!(crate::common::hash::xxh64(marks.as_bytes(), 0), 7_701_473_004_519_346_582, "{marks}");
}
