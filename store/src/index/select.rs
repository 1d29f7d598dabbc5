//! Selection of events: lists of postings, intersected from the rarest one and merged, forwards or backwards.
//!
//! Backwards is forwards on mirrored numbers: the cursors ascend over *keys*, and a key is an ordinal or its
//! complement. A search step ends after [`PROBES_MAX`] probes and returns where to continue, so that two frequent tags
//! that never coincide cost many short steps and delay no other request.

use std::io;

use evener_core::{
    common::{ContextId, Position},
    events::{Criteria, Criterion},
};

use super::{
    name::{Name, NameKind},
    part::Part,
    tables::{
        locations::EventLocation,
        postings::{Ordinal, PART_EVENTS_MAX, PostingsList},
    },
};

/// Probes of postings in one search step: well under a millisecond.
pub const PROBES_MAX: usize = 4_096;
/// The probes that finding the list of a name counts for: it may read a page, even if the name does not exist.
const LOOKUP_PROBES: usize = 16;

/// The events to select.
#[derive(Clone, Copy, Debug)]
pub struct Wanted<'q> {
    /// The context.
    pub context: ContextId,
    /// The criteria.
    pub criteria: &'q Criteria,
    /// The stream, or `None` for all events.
    pub stream: Option<&'q str>,
    /// Whether the last event comes first.
    pub backwards: bool,
}

/// The result of one search step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Selected {
    /// The locations of the events in the requested order.
    pub locations: Vec<EventLocation>,
    /// The boundary of the search: `locations` has all matching events before it (backwards: at or after it).
    pub reached: Position,
    /// The probes of postings in this step.
    pub probes: usize,
}

impl Selected {
    /// Returns an empty result up to `reached`.
    #[must_use]
    pub const fn nothing(reached: Position) -> Self {
        Self { locations: Vec::new(), reached, probes: 0 }
    }
}

/// The result of one step of a backward search.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackwardSearch {
    /// The last match.
    pub found: Option<Position>,
    /// If there is no match: no event at or after this position matches.
    pub reached: Position,
    /// The probes of postings in this step.
    pub probes: usize,
}

/// Selects at most `max` matching events in `[from, to)` and in this part, from one end, in one search step.
pub(super) fn select(
    part: &dyn Part,
    wanted: &Wanted<'_>,
    from: Position,
    to: Position,
    max: usize,
) -> io::Result<Selected> {
    let direction = if wanted.backwards { Direction::Backward } else { Direction::Forward };
    let (first, start, end) = range_in(part, direction, from, to);
    if wanted.criteria.is_any() && wanted.stream.is_none() {
        let end = end.min(start + max.min(PROBES_MAX) as u64);
        let locations = part.locations(&mut (start..end).map(|key| direction.ordinal(key)))?;
        return Ok(Selected { probes: locations.len(), locations, reached: Position(first + direction.boundary(end)) });
    }
    let Collected { keys, reached, probes } = collect(criteria(part, wanted, direction, start)?, start, end, max)?;
    part.prefetch_locations(&mut keys.iter().map(|key| direction.ordinal(*key)));
    let locations = part.locations(&mut keys.into_iter().map(|key| direction.ordinal(key)))?;
    Ok(Selected { locations, reached: Position(first + direction.boundary(reached)), probes })
}

/// Selects at most `max` events with a name from a position to the end of this part, in one search step.
pub(super) fn named(part: &dyn Part, name: Name<'_>, from: Position, max: usize) -> io::Result<Selected> {
    let direction = Direction::Forward;
    let (first, start, end) = range_in(part, direction, from, part.head());
    let unions = vec![UnionCursor::new(part, [name].into_iter(), direction, start)?];
    let cursor = CriterionCursor { unions, next: NextMatch::NotBefore(0) };
    let Collected { keys, reached, probes } = collect(vec![cursor], start, end, max)?;
    let locations = part.locations(&mut keys.into_iter().map(|key| direction.ordinal(key)))?;
    Ok(Selected { locations, reached: Position(first + reached), probes })
}

/// Searches for the last event in `[from, to)` and in this part that `item` matches, in one search step.
pub(super) fn search_backward(
    part: &dyn Part,
    item: &Criterion,
    from: Position,
    to: Position,
) -> io::Result<BackwardSearch> {
    let direction = Direction::Backward;
    let (first, start, end) = range_in(part, direction, from, to);
    let cursor = CriterionCursor::new(part, item, None, direction, start)?;
    let Collected { keys, reached, probes } = collect(vec![cursor], start, end, 1)?;
    let found = keys.first().map(|key| Position(first + u64::from(direction.ordinal(*key))));
    Ok(BackwardSearch { found, reached: Position(first + direction.boundary(reached)), probes })
}

/// Returns the first position of a part, and the keys of the events that are in the part and in `[from, to)`.
fn range_in(part: &dyn Part, direction: Direction, from: Position, to: Position) -> (u64, u64, u64) {
    let first = part.first();
    let (start, end) = direction.range(from.max(first).0 - first.0, to.min(part.head()).0 - first.0);
    (first.0, start, end)
}

fn criteria<'p>(
    part: &'p dyn Part,
    wanted: &Wanted<'_>,
    direction: Direction,
    start: u64,
) -> io::Result<Vec<CriterionCursor<'p>>> {
    let any = [Criterion::default()];
    let items = if wanted.criteria.is_any() { &any[..] } else { &wanted.criteria.0 };
    items.iter().map(|item| CriterionCursor::new(part, item, wanted.stream, direction, start)).collect()
}

/// The direction of a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Direction {
    Forward,
    Backward,
}

/// The key of ordinal 0 in a backward search.
const KEY_MAX: u64 = PART_EVENTS_MAX - 1;

impl Direction {
    /// Returns the keys of the ordinals `[from, to)`.
    fn range(self, from: u64, to: u64) -> (u64, u64) {
        match self {
            Self::Forward => (from, to),
            Self::Backward => (KEY_MAX + 1 - to, KEY_MAX + 1 - from),
        }
    }

    fn ordinal(self, key: u64) -> Ordinal {
        let ordinal = if self == Self::Forward { key } else { KEY_MAX - key };
        Ordinal::try_from(ordinal).expect("a key within the range belongs to an ordinal")
    }

    fn key(self, ordinal: Ordinal) -> u64 {
        let ordinal = u64::from(ordinal);
        if self == Self::Forward { ordinal } else { KEY_MAX - ordinal }
    }

    /// Returns the ordinal that separates the keys before this one from the rest.
    fn boundary(self, key: u64) -> u64 {
        if self == Self::Forward { key } else { KEY_MAX + 1 - key }
    }
}

/// A cursor over a list of postings in one direction.
struct PostingsCursor<'p> {
    list: PostingsList<'p>,
    direction: Direction,
    /// The number of items that were passed.
    at: u64,
}

impl<'p> PostingsCursor<'p> {
    fn new(mut list: PostingsList<'p>, direction: Direction, start: u64) -> io::Result<Self> {
        let at = match direction {
            Direction::Forward => list.rank(start)?,
            Direction::Backward => list.len() - list.rank(KEY_MAX + 1 - start)?,
        };
        Ok(Self { list, direction, at })
    }

    /// Returns the n-th key, or `None` at the end.
    fn key(&mut self, nth: u64) -> io::Result<Option<u64>> {
        let nth = match self.direction {
            Direction::Forward => Some(nth),
            Direction::Backward => self.list.len().checked_sub(nth + 1),
        };
        let ordinal = nth.map_or(Ok(None), |nth| self.list.get(nth))?;
        Ok(ordinal.map(|ordinal| self.direction.key(ordinal)))
    }

    /// Moves to the first key at or after `key`.
    fn seek(&mut self, key: u64) -> io::Result<Option<u64>> {
        let len = self.list.len();
        self.at = match self.direction {
            Direction::Forward => self.list.rank_in(self.at, len, key)?,
            Direction::Backward => len - self.list.rank_in(0, len - self.at, KEY_MAX + 1 - key)?,
        };
        self.key(self.at)
    }
}

/// A union of lists: the types of an item, or a single tag.
struct UnionCursor<'p>(Vec<PostingsCursor<'p>>);

impl<'p> UnionCursor<'p> {
    /// Creates a cursor over the events that have any of these names.
    fn new<'n>(
        part: &'p dyn Part,
        names: impl Iterator<Item = Name<'n>>,
        direction: Direction,
        start: u64,
    ) -> io::Result<Self> {
        let mut cursors = Vec::with_capacity(names.size_hint().0);
        for name in names {
            for list in [part.postings(&name)?].into_iter().chain(part.postings_of_other_form(&name)) {
                cursors.push(PostingsCursor::new(list, direction, start)?);
            }
        }
        Ok(Self(cursors))
    }

    fn len(&self) -> u64 {
        self.0.iter().map(|cursor| cursor.list.len()).sum()
    }

    fn seek(&mut self, key: u64) -> io::Result<Option<u64>> {
        let mut first = None;
        for cursor in &mut self.0 {
            if let Some(found) = cursor.seek(key)? {
                first = Some(first.map_or(found, |first: u64| first.min(found)));
            }
        }
        Ok(first)
    }
}

/// A cursor over the matches of one criterion: the intersection of its unions, the rarest first. Without unions, every
/// event matches.
struct CriterionCursor<'p> {
    unions: Vec<UnionCursor<'p>>,
    /// The last result. It is valid for every key up to its own.
    next: NextMatch,
}

/// The next match.
#[derive(Clone, Copy, Debug)]
enum NextMatch {
    /// At this key.
    At(u64),
    /// Not before this key; the search ended there.
    NotBefore(u64),
}

impl<'p> CriterionCursor<'p> {
    fn new(
        part: &'p dyn Part,
        item: &Criterion,
        stream: Option<&str>,
        direction: Direction,
        start: u64,
    ) -> io::Result<Self> {
        let tags = item.tags.iter().map(|tag| Name::new(NameKind::Tag, tag));
        let stream = stream.map(|stream| Name::new(NameKind::Stream, stream));
        let one = |name| UnionCursor::new(part, [name].into_iter(), direction, start);
        let mut unions = tags.chain(stream).map(one).collect::<io::Result<Vec<_>>>()?;
        if !item.types.is_empty() {
            let types = item.types.iter().map(|kind| Name::new(NameKind::Type, kind));
            unions.push(UnionCursor::new(part, types, direction, start)?);
        }
        unions.sort_by_key(UnionCursor::len);
        Ok(Self { unions, next: NextMatch::NotBefore(0) })
    }

    /// Returns the cost of a probe, which reads every list.
    fn probe_cost(&self) -> usize {
        let lists = self.unions.iter().flat_map(|union| &union.0);
        lists.map(|cursor| cursor.list.probe_cost()).sum::<usize>().max(1)
    }

    /// Returns the first match at or after `key` and before `end`, and the probes spent: about `probes_max` at most,
    /// but enough to make progress.
    fn next(&mut self, key: u64, end: u64, probes_max: usize) -> io::Result<(NextMatch, usize)> {
        let key = match self.next {
            NextMatch::At(at) if at >= key => return Ok((self.next, 0)),
            NextMatch::NotBefore(bound) => key.max(bound),
            NextMatch::At(_) => key,
        };
        let (next, spent) = self.search(key, end, probes_max)?;
        self.next = next;
        Ok((next, spent))
    }

    fn search(&mut self, mut key: u64, end: u64, probes_max: usize) -> io::Result<(NextMatch, usize)> {
        let cost = self.probe_cost();
        let mut spent = 0;
        while key < end {
            let start_key = key;
            for union in &mut self.unions {
                match union.seek(key)? {
                    Some(found) if found < end => key = found,
                    _ => return Ok((NextMatch::NotBefore(end), spent + cost)),
                }
            }
            spent += cost;
            if key == start_key {
                return Ok((NextMatch::At(key), spent));
            }
            if spent >= probes_max {
                return Ok((NextMatch::NotBefore(key), spent));
            }
        }
        Ok((NextMatch::NotBefore(end), spent))
    }
}

/// The keys found.
struct Collected {
    /// The keys in order.
    keys: Vec<u64>,
    /// The boundary: `keys` has all matches before it.
    reached: u64,
    /// The probes of postings, including those that find each list.
    probes: usize,
}

/// Returns the keys in `[start, end)` that any item matches, and the boundary up to which they are complete.
fn collect(mut items: Vec<CriterionCursor<'_>>, start: u64, end: u64, max: usize) -> io::Result<Collected> {
    // Every item has its own share of the probes, so that every step makes progress.
    let probes_max = PROBES_MAX / items.len().max(1);
    let lists: usize = items.iter().flat_map(|item| &item.unions).map(|union| union.0.len()).sum();
    let (mut keys, mut key, mut probes) = (Vec::new(), start, 0);
    while key < end && keys.len() < max && probes < PROBES_MAX {
        let (mut nearest, mut known) = (None, end);
        for item in &mut items {
            let (next, spent) = item.next(key, end, probes_max)?;
            probes += spent;
            match next {
                NextMatch::At(at) => nearest = Some(nearest.map_or(at, |nearest: u64| nearest.min(at))),
                NextMatch::NotBefore(bound) => known = known.min(bound),
            }
        }
        key = match nearest.filter(|nearest| *nearest < known) {
            Some(nearest) => {
                keys.push(nearest);
                nearest + 1
            }
            None => known,
        };
    }
    Ok(Collected { keys, reached: key, probes: probes + lists * LOOKUP_PROBES })
}
