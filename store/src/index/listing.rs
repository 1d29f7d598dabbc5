//! Lists the streams and the types of a context in the order of their bytes.
//!
//! A page takes a search in each [catalog](super::file::catalog), and a scan of the names in memory, which are bounded.

use std::{collections::BTreeMap, io, ops::Range};

use evener_core::common::{ContextId, Position};

use super::{
    CompletePart, Index,
    file::{
        catalog::{self, Entries, Entry, key, merged},
        catalog_entries,
    },
    memory::MemoryContext,
    name::{Name, NameKind},
    part::Part,
};
use crate::{disk::Op, error::Damage};

/// The names of the newest part that are scanned while the index is locked.
const STEP_NAMES: usize = 4_096;

/// What is listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listed {
    /// Streams, each with the revision of its last event.
    Streams,
    /// Event types, each with the number of its events, including stubs.
    Types,
}

/// A page of names to list.
#[derive(Clone, Debug)]
pub struct Listing {
    /// Their context, which is not a merged one.
    pub context: ContextId,
    /// Their kind.
    pub listed: Listed,
    /// What they begin with.
    pub prefix: String,
    /// The name that they follow.
    pub after: Option<String>,
    /// The most to return.
    pub limit: usize,
}

/// The search for one page.
struct Search<'l> {
    listing: &'l Listing,
    kind: NameKind,
    /// The least name.
    from: Vec<u8>,
    /// Earlier events are dropped, or belong to a deleted context.
    first: Position,
    /// The least names in memory.
    found: BTreeMap<Vec<u8>, Position>,
}

impl Search<'_> {
    fn key(&self, name: &[u8]) -> Vec<u8> {
        key(self.listing.context, self.kind, name)
    }

    fn scan(&mut self, part: &MemoryContext, numbers: Range<usize>) {
        let Listing { prefix, limit, .. } = self.listing;
        for (kind, name, last) in numbers.map(|number| part.name(number)) {
            let is_wanted = kind == self.kind && last >= self.first && name.starts_with(prefix.as_bytes());
            let has_room = || self.found.len() < *limit || self.found.keys().next_back().is_some_and(|it| *name < **it);
            if is_wanted && *name >= *self.from && has_room() {
                self.found.insert(name.to_vec(), last);
                if self.found.len() > *limit {
                    self.found.pop_last();
                }
            }
        }
    }
}

impl Index {
    /// Returns a page of names, each with its number; `None` until [`build_catalogs`](Self::build_catalogs) has run.
    ///
    /// # Errors
    ///
    /// The disk fails.
    pub fn list(&self, listing: &Listing) -> io::Result<Option<Vec<(String, u64)>>> {
        let (context, is_of_streams) = (listing.context, listing.listed == Listed::Streams);
        let after = listing.after.as_ref().map_or_else(Vec::new, |after| [after.as_bytes(), &[0]].concat());
        let (from, first) = (after.max(listing.prefix.clone().into()), self.first(context).max(self.start(context)));
        let kind = if is_of_streams { NameKind::Stream } else { NameKind::Type };
        let names = match self.names(Search { listing, kind, from, first, found: BTreeMap::new() }) {
            Ok(names) => names,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return self.remove_damaged_catalog(error).map(|()| None),
        };
        let (view, mut page) = (self.view_of(context), Vec::with_capacity(names.len()));
        for (key, _) in names {
            let name = String::from_utf8(catalog::parts(&key).1.to_vec()).map_err(io::Error::other)?;
            let number = match is_of_streams {
                true => view.stream_head(context, &name)?.map(|revision| revision.0),
                false => Some(self.repairing(|| self.count(context, &Name::new(kind, &name), first))?),
            };
            page.extend(number.map(|number| (name, number)));
        }
        Ok(Some(page))
    }

    fn names(&self, mut search: Search<'_>) -> io::Result<Vec<Entry>> {
        let (context, first) = (search.listing.context, search.first);
        let (mut recent, mut scanned) = (None, 0);
        let complete = loop {
            let parts = self.0.parts.read();
            if recent.replace(parts.recent.first) != Some(parts.recent.first) {
                scanned = 0;
            }
            let Some(part) = parts.recent.contexts.get(&context).filter(|part| scanned < part.names.len()) else {
                break parts.complete.clone();
            };
            let end = part.names.len().min(scanned + STEP_NAMES);
            search.scan(part, scanned..end);
            if end == part.names.len() {
                break parts.complete.clone();
            }
            scanned = end;
        };
        let (from, prefix) = (search.key(&search.from), &search.key(search.listing.prefix.as_bytes()));
        let mut lists: Vec<Entries<'_>> = Vec::new();
        for part in complete.iter().filter(|part| part.context(context).is_some_and(|it| it.head() > first)) {
            match (part, &self.0.files) {
                (CompletePart::Memory(part), _) => {
                    let part = &part.contexts[&context];
                    search.scan(part, 0..part.names.len());
                }
                (CompletePart::File(part), Some(files)) => {
                    let all = files.catalog(&part.contents, &from)?;
                    let own = all.take_while(|entry| !entry.as_ref().is_ok_and(|(key, _)| !key.starts_with(prefix)));
                    lists.push(Box::new(own.filter(move |entry| !entry.as_ref().is_ok_and(|it| it.1 < first))));
                }
                (CompletePart::File(_), None) => unreachable!("an index in memory has no files"),
            }
        }
        lists.push(Box::new(search.found.iter().map(|(name, last)| Ok((search.key(name), *last)))));
        merged(lists).take(search.listing.limit).collect()
    }

    /// Returns the number of events with a name from a position on.
    fn count(&self, context: ContextId, name: &Name<'_>, first: Position) -> io::Result<u64> {
        let in_part = |part: &dyn Part| {
            let mut postings = part.postings(name)?;
            io::Result::Ok(postings.len() - postings.rank(first.0.saturating_sub(part.first().0))?)
        };
        let (recent, complete) = {
            let parts = self.0.parts.read();
            (parts.recent.contexts.get(&context).map(|part| in_part(part)), parts.complete.clone())
        };
        complete.iter().filter_map(|part| part.context(context)).map(in_part).chain(recent).sum()
    }

    /// Returns any other error than the damage of a catalog.
    fn remove_damaged_catalog(&self, error: io::Error) -> io::Result<()> {
        let file = Damage::of(&error).map(|damage| damage.file.clone()).filter(|file| catalog_entries(file).is_some());
        let (Some(file), Some(files)) = (file, &self.0.files) else { return Err(error) };
        tracing::warn!(%error, "a catalog of names is damaged; building it again from the log");
        files.disk.perform(vec![Op::Remove { file }])
    }
}
