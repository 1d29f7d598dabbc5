//! Prepares a round: finds the copies of erased events, and the chunks that may hold either.

use std::{collections::BTreeSet, io, ops::Range};

use evener_core::{
    context,
    criteria::Criteria,
    erasure::{Erasure, Key, Storage, Target, failure_criteria, reported_failure, snapshot_context, snapshot_tag},
    event::EventContent,
    id::{ContextId, LogIndex, Position},
};

use super::Eraser;
use crate::{
    codec::{EncodedEvent, borrow_event},
    events::{EventReader, ReadError},
    frame::FRAME_BYTES_MAX,
    index::{EventLocation, Index, Wanted},
};

/// Events of one context.
#[derive(Clone)]
struct Selection {
    context: ContextId,
    criteria: Criteria,
    stream: Option<String>,
    range: Range<Position>,
}

impl Selection {
    const fn all(context: ContextId, criteria: Criteria) -> Self {
        Self { context, criteria, stream: None, range: Position(0)..Position(u64::MAX) }
    }

    /// Returns the events that a target selects in the entries before `end`.
    fn of(index: &Index, context: ContextId, target: &Target, end: LogIndex) -> io::Result<Self> {
        let all = Self::all(context, Criteria::default()).in_entries(index, LogIndex(0)..end)?;
        Ok(match target {
            Target::Stream(stream) => Self { stream: Some(stream.clone()), ..all },
            Target::Tag(tag) => Self { criteria: Criteria::tags([tag]), ..all },
            Target::Event(position, _) => Self { range: *position..position.next(), ..all },
            Target::Before(_, before) | Target::Expired(before) => all.in_entries(index, LogIndex(0)..*before)?,
            Target::Context => all,
            Target::SupersededSnapshots => Self { range: Position(0)..Position(0), ..all },
        })
    }

    fn in_entries(self, index: &Index, entries: Range<LogIndex>) -> io::Result<Self> {
        let at = |entry| index.partition(self.context, |event| event.index < entry);
        Ok(Self { range: at(entries.start)?..at(entries.end)?, ..self })
    }

    fn of_stream(&self, stream: &str) -> Self {
        Self { stream: Some(stream.to_owned()), ..self.clone() }
    }

    fn matches(&self, index: &Index) -> impl Iterator<Item = io::Result<Vec<EventLocation>>> {
        let (context, criteria, stream) = (self.context, &self.criteria, self.stream.as_deref());
        index.matches(Wanted { context, criteria, stream, backwards: false }, self.range.clone())
    }

    fn first(&self, index: &Index) -> io::Result<Option<EventLocation>> {
        Ok(self.matches(index).next().transpose()?.map(|found| found[0]))
    }

    /// Returns the distinct results of `map` for its events.
    fn collect<T: Ord>(
        &self,
        reader: &EventReader,
        map: impl Fn(LogIndex, &EncodedEvent<'_>) -> Option<T>,
    ) -> io::Result<BTreeSet<T>> {
        let mut all = BTreeSet::new();
        for found in self.matches(&reader.index) {
            let read = reader.fetch_stored(&found?, FRAME_BYTES_MAX, |location, _, _, event| {
                all.extend(map(location.index, &borrow_event(event)?));
                Ok(false)
            });
            read.map_err(io_error)?;
        }
        Ok(all)
    }
}

pub(super) fn io_error(error: ReadError) -> io::Error {
    match error {
        ReadError::Index(source) | ReadError::Io { source, .. } => source,
        error => io::Error::other(error),
    }
}

/// Returns the number of events that a target selects now, including those that are erased already.
pub fn count(reader: &EventReader, context: ContextId, target: &Target) -> io::Result<u64> {
    let selection = Selection::of(&reader.index, context, target, LogIndex(u64::MAX))?;
    if selection.stream.is_none() && selection.criteria.is_any() {
        return Ok(selection.range.end.0 - selection.range.start.0);
    }
    selection.matches(&reader.index).map(|found| Ok(found?.len() as u64)).sum()
}

/// What a round has to erase beside the events.
#[derive(Debug, Default)]
pub struct Survey {
    /// The keys of snapshots and of reports of failures.
    pub keys: Vec<(ContextId, Key)>,
    /// The events of which the state has copies.
    pub letters: Vec<(ContextId, Position)>,
    /// The chunks to examine.
    pub chunks: BTreeSet<LogIndex>,
    /// All chunks of the log.
    log: Vec<LogIndex>,
}

impl Survey {
    /// Surveys the log for the erasures up to entry `through`. The state after entry `as_of` has `storage`, and copies
    /// of the events `copied`.
    pub fn of(
        reader: &EventReader,
        storage: &Storage,
        copied: BTreeSet<(ContextId, Position)>,
        (through, as_of): (LogIndex, LogIndex),
    ) -> io::Result<Self> {
        let log = reader.journal.chunks().iter().map(|chunk| chunk.first).filter(|first| *first <= as_of).collect();
        let (mut survey, mut eraser) = (Self { log, ..Self::default() }, Eraser::new(reader.clone(), storage));
        let mut has_copies = false;
        for erasure in storage.hiding().filter(|erasure| erasure.index <= through) {
            survey.add(reader, storage, erasure)?;
            eraser.rules.add(erasure, as_of);
            has_copies |= !matches!(erasure.request.target, Target::Expired(_) | Target::SupersededSnapshots);
        }
        survey.keys.iter().for_each(|(context, key)| eraser.rules.add_key(*context, *key, as_of.next()));
        let reports = Selection::all(ContextId::SYSTEM, failure_criteria()).collect(reader, |entry, event| {
            let is_erased = eraser.rules.erases(ContextId::SYSTEM, entry, event);
            Some((reported_failure(event).filter(|_| !is_erased)?, Key::event(event.id())))
        })?;
        for ((processor, position), key) in reports {
            if eraser.erases_letter(processor, position)? {
                survey.keys.push((ContextId::SYSTEM, key));
                eraser.rules.add_key(ContextId::SYSTEM, key, as_of.next());
                has_copies = true;
            }
        }
        eraser.known.clear();
        for (context, position) in copied {
            if eraser.erases(context, position)? {
                survey.letters.push((context, position));
            }
        }
        let is_due = |chunk: &&LogIndex| storage.record(**chunk).is_none_or(|record| has_copies && record.has_copies);
        survey.chunks.extend(survey.log.iter().filter(is_due));
        Ok(survey)
    }

    fn add(&mut self, reader: &EventReader, storage: &Storage, erasure: &Erasure) -> io::Result<()> {
        let (index, target, context) = (&reader.index, &erasure.request.target, context::of(&erasure.request.context));
        let events = Selection::of(index, context, target, erasure.index)?;
        let snapshots = Selection::all(snapshot_context(), Criteria::tags([snapshot_tag(context)]));
        let streams_of = |selection: &Selection| selection.collect(reader, |_, event| event.stream().map(String::from));
        let end = match target {
            Target::Before(_, before) | Target::Expired(before) => *before,
            _ => erasure.index.next(),
        };
        if let Target::Before(..) | Target::Expired(_) | Target::Context = target {
            let from = storage.rules.all_before(context);
            let quoting = storage
                .chunks
                .iter()
                .filter(|(_, (_, record))| record.quotes.is_some_and(|(first, last)| first < end && from <= last));
            self.chunks.extend(quoting.map(|(chunk, _)| chunk));
            let start = self.chunk_of(from);
            self.chunks.extend(self.log[start..].iter().take_while(|chunk| **chunk < end));
        } else {
            self.add_chunks(index, events.clone())?;
        }
        let streams = match target {
            // Later snapshots expire in their turn. Until then, their streams can still be loaded.
            Target::Expired(_) => return Ok(()),
            Target::SupersededSnapshots => return self.add_chunks(index, snapshots),
            _ if snapshots.first(index)?.is_none() => return Ok(()),
            Target::Stream(stream) => [stream.clone()].into(),
            Target::Tag(_) | Target::Event(..) => streams_of(&events)?,
            Target::Before(..) | Target::Context => {
                streams_of(&snapshots.clone().in_entries(index, end..LogIndex(u64::MAX))?)?
            }
        };
        for stream in streams {
            let snapshots = snapshots.of_stream(&stream);
            // The events of the stream may have been dropped.
            let is_named = matches!(target, Target::Stream(_) | Target::Context) && index.first(context) > Position(0);
            if snapshots.first(index)?.is_some() && (is_named || events.of_stream(&stream).first(index)?.is_some()) {
                self.keys.push((context, Key::snapshots(&stream)));
                self.add_chunks(index, snapshots)?;
            }
        }
        Ok(())
    }

    /// Returns the number of the chunk of an entry.
    fn chunk_of(&self, entry: LogIndex) -> usize {
        self.log.partition_point(|first| *first <= entry).saturating_sub(1)
    }

    fn add_chunks(&mut self, index: &Index, mut selection: Selection) -> io::Result<()> {
        while let Some(event) = selection.first(index)? {
            let number = self.chunk_of(event.index);
            self.chunks.insert(self.log[number]);
            let Some(next) = self.log.get(number + 1) else { break };
            selection.range.start = index.partition(selection.context, |event| event.index < *next)?;
        }
        Ok(())
    }
}
