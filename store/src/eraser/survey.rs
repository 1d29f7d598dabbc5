//! Prepares a round: finds the copies of erased events, and the chunks that may hold either.

mod planner;
mod processes;
mod reach;
mod repeated;
mod restored;
mod snapshots;
mod timers;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    ops::Range,
};

use evener_core::{
    common::{ContextId, LogIndex, Position},
    erasure::{ChunkCopies, Erasure, Key, Spans, Storage, Target, snapshot_context, snapshot_tag},
    events::{Criteria, Event, EventContent, context},
};

pub use self::{
    planner::{Planner, count_from, selected_from},
    processes::{Live, Managers, Taken},
    reach::may_concern,
    restored::Unrepeatable,
    snapshots::Snapshots,
};
use super::Eraser;
use crate::{
    encoding::codec::{EncodedEvent, borrow_event},
    events::{EventReader, ReadError},
    format::frame::STEP_BYTES,
    index::{EventLocation, Index, Wanted, is_alias, stream_alias},
};

/// The most ranges in [`Survey::erased`].
const ERASED_SPANS_MAX: usize = 16_384;

/// Events of one context.
#[derive(Clone)]
pub(super) struct Selection {
    context: ContextId,
    criteria: Criteria,
    stream: Option<String>,
    range: Range<Position>,
}

impl Selection {
    pub(super) const fn all(context: ContextId, criteria: Criteria) -> Self {
        Self { context, criteria, stream: None, range: Position(0)..Position(u64::MAX) }
    }

    fn snapshots(of: ContextId) -> Self {
        Self::all(snapshot_context(), Criteria::tags([snapshot_tag(of)]))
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
            Target::Planned(plan) | Target::Repeated(plan, _) => Self::planned(context, plan, all.range.end),
            Target::SupersededSnapshots => Self { range: Position(0)..Position(0), ..all },
        })
    }

    pub(super) fn in_entries(self, index: &Index, entries: Range<LogIndex>) -> io::Result<Self> {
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
    pub(super) fn collect<T: Ord>(
        &self,
        reader: &EventReader,
        map: impl Fn(LogIndex, &EncodedEvent<'_>) -> Option<T>,
    ) -> io::Result<BTreeSet<T>> {
        let mut all = BTreeSet::new();
        for found in self.matches(&reader.index) {
            let read = reader.fetch_stored(&found?, STEP_BYTES, |location, _, event| {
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

/// What a round has to erase beside the events.
#[derive(Debug, Default)]
pub struct Survey {
    /// The keys of snapshots, of what processes have recorded, and of reports of failures.
    pub keys: Vec<(ContextId, Key)>,
    /// The events that end the live processes which lose all their records.
    pub ends: Vec<(ContextId, Event)>,
    /// The events of which the state has copies.
    pub dead_letters: Vec<(ContextId, Position)>,
    /// The chunks to examine.
    pub chunks: BTreeSet<LogIndex>,
    /// All chunks of the log.
    pub(super) log: Vec<LogIndex>,
    /// The copies in those that were examined before.
    pub(super) copies: BTreeMap<LogIndex, ChunkCopies>,
    /// For contexts whose refused appends may stay, the entry before which some of them are erased.
    expired: BTreeMap<ContextId, LogIndex>,
    /// The entries with the events that the round erases.
    pub(super) erased: Spans<ERASED_SPANS_MAX>,
}

impl Survey {
    /// Surveys the log for the erasures up to entry `through`. The state after entry `as_of` has `storage`,
    /// `managers`, the `copies` of chunks, and its own copies of the events `copied`.
    pub fn of(
        reader: &EventReader,
        (storage, managers): (&Storage, &Managers),
        copies: BTreeMap<LogIndex, ChunkCopies>,
        copied: BTreeSet<(ContextId, Position)>,
        (through, as_of): (LogIndex, LogIndex),
    ) -> io::Result<Self> {
        let log = reader.journal.chunks().iter().map(|chunk| chunk.first).filter(|first| *first <= as_of).collect();
        let (mut survey, mut eraser) = (Self { log, copies, ..Self::default() }, Eraser::new(reader.clone(), storage));
        let mut records = BTreeSet::new();
        for erasure in storage.hiding().filter(|erasure| erasure.index <= through) {
            survey.add(reader, storage, erasure)?;
            survey.add_timer_events(reader, storage, erasure)?;
            for taken in managers.taken_after(reader, &erasure.request, (erasure.index, as_of), &records)? {
                records.extend(taken.records.values().map(|(id, _)| (taken.context, *id)));
                survey.add_process(reader, &taken)?;
            }
            eraser.rules.add(erasure, as_of);
            eraser.rules.add_refused_saves(erasure, as_of);
        }
        survey.keys.iter().for_each(|(context, key)| eraser.rules.add_key(*context, *key, as_of.next()));
        survey.add_reports(&mut eraser, storage, as_of)?;
        survey.add_dead_letters(&mut eraser, storage, copied, as_of)?;
        let has_refused = |chunk: LogIndex| {
            let mut contexts = survey.copies.get(&chunk).into_iter().flat_map(|copies| &copies.refused);
            contexts.any(|it| eraser.rules.erases_refused(*it, as_of) || survey.expired.get(it) > Some(&chunk))
        };
        let due: Vec<_> = survey.log.iter().copied().filter(|it| survey.may_quote(*it) || has_refused(*it)).collect();
        survey.chunks.extend(due);
        Ok(survey)
    }

    fn add(&mut self, reader: &EventReader, storage: &Storage, erasure: &Erasure) -> io::Result<()> {
        let (index, target, context) = (&reader.index, &erasure.request.target, context::of(&erasure.request.context));
        let events = Selection::of(index, context, target, erasure.index)?;
        let (plan, target) = (target.plan(), &target.unbounded());
        let snapshots = Selection::snapshots(context);
        let streams_of = |selection: &Selection| selection.collect(reader, |_, event| event.stream().map(String::from));
        let end = match target {
            Target::Before(_, before) if plan.is_some_and(|plan| !plan.ids.is_empty()) => before.next(),
            Target::Before(_, before) | Target::Expired(before) => *before,
            _ => erasure.index.next(),
        };
        self.add_records(reader, (target, &events), storage.rules.all_before(context)..end)?;
        if let Target::Before(..) | Target::Expired(_) | Target::Context = target {
            let entries = match target {
                Target::Expired(_) => storage.rules.all_before(context)..end,
                _ => storage.rules.none_before(context)..end,
            };
            self.add_chunks(index, events.clone().in_entries(index, entries.clone())?)?;
            self.add_chunks(index, snapshots.clone().in_entries(index, entries)?)?;
            self.expire_refused(context, end);
        } else {
            self.add_chunks(index, events.clone())?;
        }
        let saved = Snapshots { reader, rules: &storage.rules, of: context };
        if let Some(snapshots) = plan.map_or(Ok(None), |plan| saved.add_keys(plan, &mut self.keys))? {
            return self.add_chunks(index, snapshots);
        }
        let streams = match target {
            Target::Planned(_) | Target::Repeated(..) => unreachable!("an unbounded target has no plan"),
            // Later snapshots expire in their turn. Until then, their streams can still be loaded.
            Target::Expired(_) => return Ok(()),
            Target::SupersededSnapshots => return self.add_chunks(index, snapshots),
            _ if snapshots.first(index)?.is_none() => return Ok(()),
            Target::Stream(stream) => [stream.clone()].into(),
            Target::Tag(_) | Target::Event(..) => {
                let mut streams = streams_of(&events)?;
                // The stub of a lost event may have only the alias of its stream.
                if streams.iter().any(is_alias) {
                    let mut named = streams_of(&snapshots)?;
                    named.retain(|stream| streams.contains(&stream_alias(stream)));
                    streams.extend(named);
                }
                streams
            }
            Target::Before(..) | Target::Context => {
                streams_of(&snapshots.clone().in_entries(index, end..LogIndex(u64::MAX))?)?
            }
        };
        for stream in streams {
            let snapshots = snapshots.of_stream(&stream);
            // The events of the stream may have been dropped.
            let is_named = matches!(target, Target::Stream(_) | Target::Context) && index.first(context) > Position(0);
            if snapshots.first(index)?.is_some()
                && let Some(first) =
                    events.of_stream(&stream).first(index)?.map(|it| it.position).or(is_named.then_some(Position(0)))
            {
                self.keys.extend(saved.keys_of_stream(&stream, first)?);
                self.add_chunks(index, snapshots)?;
            }
        }
        Ok(())
    }

    /// Adds the events and snapshots of a stream in some entries, which retention no longer spares.
    pub fn add_released(
        &mut self,
        reader: &EventReader,
        context: ContextId,
        stream: &str,
        entries: &Range<LogIndex>,
    ) -> io::Result<()> {
        let snapshots = Selection::snapshots(context);
        [Selection::all(context, Criteria::default()), snapshots].iter().try_for_each(|all| {
            self.add_chunks(&reader.index, all.of_stream(stream).in_entries(&reader.index, entries.clone())?)
        })
    }

    /// Returns the number of the chunk of an entry.
    pub(super) fn chunk_of(&self, entry: LogIndex) -> usize {
        self.log.partition_point(|first| *first <= entry).saturating_sub(1)
    }

    fn expire_refused(&mut self, context: ContextId, end: LogIndex) {
        let known = self.expired.entry(context).or_default();
        *known = end.max(*known);
    }

    fn add_chunks(&mut self, index: &Index, selection: Selection) -> io::Result<()> {
        for found in selection.matches(index) {
            found?.chunk_by(|one, next| one.index == next.index).for_each(|same| self.add_entry(same[0].index));
        }
        Ok(())
    }

    /// Adds an entry with an event that the round erases.
    pub(super) fn add_entry(&mut self, entry: LogIndex) {
        self.chunks.insert(self.log[self.chunk_of(entry)]);
        self.erased.add(entry, entry);
    }
}
