//! Reports the timers of a context for a [transfer](evener_core::events::timer::transfer).

use std::{ops::Range, time::Duration};

use evener_core::{
    common::{ContextId, LogIndex, Position, Timestamp},
    erasure::Rules,
    events::{
        Criteria, Event,
        append::Request,
        conceal::concealed,
        timer::{
            Due, NewTimer, Schedule, record,
            renames::Renames,
            transfer::{self, Anchors, Status, Transferred},
        },
    },
};
use evener_store::{
    EventReader,
    events::{
        Query, ReadError,
        effects::position_of,
        timer::{StoredTimer, from_record},
    },
};

use super::{Cluster, records::BATCH_TIMERS_MAX};
use crate::{error::Error, queues::searches::SearchPhase};

/// The time that a new record gets for the append that sets its timer. Until then it looks like a cancelled one.
const SETTLE_TIME: Duration = Duration::from_millis(500);

/// The timers that belong to some exported events.
#[derive(Clone, Debug)]
pub struct TimerSelection {
    /// Their context.
    pub context: ContextId,
    /// The stream of their events.
    pub stream: Option<String>,
    /// The criteria for their events.
    pub criteria: Criteria,
    /// The position before which the events were exported.
    pub head: Position,
}

/// The search for one page.
struct Export {
    wanted: TimerSelection,
    records: Range<Position>,
    schedule: Schedule,
    renames: Renames,
    rules: Rules,
    as_of: LogIndex,
}

impl Cluster {
    /// Returns a page of timers, and the `records` for the next one, if any. The first page needs none.
    ///
    /// # Errors
    ///
    /// The cluster has no leader, or the records cannot be read.
    pub async fn export_timers(
        &self,
        wanted: TimerSelection,
        records: Option<Range<Position>>,
    ) -> Result<(Vec<Transferred>, Option<Range<Position>>), Error> {
        self.barrier().await?;
        if !self.state().timers.contexts.contains_key(&wanted.context) {
            return Ok((Vec::new(), None));
        }
        let records = match records {
            Some(records) => records,
            None => self.settled_records(wanted.context, wanted.head).await?,
        };
        let (schedule, as_of) = self.schedule_of(wanted.context).await;
        let (renames, rules) = (self.renames(wanted.context), self.state().storage.rules.clone());
        let export = Export { renames, rules, wanted, records, schedule, as_of };
        Ok(self.search(SearchPhase::Start, move |events| export.page(events)).await??)
    }

    /// Returns the pending timers of a context and their entry, once the index has that entry.
    pub(super) async fn schedule_of(&self, context: ContextId) -> (Schedule, LogIndex) {
        let (schedule, as_of) = self.with_state(|state, last| (state.timers.contexts.get(&context).cloned(), last));
        self.applied_state.view.wait_applied(as_of).await;
        (schedule.unwrap_or_default(), as_of)
    }

    /// Returns the entry before which records belong to a deleted context of the same name.
    pub(in crate::cluster) fn deleted_at(&self, context: ContextId) -> LogIndex {
        self.state().deleted_at(context).unwrap_or_default()
    }

    /// Returns the positions of the records that were stored before the event at `head`.
    async fn settled_records(&self, context: ContextId, head: Position) -> Result<Range<Position>, Error> {
        let (deleted, (_, last)) = (self.deleted_at(context), self.schedule_of(context).await);
        let search = move |events: &EventReader| -> Result<_, ReadError> {
            let end = events.location(context, head)?.map_or(last.next(), |first| first.index);
            let to = events.position_at(ContextId::TIMERS, end)?;
            let newest = events.location(ContextId::TIMERS, Position(to.0.saturating_sub(1)))?;
            Ok((events.position_at(ContextId::TIMERS, deleted)?..to, newest.map(|record| record.recorded)))
        };
        let (records, newest) = self.search(SearchPhase::Start, search).await??;
        if let Some(newest) = newest {
            tokio::time::sleep(SETTLE_TIME.saturating_sub(self.wall_time().since(newest))).await;
        }
        self.barrier().await.map(|_| records)
    }
}

impl Export {
    fn page(&self, events: &EventReader) -> Result<(Vec<Transferred>, Option<Range<Position>>), ReadError> {
        let (context, Range { start: from, end }) = (self.wanted.context, self.records.clone());
        let criteria = &Criteria::types([record::kind(context), transfer::end_kind(context)]);
        let (stream, limit) = (self.wanted.stream.as_deref(), BATCH_TIMERS_MAX);
        let page =
            events.read(&Query { from, to: Some(end), limit, criteria, stream, ..Query::all(ContextId::TIMERS) })?;
        let mut timers = Vec::new();
        for stored in &page.events {
            timers.extend(self.timer(events, stored.position, &stored.event)?);
            // A timer that was renewed or replaced during the export would otherwise only be cancelled.
            if let Some(later) = self.schedule.get(&stored.event.source).filter(|it| it.record >= end)
                && let Some(record) = events.get(ContextId::TIMERS, later.record)?
            {
                timers.extend(self.timer(events, later.record, &record.event)?);
            }
        }
        Ok((timers, page.more.then_some(page.next..end)))
    }

    /// Returns the timer of a record, unless it is not wanted, or its event is among the exported ones.
    fn timer(
        &self,
        events: &EventReader,
        position: Position,
        record: &Event,
    ) -> Result<Option<Transferred>, ReadError> {
        let (TimerSelection { context, stream, criteria, head }, id) = (&self.wanted, record::event_id(record));
        if id.is_none() && !record.is_erased() {
            return Ok(None);
        }
        let is_end = record.kind == transfer::end_kind(*context);
        let mut stored = if is_end { None } else { from_record(*context, record)? };
        stored.iter_mut().for_each(|timer| self.renames.widen(&mut timer.append.conditions));
        let is_wanted = stored.iter().flat_map(|it| &it.append.events).all(|event| criteria.matches_event(event));
        if !is_wanted || (stream.is_some() && *stream != record.stream) {
            return Ok(None);
        }
        let holder = self.schedule.get(&record.source);
        let status = match holder.filter(|it| it.record == position) {
            Some(pending) => stored.map_or(Ok(None), |mut timer| {
                self.rules.conceal_conditions(*context, pending.entry, &mut timer.append.conditions);
                pending_status(events, timer, pending.due)
            })?,
            None => match id.map_or(Ok(None), |id| position_of(events, *context, id))? {
                Some(fired) if fired < *head => return Ok(None),
                Some(fired) => stored.zip(events.location(*context, fired)?).and_then(|(mut timer, fired)| {
                    // Its conditions have held, and may not hold any more.
                    let (due, event) = (Due::At(fired.recorded), timer.append.events.pop()?);
                    let timer = NewTimer { due, event, conditions: Vec::new(), expect: Vec::new() };
                    Some(Status::Pending(timer.into(), Anchors::default()))
                }),
                None => {
                    let successor = holder.map_or(Ok(None), |it| events.get(ContextId::TIMERS, it.record))?;
                    Some(Status::Ended(id.filter(|_| successor.is_none_or(|it| record::event_id(&it.event) != id))))
                }
            },
        };
        let status = status.unwrap_or(Status::Ended(id));
        let is_concealed = record.is_erased() && events.is_concealed(ContextId::TIMERS, position)?;
        let key = if is_concealed { concealed(&record.source).into_owned() } else { record.source.clone() };
        Ok(Some(Transferred { record: record.id, key, as_of: self.as_of, status }))
    }
}

/// Returns the status of a pending timer; `None` if one of its conditions has failed already.
fn pending_status(events: &EventReader, mut timer: StoredTimer, due: Timestamp) -> Result<Option<Status>, ReadError> {
    let Ok(Request { context, conditions, expect, events: mut own, .. }) = timer.update(events)? else {
        return Ok(None);
    };
    let (last, mut anchors) = (Query { backwards: true, ..Query::all(context) }, Anchors::default());
    for condition in &conditions {
        let found = events.walk(Query { criteria: &condition.criteria, ..last }).next().transpose()?;
        if found.as_ref().is_some_and(|it| it.position >= condition.marker) {
            return Ok(None);
        }
        anchors.matches.push(found.map(|it| it.event.id));
    }
    for expected in &expect {
        let found = events.walk(Query { stream: Some(&expected.stream), ..last }).next().transpose()?;
        anchors.ends.push(found.and_then(|it| Some((it.event.id, it.revision?))));
    }
    let due = timer.recurrence.map_or(Due::At(due), |rule| Due::Recurring(rule, Some(Due::At(due).into())));
    Ok(own.pop().map(|event| Status::Pending(NewTimer { due, event, conditions, expect }.into(), anchors)))
}
