//! Turns a selector into an erasure plan: finds its bounds in this log.

use std::{collections::VecDeque, io, ops::Range};

use evener_core::{
    common::{ClusterId, ContextId, LogIndex, Position, hash::Hasher},
    effects::checkpoint::Restored,
    erasure::{
        requests::{ErasurePlan, Mark, MarkOrigin, Selector, Shared},
        snapshot_context,
    },
    events::{
        Criteria, EventContent,
        conceal::{is_concealed, is_same},
        timer::Schedule,
    },
    state::State,
};
use uuid::Uuid;

use super::{Selection, io_error, restored::records, snapshots::Snapshots};
use crate::{
    encoding::codec::{EncodedEvent, borrow_event},
    events::EventReader,
    index::{EventLocation, Index},
};

/// The latest events of an erasure that its repetition recognizes if they were imported after the restore.
const RECOGNIZED_EVENTS_MAX: usize = 1_024;

/// Prepares erasure plans from the state of one context.
pub struct Planner {
    pub(super) context: ContextId,
    pub(super) cluster: ClusterId,
    pub(super) restores: Vec<Restored>,
    /// The entry that follows the state.
    pub(super) next: LogIndex,
    /// The last entry that appended to the context, or that created it.
    appended: LogIndex,
    /// The entry that last deleted a context of its name.
    deleted: Option<LogIndex>,
    /// The last entry that renewed one of its timers; `None` if no context has had a timer.
    renewed: Option<LogIndex>,
    /// Its pending timers.
    pub(super) schedule: Option<Schedule>,
}

impl Planner {
    /// Takes it from the state after entry `last`.
    #[must_use]
    pub fn new(state: &State, last: LogIndex, context: ContextId) -> Self {
        let renewed = state.timers.contexts.get(&context).map(|schedule| schedule.renewed);
        Self {
            context,
            cluster: state.cluster,
            restores: state.restores.clone(),
            next: last.next(),
            schedule: state.timers.contexts.get(&context).cloned(),
            appended: state.contexts.get(&context).map_or(last, |known| known.appended),
            deleted: state.deleted_at(context),
            renewed: state.contexts.contains_key(&ContextId::TIMERS).then(|| renewed.unwrap_or_default()),
        }
    }

    /// Returns the plan for the selected events that exist, or that existed at a mark, and their number. Returns
    /// `None` if the selector names an event or a snapshot that does not exist.
    pub fn plan(
        &self,
        reader: &EventReader,
        selector: Selector,
        as_of: Option<Mark>,
    ) -> io::Result<Option<(ErasurePlan, u64)>> {
        let selector = self.with_stored_tag(reader, selector)?;
        let (index, has_events) = (&reader.index, selector != Selector::SupersededSnapshots);
        let context = if has_events { self.context } else { snapshot_context() };
        let head = index.partition(context, |event| event.index < self.next)?;
        let all = Selection::by(context, &selector, index.start(context).min(head)..head);
        let existed = as_of.map_or(Ok(head), |mark| self.marked_end(reader, &all, &selector, &mark))?;
        let range = match &selector {
            Selector::Position(at) if (all.range.start..existed).contains(at) => *at..at.next(),
            Selector::Position(_) => return Ok(None),
            // A mark with an origin has this bound already, and imported events have later times.
            Selector::Before(time) if as_of.is_none_or(|mark| mark.origin.is_none()) => {
                all.until(
                    index
                        .partition(context, |it| index.time_of(context, it.position, it.recorded) < *time)?
                        .min(existed),
                )
                .range
            }
            Selector::BeforeSnapshot(stream, name) => {
                let snapshots = Snapshots { reader, rules: &index.erased(), of: context };
                let Some(last) = snapshots.last_included(stream, name, existed)? else { return Ok(None) };
                all.until(last.next()).range
            }
            _ => all.until(existed).range,
        };
        let selected = Selection { range: range.clone(), ..all.clone() };
        let events = if has_events { selected.count(index)? } else { 0 };
        let later = Selection { range: range.end..head, ..all };
        let spared = match selector {
            Selector::Stream(_) | Selector::Tag(_) | Selector::Context => later.count(index)?,
            // Events that were imported again have lost their times, and any later one may be among them.
            Selector::Before(_) => as_of.map_or(0, |mark| mark.events.saturating_sub(events).min(head.0 - range.end.0)),
            // This log may have only an earlier snapshot.
            Selector::BeforeSnapshot(..) => {
                later.count(index)?.min(as_of.map_or(0, |mark| mark.events.saturating_sub(events)))
            }
            Selector::Position(_) | Selector::SupersededSnapshots => 0,
        };
        let (mut before, ids) = selected.rule_bounds(reader, &selector)?;
        if matches!(selector, Selector::Stream(_) | Selector::Tag(_) | Selector::Context)
            && let Some(end) = self.timers_end(reader, as_of)?
        {
            before = before.max(end.min(later.first(index)?.map_or(self.next, |spared| spared.index)));
        }
        let is_marked = |mark: Mark| spared == 0 && (events > 0 || self.existed_empty(&mark, head));
        let deletes = selector == Selector::Context && as_of.is_none_or(is_marked);
        let mark = as_of.map_or_else(|| self.mark(reader, &selected, &selector, events), Ok)?;
        // Otherwise a context could not be deleted while its clients append.
        let range = if deletes && as_of.is_none() { range.start..Position(u64::MAX) } else { range };
        Ok(Some((ErasurePlan { selector, mark, prepared: self.next, range, before, ids, deletes, spared }, events)))
    }

    /// Replaces a concealed tag, as the list of erasures has it, with the tag of an event or timer that it stands for.
    /// Rules compare the tags as they are stored, so that reads need not hash them.
    fn with_stored_tag(&self, reader: &EventReader, selector: Selector) -> io::Result<Selector> {
        let Selector::Tag(hash) = &selector else { return Ok(selector) };
        let events = Selection::by(self.context, &selector, Position(0)..Position(u64::MAX));
        let (selections, mut stored) = ([events, records(self.context, &selector)], None);
        for found in selections.iter().filter(|_| is_concealed(hash)).flat_map(|it| it.matches(&reader.index)) {
            let read = reader.fetch_stored(&found?, 0, |_, _, event| {
                let event = borrow_event(event)?;
                stored = event.tags().find(|tag| tag != hash && is_same(tag, hash)).map(String::from);
                Ok(stored.is_some())
            });
            read.map_err(io_error)?;
            if let Some(tag) = stored {
                return Ok(Selector::Tag(tag));
            }
        }
        Ok(selector)
    }

    /// Returns the entry before which the records of the timers that existed at a mark are, if there can be any.
    fn timers_end(&self, reader: &EventReader, as_of: Option<Mark>) -> io::Result<Option<LogIndex>> {
        let Some(renewed) = self.renewed else { return Ok(None) };
        let Some(mark) = as_of else { return Ok(Some(self.next)) };
        let Some(origin) = mark.origin else { return Ok(None) };
        let end = if origin.cluster == self.cluster {
            origin.entry
        } else {
            let restore = self.restores.iter().find(|restore| restore.cluster == origin.cluster);
            let Some(restore) = restore.or(self.restores.last()) else { return Ok(None) };
            let records = restore.heads.get(&ContextId::TIMERS).copied().unwrap_or_default();
            reader.index.location(ContextId::TIMERS, records)?.map_or(self.next, |first_own| first_own.index)
        };
        // After a renewal, the entry of a record no longer tells when its timer was set.
        Ok((self.deleted < Some(end)).then_some(if renewed >= end { self.next } else { end.min(self.next) }))
    }

    fn mark(&self, reader: &EventReader, selected: &Selection, selector: &Selector, events: u64) -> io::Result<Mark> {
        let mut latest = Vec::new();
        // The next context of a name may import the very events of the deleted one.
        if matches!(
            selector,
            Selector::Stream(_) | Selector::Tag(_) | Selector::Before(_) | Selector::BeforeSnapshot(..)
        ) {
            latest = selected.last_of_first(&reader.index, events, RECOGNIZED_EVENTS_MAX)?;
        }
        // Neither the archive nor damage may keep events from being hidden.
        let local = latest.rsplit(|event| reader.journal.is_archived(event.index)).next().unwrap_or_default();
        let digest = selected.digest(reader, local, |event| event.stub_digest());
        let (latest, digest) = digest.map_or((0, 0), |digest| (local.len() as u32, digest));
        let (cluster, entry, end) = (self.cluster, self.next, selected.range.end);
        let origin = MarkOrigin { cluster, entry, end, selector: selector.digest(self.context), latest, digest };
        let time = selected
            .last_in_range(&reader.index)?
            .map(|last| reader.index.time_of(selected.context, last.position, last.recorded))
            .unwrap_or_default();
        Ok(Mark { time, events, origin: Some(origin) })
    }

    /// Returns the position before which this log shares the events of a context with the log of a mark.
    pub(super) fn shared_end(&self, reader: &EventReader, all: &Selection, mark: &Mark) -> io::Result<Position> {
        let (index, may_include) = (&reader.index, |event: EventLocation| {
            mark.may_include(event.index, reader.index.time_of(all.context, event.position, event.recorded))
        });
        Ok(match self.shared(all.context, mark) {
            Shared::Exactly(end) => end,
            Shared::AtMost(end) if all.until(end).last_in_range(index)?.is_some_and(may_include) => end,
            Shared::AtMost(end) => end.min(index.partition(all.context, may_include)?),
        })
    }

    fn shared(&self, context: ContextId, mark: &Mark) -> Shared {
        let head = |it: &Restored| (it.cluster, it.heads.get(&context).copied().unwrap_or_default());
        mark.shared(self.cluster, &self.restores.iter().map(head).collect::<Vec<_>>())
    }

    /// Returns the position before which the events of a selection existed at a mark.
    fn marked_end(
        &self,
        reader: &EventReader,
        all: &Selection,
        selector: &Selector,
        mark: &Mark,
    ) -> io::Result<Position> {
        let (index, end) = (&reader.index, self.shared_end(reader, all, mark)?);
        let is_exact = matches!(self.shared(all.context, mark), Shared::Exactly(_));
        let shared = all.until(end);
        if matches!(selector, Selector::Position(_) | Selector::SupersededSnapshots) {
            return Ok(shared.range.end);
        }
        let (known, digest) = mark.origin.map_or((0, 0), |origin| (origin.latest as usize, origin.digest));
        let latest = all.last_of_first(index, mark.events, known.clamp(1, RECOGNIZED_EVENTS_MAX))?;
        let counted_end = latest.last().map_or(all.range.start, |last| last.position.next());
        let has_digest = || -> io::Result<bool> {
            Ok(all.digest(reader, &latest, |event| event.stub_digest())? == digest
                || all.digest(reader, &latest, |event| event.former_stub_digest())? == digest)
        };
        Ok(match mark.events.checked_sub(shared.count(index)?) {
            // The mark has not counted events whose stubs were dropped after this backup.
            None if is_exact => shared.range.end,
            None => counted_end,
            Some(lost) if (1..=known as u64).contains(&lost) && has_digest()? => counted_end,
            Some(_) => shared.range.end,
        })
    }

    /// Returns whether a context without events is known to be the one that existed at a mark.
    fn existed_empty(&self, mark: &Mark, head: Position) -> bool {
        match (mark.origin, self.restores.last()) {
            (Some(origin), _) if origin.cluster == self.cluster => self.appended < origin.entry,
            (_, Some(restore)) => restore.heads.get(&self.context) == Some(&head) && self.deleted.is_none(),
            (_, None) => false,
        }
    }
}

/// Returns the number of events of a context that a plan selects, from a position of it or of a merged context on.
pub fn count_from(
    reader: &EventReader,
    context: ContextId,
    plan: &ErasurePlan,
    (own, first): (ContextId, Position),
) -> io::Result<u64> {
    let from = match reader.index.location(own, first)? {
        None => return Ok(0),
        Some(_) if own == context => first,
        Some(first) => reader.index.partition(context, |event| event.index < first.index)?,
    };
    let selected = Selection::planned(context, plan, reader.head(context));
    Selection { range: from.max(selected.range.start)..selected.range.end, ..selected }.count(&reader.index)
}

/// Returns the positions of the first `max` events that a plan selects, from a position on.
pub fn selected_from(
    reader: &EventReader,
    context: ContextId,
    plan: &ErasurePlan,
    from: Position,
    max: usize,
) -> io::Result<Vec<Position>> {
    let selected = Selection::planned(context, plan, reader.head(context));
    let start = from.max(selected.range.start).max(reader.first(context)).min(selected.range.end);
    let rest = Selection { range: start..selected.range.end, ..selected };
    let (mut positions, mut matches) = (Vec::new(), rest.matches(&reader.index));
    while positions.len() < max
        && let Some(found) = matches.next().transpose()?
    {
        positions.extend(found.iter().map(|event| event.position));
    }
    positions.truncate(max);
    Ok(positions)
}

impl Selection {
    /// Returns the events of a plan before a head.
    pub(super) fn planned(context: ContextId, plan: &ErasurePlan, head: Position) -> Self {
        let has_events = plan.selector != Selector::SupersededSnapshots;
        Self::by(context, &plan.selector, plan.range.clone()).until(if has_events { head } else { Position(0) })
    }

    pub(super) fn by(context: ContextId, selector: &Selector, range: Range<Position>) -> Self {
        let all = Self { range, ..Self::all(context, Criteria::default()) };
        match selector {
            Selector::Stream(stream) | Selector::BeforeSnapshot(stream, _) => all.of_stream(stream),
            Selector::Tag(tag) => Self { criteria: Criteria::tags([tag]), ..all },
            Selector::Position(_) | Selector::Before(_) | Selector::Context | Selector::SupersededSnapshots => all,
        }
    }

    pub(super) fn until(&self, end: Position) -> Self {
        Self { range: self.range.start..end.min(self.range.end).max(self.range.start), ..self.clone() }
    }

    fn is_whole_range(&self) -> bool {
        self.stream.is_none() && self.criteria.is_any()
    }

    pub(super) fn count(&self, index: &Index) -> io::Result<u64> {
        if self.is_whole_range() {
            return Ok(self.range.end.0.saturating_sub(self.range.start.0));
        }
        self.matches(index).map(|found| Ok(found?.len() as u64)).sum()
    }

    /// Returns the last event of its range, whether or not that matches.
    fn last_in_range(&self, index: &Index) -> io::Result<Option<EventLocation>> {
        if self.range.is_empty() { Ok(None) } else { index.location(self.context, Position(self.range.end.0 - 1)) }
    }

    /// Returns the last `max` of its first `count` events.
    fn last_of_first(&self, index: &Index, count: u64, max: usize) -> io::Result<Vec<EventLocation>> {
        let skipped = if self.is_whole_range() { count.saturating_sub(max as u64) } else { 0 };
        let rest = Self { range: Position(self.range.start.0.saturating_add(skipped))..self.range.end, ..self.clone() };
        let (mut last, mut left, mut matches) = (VecDeque::new(), count - skipped, rest.matches(index));
        while left > 0
            && let Some(found) = matches.next().transpose()?
        {
            let taken = left.min(found.len() as u64);
            last.extend(found.into_iter().take(taken as usize));
            last.drain(..last.len().saturating_sub(max));
            left -= taken;
        }
        Ok(last.into())
    }

    /// Returns the digest of the stubs of some consecutive ones of its events.
    fn digest(
        &self,
        reader: &EventReader,
        events: &[EventLocation],
        of: fn(&EncodedEvent<'_>) -> u64,
    ) -> io::Result<u64> {
        let (Some(first), Some(last)) = (events.first(), events.last()) else { return Ok(0) };
        let (part, mut digest) = (Self { range: first.position..last.position.next(), ..self.clone() }, Hasher::new());
        for stub in part.collect(reader, |_, event| Some(of(event)))? {
            digest.part(Some(&stub.to_le_bytes()));
        }
        Ok(digest.finish())
    }

    /// Returns [`ErasurePlan::before`] and [`ErasurePlan::ids`].
    fn rule_bounds(&self, reader: &EventReader, selector: &Selector) -> io::Result<(LogIndex, Vec<Uuid>)> {
        let index = &reader.index;
        let Some(last) = self.last_in_range(index)? else { return Ok((LogIndex(0), Vec::new())) };
        let entry = self.clone().in_entries(index, last.index..last.index.next())?.range;
        let rest = Self { range: self.range.end..entry.end, ..self.clone() };
        match selector {
            Selector::Position(_) => {}
            _ if rest.first(index)?.is_none() => return Ok((last.index.next(), Vec::new())),
            Selector::SupersededSnapshots => return Ok((last.index, Vec::new())),
            _ => {}
        }
        let part = Self { range: entry.start.max(self.range.start)..self.range.end, ..self.clone() };
        Ok((last.index, part.collect(reader, |_, event| Some(event.id()))?.into_iter().collect()))
    }
}
