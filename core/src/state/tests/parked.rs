//! Parked events are pending work, not failures.

use std::{vec, vec::Vec};

use super::{
    Log, OnError,
    dead_letters::{failed, failure, key, place, send, set_aside, set_up},
    versions::{assign, create, meant, of_version, pass, promote, release, replays},
};
use crate::{
    command::{Change, DeadLetterChange, DeadLetterMove, Outcome, RefusalReason, Selection, SequenceLease},
    common::{ComponentId, FeatureLevel, Position},
    processor::{
        Definition, Sequencing, Start,
        dead_letter::DeadLetterEdit,
        replay::{ReplayPhase, ResetTo},
        skips::{Passed, SkippedBy},
        version::{Promote, Role},
    },
    state::{DeliveryStatus, Routed},
};

/// Returns the moves that park events of `s0` in a version.
fn park(log: &Log, version: &str, positions: &[u64]) -> Vec<DeadLetterMove> {
    let (segment, record) = log.state.processor(version).unwrap().segment_of(key("s0").hash()).unwrap();
    let (segment, epoch) = (*segment, record.claim.epoch);
    let queue = |position| DeadLetterMove::Queue { segment, epoch, sequence: key("s0"), position, kind: "t".into() };
    positions.iter().copied().map(Position).map(queue).collect()
}

/// Reports that a version has handled the first dead letter of `s0`.
fn handle(log: &mut Log, version: &str) {
    let processor = log.state.processor(version).unwrap();
    let (segment, record) = processor.segment_of(key("s0").hash()).unwrap();
    let lease = SequenceLease::Claim(*segment, record.claim.epoch);
    let position = processor.set_aside[&key("s0")].first().position;
    pass(log, version, 0, vec![DeadLetterMove::Done { lease, sequence: key("s0"), position, skipped: false }]);
}

/// Returns a processor that has passed eight events, of which those at 2 and 5 are parked.
fn with_parked() -> Log {
    let mut log = set_up(OnError::SetAside, 8);
    let parked = park(&log, "p", &[2, 5]);
    pass(&mut log, "p", 8, parked);
    log
}

fn change_all(log: &mut Log, change: DeadLetterChange) -> Outcome {
    log.change(Change::DeadLetters("p".into(), Selection::All, change))
}

fn event(position: u64) -> Routed {
    Routed::delivered(Position(position), ComponentId(0), Some(key("s0")))
}

#[test]
fn commands_on_dead_letters_see_a_parked_sequence_only_once_it_fails() {
    let mut log = with_parked();
    let (segment, epoch) = place(&log, "s0");
    let (lease, position, failure) = (SequenceLease::Claim(segment, epoch), Position(2), failure(0, false));
    let unable = DeadLetterMove::Tried { lease, sequence: key("s0"), position, revision: 0, failure, unable: true };
    let mut outage = with_parked();
    assert_eq!(send(&mut outage, 1, vec![unable], vec![]), []);
    for log in [&mut log, &mut outage] {
        for change in [DeadLetterChange::Retry, DeadLetterChange::Skip, DeadLetterChange::Drop] {
            assert_eq!(change_all(log, change), Outcome::Changed(0));
        }
        let edited = log.change(Change::EditDeadLetter("p".into(), DeadLetterEdit::json("s0", "1")));
        assert!(matches!(edited, Outcome::Refused(RefusalReason::NotFound(_))), "{edited:?}");
        assert!(matches!(log.state.delivery_status(log.processor(), &event(5)), DeliveryStatus::Pending));
        assert_eq!((log.processor().dead_letters, log.processor().failed_events()), (2, 0));
    }
    let sent = failed(&log, "s0", 2, 1, false);
    send(&mut log, 1, vec![sent], vec![]);
    assert_eq!(change_all(&mut log, DeadLetterChange::Drop), Outcome::Changed(1));
}

#[test]
fn a_sequence_that_has_failed_stays_listed_until_it_has_caught_up() {
    let mut log = set_up(OnError::SetAside, 8);
    let sent = [vec![set_aside(&log, "s0", 0, 1)], park(&log, "p", &[1, 2])].concat();
    pass(&mut log, "p", 8, sent);
    change_all(&mut log, DeadLetterChange::Skip);
    assert_eq!(log.processor().failed_events(), 2);
    handle(&mut log, "p");
    assert_eq!(log.processor().failed_events(), 1);
}

#[test]
fn a_sequence_stays_parked_after_a_success_and_is_never_parked_at_an_earlier_level() {
    for (level, parked) in [(FeatureLevel::SAFE_DEFAULTS, 1), (FeatureLevel::BLAME, 0)] {
        let mut log = set_up(OnError::SetAside, 8);
        log.state.level = level;
        let sent = park(&log, "p", &[1, 2]);
        pass(&mut log, "p", 8, sent);
        handle(&mut log, "p");
        assert_eq!(log.processor().parked().count(), parked);
    }
}

#[test]
fn p5_the_next_version_handles_parked_events_as_new_and_a_rollback_replays_them() {
    let mut log = with_parked();
    create(&mut log, 2);
    assign(&mut log);
    assert_eq!(log.state.readable_until(log.state.processor("p@2").unwrap()), Position(2));
    assert_eq!(promote(&mut log, 2), Outcome::Changed(1));
    pass(&mut log, "p@2", 2, vec![]);
    release(&mut log, "p", |_| 8);
    assert_eq!(meant(&log, "p"), Some(("p@2".into(), Role::Present)));
    let marks = [replays(&log, "s0", 2), replays(&log, "s3", 3), replays(&log, "s0", 5)];
    assert_eq!(marks, [false, true, false].map(Some));

    assign(&mut log);
    pass(&mut log, "p", 4, vec![]);
    promote(&mut log, 1);
    release(&mut log, "p", |_| 4);
    assert_eq!(meant(&log, "p"), Some(("p".into(), Role::Present)));
    assert_eq!([2, 5].map(|at| log.processor().was_committed(key("s0").hash(), Position(at))), [true, false]);
}

#[test]
fn p5_a_rollback_replays_parked_events_that_a_reset_of_the_replaced_version_has_dropped() {
    let mut log = with_parked();
    create(&mut log, 2);
    assign(&mut log);
    promote(&mut log, 2);
    pass(&mut log, "p@2", 2, vec![]);
    release(&mut log, "p", |_| 8);
    log.change(Change::Reset("p@1".into(), ResetTo::Beginning, None));
    assign(&mut log);
    pass(&mut log, "p", 4, vec![]);
    promote(&mut log, 1);
    release(&mut log, "p", |_| 4);
    assert_eq!(meant(&log, "p"), Some(("p".into(), Role::Present)));
    assert_eq!([2, 5].map(|at| replays(&log, "s0", at)), [true, false].map(Some));
}

#[test]
fn p5_a_rollback_does_not_replay_the_dropped_events_behind_a_failed_one() {
    let mut log = set_up(OnError::SetAside, 8);
    let sent = [vec![set_aside(&log, "s0", 2, 1)], park(&log, "p", &[5])].concat();
    pass(&mut log, "p", 8, sent);
    create(&mut log, 2);
    assign(&mut log);
    pass(&mut log, "p@2", 8, vec![]);
    log.change(Change::Promote("p".into(), Promote { version: Some(2), force: false, leave_letters: true }));
    release(&mut log, "p", |_| 8);
    assert_eq!(meant(&log, "p"), Some(("p@2".into(), Role::Present)));
    log.change(Change::Reset("p@1".into(), ResetTo::At(Position(3)), None));
    assign(&mut log);
    promote(&mut log, 1);
    release(&mut log, "p", |_| 8);
    assert_eq!(meant(&log, "p"), Some(("p".into(), Role::Present)));
    assert_eq!(replays(&log, "s0", 5), Some(false));
}

#[test]
fn p5_a_version_with_other_sequences_continues_at_the_first_parked_event() {
    let mut log = with_parked();
    let whole = Definition { sequencing: Sequencing::Whole, segments: 1, ..of_version(2, Start::Beginning) };
    log.change(Change::Create(whole.into()));
    assign(&mut log);
    pass(&mut log, "p@2", 1, vec![]);
    promote(&mut log, 2);
    pass(&mut log, "p@2", 2, vec![]);
    release(&mut log, "p", |_| 8);
    assert_eq!(meant(&log, "p"), Some(("p@2".into(), Role::Present)));
    assert_eq!(replays(&log, "", 2), Some(false));
}

#[test]
fn a_promotion_waits_for_earlier_parked_events_of_the_next_version_but_not_for_later_ones() {
    let mut log = set_up(OnError::SetAside, 8);
    create(&mut log, 2);
    assign(&mut log);
    pass(&mut log, "p", 4, vec![]);
    promote(&mut log, 2);
    pass(&mut log, "p", 8, vec![]);
    let parked = park(&log, "p@2", &[2, 5]);
    pass(&mut log, "p@2", 8, parked);
    assert_eq!(meant(&log, "p").unwrap().1, Role::Present);
    log.index += 5_000;
    handle(&mut log, "p@2");
    assert_eq!(meant(&log, "p").unwrap().1, Role::Leaving);
}

#[test]
fn a_reset_skips_the_parked_events_before_its_position_and_delivers_the_others_as_new() {
    let mut log = with_parked();
    assert_eq!(log.reset(ResetTo::Head, None), Outcome::Changed(6));
    assert!(log.processor().set_aside.is_empty() && log.processor().dead_letters == 0);
    let parked = event(5);
    let status = log.state.delivery_status(log.processor(), &parked);
    assert!(matches!(status, DeliveryStatus::Passed(Passed::Skipped(SkippedBy::Reset))), "{status:?}");

    let mut log = with_parked();
    log.reset(ResetTo::At(Position(4)), None);
    assert!(log.processor().set_aside.is_empty());
    assert_eq!([replays(&log, "s4", 4), replays(&log, "s0", 5)], [Some(true), Some(false)]);
}

#[test]
fn a_replay_runs_until_its_parked_events_are_handled() {
    let mut log = set_up(OnError::SetAside, 8);
    create(&mut log, 2);
    promote(&mut log, 2);
    release(&mut log, "p", |_| 0);
    assign(&mut log);
    pass(&mut log, "p", 8, vec![]);
    log.reset(ResetTo::Beginning, None);
    let phase = |log: &Log| log.processor().replay.as_ref().unwrap().phase;
    let parked = park(&log, "p", &[2]);
    pass(&mut log, "p", 8, parked);
    assert_eq!(phase(&log), ReplayPhase::Running);
    handle(&mut log, "p");
    assert_eq!(phase(&log), ReplayPhase::Ended);
}
