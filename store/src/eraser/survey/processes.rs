//! What process managers have recorded for the events of an erasure.
//!
//! The records for an erased event are erased with it, as are the snapshots and timers that follow from them. Other
//! records may repeat the state, so a process that belongs to the erased events is erased whole, and ended. A process
//! that others share keeps their records.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    ops::Range,
};

use evener_core::{
    common::{ContextId, LogIndex, Position},
    effects::process::{self, END_TYPE, EmitOrigin},
    erasure::{Erase, Key, Target, requests::Selector},
    events::{Criteria, Criterion, Event, EventContent, context, timer::record},
    state::State,
};
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_128_with_seed;

use super::{Selection, Survey, io_error};
use crate::{
    Stored,
    events::{EventReader, Query, effects::EFFECTS_MAX, process::ProcessStream},
};

/// The source of the events with which erasures end processes.
const END_SOURCE: &str = "/evener/erasures";

/// The process managers of a cluster.
#[derive(Clone)]
pub struct Managers {
    /// Their names, by the context of their records. A plain handler's events can look like records.
    names: BTreeMap<ContextId, BTreeSet<String>>,
    /// The sources of each merged context.
    merges: Vec<BTreeSet<ContextId>>,
    /// Returns the id by which emitted events name an event of a context.
    cause_id: fn(ContextId, &Event) -> Uuid,
}

/// What an erasure takes in the stream of a process.
#[derive(Debug)]
pub struct Taken {
    /// The context of the stream.
    pub context: ContextId,
    /// Its name.
    pub stream: String,
    /// The records.
    pub records: Records,
    /// The ids of the records of its whole processes, except for stubs of records for other events.
    own: Vec<Uuid>,
    /// Whether the stream has no others.
    is_whole: bool,
    /// What becomes of its live process, if that loses records.
    pub live: Option<Live>,
}

/// The position and the id of some records, each with the id of its cause.
type Records = BTreeMap<Position, (Uuid, Option<Uuid>)>;

/// What becomes of a live process that loses records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Live {
    /// It loses all, and is ended.
    Ended,
    /// It keeps the records for other events, so its state cannot be loaded until an operator ends it.
    Incomplete,
}

/// The ids of erased events with their contexts.
pub(super) type Ids = BTreeSet<(ContextId, Uuid)>;

impl Managers {
    /// Takes them from the state.
    #[must_use]
    pub fn of(state: &State, cause_id: fn(ContextId, &Event) -> Uuid) -> Self {
        let mut names = BTreeMap::<_, BTreeSet<_>>::new();
        for (context, live) in &state.processes {
            for name in live.managers.keys().filter(|name| !live.presumed.contains(*name)) {
                names.entry(*context).or_default().insert(name.clone());
            }
        }
        let merged = state.contexts.values().filter(|it| !it.merges.is_empty());
        let merges = merged.map(|it| it.merges.iter().map(|source| source.context).collect()).collect();
        Self { names, merges, cause_id }
    }

    /// Returns whether an erasure may take records. Erasing what is old or summed up is not meant to affect processes.
    #[must_use]
    pub fn may_lose_records(&self, request: &Erase) -> bool {
        let is_for_events = match request.target.plan() {
            Some(plan) => matches!(
                plan.selector,
                Selector::Stream(_) | Selector::Tag(_) | Selector::Position(_) | Selector::Context
            ),
            None => matches!(request.target, Target::Stream(_) | Target::Tag(_) | Target::Event(..) | Target::Context),
        };
        is_for_events && self.targets(context::of(&request.context)).next().is_some()
    }

    /// Returns what an erasure in the entry `index` takes of the records in the entries up to `as_of`.
    pub fn taken_by(
        &self,
        reader: &EventReader,
        request: &Erase,
        entries: (LogIndex, LogIndex),
    ) -> io::Result<Vec<Taken>> {
        self.taken_after(reader, request, entries, &Ids::new())
    }

    /// Does the same after earlier erasures of a round, whose records are not hidden yet.
    pub(super) fn taken_after(
        &self,
        reader: &EventReader,
        request: &Erase,
        (index, as_of): (LogIndex, LogIndex),
        earlier: &Ids,
    ) -> io::Result<Vec<Taken>> {
        if !self.may_lose_records(request) {
            return Ok(Vec::new());
        }
        let (context, target) = (context::of(&request.context), &request.target);
        let selected = Selection::of(&reader.index, context, target, index)?;
        // A processor of a merged context names some events by another id.
        let ids = selected.collect(reader, |_, it| Some([it.id(), (self.cause_id)(context, &it.to_event())]))?;
        let ids = ids.into_iter().flatten().chain(target.timer_events().iter().copied());
        let mut causes = Ids::from_iter(ids.map(|id| (context, id)));
        let (source, erased_stream) = (context, selected.stream.as_deref());
        let spared = &match target.plan() {
            Some(plan) => plan.range.end..reader.position_at(source, plan.prepared)?,
            None => Position(0)..Position(0),
        };
        loop {
            let found = self.records_for(reader, &mut causes, as_of)?;
            let taken = found.into_iter().map(|((context, name), records)| {
                let stream = ProcessStream { events: reader, context, name: &name };
                let head = reader.position_at(context, as_of.next())?;
                Search { stream, head, causes: &causes, earlier, source, erased_stream, spared }.taken(records)
            });
            let (taken, known) = (taken.collect::<io::Result<Vec<_>>>()?, causes.len());
            // A whole process has further records, and other managers may have handled those too.
            causes.extend(taken.iter().flat_map(|it| it.own.iter().map(|id| (it.context, *id))));
            if causes.len() == known {
                return Ok(taken);
            }
        }
    }

    /// Returns the stream of a live process that has a readable record in a range of a context.
    pub fn first_live(
        &self,
        reader: &EventReader,
        context: ContextId,
        range: Range<Position>,
    ) -> io::Result<Option<String>> {
        let Some(names) = self.names.get(&context) else { return Ok(None) };
        for stored in reader.walk(Query { from: range.start, to: Some(range.end), ..Query::all(context) }) {
            let Stored { position, event, .. } = stored.map_err(io_error)?;
            let is_record = EmitOrigin::of_record(&event).is_some_and(|it| names.contains(it.processor));
            let Some(name) = event.stream.as_deref().filter(|_| is_record && !event.is_erased()) else { continue };
            if (ProcessStream { events: reader, context, name }).last_end(None)?.is_none_or(|it| it.position < position)
            {
                return Ok(event.stream);
            }
        }
        Ok(None)
    }

    /// Returns the contexts that may have records for the events of a context.
    fn targets(&self, source: ContextId) -> impl Iterator<Item = ContextId> {
        let is_merged_with = move |target: ContextId| {
            self.merges.iter().any(|it| it.contains(&source) && (it.contains(&target) || target == ContextId::DEFAULT))
        };
        self.names.keys().copied().filter(move |target| *target == source || is_merged_with(*target))
    }

    /// Returns the records for some events by their streams, and adds them to these: other managers may handle them.
    fn records_for(
        &self,
        reader: &EventReader,
        causes: &mut Ids,
        as_of: LogIndex,
    ) -> io::Result<BTreeMap<(ContextId, String), Records>> {
        let (mut due, mut found) = (Vec::from_iter(causes.iter().copied()), BTreeMap::<_, Records>::new());
        while let Some((source, cause)) = due.pop() {
            for target in self.targets(source) {
                for position in reader.effects(target, &cause.to_string(), EFFECTS_MAX)? {
                    if reader.location(target, position)?.is_none_or(|it| it.index > as_of) {
                        continue;
                    }
                    let Some(Stored { event, .. }) = reader.get(target, position).map_err(io_error)? else { continue };
                    let is_record = EmitOrigin::of_record(&event).is_some_and(|it| {
                        it.cause == cause && may_name(&it, target, source) && self.names[&target].contains(it.processor)
                    });
                    let Some(stream) = event.stream.filter(|_| is_record && event.kind != END_TYPE) else { continue };
                    found.entry((target, stream)).or_default().insert(position, (event.id, Some(cause)));
                    due.extend(causes.insert((target, event.id)).then_some((target, event.id)));
                }
            }
        }
        Ok(found)
    }
}

/// Returns whether the cause of an event in `target` may be in `source`. Ids are unique only within a context.
fn may_name(origin: &EmitOrigin<'_>, target: ContextId, source: ContextId) -> bool {
    origin.position.is_some() || origin.scope.map_or(target, |scope| scope.context) == source
}

/// The search in one stream that has records for erased events.
struct Search<'s> {
    stream: ProcessStream<'s>,
    head: Position,
    causes: &'s Ids,
    /// The records that earlier erasures of the round take.
    earlier: &'s Ids,
    /// The context of the erasure.
    source: ContextId,
    /// The stream that the erasure selects, if any.
    erased_stream: Option<&'s str>,
    /// The positions at which it has reported matching events as spared.
    spared: &'s Range<Position>,
}

impl Search<'_> {
    fn taken(&self, mut records: Records) -> io::Result<Taken> {
        let ProcessStream { events, context, name } = self.stream;
        let (ends, mut live, mut own) = (Criteria::types([END_TYPE]), None, Vec::new());
        let mut next = records.keys().next().copied();
        while let Some(first) = next {
            let from = self.stream.last_end(Some(first))?.map_or(Position(0), |end| end.position.next());
            let end = events.locate(&Query { criteria: &ends, ..self.query(first..self.head) })?;
            let to = end.map_or(self.head, |end| end.position);
            let whole = self.whole_process(from..to, first, &mut own)?;
            live = end.is_none().then_some(if whole.is_some() { Live::Ended } else { Live::Incomplete });
            records.extend(whole.unwrap_or_default());
            next = records.range(to..).next().map(|(position, _)| *position);
        }
        let count = |criteria| Selection::all(context, criteria).of_stream(name).until(self.head).count(&events.index);
        let is_whole = records.len() as u64 + count(ends)? == count(Criteria::default())?;
        Ok(Taken { context, stream: name.into(), records, own, is_whole, live })
    }

    fn query(&self, range: Range<Position>) -> Query<'_> {
        let stream = Some(self.stream.name);
        Query { from: range.start, to: Some(range.end), stream, ..Query::all(self.stream.context) }
    }

    /// Returns all events of the process with the record at `known`, unless it is shared. Adds to [`Taken::own`].
    fn whole_process(
        &self,
        range: Range<Position>,
        known: Position,
        own: &mut Vec<Uuid>,
    ) -> io::Result<Option<Records>> {
        let ProcessStream { events, context, name } = self.stream;
        let known = events.get(context, known).map_err(io_error)?;
        let sequence = known.as_ref().and_then(|it| EmitOrigin::of(&it.event)).and_then(|it| {
            name.strip_prefix(&process::prefix(it.processor, if it.component == "0" { "" } else { it.component }))
        });
        let (is_named, mut all) = (sequence.is_some() && sequence == self.erased_stream, Records::new());
        let own_before = own.len();
        for stored in events.walk(self.query(range)) {
            let Stored { position, event, .. } = stored.map_err(io_error)?;
            // In another source of a merged context, the same name is another stream.
            let is_own = is_named && EmitOrigin::of(&event).is_none_or(|it| may_name(&it, context, self.source));
            if (is_own && !self.is_for_spared(&event)?) || !self.is_of_another(&event)? {
                own.push(event.id);
            } else if !event.is_erased() {
                own.truncate(own_before);
                return Ok(None);
            }
            all.insert(position, (event.id, EmitOrigin::of(&event).map(|it| it.cause)));
        }
        Ok(Some(all))
    }

    /// Returns whether a record is for an event that the erasure spares.
    fn is_for_spared(&self, record: &Event) -> io::Result<bool> {
        let Some(origin) = EmitOrigin::of(record).filter(|_| !self.spared.is_empty()) else { return Ok(false) };
        let cause = self.stream.events.with_id(self.source, origin.cause).map_err(io_error)?;
        Ok(cause
            .is_some_and(|it| self.spared.contains(&it.position) && it.event.stream.as_deref() == self.erased_stream))
    }

    /// Returns whether a record is for an event that is neither erased now, nor from the manager itself.
    fn is_of_another(&self, record: &Event) -> io::Result<bool> {
        let ProcessStream { events, context, .. } = self.stream;
        if [self.causes, self.earlier].iter().any(|ids| ids.contains(&(context, record.id))) {
            return Ok(false);
        }
        let Some(origin) = EmitOrigin::of(record) else { return Ok(true) };
        let cause = events.with_id(context, origin.cause).map_err(io_error)?;
        Ok(!cause.is_some_and(|it| EmitOrigin::of(&it.event).is_some_and(|it| it.has_handler_of(&origin))))
    }
}

impl Taken {
    /// Returns the event that ends the live process, if that is due. It is the same in each attempt.
    fn end(&self) -> Option<Event> {
        let (last, _) = self.records.last_key_value().filter(|_| self.live == Some(Live::Ended))?;
        let id = Uuid::from_u128(xxh3_128_with_seed(self.stream.as_bytes(), last.0));
        let (kind, source, stream) = (END_TYPE.into(), END_SOURCE.into(), Some(self.stream.clone()));
        Some(Event { id, kind, source, stream, ..Event::default() })
    }
}

impl Survey {
    /// Adds the records that an erasure takes in a stream, with their snapshots and timers.
    pub(super) fn add_process(&mut self, reader: &EventReader, taken: &Taken) -> io::Result<()> {
        let (index, context, stream) = (&reader.index, taken.context, &taken.stream);
        self.ends.extend(taken.end().map(|end| (context, end)));
        let snapshots = Selection::snapshots(context).of_stream(stream);
        let has_snapshots = snapshots.first(index)?.is_some();
        self.add_chunks(index, snapshots)?;
        let tag = record::process_tag(process::hash(stream));
        let tagged = |tags| {
            Selection::all(ContextId::TIMERS, Criteria(vec![Criterion { types: vec![record::kind(context)], tags }]))
        };
        let timers = tagged(vec![tag.clone()]);
        let has_timers = timers.first(index)?.is_some();
        if taken.is_whole {
            self.keys.push((context, Key::stream(stream)));
            self.keys.extend(has_timers.then(|| (context, Key::tag(&tag))));
            let all = [Selection::all(context, Criteria::default()), tagged(Vec::new())].map(|it| it.of_stream(stream));
            return all.into_iter().chain([timers]).try_for_each(|selection| self.add_chunks(index, selection));
        }
        self.keys.extend(has_snapshots.then(|| (context, Key::snapshots(stream))));
        for (position, (id, cause)) in &taken.records {
            self.keys.push((context, Key::event(*id)));
            index.location(context, *position)?.into_iter().for_each(|record| self.add_entry(record.index));
            let Some(cause) = cause.filter(|_| has_timers).map(|cause| cause.to_string()) else { continue };
            for at in reader.effects(ContextId::TIMERS, &cause, EFFECTS_MAX)? {
                // The key of its id would also select the event that the timer has appended, which others may need.
                let set = Selection { range: at..at.next(), ..timers.clone() }
                    .collect(reader, |entry, it| Some((entry, record::event_id(it)?)))?;
                for (entry, id) in set {
                    self.keys.push((context, Key::tag(&record::event_tag(id))));
                    self.add_entry(entry);
                }
            }
        }
        Ok(())
    }
}
