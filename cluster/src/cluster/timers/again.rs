//! Requests about timers that the log knows already.

use std::collections::BTreeMap;

use evener_core::{
    common::{ContextId, FeatureLevel, Position, Timestamp},
    effects::process::CHANGE_TIME_MAX,
    events::{
        Criteria, Event,
        append::Appended,
        causation::{self, CAUSATION},
        timer::{Due, Effect, NewTimer, Seen, TimerChange, record},
    },
};
use evener_store::{
    EventReader, Stored,
    events::{Query, ReadError},
};
use tokio::time::Instant;

use super::{Append, Cluster, records::ListedTimer, recurrence::latest_due};
use crate::{error::Error, queues::searches::SearchPhase};

impl Cluster {
    /// Gives each recurring timer whose schedule is unchanged the due time of the timer that it replaces. The changes
    /// are in the order of the log, and `by_client` says that they are not those of a handler.
    ///
    /// If the pending timer fires meanwhile, its occurrence is not appended again: a client's timer gives it the same
    /// id, and a handler's gets a [`Continuing`](evener_core::events::timer::Record::Continuing) record.
    pub(in crate::cluster) async fn keep_schedules(
        &self,
        context: ContextId,
        changes: Vec<&mut TimerChange>,
        by_client: bool,
    ) -> Result<(), Error> {
        if !changes.iter().flat_map(|change| &change.set).any(|timer| timer.due.has_schedule()) {
            return Ok(());
        }
        self.barrier().await?;
        if !by_client && self.check_level(FeatureLevel::SAFE_DEFAULTS).is_err() {
            return Ok(());
        }
        let deadline = Instant::now() + self.config.proposer.deadline;
        let now = self.time_for_setting(Vec::from_iter(changes.iter().map(|it| &**it)), deadline).await?;
        // The pending timer of each key, until a change ends its schedule.
        let mut known = BTreeMap::new();
        for TimerChange { key, set, continues, .. } in changes {
            let timer = set.as_ref().filter(|timer| timer.due.has_schedule());
            let pending = match known.remove(key.as_str()) {
                Some(pending) => pending,
                None if timer.is_none() || self.state().timers.get(context, key).is_none() => None,
                None => self.timers(context, (key, None), 1).await?.0.pop().filter(|it| *it.key == **key),
            };
            let pending = pending.filter(|it| timer.is_some_and(|timer| is_unchanged(timer, it, by_client, now)));
            *continues = pending.as_ref().map(|it| it.pending.due);
            known.insert(key.clone(), pending);
        }
        Ok(())
    }

    /// Returns the key of a timer that was not set together with the events of a repeated append.
    ///
    /// # Errors
    ///
    /// The records of timers cannot be read.
    pub async fn timer_not_set(
        &self,
        context: ContextId,
        appended: Appended,
        changes: &[TimerChange],
    ) -> Result<Option<String>, Error> {
        let set = changes.iter().filter_map(|it| Some((it.key.clone(), it.set.as_ref()?.event.clone())));
        let keys = BTreeMap::from_iter(set);
        if !appended.repeated || appended.first == appended.next || keys.is_empty() {
            return Ok(None);
        }
        self.barrier().await?;
        Ok(self
            .search(SearchPhase::Continue, move |events| without_record(events, context, appended.first, keys))
            .await??)
    }

    /// Ends timers without their events, unless they have been replaced.
    ///
    /// # Errors
    ///
    /// Those of [`Cluster::append`].
    pub async fn end_timers(&self, context: ContextId, timers: Vec<Seen>) -> Result<(), Error> {
        let end = |seen| Append { timers: Some(Effect::Renew(context, seen).into()), ..Append::default() };
        self.propose_appends(ContextId::TIMERS, timers.into_iter().map(end).collect(), false).await.map(drop)
    }
}

/// Returns whether a recurring timer has the schedule of a pending one.
fn is_unchanged(timer: &NewTimer, listed: &ListedTimer, by_client: bool, now: Timestamp) -> bool {
    let (Due::Recurring(recurrence, _), Some(stored)) = (&timer.due, &listed.stored) else { return false };
    stored.recurrence.as_ref() == Some(recurrence)
        && timer.due.start_delay_ms().is_none_or(|ms| stored.is_imported || stored.start_delay_ms == Some(ms))
        && (!by_client || stored.append.events.iter().all(|event| event.id == timer.event.id))
        && latest_due(&timer.due, now).is_some_and(|next| timer.due.continues(listed.pending.due, next))
}

/// Returns the key of one of these timers that has no record just before an event. A repetition may give a timer's
/// event another id, but the same cause.
fn without_record(
    events: &EventReader,
    context: ContextId,
    position: Position,
    mut keys: BTreeMap<String, Event>,
) -> Result<Option<String>, ReadError> {
    let Some(event) = events.location(context, position)? else { return Ok(None) };
    let (criteria, to) =
        (&Criteria::types([record::kind(context)]), events.position_at(ContextId::TIMERS, event.index)?);
    let query = Query { criteria, to: Some(to), limit: keys.len(), backwards: true, ..Query::all(ContextId::TIMERS) };
    for record in events.walk(query) {
        let record = record?;
        if event.recorded.since(record.recorded) > CHANGE_TIME_MAX {
            break;
        }
        let Stored { event: record, .. } = record;
        let is_own = |timer: &Event| {
            let has_cause =
                causation::key(timer).is_some_and(|it| causation::extension(&record, CAUSATION) == Some(it));
            record::event_id(&record).is_some_and(|id| id == timer.id || has_cause || record.is_erased())
        };
        if keys.get(&record.source).is_some_and(is_own) && keys.remove(&record.source).is_some() && keys.is_empty() {
            break;
        }
    }
    Ok(keys.into_keys().next())
}
