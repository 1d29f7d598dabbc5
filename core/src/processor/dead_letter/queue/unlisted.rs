//! Dead letters that are not listed. A sequence may fail for days while it gets millions of events. The log has them
//! already, so beyond a number of dead letters only the part of the log is kept in which they are: they are read again,
//! and listed, once the sequence has come to them.

use alloc::{string::String, vec::Vec};
use core::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use super::{DeadLetter, DeadLetterQueue};
use crate::common::Position;

/// From so many parts on, the dead letters of one part may be replays and others. Otherwise a new part begins wherever
/// that changes.
const PARTS_MANY: usize = 64;
/// The most dead letters that are listed in one command.
const LISTED_MAX: usize = 1_024;
/// The maximum size in bytes of the dead letters in one command.
pub const LISTED_BYTES_MAX: usize = 65_536;

/// A part of the log in which all events of a sequence are dead letters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unlisted {
    /// The position from which the log has to be read.
    pub from: Position,
    /// The position of the last event, or one between it and the next event of the sequence.
    pub last: Position,
    /// How many events there are: an estimate if a reset has divided them.
    pub count: u64,
    /// Whether they are replays.
    pub replaying: bool,
    /// Whether the next event of the sequence is added to it. Not after a reset: between them may be events that are no
    /// dead letters.
    pub is_open: bool,
}

impl Unlisted {
    fn contains(&self, position: Position) -> bool {
        (self.from..=self.last).contains(&position)
    }

    /// Removes the part from a position on, which is in it, and returns it.
    fn split_off(&mut self, position: Position) -> Self {
        let (before, all) = (position.0 - self.from.0, self.last.0 - self.from.0 + 1);
        let first = u128::from(self.count) * u128::from(before) / u128::from(all);
        let first = u64::try_from(first).unwrap_or(u64::MAX).max(1);
        let rest = Self { from: position, count: self.count.saturating_sub(first).max(1), ..*self };
        (self.last, self.count) = (Position(position.0 - 1), first);
        rest
    }
}

/// Dead letters that were found in the log, within the bounds of a command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Found {
    /// Their positions and types, in order.
    pub dead_letters: Vec<(Position, String)>,
    bytes: usize,
}

impl Found {
    /// Adds a dead letter after the others; returns whether there was room.
    pub fn push(&mut self, position: Position, kind: String) -> bool {
        let bytes = self.bytes + dead_letter_bytes(&kind);
        let has_room =
            self.dead_letters.is_empty() || (self.dead_letters.len() < LISTED_MAX && bytes <= LISTED_BYTES_MAX);
        if has_room {
            self.bytes = bytes;
            self.dead_letters.push((position, kind));
        }
        has_room
    }
}

/// Returns the maximum size in bytes of a dead letter that is listed.
pub(crate) const fn dead_letter_bytes(kind: &str) -> usize {
    kind.len() + 16
}

impl DeadLetterQueue {
    /// Returns how many are listed.
    #[must_use]
    pub const fn listed(&self) -> usize {
        self.len
    }

    /// Returns how many are not listed.
    #[must_use]
    pub fn unlisted(&self) -> u64 {
        self.unlisted.iter().map(|part| part.count).sum()
    }

    /// Returns whether the last one is not listed. Then those that follow are not listed either.
    #[must_use]
    pub fn ends_unlisted(&self) -> bool {
        self.unlisted.last().is_some_and(|part| self.last_listed() < Some(part.last))
    }

    /// Returns the part of the log that has to be read before anything else is done with the sequence, because its
    /// first dead letter is not listed.
    #[must_use]
    pub fn to_list(&self) -> Option<Unlisted> {
        let part = self.unlisted.first()?;
        self.first_listed().is_none_or(|first| part.from < first).then_some(*part)
    }

    /// Adds one after the others, without listing it; returns whether its position is after theirs. Otherwise nothing
    /// changes.
    pub fn push_unlisted(&mut self, position: Position, replaying: bool) -> bool {
        if self.last().is_some_and(|last| last >= position) {
            return false;
        }
        let (parts, listed) = (self.unlisted.len(), self.last_listed());
        let fits = |part: &Unlisted| {
            part.is_open && listed < Some(part.last) && (part.replaying == replaying || parts >= PARTS_MANY)
        };
        match self.unlisted.last_mut().filter(|part| fits(part)) {
            Some(part) => {
                (part.last, part.count) = (position, part.count + 1);
                // No event is taken for a replay that is none.
                part.replaying &= replaying;
            }
            None => {
                let (from, last, is_open) = (position, position, true);
                self.unlisted.push(Unlisted { from, last, count: 1, replaying, is_open });
            }
        }
        true
    }

    /// Learns that its segment passes events that are not dead letters, or has skipped some.
    pub fn close(&mut self) {
        self.unlisted.iter_mut().for_each(|part| part.is_open = false);
    }

    /// Lists the dead letters that were found between the beginning of the first part that is not listed and `to`.
    pub fn list(&mut self, to: Position, found: &[(Position, String)]) {
        let Some(part) = self.unlisted.first().copied() else { return };
        let dead_letter = |(position, kind): &(Position, String)| {
            let kind = kind.as_str().into();
            DeadLetter { position: *position, kind, attempts: 0, replaying: part.replaying, edited: None }
        };
        let is_meant = |(position, _): &&(Position, String)| part.contains(*position) && *position < to;
        let found: Self = found.iter().filter(is_meant).map(dead_letter).collect();
        if part.last < to {
            self.unlisted.remove(0);
        } else {
            let count = part.count.saturating_sub(found.listed() as u64).max(1);
            self.unlisted[0] = Unlisted { from: to.max(part.from), count, ..part };
        }
        // Everything before this part is done.
        self.found.retain(|(_, last)| *last >= part.from);
        self.found.extend(found.first_listed().zip(found.last_listed()));
        self.merge_listed(&found);
    }

    /// Returns whether there may be one at a position: it is listed, or the part of the log is not.
    #[must_use]
    pub fn may_have(&self, position: Position) -> bool {
        self.at(position).is_some() || self.is_unlisted(position)
    }

    /// Returns whether a dead letter at a position would not be listed.
    #[must_use]
    pub fn is_unlisted(&self, position: Position) -> bool {
        self.unlisted.iter().any(|part| part.contains(position))
    }

    /// Returns the parts of the log whose dead letters are not listed, or were not at first.
    pub(crate) fn once_unlisted(&self) -> impl Iterator<Item = RangeInclusive<Position>> {
        let found = self.found.iter().map(|(first, last)| *first..=*last);
        found.chain(self.unlisted.iter().map(|part| part.from..=part.last))
    }

    /// Returns those that are listed now and were not at first, in order.
    pub fn found(&self) -> impl Iterator<Item = DeadLetter> {
        let within = |(first, last): &(Position, Position)| {
            let last = *last;
            self.iter_from(*first).take_while(move |dead_letter| dead_letter.position <= last)
        };
        self.found.iter().flat_map(within)
    }

    /// Returns whether the event at a position has one and was never handled: its segment did not pass it in a replay.
    #[must_use]
    pub fn is_unhandled(&self, position: Position) -> bool {
        let replaying = self.at(position).map(|dead_letter| dead_letter.replaying);
        let part = || self.unlisted.iter().find(|part| part.contains(position));
        replaying.or_else(|| part().map(|part| part.replaying)) == Some(false)
    }

    /// Returns those that were never handled.
    #[must_use]
    pub fn unhandled(&self) -> Self {
        let mut unhandled: Self = self.iter().filter(|dead_letter| !dead_letter.replaying).collect();
        unhandled.unlisted = self.unlisted.iter().filter(|part| !part.replaying).copied().collect();
        unhandled.found.clone_from(&self.found);
        unhandled
    }

    /// Moves what is not listed from a position on, and what is known of dead letters that were found there.
    pub(super) fn split_unlisted(&mut self, position: Position, removed: &mut Self) {
        self.close();
        let at = self.unlisted.partition_point(|part| part.from < position);
        removed.unlisted = self.unlisted.split_off(at);
        if let Some(cut) = self.unlisted.last_mut().filter(|part| part.last >= position) {
            removed.unlisted.insert(0, cut.split_off(position));
        }
        let later = self.found.iter().filter(|(_, last)| *last >= position);
        removed.found = later.map(|(first, last)| (position.max(*first), *last)).collect();
        self.found.retain(|(first, _)| *first < position);
        self.found.iter_mut().for_each(|(_, last)| *last = Position(position.0 - 1).min(*last));
    }

    /// Adds what is not listed of others.
    pub(super) fn merge_unlisted(&mut self, others: &Self) {
        let mut parts = [self.unlisted.as_slice(), &others.unlisted].concat();
        parts.sort_by_key(|part| part.from);
        self.unlisted.clear();
        for part in parts {
            match self.unlisted.last_mut().filter(|before| before.last >= part.from) {
                Some(before) => {
                    (before.last, before.count) = (before.last.max(part.last), before.count.max(part.count));
                    before.replaying &= part.replaying;
                }
                None => self.unlisted.push(part),
            }
        }
        self.found.extend(&others.found);
        self.close();
    }
}
