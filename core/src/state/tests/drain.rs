//! A reset is pending until handlers have ended and the user's database is surveyed.

use std::{vec, vec::Vec};

use super::{
    Log, OnError,
    dead_letters::{key, send, set_up},
    reset::{hook_done, lows, passed, phase, tokens},
};
use crate::{
    command::{Change, Command, Outcome, RefusalReason},
    common::{Epoch, FeatureLevel, Position},
    processor::replay::{Committed, PENDING_RESETS_MAX, ReplayPhase, ResetTo, SURVEY_SPANS_MAX, Span},
    segment::Segment,
};

fn request(log: &mut Log, to: ResetTo) {
    assert!(matches!(log.change(Change::Reset("p".into(), to, None)), Outcome::Changed(_)));
}

/// Reports that the database has the events at these positions.
fn survey(log: &mut Log, epoch: Epoch, positions: impl IntoIterator<Item = u64>) -> Vec<Outcome> {
    let span = |at| Span { from: Position(at), until: Position(at + 1), part: Segment::ROOT };
    let reports = Committed(positions.into_iter().map(span).collect()).reports(log.processor().id, epoch);
    reports.into_iter().map(|report| log.apply(Command::Surveyed(report))).collect()
}

#[test]
fn a_reset_in_a_log_of_an_earlier_level_takes_effect_in_its_own_entry() {
    let mut log = passed();
    log.state.level = FeatureLevel::RECHECKS;
    request(&mut log, ResetTo::Beginning);
    assert_eq!((lows(&log), phase(&log), log.state.resets.len()), (vec![0; 4], Some(ReplayPhase::Preparing), 0));
    assert_eq!(log.state.operations.back().unwrap().goal, None);
}

#[test]
fn p5_events_that_only_the_database_has_are_replayed_between_both_hooks() {
    let mut log = set_up(OnError::SetAside, 5);
    let before = log.state.issued.epoch;
    request(&mut log, ResetTo::Beginning);
    log.drain();
    assert_eq!(survey(&mut log, before, [4]), [Outcome::Refused(RefusalReason::Outdated)]);
    assert_eq!(survey(&mut log, before.next(), [0, 2]), [Outcome::Done]);
    assert_eq!(hook_done(&mut log, 1, ReplayPhase::Preparing), Outcome::Done);
    let (_, record) = log.processor().segment_of(key("s").hash()).unwrap();
    let replays = [0, 1, 2, 3, 4].map(|at| log.processor().replays(record, &key("s"), Position(at)));
    assert_eq!((replays, phase(&log)), ([true, false, true, false, false], Some(ReplayPhase::Running)));
    let moves = tokens(&log, 3);
    send(&mut log, 1, vec![], moves);
    let replay = log.processor().replay.as_ref().unwrap();
    assert_eq!((replay.phase, replay.committed.end()), (ReplayPhase::Ending, None));
}

#[test]
fn p10_a_long_survey_is_reported_in_parts() {
    let mut log = passed();
    request(&mut log, ResetTo::Beginning);
    log.drain();
    let epoch = log.state.issued.epoch;
    assert_eq!(survey(&mut log, epoch, 0..=SURVEY_SPANS_MAX as u64), [Outcome::Done, Outcome::Done]);
    assert_eq!(log.processor().replay.as_ref().unwrap().committed.0.len(), SURVEY_SPANS_MAX + 1);
}

#[test]
fn p10_pending_resets_are_bounded_and_the_latest_one_counts() {
    let mut log = passed();
    (0..2 * PENDING_RESETS_MAX).for_each(|_| request(&mut log, ResetTo::Beginning));
    log.reset(ResetTo::At(Position(3)), None);
    assert_eq!((lows(&log), log.processor().generation.0), (vec![3; 4], PENDING_RESETS_MAX as u64));
}

#[test]
fn an_operator_waits_for_running_handlers_but_not_for_a_program_to_start() {
    let mut log = passed();
    request(&mut log, ResetTo::Beginning);
    let goal = log.state.operations.back().unwrap().goal.clone().unwrap();
    assert!(!log.state.reached(&goal));
    for (node, live) in log.state.sessions.clone() {
        log.apply(Command::Expire(node, live.session));
    }
    assert!(log.state.reached(&goal));
    assert_eq!(log.state.after_resets(log.processor().id).unwrap().low(), Some(Position(0)));
    log.change(Change::Delete("p".into()));
    assert!(log.state.resets.is_empty());
}

#[test]
fn p5_a_reset_to_the_head_skips_no_event_that_was_appended_after_it() {
    let mut log = set_up(OnError::SetAside, 9);
    request(&mut log, ResetTo::Head);
    // Four of the events arrive after the request, and one segment passes them.
    log.state.resets.values_mut().for_each(|pending| pending.resets[0].head = Position(5));
    let first = tokens(&log, 9).into_iter().take(1).collect();
    send(&mut log, 1, vec![], first);
    log.drain();
    assert_eq!((lows(&log), phase(&log)), (vec![9, 5, 5, 5], None));
}
