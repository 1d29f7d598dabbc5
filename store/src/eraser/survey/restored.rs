//! The timers in a backup or an export whose events an erasure has taken. They fire again after a restore, at other
//! positions and times, so a repetition of the erasure selects their events by id.

use std::{collections::BTreeSet, io, time::Duration};

use evener_core::{
    command::Command,
    common::{ContextId, LogIndex, Position, Timestamp},
    erasure::{
        Erasure, Storage, Target,
        loss::stub_id,
        requests::{ErasurePlan, Mark, RESTORED_TIMERS_MAX, Selector, TimerEvents},
    },
    events::{
        Criteria, Criterion, EventContent, context,
        timer::{Effect, record, transfer},
    },
};
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_128;

use super::{Planner, Selection, Snapshots, Survey, io_error};
use crate::{
    encoding::{codec::EncodedEvent, payload::decode_entry},
    events::{EventReader, effects::position_of, timer::from_record},
};

/// How long after a record the entry that sets its timer is searched for, and the bytes that are read at a time.
const SETTING_TIME_MAX: Duration = Duration::from_secs(60);
const SEARCH_BYTES: usize = 16 << 10;

/// Why an erasure cannot find the timers of its events.
#[derive(Debug, thiserror::Error)]
pub enum Unrepeatable {
    /// The log cannot be read.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// Its snapshot does not include the event of the timer with this key, or the timer's due time is unknown.
    #[error(
        "the erasure may have taken the event of the restored timer {0:?}; once that has fired or is cancelled, \
         request a new erasure"
    )]
    Timer(String),
    /// It selects too many timers.
    #[error(
        "the erasure has taken the events of more than {RESTORED_TIMERS_MAX} restored timers (restored_timers_max); \
         once they have fired, request a new erasure"
    )]
    TooMany,
    /// The id by which a timer's record would be found is lost.
    #[error("the event was in an abandoned object, but a timer may still have its data; erase its stream or tag")]
    Abandoned,
}

/// The record of a timer.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Timer {
    id: Uuid,
    /// If it recurs, the id from which those of its occurrences are derived, and the hash of their data. A timer that
    /// is set again keeps that id.
    series: Option<(String, u128)>,
    entry: LogIndex,
    key: String,
    /// Whether it was imported from an export that is older than the erasure.
    is_imported: bool,
}

impl Planner {
    /// Returns the target for a plan, and the number of its events beyond those of the plan.
    pub fn target(&self, reader: &EventReader, mut plan: ErasurePlan) -> Result<(Target, u64), Unrepeatable> {
        if self.schedule.is_some()
            && matches!(plan.selector, Selector::Position(at) if plan.ids == [stub_id(self.context, at)])
        {
            return Err(Unrepeatable::Abandoned);
        }
        let (mut events, fired) = self.restored_timers(reader, &plan)?;
        plan.spared = plan.spared.saturating_sub(fired.len() as u64);
        events.ids.extend(&fired);
        match events.ids.len() {
            0 => Ok((Target::Planned(plan.into()), 0)),
            count if count > RESTORED_TIMERS_MAX => Err(Unrepeatable::TooMany),
            _ => Ok((Target::Repeated(plan.into(), events.into()), fired.len() as u64)),
        }
    }

    /// Returns the target for an event that had this position and id in another log, and the number of its events here;
    /// `None` unless it is stored, or may be the event of a timer.
    pub fn timer_target(&self, reader: &EventReader, at: Position, id: Uuid) -> io::Result<Option<(Target, u64)>> {
        let selector = Selector::Position(at);
        let moved = position_of(reader, self.context, id).map_err(io_error)?;
        let moved = moved.map_or(Ok(None), |at| reader.get(self.context, at));
        let moved = moved.map_err(io_error)?.map(|it| it.event.given_id.unwrap_or_default());
        // Nothing tells whether an id that is not stored is that of a coming occurrence.
        let may_recur = !self.restores.is_empty() && moved.as_ref().is_none_or(|given| given.contains('@'));
        let is_it = |_, it: &EncodedEvent<'_>| {
            (record::event_id(it) == Some(id) || (may_recur && record::recurrence(&it.to_event()).is_some()))
                .then_some(())
        };
        if moved.is_none()
            && (self.schedule.is_none() || records(self.context, &selector).collect(reader, is_it)?.is_empty())
        {
            return Ok(None);
        }
        let events = u64::from(moved.is_some());
        let (mark, range, before) = (Mark { events, ..Mark::default() }, Position(0)..Position(0), LogIndex(0));
        let plan = ErasurePlan {
            selector,
            mark,
            prepared: self.next,
            range,
            before,
            ids: vec![id],
            deletes: false,
            spared: 0,
        };
        Ok(Some((Target::Repeated(plan.into(), TimerEvents { ids: vec![id], recurring: Vec::new() }.into()), events)))
    }

    /// Returns the ids of the events that the original of a plan has taken: those that timers would append again, and
    /// those that they have appended.
    fn restored_timers(
        &self,
        reader: &EventReader,
        plan: &ErasurePlan,
    ) -> Result<(TimerEvents, BTreeSet<Uuid>), Unrepeatable> {
        let (mut pending, mut fired) = (TimerEvents::default(), BTreeSet::new());
        let (Some(schedule), Some(origin), Some(end)) =
            (&self.schedule, plan.mark.origin, self.restored_end(reader, plan)?)
        else {
            return Ok((pending, fired));
        };
        let later = Selection::by(self.context, &plan.selector, plan.range.end..Position(u64::MAX));
        let later = later.collect(reader, |_, event| {
            let series = event.given_id().and_then(|id| Some(String::from(id).rsplit_once('@')?.0.to_owned()));
            Some((series.map(|id| (id, xxh3_128(&event.to_event().data))), event.id()))
        })?;
        let ids = BTreeSet::from_iter(later.iter().map(|(_, id)| *id));
        let timers = Vec::from_iter(records(self.context, &plan.selector).collect(reader, |entry, event| {
            let (id, key) = (record::event_id(event)?, event.source());
            let record = event.to_event();
            let (stored, is_imported) = (
                from_record(self.context, &record).ok().flatten(),
                transfer::was_pending_before(&record, origin.entry),
            );
            let event = stored.filter(|it| it.recurrence.is_some()).and_then(|mut it| it.append.events.pop());
            let series = event.map(|it| (it.given_id.unwrap_or_else(|| id.to_string()), xxh3_128(&it.data)));
            let matters = series.is_some() || ids.contains(&id) || schedule.get(key).is_some();
            matters.then(|| Timer { id, series, entry, key: key.into(), is_imported })
        })?);
        // A timer that was renewed has several records.
        let is_renewal = |one: &Timer, next: &Timer| (one.id, &one.series) == (next.id, &next.series);
        let is_older = |records: &&[Timer]| records[0].entry < end || records.iter().any(|it| it.is_imported);
        for records in timers.chunk_by(is_renewal).filter(is_older) {
            let Timer { id, key, series, .. } = &records[0];
            let waiting = records.iter().find_map(|it| schedule.get(&it.key).filter(|timer| timer.entry == it.entry));
            if matches!(plan.selector, Selector::Before(_) | Selector::BeforeSnapshot(..)) {
                // These erasures end no timer, so they have taken only the events of those that were due.
                let due = match waiting {
                    _ if series.is_some() => continue,
                    Some(timer) => Some(timer.due),
                    None if ids.contains(id) => {
                        records.iter().find_map(|it| self.due(reader, it).transpose()).transpose()?
                    }
                    None => continue,
                };
                match (due, &plan.selector) {
                    (Some(due), _) if due > plan.mark.time => continue,
                    (Some(_), Selector::Before(_)) => {}
                    _ => return Err(Unrepeatable::Timer(key.clone())),
                }
            }
            pending.ids.extend(waiting.map(|_| *id));
            fired.extend(ids.get(id));
            if series.is_some() {
                pending.recurring.extend(waiting.map(|timer| (key.clone(), timer.due)));
                fired.extend(later.range((series.clone(), Uuid::nil())..=(series.clone(), Uuid::max())).map(|it| it.1));
            }
        }
        Ok((pending, fired))
    }

    /// Returns the entry before which the records are that the log of a plan's original had too; `None` if the plan
    /// misses no event of theirs.
    fn restored_end(&self, reader: &EventReader, plan: &ErasurePlan) -> io::Result<Option<LogIndex>> {
        let Some(origin) = plan.mark.origin.filter(|origin| origin.cluster != self.cluster) else { return Ok(None) };
        let restore = self.restores.iter().find(|restore| restore.cluster == origin.cluster);
        let restore = restore.or(self.restores.last());
        let head = |context| restore.and_then(|it| it.heads.get(&context).copied()).unwrap_or_default();
        let may_miss = match plan.selector {
            Selector::Stream(_) | Selector::Tag(_) | Selector::Context => !plan.deletes,
            Selector::Before(_) | Selector::BeforeSnapshot(..) => origin.end > head(self.context),
            Selector::Position(_) | Selector::SupersededSnapshots => false,
        };
        let first_own = reader.index.location(ContextId::TIMERS, head(ContextId::TIMERS))?;
        Ok(may_miss.then(|| first_own.map_or(self.next, |it| it.index).min(origin.entry)))
    }

    /// Returns the due time in the entry that has set a timer with this record.
    fn due(&self, reader: &EventReader, timer: &Timer) -> io::Result<Option<Timestamp>> {
        let (mut entries, mut stored) = (timer.entry..self.next, None);
        while !entries.is_empty() {
            let frames = reader.journal.read_applied(entries.start, entries.end, SEARCH_BYTES)?;
            entries.start = frames.last().map_or(entries.end, |(last, _)| last.index.next());
            for (frame, apply_result) in frames {
                if apply_result.recorded.since(*stored.get_or_insert(apply_result.recorded)) > SETTING_TIME_MAX {
                    return Ok(None);
                }
                let commands = decode_entry(&frame.payload).map(|entry| entry.commands).unwrap_or_default();
                let steps =
                    commands.iter().filter_map(Command::append).flat_map(|append| match append.timers.as_deref() {
                        Some(Effect::Change { context, steps, .. }) if *context == self.context => &steps[..],
                        _ => &[],
                    });
                for (due, record) in steps.filter(|(key, _)| *key == timer.key).filter_map(|(_, set)| *set) {
                    if record.entry().unwrap_or(frame.index) == timer.entry {
                        return Ok(Some(due));
                    }
                }
            }
        }
        Ok(None)
    }
}

impl Survey {
    /// Adds the [events of timers](Target::timer_events) that an erasure takes, with their records and snapshots.
    pub(super) fn add_timer_events(
        &mut self,
        reader: &EventReader,
        storage: &Storage,
        erasure: &Erasure,
    ) -> io::Result<()> {
        let Target::Repeated(plan, events) = &erasure.request.target else { return Ok(()) };
        let (index, of) = (&reader.index, context::of(&erasure.request.context));
        self.add_chunks(index, records(of, &plan.selector))?;
        for id in &events.ids {
            let Some(at) = position_of(reader, of, *id).map_err(io_error)? else { continue };
            index.location(of, at)?.into_iter().for_each(|event| self.add_entry(event.index));
            let Some(stream) = reader.get(of, at).map_err(io_error)?.and_then(|it| it.event.stream) else { continue };
            let snapshots = Selection::snapshots(of).of_stream(&stream);
            if snapshots.first(index)?.is_some() {
                self.keys.extend(Snapshots { reader, rules: &storage.rules, of }.keys_of_stream(&stream, at)?);
                self.add_chunks(index, snapshots)?;
            }
        }
        Ok(())
    }
}

/// Returns the records of the timers whose events a selector may match.
pub(super) fn records(of: ContextId, selector: &Selector) -> Selection {
    let tags = if let Selector::Tag(tag) = selector { vec![tag.clone()] } else { Vec::new() };
    let criteria = Criteria(vec![Criterion { types: vec![record::kind(of)], tags }]);
    Selection { criteria, ..Selection::by(ContextId::TIMERS, selector, Position(0)..Position(u64::MAX)) }
}
