//! The names of a part in memory. Each has a number, under which its text is stored once, and its postings.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher, Hasher},
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use evener_core::events::conceal::{concealed, is_concealed};
use hashbrown::DefaultHashBuilder;
use parking_lot::Mutex;
use prefetch_index::prefetch_index;

use super::{
    postings::{Ordinal, Postings},
    slots::Slots,
};
use crate::index::name::{Name, NameKey, NameKind};

/// The names that are loaded into the cache of the processor together.
pub(in crate::index) const NAMES_AT_ONCE: usize = 256;
/// The names that are allocated together.
const PAGE_NAMES: usize = 1_024;
/// The postings for which a name gets room once they need memory of their own.
const FIRST_ALLOCATED_POSTINGS: usize = 16;
/// Stands for no name where a number is expected.
const NONE: u32 = u32::MAX;
/// The longest text that is stored with the rest of its name.
const SHORT_BYTES_MAX: usize = 29;

/// Streams, tags and types with their events.
#[derive(Debug, Default)]
pub(in crate::index) struct NameTable {
    numbers: Slots,
    /// The names by their numbers, [`PAGE_NAMES`] in each list: a single one would be copied whenever it grows.
    pages: Vec<Vec<KnownName>>,
    /// The long texts, one after the other.
    texts: Vec<u8>,
    /// Random for each table, so that a client cannot choose many names with the same hash.
    hasher: DefaultHashBuilder,
    /// Whether it has a concealed tag.
    has_concealed: bool,
    /// The number of names that were examined, and the tags among them that are not concealed, by their keys. It is
    /// filled only for the lookup of a concealed tag, so that appends hash nothing.
    tags_by_key: Mutex<(usize, BTreeMap<NameKey, usize>)>,
}

/// A name in a table: one line of the processor's cache.
#[derive(Debug)]
#[repr(align(64))]
pub(in crate::index) struct KnownName {
    pub postings: Postings,
    /// One more than the number of its events in earlier parts; 0 until that is known.
    earlier: AtomicU64,
    text: Text,
}

const _: () = assert!(size_of::<KnownName>() == 64);

#[derive(Debug)]
enum Text {
    Short { kind: NameKind, len: u8, bytes: [u8; SHORT_BYTES_MAX] },
    Long { kind: NameKind, start: usize, len: usize },
}

/// A name of an event, to be added.
#[derive(Clone, Copy, Debug)]
pub(in crate::index) struct Posting<'n> {
    kind: NameKind,
    text: &'n [u8],
    hash: u32,
    at: Ordinal,
    /// The number of the name, if that was [looked up](NameTable::look_up) and found.
    number: u32,
}

impl KnownName {
    /// Returns the number of its events in earlier parts, if it was [set](Self::set_earlier).
    pub(in crate::index) fn earlier(&self) -> Option<u64> {
        self.earlier.load(Relaxed).checked_sub(1)
    }

    pub(in crate::index) fn set_earlier(&self, events: u64) {
        self.earlier.store(events + 1, Relaxed);
    }
}

impl NameTable {
    /// Returns a name of the event with this ordinal, and starts to load what [`look_up`](Self::look_up) reads first.
    #[inline]
    pub(in crate::index) fn posting<'n>(&self, kind: NameKind, text: &'n str, at: Ordinal) -> Posting<'n> {
        let mut hasher = self.hasher.build_hasher();
        hasher.write(text.as_bytes());
        let hash = (hasher.finish() >> 32) as u32 ^ kind as u32;
        self.numbers.prefetch(hash);
        Posting { kind, text: text.as_bytes(), hash, at, number: NONE }
    }

    /// Finds the names of postings that it has, and starts to load what [`add`](Self::add) will change into the cache
    /// of the processor. That is most of the work of adding them, and others can read the table meanwhile.
    pub(in crate::index) fn look_up(&self, postings: &mut [Posting<'_>]) {
        // Each step starts to load what the next one reads.
        for posting in &mut *postings {
            let Some(number) = self.numbers.find(posting.hash).next() else { continue };
            self.prefetch(number as usize);
            posting.number = number;
        }
        for posting in postings.iter_mut().filter(|posting| posting.number != NONE) {
            let known = &self.name(posting.number as usize).postings;
            prefetch_index(known, known.len() - 1);
            if !self.is_at(posting.number as usize, posting) {
                posting.number = NONE;
            }
        }
    }

    /// Adds postings in the order of their events. A name counts once for an event.
    pub(in crate::index) fn add(&mut self, postings: &[Posting<'_>]) {
        for posting in postings {
            let number = if posting.number == NONE { self.number_of(posting) } else { Some(posting.number as usize) };
            match number.map(|number| self.postings_mut(number)) {
                Some(known) if known.last() == Some(&posting.at) => {}
                Some(known) => {
                    if known.len() == Postings::inline_size() {
                        known.reserve(FIRST_ALLOCATED_POSTINGS - known.len());
                    }
                    known.push(posting.at);
                }
                None => self.insert(posting),
            }
        }
    }

    fn insert(&mut self, &Posting { kind, text, hash, at, .. }: &Posting<'_>) {
        let number = u32::try_from(self.len()).expect("a part has less than 2^32 names");
        self.numbers.insert(hash, number);
        self.has_concealed |= kind == NameKind::Tag && is_concealed(text);
        let mut bytes = [0; SHORT_BYTES_MAX];
        let text = if let Some(short) = bytes.get_mut(..text.len()) {
            short.copy_from_slice(text);
            Text::Short { kind, len: text.len() as u8, bytes }
        } else {
            self.texts.extend_from_slice(text);
            Text::Long { kind, start: self.texts.len() - text.len(), len: text.len() }
        };
        let postings = Postings::from([at]);
        let name = KnownName { postings, earlier: AtomicU64::new(0), text };
        match self.pages.last_mut() {
            Some(page) if page.len() < PAGE_NAMES => page.push(name),
            full => {
                let mut page = Vec::with_capacity(if full.is_some() { PAGE_NAMES } else { 1 });
                page.push(name);
                self.pages.push(page);
            }
        }
    }

    /// Returns the number of names.
    pub(in crate::index) fn len(&self) -> usize {
        self.pages.last().map_or(0, |last| (self.pages.len() - 1) * PAGE_NAMES + last.len())
    }

    /// Starts to load a name that exists into the cache of the processor.
    #[inline]
    pub(in crate::index) fn prefetch(&self, number: usize) {
        prefetch_index(&self.pages[number / PAGE_NAMES], number % PAGE_NAMES);
    }

    /// Returns a name that exists.
    #[inline]
    pub(in crate::index) fn name(&self, number: usize) -> &KnownName {
        &self.pages[number / PAGE_NAMES][number % PAGE_NAMES]
    }

    #[inline]
    fn postings_mut(&mut self, number: usize) -> &mut Postings {
        &mut self.pages[number / PAGE_NAMES][number % PAGE_NAMES].postings
    }

    #[inline]
    fn is_at(&self, number: usize, wanted: &Posting<'_>) -> bool {
        self.text_of(self.name(number)) == (wanted.kind, wanted.text)
    }

    fn number_of(&self, wanted: &Posting<'_>) -> Option<usize> {
        self.numbers.find(wanted.hash).map(|number| number as usize).find(|number| self.is_at(*number, wanted))
    }

    pub(in crate::index) fn get(&self, kind: NameKind, text: &str) -> Option<&KnownName> {
        self.number_of(&self.posting(kind, text, 0)).map(|number| self.name(number))
    }

    /// Returns the concealed form of a tag, or the tag that a concealed one stands for.
    pub(in crate::index) fn other_form(&self, tag: &Name<'_>) -> Option<&KnownName> {
        if tag.kind != NameKind::Tag {
            return None;
        } else if !is_concealed(tag.text) {
            return self.has_concealed.then(|| self.get(NameKind::Tag, &concealed(tag.text))).flatten();
        }
        let (examined, by_key) = &mut *self.tags_by_key.lock();
        for number in std::mem::replace(examined, self.len())..self.len() {
            let (kind, text) = self.text_of(self.name(number));
            if kind == NameKind::Tag && !is_concealed(text) {
                by_key.insert(NameKey::of(kind, text), number);
            }
        }
        by_key.get(&tag.key()).map(|number| self.name(*number))
    }

    /// Returns the kind and the text of one of its names.
    #[inline]
    pub(in crate::index) fn text_of<'t>(&'t self, name: &'t KnownName) -> (NameKind, &'t [u8]) {
        match &name.text {
            Text::Short { kind, len, bytes } => (*kind, &bytes[..usize::from(*len)]),
            Text::Long { kind, start, len } => (*kind, &self.texts[*start..][..*len]),
        }
    }

    /// Returns all names by their numbers.
    pub(in crate::index) fn names(&self) -> impl ExactSizeIterator<Item = &KnownName> {
        (0..self.len()).map(|number| self.name(number))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::{collection::vec, prelude::*};

    use super::*;

    const KINDS: [NameKind; 3] = [NameKind::Stream, NameKind::Tag, NameKind::Type];

    #[test]
    fn a_concealed_tag_has_the_key_of_its_tag_and_each_finds_the_other() {
        let (mut table, hash) = (NameTable::default(), concealed("a"));
        let [plain, hidden] = ["a", &hash].map(|text| Name::new(NameKind::Tag, text));
        assert_eq!(plain.key(), hidden.key());
        for (at, name, other) in [(0, &plain, &hidden), (1, &hidden, &plain)] {
            assert!(table.other_form(other).is_none());
            table.add(&[table.posting(NameKind::Tag, name.text, at)]);
            assert_eq!(table.other_form(other).unwrap().postings[..], [at]);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        #[test]
        fn a_table_equals_a_map_even_if_hashes_collide(
            names in vec((0..3_usize, "(a{26})?([ab]{0,2}|[a-z]{3,4})", any::<bool>()), 0..3 * PAGE_NAMES),
            hashes in prop_oneof![Just(0xff00_0000), Just(u32::MAX)],
            together in 1..400_usize,
        ) {
            let (mut table, mut expected, mut at) = (NameTable::default(), BTreeMap::<_, Vec<_>>::new(), 0);
            let mut postings = Vec::new();
            for (kind, text, is_of_next_event) in &names {
                at += u32::from(*is_of_next_event);
                let posting = table.posting(KINDS[*kind], text, at);
                postings.push(Posting { hash: posting.hash & hashes, ..posting });
                let events = expected.entry((*kind as u8, text.as_bytes())).or_default();
                events.push(at);
                events.dedup();
            }
            for postings in postings.chunks_mut(together) {
                table.look_up(postings);
                table.add(postings);
            }
            let found = table.names().map(|name| {
                let (kind, text) = table.text_of(name);
                ((kind as u8, text), name.postings.to_vec())
            });
            prop_assert_eq!((found.len(), found.collect::<BTreeMap<_, _>>()), (expected.len(), expected));
        }
    }
}
