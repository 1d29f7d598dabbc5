//! Renewing timers: a copy replaces a record that is about to expire, or whose conditions need events that are about to
//! be dropped.

use std::{collections::BTreeSet, ops::Bound};

use evener_core::{
    common::{ContextId, LogIndex, Position},
    erasure::Erase,
    events::{
        Criteria, Event,
        append::{Append, Checked, Refusal, Request},
        context,
        timer::{Effect, Pending, Schedule, dropped::Dropped, record},
        tracking::Tracking,
    },
};
use evener_store::{
    events::{
        ReadError,
        timer::{from_record, record_data},
    },
    index::Wanted,
};
use tokio::time::Instant;

use super::{
    Cluster,
    records::{BATCH_TIMERS_MAX, Keyed, seen},
};
use crate::{blocking, error::Error, queues::searches::SearchPhase};

/// The passes before stubs are dropped. Each takes the timers that were set during the previous one.
const PASSES: usize = 3;

impl Cluster {
    /// Copies the records of the pending timers that an erasure is not meant to end, beyond its reach.
    pub(in crate::cluster) async fn renew_timers(&self, erasure: &Erase) -> Result<(), Error> {
        let (context, Some((before, stream))) = (context::of(&erasure.context), erasure.target.renewal()) else {
            return Ok(());
        };
        if !self.state().contexts.contains_key(&ContextId::TIMERS) {
            return Ok(());
        }
        loop {
            let last = self.barrier().await?;
            let Some(schedule) = self.state().timers.contexts.get(&context).cloned() else { return Ok(()) };
            let (node, stream) = (self.clone(), stream.map(String::from));
            let find = move || node.stale_timers(context, &schedule, before, stream.as_deref());
            let stale = blocking::run(find).await.map_err(ReadError::Index)?;
            if stale.is_empty() {
                return Ok(());
            }
            self.renew_stale(context, &stale, last, |_| true).await?;
        }
    }

    /// Returns the timers with records before an entry, of one stream or of all, in the order of their records.
    fn stale_timers(
        &self,
        context: ContextId,
        schedule: &Schedule,
        before: LogIndex,
        stream: Option<&str>,
    ) -> std::io::Result<Vec<Keyed>> {
        let criteria = &Criteria::types([record::kind(context)]);
        let (wanted, mut of_stream) =
            (Wanted { context: ContextId::TIMERS, criteria, stream, backwards: false }, BTreeSet::new());
        if stream.is_some() {
            for found in self.applied_state.index.matches(wanted, Position(0)..self.records_head()) {
                of_stream.extend(found?.iter().map(|record| record.position));
            }
        }
        let is_stale = |it: &Pending| it.entry < before && (stream.is_none() || of_stream.contains(&it.record));
        let stale = schedule.by_key(Bound::Unbounded).filter(|(_, timer)| is_stale(timer));
        let mut stale: Vec<_> = stale.map(|(key, timer)| (key.clone(), timer)).collect();
        stale.sort_unstable_by_key(|(_, timer)| timer.record);
        Ok(stale)
    }

    /// Renews the timers that need events before a position, and returns whether those can be dropped now.
    pub(crate) async fn renew_for_floor(&self, context: ContextId, floor: Position) -> Result<bool, Error> {
        let is_stale =
            |record: &Event| matches!(from_record(context, record), Ok(Some(it)) if it.needs_events_before(floor));
        let mut since = LogIndex(0);
        for _ in 0..PASSES {
            let (schedule, last) = self.with_state(|state, last| (state.timers.contexts.get(&context).cloned(), last));
            let (Some(schedule), node) = (schedule, self.clone()) else { break };
            let all = blocking::run(move || node.stale_timers(context, &schedule, last.next(), None)).await;
            let mut timers = all.map_err(ReadError::Index)?;
            timers.retain(|(_, timer)| timer.entry > since);
            if !self.renew_stale(context, &timers, last, is_stale).await? {
                return Ok(false);
            }
            since = last;
        }
        Ok(true)
    }

    /// Renews those timers whose records are stale, or drops them if they cannot fire. Returns whether none is left.
    async fn renew_stale(
        &self,
        context: ContextId,
        mut timers: &[Keyed],
        as_of: LogIndex,
        is_stale: impl Fn(&Event) -> bool,
    ) -> Result<bool, Error> {
        let mut is_complete = true;
        while !timers.is_empty() {
            let batch = &timers[..timers.len().min(BATCH_TIMERS_MAX)];
            let records = self.read_records(batch.to_vec(), as_of, SearchPhase::Continue).await?;
            timers = &timers[records.len()..];
            let stale = Vec::from_iter(batch.iter().cloned().zip(records).filter(|(_, record)| is_stale(record)));
            let (mut tried, mut copies) = (Vec::new(), Vec::new());
            for (timer, record) in stale {
                let failed = |error: Error| Error {
                    message: format!("failed to check the timer {:?}: {error}", timer.0),
                    ..error
                };
                copies.push(self.checked_copy(context, record).await.map_err(failed)?);
                tried.push(timer);
            }
            let appends = tried.iter().zip(copies).map(|(timer, copy)| self.renewal(context, timer, as_of, copy));
            let appends = Vec::from_iter(appends);
            self.propose_appends(ContextId::TIMERS, appends, false).await?;
            let is_gone =
                |(key, old): &Keyed| self.state().timers.get(context, key).is_none_or(|it| it.record != old.record);
            is_complete &= tried.iter().all(is_gone);
        }
        Ok(is_complete)
    }

    fn renewal(&self, context: ContextId, timer: &Keyed, as_of: LogIndex, copy: Result<Event, Dropped>) -> Append {
        match copy {
            Ok(copy) if !self.is_erased(ContextId::TIMERS, &copy, &timer.1, as_of) => {
                let events = vec![Event { id: self.new_record_id(), ..copy }];
                let timers = Some(Effect::Renew(context, seen(timer, as_of)).into());
                Append { checked_to: self.records_head(), events, timers, ..Append::default() }
            }
            copy => self.dropping(context, timer, as_of, copy.err().unwrap_or_else(Dropped::erased)),
        }
    }

    /// Returns a record that needs no existing event, or why its timer cannot fire any more.
    async fn checked_copy(&self, context: ContextId, record: Event) -> Result<Result<Event, Dropped>, Error> {
        let mut timer = match from_record(context, &record) {
            Ok(Some(timer)) if timer.needs_events_before(self.events.head(context)) => timer,
            _ => return Ok(Ok(record)),
        };
        let first = self.events.first(context);
        let updated = self.search(SearchPhase::Continue, move |events| timer.update(events).map(|it| (timer, it)));
        let (mut timer, append) = updated.await?.map_err(ReadError::Index)?;
        let checked = match append {
            Ok(Request { mut conditions, .. }) => {
                self.renames(context).widen(&mut conditions);
                // Without events or the position of a source, a check would not look at the conditions.
                let request =
                    Request { context, conditions, tracking: Some(Tracking::default()), ..Request::default() };
                self.check(&request, Instant::now() + self.config.proposer.deadline).await?
            }
            Err(refusal) => Checked::Refused(refusal),
        };
        match checked {
            _ if first != self.events.first(context) => Err(Refusal::Retry.into()),
            Checked::Passed(stamp) => {
                timer.append.conditions.iter_mut().for_each(|condition| condition.marker = stamp.checked_to);
                Ok(Ok(Event { data: record_data(&timer.append, &timer.counted), ..record }))
            }
            Checked::Refused(refusal) => Dropped::of(&refusal).map(Err).ok_or_else(|| refusal.into()),
            Checked::Answered(_) => unreachable!("only events are repeated"),
        }
    }
}
