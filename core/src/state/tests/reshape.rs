//! Splits and merges: which are refused, and which segment is chosen if none is named.

use std::vec::Vec;

use super::{Log, OnError, dead_letters::set_up};
use crate::{
    command::{Change, Invalid, Outcome, RefusalReason},
    common::{Position, SegmentId},
};

fn split(segment: impl Into<Option<u32>>) -> Change {
    Change::Split("p".into(), segment.into().map(SegmentId))
}

fn merge(segment: impl Into<Option<u32>>) -> Change {
    Change::Merge("p".into(), segment.into().map(SegmentId))
}

/// Returns four segments with these tokens. They have no owners, so that they are split and merged at once.
fn with_tokens(tokens: [u64; 4]) -> Log {
    let mut log = Log::of(1);
    log.create(OnError::SetAside);
    let records = log.state.processors.values_mut().flat_map(|processor| processor.segments.values_mut());
    records.zip(tokens).for_each(|(record, next)| record.token.advance(Position(next)));
    log
}

/// Makes a change, and returns the segments that it has replaced or marked.
#[track_caller]
fn changed(log: &mut Log, change: Change) -> Vec<u32> {
    let before = log.processor().segments.clone();
    assert_eq!(log.change(change), Outcome::Changed(1));
    let after = &log.processor().segments;
    before.into_iter().filter(|(id, record)| after.get(id) != Some(record)).map(|(id, _)| id.0).collect()
}

#[track_caller]
fn assert_refused(log: &mut Log, change: Change, why: Invalid) {
    let before = log.processor().clone();
    assert_eq!(log.change(change), Outcome::Refused(RefusalReason::Invalid(why)));
    assert_eq!(*log.processor(), before);
}

#[test]
fn p10_a_segment_of_a_single_hash_is_not_split() {
    let mut log = with_tokens([0; 4]);
    for _ in 2..32 {
        assert_eq!(changed(&mut log, split(0)), [0]);
    }
    for id in [0, 1 << 31] {
        assert_refused(&mut log, split(id), Invalid::CannotSplit { processor: "p".into(), segment: SegmentId(id) });
    }
    assert_eq!(changed(&mut log, merge(None)), [0, 1 << 31]);
}

#[test]
fn a_segment_whose_sibling_was_split_is_not_merged() {
    let mut log = with_tokens([0; 4]);
    changed(&mut log, split(0));
    assert_refused(&mut log, merge(2), Invalid::NoSibling { processor: "p".into(), segment: SegmentId(2) });
}

#[test]
fn a_pending_split_or_merge_refuses_the_opposite_change_and_ignores_the_same() {
    let mut log = set_up(OnError::SetAside, 0);
    assert_eq!(changed(&mut log, split(0)), [0]);
    assert_eq!(changed(&mut log, merge(1)), [1, 3]);
    for (id, change) in [(0, merge(0)), (2, merge(2)), (1, split(1)), (3, split(3))] {
        assert_refused(&mut log, change, Invalid::Reshaping { processor: "p".into(), segment: SegmentId(id) });
    }
    for change in [split(0), merge(1), merge(3)] {
        assert_eq!(log.change(change), Outcome::Changed(0));
    }
}

#[test]
fn segments_with_a_pending_change_are_not_chosen() {
    let mut log = set_up(OnError::SetAside, 0);
    assert_eq!(changed(&mut log, split(None)), [0]);
    assert_eq!(changed(&mut log, merge(None)), [1, 3]);
    assert_refused(&mut log, merge(None), Invalid::NothingToMerge("p".into()));
    assert_eq!(changed(&mut log, split(None)), [2]);
    assert_refused(&mut log, split(None), Invalid::NothingToSplit("p".into()));
}

#[test]
fn a_split_chooses_the_segment_that_is_far_behind_even_if_it_has_fewer_keys() {
    let mut log = with_tokens([10_000, 8_000, 0, 10_000]);
    assert_eq!(changed(&mut log, split(None)), [2]);
    assert_eq!(changed(&mut log, split(None)), [2]);
}

#[test]
fn a_split_chooses_the_segment_with_the_most_keys_if_none_is_far_behind() {
    let mut log = with_tokens([1_000, 800, 0, 1_000]);
    assert_eq!(changed(&mut log, split(None)), [2]);
    assert_eq!(changed(&mut log, split(None)), [1]);
}

#[test]
fn a_merge_chooses_the_siblings_with_the_fewest_keys_and_then_the_nearest_tokens() {
    assert_eq!(changed(&mut with_tokens([0, 50, 100, 60]), merge(None)), [1, 3]);
    let mut log = with_tokens([0; 4]);
    changed(&mut log, split(3));
    assert_eq!(changed(&mut log, merge(None)), [3, 7]);
}
