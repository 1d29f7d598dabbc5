//! Requests about timers that the log knows already.

use std::{borrow::Cow, collections::BTreeMap};

use evener_core::{
    append::Appended,
    causation::{self, CAUSATION},
    criteria::Criteria,
    event::Event,
    id::{ContextId, Position},
    process::CHANGE_TIME_MAX,
    timer::{Due, Effect, Seen, TimerChange, record},
};
use evener_store::{
    EventReader, Stored,
    events::{Query, ReadError},
};
use tokio::time::Instant;

use super::{Append, Cluster, recurrence::latest_due};
use crate::{error::Error, queues::searches::SearchPhase};

impl Cluster {
    /// Gives each recurring timer whose schedule is unchanged the due time of the timer that it replaces. If that one
    /// fires meanwhile, its occurrence is not appended again, because it has the same id.
    pub(super) async fn on_schedule<'c>(
        &self,
        context: ContextId,
        changes: &'c [TimerChange],
        deadline: Instant,
    ) -> Result<Cow<'c, [TimerChange]>, Error> {
        if !changes.iter().flat_map(|change| &change.set).any(|timer| timer.due.has_schedule()) {
            return Ok(changes.into());
        }
        self.barrier().await?;
        let (now, mut changes) = (self.time_for_setting(changes, deadline).await?, changes.to_vec());
        for TimerChange { key, set, .. } in &mut changes {
            let Some(timer) = set.as_mut().filter(|_| self.state().timers.get(context, key).is_some()) else {
                continue;
            };
            let Due::Recurring(recurrence, _) = &timer.due else { continue };
            let listed = self.timers(context, (key, None), 1).await?.0.pop().filter(|it| *it.key == **key);
            let Some((due, stored)) = listed.and_then(|it| Some((it.pending.due, it.stored?))) else { continue };
            let is_same = stored.append.events.iter().all(|event| event.id == timer.event.id)
                && stored.recurrence.is_some_and(|it| it.into_parts() == recurrence.clone().into_parts());
            if is_same && latest_due(&timer.due, now).is_some_and(|next| timer.due.continues(due, next)) {
                timer.due = Due::Recurring(recurrence.clone(), Some(Due::At(due).into()));
            }
        }
        Ok(changes.into())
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
