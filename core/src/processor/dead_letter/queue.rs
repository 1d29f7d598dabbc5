//! The dead letters of a sequence. All events of a busy sequence wait behind one that fails, so a dead letter takes
//! about four bytes: its distance from an earlier one, and the number of its type.

use alloc::{collections::VecDeque, sync::Arc, vec::Vec};
use core::{fmt, iter};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

use super::{DeadLetter, Payload};
use crate::common::Position;

#[cfg(test)]
mod tests;
mod unlisted;

pub(crate) use unlisted::dead_letter_bytes;
pub use unlisted::{Found, LISTED_BYTES_MAX, Unlisted};

/// The most dead letters in a chunk.
const CHUNK_DEAD_LETTERS: usize = 1_024;
/// The bits of a dead letter for the number of its type, and the bit that says whether it is replayed. The rest is the
/// distance of its position from the first one of the chunk.
const KIND_BITS: u32 = 8;
const REPLAYING: u32 = 1 << KIND_BITS;
const DISTANCE_SHIFT: u32 = KIND_BITS + 1;

/// Dead letters in the order of their positions, each of which is there once. Copies of the state share the chunks that
/// have not changed. If there are very many, not all are listed: see [`Unlisted`].
#[derive(Clone, Default)]
pub struct DeadLetterQueue {
    chunks: VecDeque<Arc<Chunk>>,
    /// How many are listed.
    len: usize,
    /// The parts of the log whose dead letters are not listed, in order.
    unlisted: Vec<Unlisted>,
    /// The first and the last position of dead letters that were listed later than the others.
    found: Vec<(Position, Position)>,
}

/// Consecutive dead letters: at least one.
#[derive(Clone)]
struct Chunk {
    /// The position from which distances are counted.
    from: Position,
    dead_letters: Vec<u32>,
    /// Their types.
    kinds: Vec<Arc<str>>,
    /// What only a few dead letters have, in the order of their positions.
    marks: Vec<Mark>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Mark {
    position: Position,
    attempts: u32,
    edited: Option<Arc<Payload>>,
}

impl Chunk {
    fn new(dead_letter: DeadLetter) -> Self {
        let (from, kinds) = (dead_letter.position, Vec::from([dead_letter.kind.clone()]));
        let mut chunk = Self { from, dead_letters: Vec::with_capacity(1), kinds, marks: Vec::new() };
        chunk.add(dead_letter, 0);
        chunk
    }

    fn kind_of(&self, dead_letter: u32) -> Option<&Arc<str>> {
        self.kinds.get((dead_letter & (REPLAYING - 1)) as usize)
    }

    /// Returns the number of a type, if it has one.
    fn kind(&self, kind: &Arc<str>) -> Option<usize> {
        self.kinds.iter().position(|known| known == kind)
    }

    fn has_room_for(&self, dead_letter: &DeadLetter) -> bool {
        self.dead_letters.len() < CHUNK_DEAD_LETTERS
            && dead_letter.position.0 - self.from.0 < 1 << (u32::BITS - DISTANCE_SHIFT)
            && (self.kinds.len() < 1 << KIND_BITS || self.kind(&dead_letter.kind).is_some())
    }

    /// Adds a dead letter after the others, with the number of its type.
    fn add(&mut self, dead_letter: DeadLetter, kind: u32) {
        let DeadLetter { position, attempts, replaying, edited, .. } = dead_letter;
        let distance = (position.0 - self.from.0) as u32;
        self.dead_letters.push(distance << DISTANCE_SHIFT | if replaying { REPLAYING } else { 0 } | kind);
        if attempts > 0 || edited.is_some() {
            self.marks.push(Mark { position, attempts, edited });
        }
    }

    fn position(&self, dead_letter: u32) -> Position {
        Position(self.from.0 + u64::from(dead_letter >> DISTANCE_SHIFT))
    }

    fn last(&self) -> Position {
        self.dead_letters.last().map_or(self.from, |last| self.position(*last))
    }

    fn dead_letter(&self, nth: usize) -> Option<DeadLetter> {
        let packed = *self.dead_letters.get(nth)?;
        let position = self.position(packed);
        let mark = self.mark(position).ok().map(|at| &self.marks[at]);
        Some(DeadLetter {
            position,
            kind: self.kind_of(packed)?.clone(),
            attempts: mark.map_or(0, |mark| mark.attempts),
            replaying: packed & REPLAYING != 0,
            edited: mark.and_then(|mark| mark.edited.clone()),
        })
    }

    fn mark(&self, position: Position) -> Result<usize, usize> {
        self.marks.binary_search_by_key(&position, |mark| mark.position)
    }

    /// Changes what only a few dead letters have.
    fn change_mark(&mut self, position: Position, change: impl FnOnce(&mut Mark)) {
        let at = self.mark(position).unwrap_or_else(|at| {
            self.marks.insert(at, Mark { position, attempts: 0, edited: None });
            at
        });
        change(&mut self.marks[at]);
        if self.marks[at].attempts == 0 && self.marks[at].edited.is_none() {
            self.marks.remove(at);
        }
    }
}

impl DeadLetterQueue {
    /// Returns how many there are, listed or not.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len + usize::try_from(self.unlisted()).unwrap_or(usize::MAX)
    }

    /// Returns whether there is none.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len == 0 && self.unlisted.is_empty()
    }

    /// Returns the first one. If it is not listed, that has no type, and the position from which the log has to be
    /// read.
    #[must_use]
    pub fn first(&self) -> Option<DeadLetter> {
        let Some(Unlisted { from: position, replaying, .. }) = self.to_list() else {
            return self.chunks.front()?.dead_letter(0);
        };
        Some(DeadLetter { position, kind: "".into(), attempts: 0, replaying, edited: None })
    }

    /// Returns the position of the last one.
    #[must_use]
    pub fn last(&self) -> Option<Position> {
        self.last_listed().max(self.unlisted.last().map(|part| part.last))
    }

    fn first_listed(&self) -> Option<Position> {
        self.chunks.front().and_then(|chunk| Some(chunk.position(*chunk.dead_letters.first()?)))
    }

    fn last_listed(&self) -> Option<Position> {
        self.chunks.back().map(|chunk| chunk.last())
    }

    /// Returns the first one at or after a position; `None` if it is not listed.
    #[must_use]
    pub fn at_or_after(&self, position: Position) -> Option<DeadLetter> {
        let dead_letter = self.listed_at_or_after(position)?;
        let precedes = |part: &Unlisted| part.last >= position && part.from < dead_letter.position;
        (!self.unlisted.iter().any(precedes)).then_some(dead_letter)
    }

    fn listed_at_or_after(&self, position: Position) -> Option<DeadLetter> {
        let (chunk, nth) = self.find(position);
        self.chunks.get(chunk)?.dead_letter(nth)
    }

    /// Returns the one at a position, if it is listed.
    #[must_use]
    pub fn at(&self, position: Position) -> Option<DeadLetter> {
        self.listed_at_or_after(position).filter(|dead_letter| dead_letter.position == position)
    }

    /// Returns all that are listed, in order.
    pub fn iter(&self) -> impl Iterator<Item = DeadLetter> {
        self.chunks.iter().flat_map(|chunk| (0..chunk.dead_letters.len()).filter_map(|nth| chunk.dead_letter(nth)))
    }

    /// Returns those that are listed from a position on, in order.
    pub fn iter_from(&self, position: Position) -> impl Iterator<Item = DeadLetter> {
        let (nth, within) = self.find(position);
        let skips = iter::once(within).chain(iter::repeat(0));
        let chunks = self.chunks.range(nth.min(self.chunks.len())..).zip(skips);
        chunks.flat_map(|(chunk, skip)| (skip..chunk.dead_letters.len()).filter_map(|nth| chunk.dead_letter(nth)))
    }

    /// Returns the bytes of all edited payloads.
    #[must_use]
    pub fn edited_bytes(&self) -> usize {
        let marks = self.chunks.iter().flat_map(|chunk| &chunk.marks);
        marks.filter_map(|mark| mark.edited.as_ref()).map(|payload| payload.data.len()).sum()
    }

    /// Returns the positions of those that have an edited payload.
    pub fn edited(&self) -> impl Iterator<Item = Position> {
        let marks = self.chunks.iter().flat_map(|chunk| &chunk.marks);
        marks.filter(|mark| mark.edited.is_some()).map(|mark| mark.position)
    }

    /// Returns how many have an edited payload, from a position on.
    #[must_use]
    pub fn edited_from(&self, position: Position) -> usize {
        self.edited().filter(|edited| *edited >= position).count()
    }

    /// Adds one after the others; returns whether its position is after theirs. Otherwise nothing changes.
    pub fn push(&mut self, dead_letter: DeadLetter) -> bool {
        self.last().is_none_or(|last| last < dead_letter.position) && self.push_listed(dead_letter)
    }

    /// Adds one after those that are listed.
    fn push_listed(&mut self, dead_letter: DeadLetter) -> bool {
        if self.last_listed().is_some_and(|last| last >= dead_letter.position) {
            return false;
        }
        self.len += 1;
        let dead_letter = DeadLetter { kind: self.shared(&dead_letter.kind), ..dead_letter };
        let Some(last) = self.chunks.back_mut().filter(|last| last.has_room_for(&dead_letter)) else {
            self.chunks.push_back(Chunk::new(dead_letter).into());
            return true;
        };
        let chunk = Arc::make_mut(last);
        let kind = chunk.kind(&dead_letter.kind).unwrap_or_else(|| {
            chunk.kinds.push(dead_letter.kind.clone());
            chunk.kinds.len() - 1
        });
        chunk.add(dead_letter, kind as u32);
        true
    }

    /// Returns a type as the last chunks have it: there are few types, and very many dead letters.
    fn shared(&self, kind: &Arc<str>) -> Arc<str> {
        let last = self.chunks.back().and_then(|chunk| chunk.kind_of(*chunk.dead_letters.last()?));
        let recent = self.chunks.iter().rev().take(2).flat_map(|chunk| &chunk.kinds);
        let known = last.into_iter().chain(recent).find(|known| *known == kind);
        known.unwrap_or(kind).clone()
    }

    /// Removes the first one, if it is listed.
    pub fn pop(&mut self) {
        if self.to_list().is_some() {
            return;
        }
        let Some(first) = self.chunks.front_mut() else { return };
        self.len -= 1;
        if first.dead_letters.len() == 1 {
            self.chunks.pop_front();
            return;
        }
        let chunk = Arc::make_mut(first);
        let first = chunk.dead_letters.remove(0);
        let position = chunk.position(first);
        if let Ok(at) = chunk.mark(position) {
            chunk.marks.remove(at);
        }
    }

    /// Removes those from a position on, and returns them.
    pub fn split_off(&mut self, position: Position) -> Self {
        let mut removed = self.split_listed(position);
        self.split_unlisted(position, &mut removed);
        removed
    }

    fn split_listed(&mut self, position: Position) -> Self {
        let (nth, within) = self.find(position);
        let mut removed = Self { chunks: self.chunks.split_off(nth), ..Self::default() };
        if within > 0
            && let Some(cut) = removed.chunks.front().cloned()
        {
            removed.chunks.pop_front();
            let mut kept = Self::default();
            kept.extend((0..within).filter_map(|nth| cut.dead_letter(nth)));
            self.chunks.append(&mut kept.chunks);
            let mut rest = Self::default();
            rest.extend((within..cut.dead_letters.len()).filter_map(|nth| cut.dead_letter(nth)));
            rest.chunks.append(&mut removed.chunks);
            removed = rest;
        }
        removed.len = removed.chunks.iter().map(|chunk| chunk.dead_letters.len()).sum();
        self.len -= removed.len;
        removed
    }

    /// Adds others. Those at positions that it has already are left out.
    pub fn merge(&mut self, others: &Self) {
        self.merge_listed(others);
        self.merge_unlisted(others);
    }

    fn merge_listed(&mut self, others: &Self) {
        let Some(first) = others.first_listed() else { return };
        if self.last_listed() < Some(first) {
            self.chunks.extend(others.chunks.iter().cloned());
            self.len += others.len;
            return;
        }
        // Only what follows can have its place among the others.
        let rest = self.split_listed(first);
        let (mut rest, mut others) = (rest.iter().peekable(), others.iter().peekable());
        let merged = iter::from_fn(|| match (rest.peek(), others.peek()) {
            (Some(own), Some(other)) if other.position < own.position => others.next(),
            (Some(_), _) => rest.next(),
            (None, _) => others.next(),
        });
        self.extend(merged);
    }

    /// Sets how often the first one was tried, if it is listed.
    pub fn set_attempts(&mut self, attempts: u32) {
        let Some(first) = self.first().filter(|_| self.to_list().is_none()) else { return };
        if first.attempts != attempts {
            self.change(first.position, |mark| mark.attempts = attempts);
        }
    }

    /// Forgets how often each of them was tried.
    pub fn forget_attempts(&mut self) {
        for chunk in self.chunks.iter_mut().filter(|chunk| chunk.marks.iter().any(|mark| mark.attempts > 0)) {
            let marks = &mut Arc::make_mut(chunk).marks;
            marks.iter_mut().for_each(|mark| mark.attempts = 0);
            marks.retain(|mark| mark.edited.is_some());
        }
    }

    /// Sets the payload that handlers receive for the one at a position, if there is one.
    pub fn set_edited(&mut self, position: Position, edited: Option<Arc<Payload>>) {
        if self.at(position).is_some() {
            self.change(position, |mark| mark.edited = edited);
        }
    }

    fn change(&mut self, position: Position, change: impl FnOnce(&mut Mark)) {
        let (chunk, _) = self.find(position);
        if let Some(chunk) = self.chunks.get_mut(chunk) {
            Arc::make_mut(chunk).change_mark(position, change);
        }
    }

    /// Returns the place of the first one at or after a position: the number of its chunk, and its number there.
    fn find(&self, position: Position) -> (usize, usize) {
        let nth = self.chunks.partition_point(|chunk| chunk.last() < position);
        let Some(chunk) = self.chunks.get(nth) else { return (nth, 0) };
        (nth, chunk.dead_letters.partition_point(|dead_letter| chunk.position(*dead_letter) < position))
    }
}

impl PartialEq for DeadLetterQueue {
    fn eq(&self, other: &Self) -> bool {
        let rest = |dead_letters: &Self| (dead_letters.len, dead_letters.unlisted.clone(), dead_letters.found.clone());
        rest(self) == rest(other) && self.iter().eq(other.iter())
    }
}

impl Eq for DeadLetterQueue {}

impl fmt::Debug for DeadLetterQueue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).entries(&self.unlisted).finish()
    }
}

/// Adds dead letters in the order of their positions; others are left out.
impl Extend<DeadLetter> for DeadLetterQueue {
    fn extend<I: IntoIterator<Item = DeadLetter>>(&mut self, dead_letters: I) {
        for dead_letter in dead_letters {
            self.push_listed(dead_letter);
        }
    }
}

/// Collects dead letters in the order of their positions; others are left out.
impl FromIterator<DeadLetter> for DeadLetterQueue {
    fn from_iter<I: IntoIterator<Item = DeadLetter>>(dead_letters: I) -> Self {
        let mut all = Self::default();
        all.extend(dead_letters);
        all
    }
}

/// Dead letters as they are stored.
#[derive(Serialize, Deserialize)]
struct StoredQueue {
    chunks: Vec<StoredChunk>,
    unlisted: Vec<Unlisted>,
    found: Vec<(Position, Position)>,
}

/// A chunk as it is stored.
#[derive(Serialize, Deserialize)]
struct StoredChunk {
    /// The position before the first dead letter.
    from: Position,
    /// As in [`Chunk`], but each distance is counted from the dead letter before.
    dead_letters: Vec<u32>,
    kinds: Vec<Arc<str>>,
    marks: Vec<Mark>,
}

impl From<&Chunk> for StoredChunk {
    fn from(chunk: &Chunk) -> Self {
        let mut before = 0;
        let dead_letter = |dead_letter: &u32| {
            let distance = dead_letter >> DISTANCE_SHIFT;
            dead_letter - (core::mem::replace(&mut before, distance) << DISTANCE_SHIFT)
        };
        let dead_letters = chunk.dead_letters.iter().map(dead_letter).collect();
        Self { from: chunk.from, dead_letters, kinds: chunk.kinds.clone(), marks: chunk.marks.clone() }
    }
}

impl DeadLetterQueue {
    /// Adds the dead letters of a stored chunk; returns whether they follow the others, and each has a type.
    fn add_stored(&mut self, chunk: StoredChunk) -> bool {
        let StoredChunk { from: mut position, dead_letters, kinds, marks } = chunk;
        let mut marks = marks.into_iter().peekable();
        let is_valid = dead_letters.into_iter().all(|dead_letter| {
            let next = position.0.checked_add(u64::from(dead_letter >> DISTANCE_SHIFT)).map(Position);
            let Some((next, kind)) = next.zip(kinds.get((dead_letter & (REPLAYING - 1)) as usize)) else {
                return false;
            };
            position = next;
            let mark = marks.next_if(|mark| mark.position == position);
            self.push(DeadLetter {
                position,
                kind: kind.clone(),
                attempts: mark.as_ref().map_or(0, |mark| mark.attempts),
                replaying: dead_letter & REPLAYING != 0,
                edited: mark.and_then(|mark| mark.edited),
            })
        });
        is_valid && marks.next().is_none()
    }
}

impl Serialize for DeadLetterQueue {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // Chunks depend on which dead letters were removed, and on restarts. Equal dead letters must have equal bytes.
        let dead_letters: Self = self.iter().collect();
        let chunks = dead_letters.chunks.iter().map(|chunk| StoredChunk::from(&**chunk)).collect();
        let (unlisted, found) = (self.unlisted.clone(), self.found.clone());
        StoredQueue { chunks, unlisted, found }.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for DeadLetterQueue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let StoredQueue { chunks, unlisted, found } = StoredQueue::deserialize(deserializer)?;
        let mut all = Self::default();
        let is_valid = chunks.into_iter().all(|chunk| all.add_stored(chunk))
            && unlisted.iter().all(|part| part.from <= part.last)
            && unlisted.is_sorted_by(|before, after| before.last < after.from);
        (all.unlisted, all.found) = (unlisted, found);
        if is_valid { Ok(all) } else { Err(D::Error::custom("dead letters are not in the order of their positions")) }
    }
}
