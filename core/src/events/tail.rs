//! The tail: what `apply` remembers of a context's latest events, so that appends in flight can be evaluated from
//! memory. It is part of the replicated state, so it is the same on every node.

use alloc::{collections::VecDeque, string::String, vec, vec::Vec};
use core::{fmt, hint::black_box, num::NonZeroU8};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{
    common::Position,
    events::{
        conceal::is_concealed,
        criteria::{Criteria, Matcher},
        event::{Event, EventContent},
    },
};

mod texts;

use texts::TextQueue;

/// The number of text comparisons up to which preparing criteria does not pay.
const UNPREPARED_COMPARISONS_MAX: usize = 256;
/// An odd number whose bits have no pattern.
const ODD: u64 = 0x9e37_79b9_7f4a_7c15;

/// Returns a number of which each bit depends on all bits of these two.
const fn folded_product(one: u64, other: u64) -> u64 {
    let product = one as u128 * other as u128;
    product as u64 ^ (product >> 64) as u64
}

/// The latest events of a context, in the form that conditions need.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(try_from = "Remembered", into = "Remembered")]
pub struct Tail {
    start: Position,
    events: VecDeque<Summary>,
    /// The texts of all events: of each its type, its stream if it has one, and its tags.
    texts: TextQueue,
    /// The events by their ids. Each event refers to the one before it in its bucket, so that nothing has to be removed
    /// with the oldest event.
    buckets: Vec<Bucket>,
    /// The seed of the hash that selects the bucket of an id. It differs on every node, so that a client cannot choose
    /// many ids for one bucket, and affects nothing else.
    seed: u64,
    /// The number of ids that cannot be derived from a source and a given id. If it is 0, as usual, no bare UUID has to
    /// be looked up.
    bare: usize,
    bytes: u64,
}

/// What is remembered of an event, without its texts.
#[derive(Clone, Copy, Debug)]
struct Summary {
    id: Uuid,
    digest: u64,
    /// The number of its texts.
    texts: u32,
    /// What it counts for the limit of bytes.
    bytes: u32,
    /// The offset of its first text.
    first_text: u64,
    /// The distance to the latest earlier event whose id is in the same bucket; 0 if there is none.
    same_bucket: u32,
    /// The [`bit`] of each of its tags, and the [`mark`] of its stream. A search reads few texts of other events.
    tag_bits: u16,
    stream_mark: Option<NonZeroU8>,
}

/// Returns a number that is the same for equal texts, and mostly differs for names that end in different ids.
fn mark(text: &str) -> NonZeroU8 {
    let end = text.bytes().rev().take(4).fold(text.len() as u64, |all, byte| all << 8 | u64::from(byte));
    NonZeroU8::new((end.wrapping_mul(ODD) >> 56) as u8).unwrap_or(NonZeroU8::MIN)
}

/// Returns the bit of a tag. A concealed one may stand for any tag, and so has all.
fn bit(tag: &str) -> u16 {
    if is_concealed(tag) { u16::MAX } else { 1 << (mark(tag).get() >> 4) }
}

/// The events whose ids have similar hashes.
#[derive(Clone, Copy, Debug, Default)]
struct Bucket {
    /// The lower half of the position of the latest one. If that is long forgotten, this may refer to an event of
    /// another bucket, which does no harm: ids are compared.
    latest: u32,
    /// A bit for each, chosen by the hash of its id: so a search for a new id seldom reads an event.
    bits: u32,
}

impl Bucket {
    /// Adds the event at a position, which follows this many remembered ones; returns the distance to the one before it
    /// in the bucket, or 0.
    #[inline]
    fn add(&mut self, at: Position, bit: u32, remembered: usize) -> u32 {
        let distance = (at.0 as u32).wrapping_sub(self.latest);
        // Without a branch, which the processor could not predict.
        let kept = u32::from((self.bits != 0) & (distance as usize <= remembered));
        *self = Self { latest: at.0 as u32, bits: (self.bits * kept) | bit };
        distance * kept
    }
}

/// A remembered event, as checkpoints have it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TailEntry {
    /// Its id.
    pub id: Uuid,
    /// The digest of its content; 0 from [`FeatureLevel::RECHECKS`](crate::common::FeatureLevel::RECHECKS) on.
    pub digest: u64,
    /// Its stream.
    pub stream: Option<String>,
    /// Its type.
    pub kind: String,
    /// Its tags.
    pub tags: Vec<String>,
}

/// The bytes that an event takes in memory beside its texts, and each text beside its own, as counted for the limit:
/// the same on every node, whatever the machine.
const EVENT_BYTES: usize = 128;
const TEXT_BYTES: usize = 32;

/// What a checkpoint keeps of a tail; the rest follows from it.
#[derive(Clone, Serialize, Deserialize)]
struct Remembered {
    start: Position,
    events: VecDeque<TailEntry>,
}

impl TryFrom<Remembered> for Tail {
    type Error = &'static str;

    /// Fails for events beyond the last position, which only damaged bytes contain.
    fn try_from(Remembered { start, events }: Remembered) -> Result<Self, Self::Error> {
        start.0.checked_add(events.len() as u64).ok_or("a context's latest events exceed the last position")?;
        Ok(Self::of(start, events))
    }
}

impl From<Tail> for Remembered {
    fn from(tail: Tail) -> Self {
        Self { start: tail.start, events: tail.entries().collect() }
    }
}

impl fmt::Debug for Tail {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let events: Vec<_> = self.entries().collect();
        f.debug_struct("Tail").field("start", &self.start).field("events", &events).finish()
    }
}

impl PartialEq for Tail {
    fn eq(&self, other: &Self) -> bool {
        self.start == other.start && self.entries().eq(other.entries())
    }
}

impl Eq for Tail {}

impl Tail {
    /// Makes a tail that remembers these events, which are at `start` and after it.
    #[must_use]
    pub fn of(start: Position, events: impl IntoIterator<Item = TailEntry>) -> Self {
        let mut tail = Self { start, ..Self::default() };
        for TailEntry { id, digest, stream, kind, tags } in events {
            tail.add(id, digest, &kind, stream.as_deref(), tags.iter().map(String::as_str));
        }
        tail
    }

    /// Returns the first position that it remembers.
    #[must_use]
    pub const fn start(&self) -> Position {
        self.start
    }

    /// Returns the position of the next event.
    #[must_use]
    pub fn head(&self) -> Position {
        Position(self.start.0 + self.events.len() as u64)
    }

    /// Adds an event at [`head`](Self::head), and drops the oldest ones if there are more events or bytes than these.
    pub fn push(&mut self, event: &impl EventContent, digest: u64, events_max: u32, bytes_max: u32) {
        self.add(event.id(), digest, event.kind(), event.stream(), event.tags());
        while self.events.len() > events_max as usize || self.bytes > u64::from(bytes_max) {
            self.forget_oldest().expect("a tail beyond its limit has an event");
        }
    }

    fn add<'t>(
        &mut self,
        id: Uuid,
        digest: u64,
        kind: &'t str,
        stream: Option<&'t str>,
        tags: impl Iterator<Item = &'t str>,
    ) {
        self.bare += usize::from(!Event::may_be_derived(id));
        let first_text = self.texts.end();
        let (mut texts, mut bytes, mut tag_bits) = (0, EVENT_BYTES, 0);
        let tags = tags.inspect(|tag| tag_bits |= bit(tag));
        [kind].into_iter().chain(stream).chain(tags).for_each(|text| {
            self.texts.push(text);
            (texts, bytes) = (texts + 1, bytes + TEXT_BYTES + text.len());
        });
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        self.bytes += u64::from(bytes);
        if self.events.len() >= self.buckets.len() {
            self.fill_buckets();
        }
        let ((bucket, bit), at, stream_mark) = (self.bucket(id), self.head(), stream.map(mark));
        let same_bucket = self.buckets[bucket].add(at, bit, self.events.len());
        self.events.push_back(Summary { id, digest, texts, bytes, first_text, same_bucket, tag_bits, stream_mark });
    }

    /// Distributes all events over two to four times as many buckets.
    fn fill_buckets(&mut self) {
        self.buckets = vec![Bucket::default(); 2 * self.events.len().next_power_of_two()];
        self.seed = folded_product(self.buckets.as_ptr() as u64, ODD);
        for nth in 0..self.events.len() {
            let (bucket, bit) = self.bucket(self.events[nth].id);
            let at = Position(self.start.0 + nth as u64);
            self.events[nth].same_bucket = self.buckets[bucket].add(at, bit, nth);
        }
    }

    /// Returns the bucket of an id and its bit there; the number of buckets is a power of two.
    #[inline]
    fn bucket(&self, id: Uuid) -> (usize, u32) {
        let (high, low) = id.as_u64_pair();
        let mixed = folded_product(high ^ self.seed, low ^ self.seed.wrapping_mul(ODD));
        let hash = folded_product(mixed, ODD);
        (hash as usize & (self.buckets.len() - 1), 1 << (hash >> (u64::BITS - u32::BITS.ilog2())))
    }

    /// Forgets the oldest event and returns its bytes; `None` if it remembers none.
    #[inline]
    pub(crate) fn forget_oldest(&mut self) -> Option<u64> {
        let oldest = self.events.pop_front()?;
        let bytes = u64::from(oldest.bytes);
        self.texts.remove_before(self.events.front().map_or(self.texts.end(), |next| next.first_text));
        self.bytes -= bytes;
        self.bare -= usize::from(!Event::may_be_derived(oldest.id));
        self.start = self.start.next();
        // There may be many contexts, and those that were busy must not keep their memory.
        if self.buckets.len() > 16 * self.events.len().max(1) {
            self.fill_buckets();
        }
        Some(bytes)
    }

    /// Forgets the digests, which only earlier feature levels have kept.
    pub(crate) fn forget_digests(&mut self) {
        self.events.iter_mut().for_each(|event| event.digest = 0);
    }

    /// Returns the type, the stream and the tags of a remembered event.
    fn names_of(&self, event: &Summary) -> (&str, Option<&str>, impl Iterator<Item = &str> + Clone) {
        let mut texts = self.texts.starting_at(event.first_text).take(event.texts as usize);
        let kind = texts.next().unwrap_or_default();
        let stream = if event.stream_mark.is_some() { texts.next() } else { None };
        (kind, stream, texts)
    }

    fn entries(&self) -> impl Iterator<Item = TailEntry> {
        self.events.iter().map(|event| {
            let (kind, stream, tags) = self.names_of(event);
            let Summary { id, digest, .. } = *event;
            let tags = tags.map(String::from).collect();
            TailEntry { id, digest, stream: stream.map(String::from), kind: kind.into(), tags }
        })
    }

    /// Returns the number of remembered events, and their bytes.
    #[must_use]
    pub fn size(&self) -> (u64, u64) {
        (self.events.len() as u64, self.bytes)
    }

    /// Loads the buckets of these ids into the cache of the processor, in a short loop without a branch on what it
    /// reads, so that the loads overlap.
    pub(crate) fn preload(&self, ids: impl Iterator<Item = Uuid>) {
        if !self.buckets.is_empty() {
            black_box(ids.fold(0, |all, id| all ^ self.buckets[self.bucket(id).0].bits));
        }
    }

    /// Returns the position of a remembered event at or after `from` with this id, and the digest of the event.
    #[must_use]
    #[inline]
    pub fn id(&self, id: Uuid, from: Position) -> Option<(Position, u64)> {
        if self.events.is_empty() || (self.bare == 0 && !Event::may_be_derived(id)) {
            return None;
        }
        let (bucket, bit) = self.bucket(id);
        let Bucket { latest, bits } = self.buckets[bucket];
        if bits & bit == 0 { None } else { self.id_in_bucket(id, latest, from) }
    }

    /// Searches for an id among the events of a bucket.
    fn id_in_bucket(&self, id: Uuid, latest: u32, from: Position) -> Option<(Position, u64)> {
        let mut at = self.head();
        let mut distance = (at.0 as u32).wrapping_sub(latest);
        while distance > 0 {
            at = at.0.checked_sub(distance.into()).map(Position).filter(|at| *at >= from)?;
            let event = self.at(at)?;
            if event.id == id {
                return Some((at, event.digest));
            }
            distance = event.same_bucket;
        }
        None
    }

    /// Returns the remembered event at a position.
    fn at(&self, position: Position) -> Option<&Summary> {
        let nth = usize::try_from(position.0.checked_sub(self.start.0)?).ok()?;
        self.events.get(nth)
    }

    /// Returns the last remembered event at or after `from` that `criteria` match, and its type.
    #[must_use]
    pub fn last_match(&self, criteria: &Criteria, from: Position) -> Option<(Position, &str)> {
        let (all, bits) = (self.since(from), criteria.0.iter().map(|item| item.tags.first().map(|tag| bit(tag))));
        let (count, wanted) = (all.len(), bits.reduce(|one, other| Some(one? | other?)).flatten());
        let possible = all.rev().filter(|(_, event)| wanted.is_none_or(|bits| event.tag_bits & bits != 0));
        let mut since = possible.map(|(position, event)| (position, self.names_of(event))).peekable();
        since.peek()?;
        let found = if count.saturating_mul(criteria.texts()) <= UNPREPARED_COMPARISONS_MAX {
            since.find(|(_, (kind, _, tags))| criteria.matches(kind, &tags.clone().collect::<Vec<_>>()))
        } else {
            let matcher = Matcher::new(criteria);
            since.find(|(_, (kind, _, tags))| matcher.matches(kind, tags.clone()))
        };
        found.map(|(position, (kind, ..))| (position, kind))
    }

    /// Returns how many remembered events at or after `from` belong to `stream`.
    #[must_use]
    pub fn of_stream(&self, stream: &str, from: Position) -> u64 {
        let wanted = Some(mark(stream));
        let is_of = |event: &Summary| event.stream_mark == wanted && self.names_of(event).1 == Some(stream);
        self.since(from).filter(|(_, event)| is_of(event)).count() as u64
    }

    fn since(&self, from: Position) -> impl DoubleEndedIterator<Item = (Position, &Summary)> + ExactSizeIterator {
        let skip = usize::try_from(from.0.saturating_sub(self.start.0)).unwrap_or(usize::MAX).min(self.events.len());
        let first = self.start.0 + skip as u64;
        self.events.range(skip..).enumerate().map(move |(nth, event)| (Position(first + nth as u64), event))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::events::criteria::Criterion;

    fn event(n: u128) -> Event {
        Event { id: Uuid::from_u128(n), kind: "t".into(), stream: Some("s".into()), ..Event::default() }
    }

    #[test]
    fn the_oldest_events_are_removed_beyond_the_limit() {
        let mut tail = Tail::default();
        (0..10).for_each(|n| tail.push(&event(n), 7, 4, u32::MAX));
        assert_eq!((tail.start(), tail.head()), (Position(6), Position(10)));
        assert_eq!(tail.id(Uuid::from_u128(5), Position(0)), None);
        assert_eq!(tail.id(Uuid::from_u128(6), Position(6)), Some((Position(6), 7)));
        assert_eq!(tail.id(Uuid::from_u128(6), Position(7)), None);
        assert_eq!(tail.of_stream("s", Position(8)), 2);
        assert_eq!(tail.of_stream("s", Position(0)), 4);
        assert_eq!(tail.of_stream("s", Position(10)), 0);
        assert_eq!(tail.last_match(&Criteria::ANY, Position(0)).map(|(p, _)| p), Some(Position(9)));
        assert_eq!(tail.last_match(&Criteria::ANY, Position(10)), None);
    }

    #[test]
    fn exactly_the_remembered_ids_are_found_while_a_tail_grows_and_shrinks() {
        // Buckets have only the lower halves of positions.
        for start in [0, (1 << 32) - 1_000, (5 << 32) - 5_000] {
            let mut tail = Tail::of(Position(start), []);
            // Consecutive numbers, as some producers make ids, in either half.
            let id = |n: u128| if n.is_multiple_of(2) { n } else { n << 64 };
            for n in 0..6_000_u128 {
                let events_max = [4_000, 10, 700][n as usize / 2_000];
                tail.push(&event(id(n)), 0, events_max, u32::MAX);
                for known in (0..=n).take_while(|_| n % 97 == 0 || n % 2_000 < 3) {
                    let found = tail.id(Uuid::from_u128(id(known)), Position(0)).map(|(position, _)| position);
                    assert_eq!(found, Some(Position(start + known as u64)).filter(|at| *at >= tail.start()));
                }
            }
            while tail.forget_oldest().is_some() {}
            assert!(tail.buckets.len() <= 16, "the memory of forgotten ids is returned");
        }
    }

    #[test]
    fn buckets_that_were_last_used_four_billion_events_ago_hide_no_id_and_invent_none() {
        let mut tail = Tail::default();
        (0..600).for_each(|n| tail.push(&event(n), 0, 1_000, u32::MAX));
        for (latest, bucket) in (0..).zip(&mut tail.buckets).filter(|(_, bucket)| bucket.bits == 0) {
            *bucket = Bucket { latest, bits: u32::MAX };
        }
        (600..1_000).for_each(|n| tail.push(&event(n), 0, 1_000, u32::MAX));
        for n in 0..5_000 {
            let found = tail.id(Uuid::from_u128(n), Position(0)).map(|(position, _)| position.0);
            assert_eq!(found, (n < 1_000).then_some(n as u64));
        }
    }

    #[test]
    fn p10_events_with_many_tags_are_removed_sooner() {
        let mut tail = Tail::default();
        let tags = alloc::vec!["t".repeat(200); 64];
        (0..1_000).for_each(|n| tail.push(&Event { tags: tags.clone(), ..event(n) }, 0, 16_384, 1 << 20));
        assert_eq!(tail.head(), Position(1_000));
        let kept = tail.size().0 * (128 + 66 * 32 + 2 + 64 * 200);
        assert_eq!(kept, tail.bytes, "the counted bytes are those of the events");
        assert!((1 << 19..=1 << 20).contains(&kept), "{kept}");
        tail.push(&Event { tags, ..event(1_000) }, 0, 16_384, 100);
        assert_eq!((tail.start(), tail.bytes), (Position(1_001), 0), "even one alone may be too much");
    }

    #[test]
    fn prepared_criteria_match_the_same_events_in_a_long_tail() {
        let mut tail = Tail::default();
        let tags = |n: u128| alloc::vec![alloc::format!("tag={}", n % 7)];
        (0..100).for_each(|n| tail.push(&Event { tags: tags(n), ..event(n) }, 0, 1_000, u32::MAX));
        let item = |n: u128| Criterion { types: alloc::vec!["t".into()], tags: tags(n) };
        for (criteria, found) in [
            (Criteria(alloc::vec![item(3)]), Some(94)),
            (Criteria((0..7).map(item).collect()), Some(99)),
            (Criteria(alloc::vec![Criterion { types: alloc::vec!["u".into(); 9], ..item(3) }]), None),
        ] {
            let last = tail.last_match(&criteria, Position(10)).map(|(position, _)| position.0);
            assert_eq!(last, found, "{criteria:?}");
        }
    }

    #[test]
    fn a_tail_restored_from_a_checkpoint_is_unchanged() {
        let mut tail = Tail::default();
        (0..10).for_each(|n| tail.push(&event(n), 7, 4, u32::MAX));
        assert_eq!(Tail::try_from(Remembered::from(tail.clone())), Ok(tail));
    }
}
