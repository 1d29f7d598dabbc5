//! The order that the events of a file had in their store, and the check that the file keeps it.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher, RandomState},
};

use serde::Deserialize;
use serde_json::value::RawValue;

use super::record::{Problem, whole_number};

/// The most ranges that are remembered, in about 100 MB.
const RANGES_MAX: usize = 2_000_000;

/// The remedy for every order that is intended.
pub(super) const ALLOW: &str = "if this order is intended, add --allow-reorder";

/// The number of an event in a sequence of its store.
pub(super) struct SourceOrdinal {
    pub sequence: Sequence,
    pub number: u64,
}

#[derive(Hash)]
pub(super) enum Sequence {
    Stream(String),
    /// All events of a store, with the store's word for their numbers.
    Log(&'static str),
}

/// What an event tells about its place in its stream, for the comparison with stored events.
pub(super) enum ImportOrigin {
    /// Its number in another store, which is stored with it.
    Numbered(u64),
    /// The same, if `--map` has put it into another stream. That may have the events of several, with their numbers.
    Mapped(u64),
    /// Its place in another log of Evener, which is not stored with it.
    Exported(Exported),
}

pub(super) struct Exported {
    pub position: u64,
    pub revision: Option<u64>,
    pub recorded: String,
}

impl Exported {
    /// Returns the place of a CloudEvent that was read from a log.
    pub(super) fn of(json: &str) -> Option<Self> {
        #[derive(Deserialize)]
        struct Fields<'a> {
            #[serde(borrow)]
            position: &'a RawValue,
            #[serde(borrow)]
            revision: Option<&'a RawValue>,
            recorded: String,
        }
        let fields: Fields<'_> = json.contains("\"recorded\"").then(|| serde_json::from_str(json).ok())??;
        let number = |raw: &RawValue| whole_number(raw.get());
        let (position, revision) = (number(fields.position)?, fields.revision.and_then(number));
        Some(Self { position, revision, recorded: fields.recorded })
    }
}

/// The numbers that a file has had so far.
pub(super) struct Order {
    /// The last number of each range of consecutive numbers, by the hash of its sequence and its first number.
    ranges: BTreeMap<(u64, u64), u64>,
    ranges_max: usize,
    hasher: RandomState,
    /// Whether a gap was forgotten, so that an event which belongs into it is not noticed.
    pub is_partial: bool,
}

impl Order {
    pub(super) fn new() -> Self {
        Self { ranges: BTreeMap::new(), ranges_max: RANGES_MAX, hasher: RandomState::new(), is_partial: false }
    }

    /// Adds an ordinal, and returns whether it leaves a gap before it. A number may be repeated, as pages may overlap.
    ///
    /// # Errors
    ///
    /// The ordinal is in an earlier gap, or leaves a gap within a stream.
    pub(super) fn add(&mut self, line: u64, ordinal: &SourceOrdinal) -> Result<bool, Problem> {
        let (key, number) = (self.hasher.hash_one(&ordinal.sequence), ordinal.number);
        let range_at = |number| self.ranges.range((key, 0)..=(key, number)).next_back();
        let newest = range_at(u64::MAX).map(|(&(_, first), &last)| (first, last));
        if let Some((_, last)) = newest.filter(|(_, last)| number <= *last) {
            let is_repeated = range_at(number).is_some_and(|(_, last)| number <= *last);
            return if is_repeated { Ok(false) } else { Err(misordered(line, ordinal, last)) };
        }
        let has_gap = number > newest.map_or(0, |(_, last)| last + 1);
        if let (true, Some((_, last)), Sequence::Stream(_)) = (has_gap, newest, &ordinal.sequence) {
            return Err(misordered(line, ordinal, last));
        }
        let is_full = self.ranges.len() >= self.ranges_max;
        self.is_partial |= is_full && has_gap;
        match newest {
            Some((first, _)) if !has_gap || is_full => self.ranges.insert((key, first), number),
            None if is_full => None,
            _ => self.ranges.insert((key, number), number),
        };
        Ok(has_gap)
    }
}

/// Describes an event that is out of order. That concerns the whole file, so pending events are not stored.
fn misordered(line: u64, SourceOrdinal { sequence, number }: &SourceOrdinal, last: u64) -> Problem {
    let what = match sequence {
        Sequence::Stream(stream) => format!("has event {number} of {stream:?} after event {last}, on line {line}"),
        Sequence::Log(word) => format!("has {word} {number} after {word} {last}, on line {line}"),
    };
    let gap = if *number > last { "; the events between them are missing, or come later" } else { "" };
    Problem { is_of_order: true, ..Problem::new(what + gap) }.hint(format!(
        "list the oldest event first: join all pages with the oldest page first, or reverse single events with \
         `jq -cs 'reverse | .[]'` (rows of a table with `tac`); a page of KurrentDB must keep its newest entry first; \
         {ALLOW}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p10_the_check_of_the_order_remembers_a_bounded_number_of_gaps() {
        let mut order = Order { ranges_max: 2, ..Order::new() };
        let mut add = |number| order.add(1, &SourceOrdinal { sequence: Sequence::Log("position"), number }).ok();
        assert_eq!([0, 1, 3, 5, 1].map(&mut add), [false, false, true, true, false].map(Some));
        assert_eq!([2, 4].map(add), [None, Some(false)]);
        assert!(order.is_partial && order.ranges.len() == 2);
    }
}
