//! Reading the records of pending timers: to list, fire and renew them.

use std::{collections::BTreeSet, ops::Bound, sync::Arc};

use evener_core::{
    append::{Append, Checked, Refusal, Request},
    context,
    criteria::Criteria,
    erasure::Erase,
    event::Event,
    id::{ContextId, LogIndex, Position},
    timer::{Effect, Pending, Schedule, Seen, record},
    tracking::Tracking,
};
use evener_store::{
    EventReader,
    events::ReadError,
    index::Wanted,
    timer::{from_record, record_data},
};
use tokio::time::Instant;

use super::Cluster;
use crate::{blocking, error::Error, queues::searches::SearchPhase};

/// The most timers whose records are read together.
pub(crate) const BATCH_TIMERS_MAX: usize = 1_024;

/// A pending timer with its key.
pub(crate) type Keyed = (Arc<str>, Pending);

/// A pending timer, as it is listed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedTimer {
    /// Its key.
    pub key: Arc<str>,
    /// Its due time and its record.
    pub pending: Pending,
    /// What it appends; `None` if that was erased, so that it does not fire.
    pub append: Option<Request>,
}

/// Returns the record of each timer in turn, or of as many of the first ones as fit into a page.
pub(crate) fn read(events: &EventReader, timers: &[Keyed]) -> Result<Vec<Event>, ReadError> {
    let mut count = timers.len();
    loop {
        let mut positions: Vec<_> = timers[..count].iter().map(|(_, timer)| timer.record).collect();
        positions.sort_unstable();
        let mut records = events.records(&positions)?;
        if records.len() == count {
            let nth = |timer: &Pending| positions.partition_point(|position| *position < timer.record);
            return Ok(timers[..count].iter().map(|(_, timer)| std::mem::take(&mut records[nth(timer)])).collect());
        }
        count = records.len();
    }
}

/// Keeps dropped events from failing the conditions of a timer. A renewal has checked those since it was set.
pub(crate) fn without_dropped(events: &EventReader, timer: &mut Request) {
    let first = events.first(timer.context);
    timer.conditions.iter_mut().for_each(|condition| condition.marker = condition.marker.max(first));
}

impl Cluster {
    /// Returns up to `limit` timers of a context whose keys have a prefix and follow `after`, in the order of their
    /// keys, and whether there are more.
    ///
    /// # Errors
    ///
    /// Their records cannot be read.
    pub async fn timers(
        &self,
        context: ContextId,
        (prefix, after): (&str, Option<&str>),
        limit: usize,
    ) -> Result<(Vec<ListedTimer>, bool), Error> {
        let from = after.filter(|after| *after >= prefix).map_or(Bound::Included(prefix), Bound::Excluded);
        let (from, limit) = (from.map(Arc::<str>::from), limit.min(BATCH_TIMERS_MAX));
        let (mut timers, last) = self.with_state(|state, last| {
            let all = state.timers.contexts.get(&context).into_iter().flat_map(|it| it.by_key(from.as_ref()));
            let page = all.take_while(|(key, _)| key.starts_with(prefix)).take(limit + 1);
            (page.map(|(key, timer)| (key.clone(), timer)).collect::<Vec<_>>(), last)
        });
        let found = timers.len();
        timers.truncate(limit);
        let records = self.read_records(timers.clone(), last, SearchPhase::Start).await?;
        let listed = timers.into_iter().zip(&records).map(|((key, pending), record)| {
            Ok(ListedTimer { key, pending, append: from_record(context, record).map_err(ReadError::from)? })
        });
        Ok((listed.collect::<Result<_, Error>>()?, found > records.len()))
    }

    async fn read_records(&self, timers: Vec<Keyed>, last: LogIndex, turn: SearchPhase) -> Result<Vec<Event>, Error> {
        // The index follows the state.
        self.applied_state.view.wait_applied(last).await;
        Ok(self.search(turn, move |events| read(events, &timers)).await??)
    }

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
            let mut rest = &stale[..];
            while !rest.is_empty() {
                rest = &rest[self.renew_some(context, &rest[..rest.len().min(BATCH_TIMERS_MAX)], last).await?..];
            }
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

    /// Renews some of the first timers, and returns their number.
    async fn renew_some(&self, context: ContextId, timers: &[Keyed], as_of: LogIndex) -> Result<usize, Error> {
        let records = self.read_records(timers.to_vec(), as_of, SearchPhase::Continue).await?;
        let mut copies = Vec::with_capacity(records.len());
        for ((key, _), record) in timers.iter().zip(records) {
            let failed =
                |error: Error| Error { message: format!("failed to check the timer {key:?}: {error}"), ..error };
            copies.push(self.with_checked_conditions(context, record).await.map_err(failed)?);
        }
        let checked_to = self.records_head();
        let append = |((key, timer), copy): (&Keyed, Option<Event>)| {
            let seen = Seen { key: key.to_string(), record: timer.record, as_of };
            let copy = copy.filter(|record| !self.is_erased(ContextId::TIMERS, record, timer, as_of));
            let events = Vec::from_iter(copy.map(|record| Event { id: self.new_record_id(), ..record }));
            Append { checked_to, events, timers: Some(Box::new(Effect::Renew(context, seen))), ..Append::default() }
        };
        let appends = timers.iter().zip(copies).map(append).collect();
        Ok(self.propose_appends(ContextId::TIMERS, appends, false).await?.len())
    }

    /// Returns a record whose conditions need only later events, since the others may be dropped before it fires;
    /// `None` if one has failed already.
    async fn with_checked_conditions(&self, context: ContextId, record: Event) -> Result<Option<Event>, Error> {
        let Ok(Some(mut timer)) = from_record(context, &record) else { return Ok(Some(record)) };
        if timer.conditions.is_empty() {
            return Ok(Some(record));
        }
        without_dropped(&self.events, &mut timer);
        // Without events or the position of a source, a check would not look at the conditions.
        let (conditions, tracking) = (timer.conditions.clone(), Some(Tracking::default()));
        let conditions = Request { context, conditions, tracking, ..Request::default() };
        match self.check(&conditions, Instant::now() + self.config.proposer.deadline).await? {
            Checked::Passed(stamp) => {
                timer.conditions.iter_mut().for_each(|condition| condition.marker = stamp.checked_to);
                Ok(Some(Event { data: record_data(&timer), ..record }))
            }
            Checked::Refused(Refusal::Conflict { .. }) => Ok(None),
            Checked::Refused(refusal) => Err(refusal.into()),
            Checked::Answered(_) => unreachable!("only events are repeated"),
        }
    }

    /// Returns whether an event that was read from a timer's record is erased by now. The log would refuse it then,
    /// but keep its bytes.
    pub(crate) fn is_erased(&self, context: ContextId, event: &Event, timer: &Pending, as_of: LogIndex) -> bool {
        event.is_erased() || self.state().storage.erases_since(as_of, context, timer.entry, event)
    }
}
