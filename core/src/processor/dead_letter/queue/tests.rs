use std::{
    collections::{BTreeMap, BTreeSet},
    format,
    vec::Vec,
};

use proptest::prelude::*;

use super::*;
use crate::events::DataKind;

/// A change of dead letters.
#[derive(Clone, Debug)]
enum Change {
    /// Dead letters at these distances from each other.
    Push(Vec<(u64, u16, bool)>),
    Pop,
    SplitOff(u64),
    /// Splits, changes nothing, and merges again, with some more dead letters.
    Merge(u64, Vec<(u64, u16, bool)>),
    Attempts(u32),
    ForgetAttempts,
    Edit(u64, bool),
}

fn dead_letters() -> impl Strategy<Value = Vec<(u64, u16, bool)>> {
    let distance = prop_oneof![40 => 1..5_u64, 1 => 1..(1_u64 << 25)];
    let kind = prop_oneof![5 => 0..3_u16, 1 => any::<u16>()];
    prop::collection::vec((distance, kind, any::<bool>()), 0..1_500)
}

fn change() -> impl Strategy<Value = Change> {
    prop_oneof![
        3 => dead_letters().prop_map(Change::Push),
        4 => Just(Change::Pop),
        1 => (0..4_000_u64).prop_map(Change::SplitOff),
        1 => (0..4_000_u64, dead_letters()).prop_map(|(at, more)| Change::Merge(at, more)),
        2 => (0..3_u32).prop_map(Change::Attempts),
        1 => Just(Change::ForgetAttempts),
        2 => (0..4_000_u64, any::<bool>()).prop_map(|(at, edited)| Change::Edit(at, edited)),
    ]
}

/// Returns dead letters from a position on.
fn placed(from: u64, dead_letters: Vec<(u64, u16, bool)>) -> Vec<DeadLetter> {
    let mut position = from;
    let dead_letter = |(distance, kind, replaying)| {
        position += distance;
        let kind = format!("kind{kind}").into();
        DeadLetter { position: Position(position), kind, attempts: 0, replaying, edited: None }
    };
    dead_letters.into_iter().map(dead_letter).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn dead_letters_equal_a_map_of_positions(changes in prop::collection::vec(change(), 1..20)) {
        let (mut known, mut naive) = (DeadLetterQueue::default(), BTreeMap::<Position, DeadLetter>::new());
        for change in changes {
            let copy = (known.clone(), naive.clone());
            let end = naive.last_key_value().map_or(0, |(last, _)| last.0);
            match change {
                Change::Push(dead_letters) => {
                    for dead_letter in placed(end, dead_letters) {
                        prop_assert!(known.push(dead_letter.clone()));
                        prop_assert!(!known.push(dead_letter.clone()), "a position has one dead letter");
                        naive.insert(dead_letter.position, dead_letter);
                    }
                }
                Change::Pop => {
                    known.pop();
                    naive.pop_first();
                }
                Change::SplitOff(at) => {
                    let removed: Vec<DeadLetter> = known.split_off(Position(at)).iter().collect();
                    prop_assert_eq!(removed, naive.split_off(&Position(at)).into_values().collect::<Vec<_>>());
                }
                Change::Merge(at, more) => {
                    let mut others = known.split_off(Position(at));
                    let more = placed(at / 2, more);
                    known.merge(&more.iter().cloned().collect());
                    others.merge(&DeadLetterQueue::default());
                    known.merge(&others);
                    let kept = naive.split_off(&Position(at));
                    for dead_letter in more.into_iter().chain(kept.into_values()) {
                        naive.entry(dead_letter.position).or_insert(dead_letter);
                    }
                }
                Change::Attempts(attempts) => {
                    known.set_attempts(attempts);
                    naive.values_mut().take(1).for_each(|first| first.attempts = attempts);
                }
                Change::ForgetAttempts => {
                    known.forget_attempts();
                    naive.values_mut().for_each(|dead_letter| dead_letter.attempts = 0);
                }
                Change::Edit(at, is_edited) => {
                    let payload = Payload { kind: DataKind::Json, data: b"{}".into() };
                    let edited = is_edited.then(|| Arc::new(payload));
                    known.set_edited(Position(at), edited.clone());
                    naive.entry(Position(at)).and_modify(|dead_letter| dead_letter.edited = edited);
                }
            }
            prop_assert_eq!(known.iter().collect::<Vec<_>>(), naive.values().cloned().collect::<Vec<_>>());
            prop_assert_eq!((known.len(), known.is_empty()), (naive.len(), naive.is_empty()));
            prop_assert_eq!(known.first(), naive.values().next().cloned());
            prop_assert_eq!(known.last(), naive.keys().last().copied());
            let edited = naive.range(Position(2_000)..).filter(|(_, dead_letter)| dead_letter.edited.is_some()).count();
            prop_assert_eq!(known.edited_from(Position(2_000)), edited);
            prop_assert_eq!(known.edited_bytes(), naive.values().filter(|it| it.edited.is_some()).count() * 2);
            for at in (0..4_000).step_by(97).map(Position) {
                prop_assert_eq!(known.at(at), naive.get(&at).cloned());
                prop_assert_eq!(known.iter_from(at).next(), known.at_or_after(at));
                prop_assert_eq!(known.iter_from(at).count(), naive.range(at..).count());
                prop_assert_eq!(known.at_or_after(at), naive.range(at..).next().map(|(_, it)| it.clone()));
            }
            prop_assert_eq!(copy.0.iter().collect::<Vec<_>>(), copy.1.into_values().collect::<Vec<_>>(), "a copy stays");
        }
    }
}

/// A change of dead letters that are not all listed.
#[derive(Clone, Copy, Debug)]
enum Rare {
    Push(u64, bool),
    Pop,
    /// Reads this many positions.
    List(u64),
    /// Moves the dead letters from a position on to the others, or back.
    SplitOff(u64),
    Merge,
}

fn rare() -> impl Strategy<Value = Rare> {
    prop_oneof![
        12 => (1..4_u64, prop::bool::weighted(0.1)).prop_map(|(distance, replaying)| Rare::Push(distance, replaying)),
        5 => Just(Rare::Pop),
        4 => (1..20_u64).prop_map(Rare::List),
        1 => (0..200_u64).prop_map(Rare::SplitOff),
        1 => Just(Rare::Merge),
    ]
}

proptest! {
    #[test]
    fn unlisted_dead_letters_are_found_again(max in 1..6_usize, changes in prop::collection::vec(rare(), 1..300)) {
        let (mut known, mut removed) = (DeadLetterQueue::default(), DeadLetterQueue::default());
        // Whether each is a replay.
        let (mut naive, mut naively_removed) = (BTreeMap::<u64, bool>::new(), BTreeMap::<u64, bool>::new());
        let mut end = 0;
        for change in changes {
            match change {
                Rare::Push(distance, replaying) => {
                    end += distance;
                    let (position, kind) = (Position(end), "k".into());
                    let is_listed = known.listed() < max && !known.ends_unlisted();
                    let is_added = match is_listed {
                        true => known.push(DeadLetter { position, kind, attempts: 0, replaying, edited: None }),
                        false => known.push_unlisted(position, replaying),
                    };
                    prop_assert!(is_added && !known.push_unlisted(position, replaying), "one dead letter per position");
                    naive.insert(end, replaying);
                }
                Rare::Pop => {
                    if known.to_list().is_none() {
                        known.pop();
                        naive.pop_first();
                    }
                }
                Rare::List(most) => {
                    if let Some(part) = known.to_list() {
                        let to = part.from.0 + most;
                        let found = naive.range(part.from.0..to).map(|(position, _)| (Position(*position), "k".into()));
                        known.list(Position(to), &found.collect::<Vec<_>>());
                    }
                }
                // The others were removed before, or follow those that are removed now.
                Rare::SplitOff(at) => {
                    let mut others = known.split_off(Position(at));
                    others.merge(&removed);
                    removed = others;
                    naively_removed.extend(naive.split_off(&at));
                }
                Rare::Merge => {
                    known.merge(&core::mem::take(&mut removed));
                    naive.append(&mut naively_removed);
                }
            }
            prop_assert_eq!(known.is_empty(), naive.is_empty() && known.to_list().is_none());
            prop_assert!(known.listed() <= naive.len());
            for dead_letter in known.iter() {
                prop_assert_eq!(naive.get(&dead_letter.position.0), Some(&dead_letter.replaying));
            }
            for (position, replaying) in &naive {
                prop_assert!(known.may_have(Position(*position)), "{} is lost: {:?}", position, known);
                prop_assert_eq!(known.is_unhandled(Position(*position)), !replaying);
            }
        }
        while let Some(first) = known.first() {
            if let Some(part) = known.to_list() {
                let found = naive.keys().map(|position| (Position(*position), "k".into()));
                known.list(part.last.next(), &found.collect::<Vec<_>>());
            } else {
                prop_assert_eq!(Some((first.position.0, first.replaying)), naive.pop_first());
                known.pop();
            }
        }
        prop_assert!(naive.is_empty(), "{:?}", naive);
    }
}

#[test]
fn a_dead_letter_takes_a_few_bytes() {
    let dead_letters: DeadLetterQueue =
        placed(0, (0..1_000_000).map(|nth| (nth % 7 + 1, (nth % 3) as u16, false)).collect()).into_iter().collect();
    let bytes = |chunk: &Arc<Chunk>| {
        size_of::<Chunk>() + chunk.dead_letters.capacity() * 4 + chunk.kinds.capacity() * size_of::<Arc<str>>()
    };
    let bytes: usize = dead_letters.chunks.iter().map(bytes).sum();
    assert!(bytes < 5_000_000, "{bytes} bytes for a million dead letters");
    let kinds: BTreeSet<*const u8> = dead_letters.iter().map(|dead_letter| dead_letter.kind.as_ptr()).collect();
    assert_eq!(kinds.len(), 3, "dead letters of one type share it");
}
