//! The records of index files without those of dropped events, to be written to a new file.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
};

use evener_core::{
    common::{ContextId, LogIndex, Position},
    erasure::compaction::{Floors, first_position},
};

use super::{source::Source, write::Sources};
use crate::index::{
    file::{EventRevision, FileContext, FilePart, IdRecord, NameRecord},
    part::Part,
    tables::{
        locations::AppendLocation,
        postings::{Ordinal, ordinal},
        records::Records,
    },
};

/// What remains of adjacent files.
pub(super) struct Kept<'f> {
    files: &'f [&'f Arc<FilePart>],
    contexts: BTreeMap<ContextId, Vec<Trimmed<'f>>>,
}

impl<'f> Kept<'f> {
    pub(in crate::index) fn of(files: &'f [&'f Arc<FilePart>], floors: &Floors) -> io::Result<Self> {
        let mut contexts = BTreeMap::<_, Vec<Trimmed<'f>>>::new();
        for part in files.iter().flat_map(|file| &file.contexts) {
            let floor = first_position(floors, part.contents.context);
            if part.head() > floor {
                let parts = contexts.entry(part.contents.context).or_default();
                // Only dropped events are missing between files, so those before a gap are dropped too.
                if parts.last().is_some_and(|last| last.part.head() != part.first()) {
                    parts.clear();
                }
                parts.push(Trimmed::new(part, floor)?);
            }
        }
        Ok(Self { files, contexts })
    }

    pub(in crate::index) fn sources(&self) -> io::Result<Sources<'_>> {
        let sources =
            self.contexts.iter().map(|(context, parts)| (*context, parts.iter().map(Trimmed::source).collect()));
        let mut checksums = Vec::new();
        for file in self.files {
            let dropped = self.dropped_long_entries(file)?;
            checksums.push(file.checksums.records().filter_map(move |it| (!dropped.contains(&it.entry)).then_some(it)));
        }
        Ok(Sources { contexts: sources.collect(), checksums })
    }

    fn dropped_long_entries(&self, file: &FilePart) -> io::Result<BTreeSet<LogIndex>> {
        let (mut long, mut dropped) = (BTreeSet::new(), BTreeSet::new());
        for part in &file.contexts {
            let start = self.contexts.get(&part.contents.context).map_or(part.head(), |parts| parts[0].start());
            if part.first() >= start {
                continue;
            }
            file.checksums.records().try_for_each(|checksum| {
                long.insert(checksum.entry);
                Ok(())
            })?;
            part.appends.records().try_for_each(|append| {
                dropped.extend(long.get(&append.index).filter(|_| part.first().0 + u64::from(append.first) < start.0));
                Ok(())
            })?;
        }
        Ok(dropped)
    }
}

/// The events of a context in one file, from a floor on. A floor is never within an entry.
struct Trimmed<'f> {
    part: &'f FileContext,
    /// The number of events below the floor.
    cut: Ordinal,
    postings_len: u64,
}

impl<'f> Trimmed<'f> {
    fn new(part: &'f FileContext, floor: Position) -> io::Result<Self> {
        let (cut, mut postings_len) = (ordinal(floor.0.saturating_sub(part.first().0)), part.postings.len());
        if cut > 0 {
            part.postings.records().try_for_each(|at| {
                postings_len -= u64::from(at < cut);
                Ok(())
            })?;
        }
        Ok(Self { part, cut, postings_len })
    }

    fn source(&self) -> &dyn Source {
        if self.cut == 0 { self.part } else { self }
    }
}

impl Source for Trimmed<'_> {
    fn part(&self) -> &dyn Part {
        self.part
    }

    fn start(&self) -> Position {
        Position(self.part.first().0 + u64::from(self.cut))
    }

    fn appends(&self) -> Records<'_, AppendLocation> {
        self.part.appends().filter_map(|it| Some(AppendLocation { first: it.first.checked_sub(self.cut)?, ..it }))
    }

    fn revisions(&self) -> Records<'_, EventRevision> {
        let mut ordinals = 0..;
        self.part.revisions().filter_map(move |revision| (ordinals.next()? >= self.cut).then_some(revision))
    }

    fn ids(&self) -> Records<'_, IdRecord> {
        self.part.ids().filter_map(|id| Some(IdRecord { at: id.at.checked_sub(self.cut)?, ..id }))
    }

    fn names(&self) -> Records<'_, NameRecord> {
        let (mut names, mut start) = (KeptNames::new(self.part, self.start()), 0);
        Records::new(move |batch| {
            if let Some((name, _, events)) = names.next_name()? {
                batch.push(NameRecord { start, ..name });
                start += events;
            }
            Ok(())
        })
    }

    fn postings(&self) -> Records<'_, Ordinal> {
        self.part.postings.records().filter_map(|at| at.checked_sub(self.cut))
    }

    fn postings_len(&self) -> u64 {
        self.postings_len
    }
}

/// The names in a file that have events from a floor on.
pub(super) struct KeptNames<'f> {
    part: &'f FileContext,
    floor: Position,
    names: Records<'f, NameRecord>,
    postings: Records<'f, Ordinal>,
}

impl<'f> KeptNames<'f> {
    pub(in crate::index) fn new(part: &'f FileContext, floor: Position) -> Self {
        Self { part, floor, names: part.names.records(), postings: part.postings.records() }
    }

    /// Returns the next name, with the first of those events and their number.
    pub(super) fn next_name(&mut self) -> io::Result<Option<(NameRecord, Position, u64)>> {
        while let Some(&name) = self.names.take(1)?.first() {
            let end = self.names.peek()?.map_or(self.part.postings.len(), |next| next.start);
            let mut kept = None;
            for nth in name.start..end {
                let at =
                    self.postings.take(1)?.first().ok_or_else(|| io::Error::other("an index file lacks postings"))?;
                let position = Position(self.part.first().0 + u64::from(*at));
                if kept.is_none() && position >= self.floor {
                    kept = Some((name, position, end - nth));
                }
            }
            if kept.is_some() {
                return Ok(kept);
            }
        }
        Ok(None)
    }
}
