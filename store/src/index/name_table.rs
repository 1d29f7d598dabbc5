//! The names of a part in memory. Each has a number, under which its text is stored once, and its postings.

use std::{
    hash::{BuildHasher, Hasher},
    hint::black_box,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use hashbrown::DefaultHashBuilder;

use super::{
    name::NameKind,
    postings::{Ordinal, Postings},
    slots::Slots,
};

/// Streams, tags and types with their events.
#[derive(Debug, Default)]
pub(super) struct NameTable {
    numbers: Slots,
    names: Vec<KnownName>,
    /// The texts of all names, one after the other.
    texts: Vec<u8>,
    /// Random for each table, so that a client cannot choose many names with the same hash.
    hasher: DefaultHashBuilder,
}

/// A name in a table.
#[derive(Debug)]
pub(super) struct KnownName {
    pub kind: NameKind,
    pub postings: Postings,
    /// The last of the postings: reading it there would be another load from memory.
    last: Ordinal,
    /// The start of its text, and the length.
    start: usize,
    len: u32,
    /// One more than the number of its events in earlier parts; 0 until that is known.
    earlier: AtomicU64,
}

/// A name of an event, to be added.
#[derive(Clone, Copy, Debug)]
pub(super) struct Posting<'n> {
    kind: NameKind,
    text: &'n [u8],
    hash: u32,
    at: Ordinal,
}

impl KnownName {
    /// Returns the number of its events in earlier parts, if it was [set](Self::set_earlier).
    pub(super) fn earlier(&self) -> Option<u64> {
        self.earlier.load(Relaxed).checked_sub(1)
    }

    pub(super) fn set_earlier(&self, events: u64) {
        self.earlier.store(events + 1, Relaxed);
    }
}

impl NameTable {
    /// Returns a name of the event with this ordinal, for [`add`](Self::add).
    #[inline]
    pub(super) fn posting<'n>(&self, kind: NameKind, text: &'n str, at: Ordinal) -> Posting<'n> {
        let mut hasher = self.hasher.build_hasher();
        hasher.write(text.as_bytes());
        Posting { kind, text: text.as_bytes(), hash: (hasher.finish() >> 32) as u32 ^ kind as u32, at }
    }

    /// Adds postings in the order of their events. A name counts once for an event.
    pub(super) fn add(&mut self, postings: &[Posting<'_>]) {
        self.preload(postings);
        for posting in postings {
            let Posting { kind, text, hash, at } = *posting;
            match self.number_of(posting).map(|number| &mut self.names[number]) {
                Some(name) if name.last == at => {}
                Some(name) => {
                    name.postings.push(at);
                    name.last = at;
                }
                None => {
                    let number = u32::try_from(self.names.len()).expect("a part has less than 2^32 names");
                    self.numbers.insert(hash, number);
                    let (postings, start) = (Postings::from_buf_and_len([at; 4], 1), self.texts.len());
                    let len = u32::try_from(text.len()).expect("a name is shorter than an entry");
                    self.names.push(KnownName { kind, postings, last: at, start, len, earlier: AtomicU64::new(0) });
                    self.texts.extend_from_slice(text);
                }
            }
        }
    }

    /// Loads what [`add`](Self::add) will read into the cache of the processor. Each step is a short loop over all
    /// names, so that their loads overlap.
    fn preload(&self, postings: &[Posting<'_>]) {
        self.numbers.preload(postings.iter().map(|posting| posting.hash));
        let names = || postings.iter().filter_map(|posting| self.names.get(self.numbers.guess(posting.hash) as usize));
        black_box(names().fold(0, |all, name| all ^ name.postings.capacity() ^ name.len as usize));
        black_box(names().fold(0, |all, name| all ^ self.texts.get(name.start).copied().unwrap_or(0)));
    }

    #[inline]
    fn number_of(&self, wanted: &Posting<'_>) -> Option<usize> {
        let is_wanted = |name: &KnownName| name.kind == wanted.kind && self.text_of(name) == wanted.text;
        self.numbers.find(wanted.hash).map(|number| number as usize).find(|number| is_wanted(&self.names[*number]))
    }

    pub(super) fn get(&self, kind: NameKind, text: &str) -> Option<&KnownName> {
        self.number_of(&self.posting(kind, text, 0)).map(|number| &self.names[number])
    }

    #[inline]
    pub(super) fn text_of(&self, name: &KnownName) -> &[u8] {
        &self.texts[name.start..][..name.len as usize]
    }

    /// Returns all names by their numbers.
    pub(super) fn names(&self) -> &[KnownName] {
        &self.names
    }
}
