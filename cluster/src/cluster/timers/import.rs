//! Sets and cancels the timers of a [transfer](evener_core::events::timer::transfer).

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
};

use evener_core::{
    command::Outcome,
    common::{ContextId, LogIndex, Position, Revision, Timestamp},
    effects::process::EmitOrigin,
    events::{
        append::{Append, Expected, Refusal},
        conceal::{concealed, is_concealed},
        timer::{
            self, Effect, Guard, NewTimer, Record, Schedule, Seen, TimerChange, record,
            transfer::{self, Action, Anchors, Holder, Known, Status, Transferred},
        },
        tracking::Tracking,
    },
};
use evener_store::{
    EventReader,
    events::{
        ReadError,
        effects::position_of,
        timer::{from_record, to_record},
    },
};
use uuid::Uuid;

use super::Cluster;
use crate::{error::Error, queues::searches::SearchPhase};

/// What a transfer has changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TimerImport {
    /// The number of timers that were set.
    pub set: u64,
    /// The number of timers that were cancelled.
    pub cancelled: u64,
    /// The keys of the timers that were not set, because timers of this cluster have them.
    pub conflicts: Vec<String>,
}

/// A transferred timer, with the ids that the records of its setting and of its end have here.
struct Item {
    timer: Transferred,
    /// Its key here. The source reports an erased timer with the hash of its key.
    key: String,
    set_id: Uuid,
    end_id: Uuid,
}

/// The state from which the appends for one kind of action are prepared.
struct Pass {
    context: ContextId,
    schedule: Schedule,
    as_of: LogIndex,
    deleted: LogIndex,
    checked_to: Position,
}

impl Cluster {
    /// Sets and cancels timers as another log has done. A repetition changes nothing.
    ///
    /// # Errors
    ///
    /// Those of [`Cluster::append`]. Some of the timers may have changed.
    pub async fn import_timers(&self, context: ContextId, mut timers: Vec<Transferred>) -> Result<TimerImport, Error> {
        self.barrier().await?;
        self.check_disk()?;
        if let Some(Outcome::Refused(why)) = self.state().timers_refusal(context, std::iter::empty()) {
            return Err(why.into());
        }
        let (mut seen, limits) = (BTreeSet::new(), self.state().limits);
        timers.retain(|it| seen.insert((it.record, matches!(it.status, Status::Ended(_)))));
        for Transferred { key, status, .. } in &timers {
            let set = if let Status::Pending(timer, _) = status { Some(NewTimer::clone(timer)) } else { None };
            timer::within(&limits, &[], &[TimerChange::new(key.clone(), set)])?;
        }
        self.record_first_transfer().await?;
        let keys = self.keys_by_hash(context, &timers).await?;
        let item = |timer: Transferred| {
            let [set_id, end_id] = [0, 1].map(|nth| self.own_record_id(context, timer.record, nth));
            Item { key: keys.get(&timer.key).unwrap_or(&timer.key).clone(), timer, set_id, end_id }
        };
        let items: Arc<[Item]> = timers.into_iter().map(item).collect();
        self.perform(context, &items, Action::RecordEnd).await?;
        let (cancelled, _) = self.perform(context, &items, Action::Cancel).await?;
        let (set, conflicts) = self.perform(context, &items, Action::Set).await?;
        Ok(TimerImport { set, cancelled, conflicts })
    }

    /// Returns the keys of the pending timers whose hashes are the keys of these ended ones.
    async fn keys_by_hash(
        &self,
        context: ContextId,
        timers: &[Transferred],
    ) -> Result<BTreeMap<String, String>, Error> {
        let mut hashes = BTreeSet::new();
        for timer in timers {
            if matches!(timer.status, Status::Ended(_)) && is_concealed(&timer.key) {
                hashes.insert(timer.key.clone());
            }
        }
        if hashes.is_empty() {
            return Ok(BTreeMap::new());
        }
        let (schedule, _) = self.schedule_of(context).await;
        let search = move |_: &EventReader| -> BTreeMap<String, String> {
            let keys = schedule.by_key(Bound::Unbounded).map(|(key, _)| (concealed(key).into_owned(), key.to_string()));
            keys.filter(|(hash, _)| hashes.contains(hash)).collect()
        };
        self.search(SearchPhase::Continue, search).await
    }

    /// Lets handlers know that they have to look for the records of transfers.
    async fn record_first_transfer(&self) -> Result<(), Error> {
        if self.state().has_transferred_timers() {
            return Ok(());
        }
        let tracking = Some(Tracking { source: transfer::TRACKED.into(), position: 1 });
        let append = Append { checked_to: self.records_head(), tracking, ..Append::default() };
        self.propose_appends(ContextId::TIMERS, vec![append], false).await?;
        self.barrier().await?;
        if self.state().has_transferred_timers() { Ok(()) } else { Err(Refusal::Retry.into()) }
    }

    /// Performs one action for all timers that need it. Returns their number, and the keys in conflict.
    async fn perform(
        &self,
        context: ContextId,
        items: &Arc<[Item]>,
        action: Action,
    ) -> Result<(u64, Vec<String>), Error> {
        // The log refuses a record whose id was stored after this position.
        let checked_to = self.records_head();
        let ((schedule, as_of), items) = (self.schedule_of(context).await, items.clone());
        let pass = Pass { context, schedule, as_of, deleted: self.deleted_at(context), checked_to };
        let prepare = move |events: &EventReader| pass.prepare(events, &items, action);
        let (appends, conflicts) = self.search(SearchPhase::Continue, prepare).await??;
        let count = appends.len() as u64;
        if count > 0 {
            for (_, outcome) in self.propose_appends(ContextId::TIMERS, appends, false).await? {
                match outcome {
                    Outcome::AppendRefused(refusal) => return Err(refusal.into()),
                    // The timer to cancel has changed meanwhile.
                    Outcome::Refused(_) if action == Action::Cancel => return Err(Refusal::Retry.into()),
                    Outcome::Refused(why) => return Err(why.into()),
                    _ => {}
                }
            }
            self.barrier().await?;
        }
        Ok((count, conflicts))
    }
}

impl Pass {
    fn prepare(
        &self,
        events: &EventReader,
        items: &[Item],
        wanted: Action,
    ) -> Result<(Vec<Append>, Vec<String>), ReadError> {
        let (mut appends, mut conflicts, mut cancelled) = (Vec::new(), Vec::new(), BTreeSet::new());
        for item in items.iter().filter(|it| matches!(it.timer.status, Status::Pending(..)) == (wanted == Action::Set))
        {
            let (key, status, context) = (&item.key, &item.timer.status, self.context);
            let (records, effect) = match (item.timer.action(&self.known(events, item)?), status) {
                (Some(Action::Conflict), _) => {
                    conflicts.push(key.clone());
                    continue;
                }
                (action, _) if action != Some(wanted) => continue,
                (Some(Action::RecordEnd), _) => (vec![item.timer.end_record(item.end_id, context)], None),
                (_, Status::Pending(timer, anchors)) => {
                    let (due, id) = (timer.due.at(Timestamp(0)), timer.event.id);
                    let change = TimerChange::new(key.clone(), Some(anchored(events, context, timer, anchors)?));
                    let record = record::with_cause(to_record(item.set_id, context, &change), &change);
                    let steps = vec![(key.clone(), Some((due, Record::Own(0))))];
                    let effect = Effect::Change { context, guard: Guard::default(), steps };
                    (vec![transfer::marked(record, id, due, item.timer.as_of)], Some(effect))
                }
                (_, Status::Ended(_)) => {
                    let Some(pending) = self.schedule.get(key).filter(|_| cancelled.insert(key)) else { continue };
                    let seen = Seen { key: key.clone(), record: pending.record, as_of: self.as_of };
                    (Vec::new(), Some(Effect::Renew(context, seen)))
                }
            };
            let timers = effect.map(Box::new);
            appends.push(Append { checked_to: self.checked_to, events: records, timers, ..Append::default() });
        }
        Ok((appends, conflicts))
    }

    fn known(&self, events: &EventReader, item: &Item) -> Result<Known, ReadError> {
        let since = events.position_at(ContextId::TIMERS, self.deleted)?;
        let kinds = [record::kind(self.context), transfer::end_kind(self.context)];
        let original = events.with_id(ContextId::TIMERS, item.timer.record)?;
        let original =
            original.filter(|it| it.position >= since && kinds.contains(&it.event.kind)).map(|it| it.position);
        let set = position_of(events, ContextId::TIMERS, item.set_id)?;
        let ended = events.with_id(ContextId::TIMERS, item.end_id)?.and_then(|it| transfer::ended_as_of(&it.event));
        let mut known = Known { has_original: original.is_some(), was_set: set.is_some(), ended, holder: None };
        if let Some(pending) = self.schedule.get(&item.key)
            && let Some(held) = events.get(ContextId::TIMERS, pending.record)?
        {
            let (event, stored) = (record::event_id(&held.event), from_record(self.context, &held.event)?);
            let is_fired = event.map_or(Ok(None), |id| position_of(events, self.context, id))?.is_some();
            known.holder = Some(Holder {
                is_same: [original, set].contains(&Some(pending.record)),
                event,
                has_id_of_key: stored.as_ref().is_some_and(|it| {
                    it.recurrence.is_some() && it.append.events.iter().all(|event| EmitOrigin::of(event).is_none())
                }),
                is_spent: is_fired || stored.is_none(),
            });
        }
        Ok(known)
    }
}

/// Returns a timer with the markers and the revisions that its conditions have in this log.
fn anchored(
    events: &EventReader,
    context: ContextId,
    timer: &NewTimer,
    anchors: &Anchors,
) -> Result<NewTimer, ReadError> {
    let mut timer = timer.clone();
    for (nth, condition) in timer.conditions.iter_mut().enumerate() {
        let last = anchors.matches.get(nth).copied().flatten();
        let position = last.map_or(Ok(None), |id| position_of(events, context, id))?;
        condition.marker = position.map_or(Position(0), Position::next);
    }
    for (expect, end) in timer.expect.iter_mut().zip(&anchors.ends) {
        if let (Expected::At(expected), Some((id, there))) = (&mut expect.at, end)
            && let Some(here) = events.with_id(context, *id)?.and_then(|it| it.revision)
        {
            *expected = Revision(here.0.saturating_add(expected.0.saturating_sub(there.0)));
        }
    }
    Ok(timer)
}
