//! What an index file is written from: a part in memory once it is sorted, or smaller files.

use std::{collections::BTreeMap, io};

use evener_core::common::Position;
use prefetch_index::prefetch_index;

use crate::index::{
    file::{EventRevision, FileContext, IdRecord, NameRecord},
    memory::MemoryContext,
    name::{NameKey, NameKind},
    part::Part,
    tables::{
        id_key::filtered,
        locations::AppendLocation,
        postings::Ordinal,
        prefetch::{AHEAD, prefetched},
        records::Records,
    },
};

/// The records of one context in a part, in the order of an index file.
pub(in crate::index) trait Source {
    fn part(&self) -> &dyn Part;
    /// Returns the position from which its ordinals count.
    fn start(&self) -> Position {
        self.part().first()
    }
    fn appends(&self) -> Records<'_, AppendLocation>;
    fn revisions(&self) -> Records<'_, EventRevision>;
    fn ids(&self) -> Records<'_, IdRecord>;
    fn names(&self) -> Records<'_, NameRecord>;
    /// Returns the postings of its names, one name after the other.
    fn postings(&self) -> Records<'_, Ordinal>;
    fn postings_len(&self) -> u64;
}

/// A part in memory, sorted.
pub(super) struct SortedContext<'p> {
    part: &'p MemoryContext,
    revisions: Vec<EventRevision>,
    ids: Vec<IdRecord>,
    names: Vec<NameRecord>,
    postings: Vec<Ordinal>,
}

/// A name while it is sorted: half as long as its record.
#[derive(Clone, Copy)]
struct KeyedName {
    high: u64,
    low: u32,
    /// Its number in the part, and in the lowest bit whether it is a stream.
    number_and_kind: u32,
}

impl KeyedName {
    const fn key(&self) -> NameKey {
        NameKey(self.high, self.low)
    }

    const fn number(&self) -> usize {
        (self.number_and_kind >> 1) as usize
    }

    const fn is_stream(&self) -> bool {
        self.number_and_kind & 1 == 1
    }
}

impl<'p> SortedContext<'p> {
    /// Sorts a part. `earlier` returns the number of events of each of these streams before this part; their keys are
    /// in ascending order. `in_baseline` overrides that number, given the events of the stream in this part.
    pub(in crate::index) fn new(
        part: &'p MemoryContext,
        earlier: impl FnOnce(&[NameKey]) -> io::Result<Vec<u64>>,
        in_baseline: impl Fn(&[Ordinal]) -> Option<u64>,
    ) -> io::Result<Self> {
        let known = &part.names;
        let named = (0..).zip(known.names()).map(|(number, name)| {
            let (kind, text) = known.text_of(name);
            let NameKey(high, low) = NameKey::of(kind, text);
            KeyedName { high, low, number_and_kind: number << 1 | u32::from(kind == NameKind::Stream) }
        });
        let mut keyed = sorted(named.collect(), |name| name.high, KeyedName::key);
        // A name and its alias have the same key.
        let mut joined = BTreeMap::<NameKey, Vec<Ordinal>>::new();
        keyed.dedup_by(|next, kept| {
            let is_same = next.key() == kept.key();
            if is_same {
                let events = joined.entry(kept.key()).or_insert_with(|| known.name(kept.number()).postings.to_vec());
                events.extend_from_slice(&known.name(next.number()).postings);
                events.sort_unstable();
                events.dedup();
                *kept = if next.is_stream() { *next } else { *kept };
            }
            is_same
        });
        let streams: Vec<NameKey> = keyed.iter().filter(|name| name.is_stream()).map(KeyedName::key).collect();
        let mut earlier = earlier(&streams)?.into_iter();
        drop(streams);
        let mut postings = Vec::with_capacity(known.names().map(|name| name.postings.len()).sum());
        let (mut revisions, mut names) = (vec![EventRevision(0); part.id_keys.len()], Vec::with_capacity(keyed.len()));
        for name in prefetched(&keyed, |name| known.prefetch(name.number())) {
            let events = joined.get(&name.key()).map_or(&known.name(name.number()).postings[..], Vec::as_slice);
            let mut stream_events = 0;
            if name.is_stream() {
                let earlier = earlier.next().expect("each stream has a number");
                let earlier = in_baseline(events).unwrap_or(earlier);
                (earlier..).zip(events).for_each(|(nth, at)| revisions[*at as usize] = EventRevision(nth));
                stream_events = earlier + events.len() as u64;
            }
            names.push(NameRecord { key: name.key(), start: postings.len() as u64, stream_events });
            postings.extend_from_slice(events);
        }
        drop(keyed);
        let ids = (0..).zip(&part.id_keys).map(|(at, key)| IdRecord { key: *key, at }).collect();
        let ids = sorted(ids, |id| filtered(id.key), |id| *id);
        Ok(Self { part, revisions, ids, names, postings })
    }
}

/// Sorts records by `key`. `hash` is evenly distributed, and in the same order: by its upper bits, most records are put
/// into their place without a comparison.
fn sorted<R: Copy, K: Ord>(records: Vec<R>, hash: impl Fn(&R) -> u64, key: impl Fn(&R) -> K) -> Vec<R> {
    let Some(&first) = records.first() else { return records };
    let buckets = records.len().div_ceil(2);
    let bucket = |record: &R| (((hash(record) >> 32) * buckets as u64) >> 32) as usize;
    let (mut next, mut start) = (vec![0_u32; buckets], 0);
    records.iter().for_each(|record| next[bucket(record)] += 1);
    next.iter_mut().for_each(|count| (*count, start) = (start, start + *count));
    let mut sorted = vec![first; records.len()];
    for (nth, record) in records.iter().enumerate() {
        if let Some(later) = records.get(nth + AHEAD) {
            prefetch_index(&sorted, next[bucket(later)] as usize);
        }
        let place = &mut next[bucket(record)];
        sorted[*place as usize] = *record;
        *place += 1;
    }
    drop(records);
    let mut start = 0;
    for end in next.into_iter().map(|end| end as usize) {
        sorted[start..end].sort_unstable_by_key(&key);
        start = end;
    }
    sorted
}

impl Source for SortedContext<'_> {
    fn part(&self) -> &dyn Part {
        self.part
    }

    fn appends(&self) -> Records<'_, AppendLocation> {
        Records::of(self.part.locations.appends())
    }

    fn revisions(&self) -> Records<'_, EventRevision> {
        Records::of(self.revisions.iter().copied())
    }

    fn ids(&self) -> Records<'_, IdRecord> {
        Records::of(self.ids.iter().copied())
    }

    fn names(&self) -> Records<'_, NameRecord> {
        Records::of(self.names.iter().copied())
    }

    fn postings(&self) -> Records<'_, Ordinal> {
        Records::of(self.postings.iter().copied())
    }

    fn postings_len(&self) -> u64 {
        self.postings.len() as u64
    }
}

impl Source for FileContext {
    fn part(&self) -> &dyn Part {
        self
    }

    fn appends(&self) -> Records<'_, AppendLocation> {
        self.appends.records()
    }

    fn revisions(&self) -> Records<'_, EventRevision> {
        self.revisions.records()
    }

    fn ids(&self) -> Records<'_, IdRecord> {
        self.ids.records()
    }

    fn names(&self) -> Records<'_, NameRecord> {
        self.names.records()
    }

    fn postings(&self) -> Records<'_, Ordinal> {
        self.postings.records()
    }

    fn postings_len(&self) -> u64 {
        self.postings.len()
    }
}
