//! The sequences of a segment worker that are set aside. There may be very many, so that nothing which happens for a
//! healthy event may take time in proportion to their number: they are indexed once, and shared until they change.

use alloc::{collections::BTreeMap, sync::Arc, vec::Vec};
use core::time::Duration;

use crate::{
    command::SequenceLease,
    common::{Moment, Position},
    processor::dead_letter::{Record, SequenceKey},
};

/// An immutable map of sequences that are set aside. Cloning it, and comparing it with a clone, takes constant time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SetAsideSequences(Option<Arc<Indexed>>);

/// A sequence set aside, as the log knows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SetAsideSequence {
    /// The position of its first dead letter.
    pub position: Position,
    /// How often the first dead letter was tried.
    pub attempts: u32,
    /// Which of those attempts count.
    pub record: Record,
    /// Whether it has failed, even if an operator has reset its attempts.
    pub has_failed: bool,
    /// When the first dead letter is tried next; `None` if it waits for an operator.
    pub due: Option<Moment>,
    /// The lease under which this segment worker may try it; `None` while it is lent to another node.
    pub lease: Option<SequenceLease>,
    /// The mask of its segment, from the same state as the lease.
    pub mask: u32,
    /// The revision of the sequence in that state: it is reported with the result of a try.
    pub revision: u32,
    /// The wait before the next try.
    pub wait: Duration,
    /// Whether its first dead letter is a replay.
    pub replaying: bool,
    /// If its first dead letter is not listed, the position up to which the log has to be read for it, from `position`
    /// on.
    pub unlisted: Option<Position>,
    /// Whether its loan is to be returned instead of tried.
    pub is_recalled: bool,
}

impl SetAsideSequence {
    /// Returns whether its try takes a slot. Retries need none, so that those which hang delay no other event.
    pub(super) const fn needs_slot(&self) -> bool {
        self.attempts == 0 && !self.has_failed
    }

    /// Returns a sequence that no segment worker tries: the log has had no room for it yet.
    #[must_use]
    pub fn untried(position: Position) -> Self {
        Self { position, ..Self::default() }
    }
}

#[derive(Debug, PartialEq, Eq)]
struct Indexed {
    /// Sorted by key.
    sequences: Vec<(SequenceKey, SetAsideSequence)>,
    /// Sorted.
    hashes: Vec<u64>,
    /// When each sequence that has a next try is due, with its place in `sequences`; the earliest first.
    schedule: Vec<(Moment, usize)>,
}

impl SetAsideSequences {
    /// Returns whether no sequence is set aside.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Returns all sequences, in the order of their keys.
    pub fn iter(&self) -> impl Iterator<Item = &(SequenceKey, SetAsideSequence)> {
        self.0.iter().flat_map(|all| &all.sequences)
    }

    pub(super) fn len(&self) -> usize {
        self.0.as_ref().map_or(0, |all| all.sequences.len())
    }

    pub(super) fn get(&self, sequence: &SequenceKey) -> Option<&SetAsideSequence> {
        let all = &self.0.as_ref()?.sequences;
        Some(&all[all.binary_search_by_key(&sequence, |(key, _)| key).ok()?].1)
    }

    pub(super) fn contains_hash(&self, hash: u64) -> bool {
        self.0.as_ref().is_some_and(|all| all.hashes.binary_search(&hash).is_ok())
    }

    /// Returns the sequences that have a next try, each with the time at which it is due; the earliest first.
    pub(super) fn schedule(&self) -> impl Iterator<Item = (Moment, &(SequenceKey, SetAsideSequence))> {
        self.0.iter().flat_map(|all| all.schedule.iter().map(|(due, place)| (*due, &all.sequences[*place])))
    }
}

impl FromIterator<(SequenceKey, SetAsideSequence)> for SetAsideSequences {
    /// Keeps the last of several entries with the same key.
    fn from_iter<I: IntoIterator<Item = (SequenceKey, SetAsideSequence)>>(sequences: I) -> Self {
        let sequences: Vec<_> = BTreeMap::from_iter(sequences).into_iter().collect();
        let mut hashes: Vec<_> = sequences.iter().map(|(key, _)| key.hash()).collect();
        hashes.sort_unstable();
        let schedule = sequences.iter().enumerate().filter_map(|(place, (_, waits))| Some((waits.due?, place)));
        let mut schedule: Vec<_> = schedule.collect();
        schedule.sort_unstable();
        Self((!sequences.is_empty()).then(|| Arc::new(Indexed { sequences, hashes, schedule })))
    }
}

impl<const N: usize> From<[(SequenceKey, SetAsideSequence); N]> for SetAsideSequences {
    fn from(sequences: [(SequenceKey, SetAsideSequence); N]) -> Self {
        sequences.into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use proptest::prelude::*;

    use super::*;

    fn key(name: u8) -> SequenceKey {
        SequenceKey { component: Default::default(), name: name.to_string() }
    }

    proptest! {
        #[test]
        fn it_finds_what_a_plain_map_has(dues in prop::collection::vec((0..20_u8, any::<Option<u8>>()), 0..30)) {
            let entries = dues.iter().map(|(name, due)| {
                let due = due.map(|due| Moment(due.into()));
                (key(*name), SetAsideSequence { due, ..SetAsideSequence::untried(Position(0)) })
            });
            let (indexed, plain): (SetAsideSequences, BTreeMap<_, _>) = (entries.clone().collect(), entries.collect());
            for key in (0..20).map(key) {
                let found = [indexed.get(&key).is_some(), indexed.contains_hash(key.hash())];
                prop_assert_eq!(found, [plain.contains_key(&key); 2]);
            }
            let mut schedule: Vec<_> = plain.iter().filter_map(|(key, waits)| Some((waits.due?, key))).collect();
            schedule.sort_unstable();
            prop_assert!(indexed.schedule().map(|(due, (key, _))| (due, key)).eq(schedule));
        }
    }
}
