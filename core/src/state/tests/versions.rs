//! Versions of a processor, and promotions.

use std::{format, string::String, vec, vec::Vec};

use proptest::{collection::vec, option, prelude::*};

use super::{
    Log, OnError,
    dead_letters::{key, set_aside, set_up},
};
use crate::{
    command::{
        Advance, Assign, Change, Command, DeadLetterMove, Existing, HandOver, Invalid, Move, NotFound, Outcome,
        Progress, RefusalReason, TokenMove,
    },
    common::{FeatureLevel, LogIndex, NodeId, Position, ProcessorId, SegmentId, hash},
    processor::{
        Definition, Handler, Sequencing, Start,
        replay::ResetTo,
        version::{Promote, Role, full_name, split},
    },
};

pub(super) fn of_version(version: u32, start: Start) -> Definition {
    let handler = Handler::Exec("true".into());
    Definition { name: full_name("p", version), handler, start, ..super::definition(OnError::SetAside) }
}

pub(super) fn create(log: &mut Log, version: u32) -> Outcome {
    log.change(Change::Create(of_version(version, Start::Beginning).into()))
}

pub(super) fn promote(log: &mut Log, version: impl Into<Option<u32>>) -> Outcome {
    log.change(Change::Promote("p".into(), Promote { version: version.into(), ..Promote::default() }))
}

fn refused(why: Invalid) -> Outcome {
    Outcome::Refused(RefusalReason::Invalid(why))
}

/// Returns the name in the log and the role of the processor that `name` means.
pub(super) fn meant(log: &Log, name: &str) -> Option<(String, Role)> {
    log.state.processor(name).map(|processor| (processor.definition.name.clone(), processor.role))
}

/// Gives all segments without an owner to node 1, as far as they may have one.
pub(super) fn assign(log: &mut Log) {
    let free = log.state.processors.values().flat_map(|processor| {
        let free = processor.segments.iter().filter(|(_, record)| record.claim.owner.is_none());
        free.map(|(segment, _)| Move { processor: processor.id, segment: *segment, to: NodeId(1) })
    });
    let assign = Assign { generation: log.state.generation, moves: free.collect() };
    log.apply(Command::Assign(assign));
}

/// Reports that all segments of a version have passed the events before `next`.
pub(super) fn pass(log: &mut Log, name: &str, next: u64, dead_letters: Vec<DeadLetterMove>) -> Outcome {
    let processor = log.state.processor(name).unwrap();
    let owned = processor.segments.iter().filter(|(_, record)| record.claim.owner.is_some());
    let tokens = owned.map(|(id, record)| TokenMove { segment: *id, epoch: record.claim.epoch, next: Position(next) });
    let items = vec![Progress { processor: processor.id, scanned: None, tokens: tokens.collect(), dead_letters }];
    let (session, as_of) = (log.session(1).unwrap(), LogIndex(log.index));
    log.apply(Command::Advance(Advance { node: NodeId(1), session, as_of, items }))
}

/// Hands over all segments of a version that must leave their owner, with these final positions.
pub(super) fn release(log: &mut Log, name: &str, next: impl Fn(SegmentId) -> u64) {
    let session = log.session(1).unwrap();
    let processor = log.state.processor(name).unwrap().clone();
    for (id, record) in processor.segments.iter().filter(|(_, record)| record.claim.owner.is_some()) {
        assert!(processor.must_leave(record));
        log.apply(Command::HandOver(HandOver {
            node: NodeId(1),
            session,
            processor: processor.id,
            segment: *id,
            epoch: record.claim.epoch,
            next: Position(next(*id)),
            to: Some(NodeId(1)),
            dead_letters: vec![],
        }));
    }
}

/// Returns whether the event at `position` of the stream `name` is a replay for the version that `p` means; none if it
/// has passed the event.
pub(super) fn replays(log: &Log, name: &str, position: u64) -> Option<bool> {
    let (hash, position) = (hash::sequence(name.as_bytes()), Position(position));
    let processor = log.state.processor("p").unwrap();
    let record = processor.segment_of(hash).unwrap().1;
    record.token.wants(hash, position).then(|| processor.replays(record, &key(name), position))
}

#[test]
fn a_version_follows_the_present_one_and_continues_exactly_where_that_ended() {
    let mut log = set_up(OnError::SetAside, 8);
    assert_eq!(promote(&mut log, None), refused(Invalid::NothingToPromote("p".into())));
    assert_eq!(create(&mut log, 2), Outcome::Changed(1));
    assign(&mut log);
    assert_eq!(meant(&log, "p"), Some(("p".into(), Role::Present)));
    let readable = |log: &Log| log.state.readable_until(log.state.processor("p@2").unwrap());
    assert_eq!(readable(&log), Position(0));
    pass(&mut log, "p", 4, vec![]);
    assert_eq!(readable(&log), Position(4), "it does not pass the present version");
    let next = log.state.processor("p@2").unwrap();
    assert!(next.replays(&next.segments[&SegmentId(0)], &key("s0"), Position(0)));

    assert_eq!(promote(&mut log, None), Outcome::Changed(1));
    assert_eq!(meant(&log, "p"), Some(("p".into(), Role::Present)), "the other one is behind");
    pass(&mut log, "p@2", 4, vec![]);
    assert_eq!(meant(&log, "p"), Some(("p".into(), Role::Leaving)));
    assert!(log.state.balance_view(log.state.recorded).processors[0].claims.is_empty(), "no node gets them");
    // Each segment ends at another position.
    release(&mut log, "p", |segment| 4 + u64::from(segment.0));
    assert_eq!(meant(&log, "p"), Some(("p@2".into(), Role::Present)));
    assert_eq!(meant(&log, "p@1"), Some(("p".into(), Role::Previous)));
    for name in super::names(8) {
        let ended = log.state.processor("p@1").unwrap().segment_of(hash::sequence(name.as_bytes())).unwrap().1;
        for position in 4..8 {
            let was_passed = Position(position) < ended.token.low();
            assert_eq!(replays(&log, &name, position), Some(was_passed), "{name} at {position}");
        }
    }
    assign(&mut log);
    assert!(log.state.processor("p@1").unwrap().segments.values().all(|record| record.claim.owner.is_none()));
}

#[test]
fn the_previous_version_returns_without_catching_up() {
    let mut log = set_up(OnError::SetAside, 8);
    create(&mut log, 2);
    assign(&mut log);
    promote(&mut log, 2);
    release(&mut log, "p", |_| 0);
    pass(&mut log, "p", 6, vec![]);
    assert_eq!(promote(&mut log, 1), Outcome::Changed(1));
    assert_eq!(meant(&log, "p"), Some(("p@2".into(), Role::Leaving)));
    release(&mut log, "p", |_| 6);
    assert_eq!(meant(&log, "p"), Some(("p".into(), Role::Present)));
    assert_eq!([5, 6].map(|position| replays(&log, "s0", position)), [Some(true), Some(false)]);
    assert_eq!(promote(&mut log, 1), Outcome::Changed(0));
    let unknown = Outcome::Refused(RefusalReason::NotFound(NotFound::Processor("p@7".into())));
    assert_eq!(promote(&mut log, 7), unknown);
}

#[test]
fn a_promotion_under_load_waits_for_what_was_passed_a_moment_ago() {
    let mut log = set_up(OnError::SetAside, 8);
    create(&mut log, 2);
    assign(&mut log);
    pass(&mut log, "p", 2, vec![]);
    promote(&mut log, 2);
    log.index += 5_000;
    pass(&mut log, "p", 6, vec![]);
    pass(&mut log, "p@2", 2, vec![]);
    assert_eq!(meant(&log, "p").unwrap().1, Role::Present, "five seconds behind");
    pass(&mut log, "p", 8, vec![]);
    pass(&mut log, "p@2", 6, vec![]);
    assert_eq!(meant(&log, "p").unwrap().1, Role::Leaving, "milliseconds behind");
}

#[test]
fn dead_letters_are_left_only_if_the_operator_says_so() {
    let mut log = set_up(OnError::SetAside, 1);
    let dead_letter = set_aside(&log, "s0", 0, 1);
    pass(&mut log, "p", 1, vec![dead_letter]);
    create(&mut log, 2);
    assert_eq!(promote(&mut log, 2), refused(Invalid::DeadLettersLeft { processor: "p".into(), dead_letters: 1 }));
    let forced = Promote { force: true, leave_letters: true, version: None };
    assert_eq!(log.change(Change::Promote("p".into(), forced)), Outcome::Changed(1));
    let previous = log.state.processor("p@1").unwrap();
    assert!(previous.role == Role::Previous && previous.set_aside.contains_key(&key("s0")));
    assert!(previous.segments.values().all(|record| record.claim.owner.is_none()), "its owners are fenced");
}

#[test]
fn a_promotion_waits_for_events_that_are_set_aside_meanwhile() {
    let mut log = set_up(OnError::SetAside, 3);
    create(&mut log, 2);
    assign(&mut log);
    promote(&mut log, 2);
    assert_eq!(meant(&log, "p").unwrap().1, Role::Leaving);
    let dead_letter = set_aside(&log, "s0", 0, 1);
    pass(&mut log, "p", 1, vec![dead_letter]);
    assert_eq!(meant(&log, "p"), Some(("p".into(), Role::Present)), "its owners return, and try it again");
    let left = Promote { leave_letters: true, ..Promote::default() };
    assert_eq!(promote(&mut log, 2), Outcome::Changed(0));
    assert_eq!(log.change(Change::Promote("p".into(), left)), Outcome::Changed(1));
    pass(&mut log, "p@2", 1, vec![]);
    assert_eq!(meant(&log, "p"), Some(("p".into(), Role::Leaving)));
    release(&mut log, "p", |_| 3);
    assert_eq!(meant(&log, "p"), Some(("p@2".into(), Role::Present)));
}

#[test]
fn an_event_that_the_replaced_version_has_set_aside_is_new_for_the_other_one() {
    let mut log = set_up(OnError::SetAside, 3);
    let dead_letter = set_aside(&log, "s1", 1, 1);
    pass(&mut log, "p", 3, vec![dead_letter]);
    create(&mut log, 2);
    let forced = Promote { force: true, leave_letters: true, version: None };
    log.change(Change::Promote("p".into(), forced));
    assert_eq!(
        [0, 1, 2].map(|position| replays(&log, &format!("s{position}"), position)),
        [true, false, true].map(Some)
    );
    assign(&mut log);
    pass(&mut log, "p", 3, vec![]);
    assert!(log.state.processor("p").unwrap().replay.as_ref().unwrap().dropped.is_empty());
}

#[test]
fn p5_a_version_that_has_inherited_unlisted_dead_letters_cannot_skip_them() {
    for is_listed in [true, false] {
        let mut log = set_up(OnError::SetAside, 3);
        let dead_letter = set_aside(&log, "s1", 1, 1);
        pass(&mut log, "p", 3, vec![dead_letter]);
        let set_aside = log.state.processors.values_mut().flat_map(|processor| processor.set_aside.values_mut());
        set_aside
            .filter(|_| !is_listed)
            .for_each(|aside| assert!(aside.dead_letters.push_unlisted(Position(2), false)));
        create(&mut log, 2);
        log.change(Change::Promote("p".into(), Promote { force: true, leave_letters: true, version: None }));
        let expected = if is_listed { Outcome::Changed(3) } else { refused(Invalid::NoReplay("p".into())) };
        assert_eq!(log.reset(ResetTo::ReplayEnd, None), expected);
    }
}

/// Returns version 2 in place, reset while the second of three events was set aside, and version 3 behind it.
fn reset_with_a_dead_letter() -> Log {
    let mut log = set_up(OnError::SetAside, 3);
    create(&mut log, 2);
    promote(&mut log, 2);
    release(&mut log, "p", |_| 0);
    create(&mut log, 3);
    assign(&mut log);
    let dead_letter = set_aside(&log, "s1", 1, 1);
    pass(&mut log, "p", 3, vec![dead_letter]);
    assert_eq!(log.reset(ResetTo::Beginning, None), Outcome::Changed(3));
    log
}

#[test]
fn p5_a_promotion_waits_for_an_event_whose_dead_letter_a_reset_has_dropped() {
    let mut log = reset_with_a_dead_letter();
    assert_eq!(promote(&mut log, 1), Outcome::Changed(1));
    assert_eq!(meant(&log, "p").unwrap().1, Role::Present, "no version has handled the event");
    pass(&mut log, "p", 2, vec![]);
    assert_eq!(meant(&log, "p").unwrap().1, Role::Leaving);
}

#[test]
fn p5_an_event_whose_dead_letter_a_reset_has_dropped_is_new_after_a_forced_promotion() {
    let mut log = reset_with_a_dead_letter();
    log.change(Change::Promote("p".into(), Promote { force: true, ..Promote::default() }));
    assert_eq!(meant(&log, "p"), Some(("p@3".into(), Role::Present)));
    assert_eq!([replays(&log, "s0", 0), replays(&log, "s1", 1)], [Some(true), Some(false)]);
}

#[test]
fn segments_that_were_being_split_when_their_version_was_replaced_have_owners_once_it_returns() {
    let mut log = set_up(OnError::SetAside, 1);
    create(&mut log, 2);
    log.change(Change::Split("p".into(), Some(SegmentId(0))));
    for version in [2, 1] {
        let forced = Promote { force: true, version: Some(version), ..Promote::default() };
        assert_eq!(log.change(Change::Promote("p".into(), forced)), Outcome::Changed(1));
    }
    assign(&mut log);
    let processor = log.state.processor("p").unwrap();
    assert!(processor.segments.values().all(|record| record.claim.owner.is_some() && record.reshape.is_none()));
}

#[test]
fn a_pending_promotion_is_cancelled_by_promoting_the_present_version_or_deleting_the_next() {
    let mut log = set_up(OnError::SetAside, 1);
    for cancel in
        [Change::Promote("p".into(), Promote { version: Some(1), ..Promote::default() }), Change::Delete("p@2".into())]
    {
        create(&mut log, 2);
        promote(&mut log, 2);
        assert_eq!(meant(&log, "p"), Some(("p".into(), Role::Leaving)));
        assert_eq!(log.change(cancel), Outcome::Changed(1));
        assert_eq!(meant(&log, "p"), Some(("p".into(), Role::Present)));
        assert!(log.state.promotions.is_empty());
    }
}

#[test]
fn a_version_with_other_sequences_replays_what_all_segments_have_passed() {
    let mut log = set_up(OnError::SetAside, 8);
    let whole = Definition { sequencing: Sequencing::Whole, segments: 1, ..of_version(2, Start::Beginning) };
    log.change(Change::Create(whole.into()));
    promote(&mut log, 2);
    release(&mut log, "p", |segment| 3 + u64::from(segment.0));
    assert_eq!([2, 3].map(|position| replays(&log, "", position)), [Some(true), Some(false)]);
}

#[test]
fn the_version_in_place_is_deleted_last_and_older_ones_do_not_come_back() {
    let mut log = Log::of(1);
    assert_eq!(create(&mut log, 2), Outcome::Changed(1));
    assert_eq!(meant(&log, "p"), Some(("p@2".into(), Role::Present)), "the first one created is in place");
    let older = Outcome::Refused(RefusalReason::Exists(Existing::Version { processor: "p".into(), version: 2 }));
    assert_eq!(create(&mut log, 1), older);
    create(&mut log, 3);
    let delete = |log: &mut Log, name: &str| log.change(Change::Delete(name.into()));
    assert_eq!(delete(&mut log, "p"), refused(Invalid::HasVersions("p".into())));
    promote(&mut log, 3);
    assert_eq!(meant(&log, "p"), Some(("p@3".into(), Role::Present)));
    assert_eq!(delete(&mut log, "p@2"), Outcome::Changed(1));
    assert_eq!(delete(&mut log, "p"), Outcome::Changed(1));
    assert!(log.state.names.is_empty() && log.state.processors.is_empty());
    assert_eq!(create(&mut log, 1), Outcome::Changed(1));
}

#[test]
fn names_denote_no_versions_while_an_older_build_is_a_member() {
    let mut log = Log::of(1);
    log.state.level = FeatureLevel::PROCESSING;
    create(&mut log, 1);
    create(&mut log, 2);
    let unknown = Outcome::Refused(RefusalReason::NotFound(NotFound::Processor("p@1".into())));
    assert_eq!(log.change(Change::Pause("p@1".into(), true)), unknown);
    assert_eq!(meant(&log, "p@2"), Some(("p@2".into(), Role::Present)), "it is another processor");
    assert_eq!(log.change(Change::Delete("p".into())), Outcome::Changed(1));
}

proptest! {
    /// Whatever is created, promoted, released and deleted: every processor has an address, and a name means exactly
    /// one version as long as there is any.
    #[test]
    fn every_version_has_an_address_and_one_is_in_place(
        actions in vec((0_u8..5, 1_u32..5, option::of(1_u32..5)), 0..60),
    ) {
        let mut log = Log::of(1);
        for (action, version, promoted) in actions {
            match action {
                0 => drop(create(&mut log, version)),
                1 => drop(promote(&mut log, promoted)),
                2 => drop(log.change(Change::Delete(format!("p@{version}")))),
                3 => assign(&mut log),
                _ if meant(&log, "p").is_some_and(|(_, role)| role == Role::Leaving) => release(&mut log, "p", |_| 0),
                _ => {
                    let forced = Promote { version: promoted, force: true, leave_letters: true };
                    log.change(Change::Promote("p".into(), forced));
                }
            }
            let ids: Vec<ProcessorId> = log.state.processors.keys().copied().collect();
            for (id, processor) in &log.state.processors {
                let address = log.state.address(processor);
                prop_assert_eq!(log.state.id_of(&address), Some(*id), "{}", address);
                let (base, version) = split(&processor.definition.name);
                prop_assert_eq!(log.state.id_of(&format!("{base}@{version}")), Some(*id));
                let is_owned = processor.segments.values().any(|record| record.claim.owner.is_some());
                prop_assert!(processor.role != Role::Previous || !is_owned);
            }
            let in_place = log.state.processors.values().filter(|processor| processor.role.is_in_place());
            prop_assert_eq!(in_place.count(), usize::from(!ids.is_empty()));
            let is_leaving = log.state.processors.values().any(|processor| processor.role == Role::Leaving);
            prop_assert!(!is_leaving || !log.state.promotions.is_empty());
            prop_assert!(log.state.promotions.keys().all(|id| ids.contains(id)));
        }
    }
}

#[test]
fn a_promotion_waits_for_a_pending_reset_of_the_present_version() {
    let mut log = set_up(OnError::SetAside, 8);
    create(&mut log, 2);
    assign(&mut log);
    log.change(Change::Reset("p".into(), crate::processor::replay::ResetTo::Head, None));
    promote(&mut log, None);
    assert_eq!(meant(&log, "p"), Some(("p".into(), Role::Present)));
}
