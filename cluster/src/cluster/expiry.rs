//! The end of retention periods, by the rules of [`evener_core::erasure::retention`].

use std::{io, time::Duration};

use evener_core::{
    common::{ContextId, LogIndex, Position, Timestamp},
    erasure::{
        retention::{Hold, lateness_max},
        snapshot_context, snapshot_tag,
    },
    events::{Criteria, timer::record},
};
use evener_store::{
    events::Query,
    index::{EventLocation, Wanted},
};

use super::Cluster;
use crate::blocking;

/// How far the retention period of a context has been enforced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expiry {
    /// All events before this position are erased.
    pub erased: Position,
    /// The period of the events before this position has ended, if only by the wall clock.
    pub expired: Position,
    /// When the last of those was recorded, unless it is erased.
    pub last_recorded: Option<Timestamp>,
    /// Those before this position, which are in the entries before this one, can be erased now.
    pub erasable: (Position, LogIndex),
    /// Whether those entries have a timer's record whose period has ended.
    pub has_records: bool,
    /// The processors that still need expired events.
    pub waits_for: Vec<String>,
    /// What else keeps expired events, unless it will end soon.
    pub hold: Option<Hold>,
}

impl Cluster {
    /// Returns how far a context is erased, and how far it could be with this retention period.
    ///
    /// # Errors
    ///
    /// The index cannot be read.
    pub async fn expiry(&self, context: ContextId, period: Duration) -> io::Result<Expiry> {
        let needed = self.needed_by_readers(context).await;
        let (erased, last) = self.with_state(|state, last| (state.storage.rules.all_before(context), last));
        let (measured, confirmed, is_held, resets) = self.with_state(|state, _| {
            let retention = &state.safeguards.retention;
            let confirmed = retention.confirmed.get(&context).copied().unwrap_or_default();
            (retention.ages.clone(), confirmed, retention.held.contains(&context), state.time_resets())
        });
        // The index follows the state.
        self.applied_state.view.wait_applied(last).await;
        let (index, own) = (self.applied_state.index.clone(), self.clock.ages.lock().clone());
        let is_full = self.with_state(|state, _| state.processes.contains_key(&context) && !state.can_spare_more());
        let (agreed, events) = (self.agreed_time(), self.events.clone());
        let now = agreed.unwrap_or_else(|| self.wall_time());
        blocking::run(move || {
            let recorded = |it: EventLocation| resets.ordered(context, it.position, it.recorded);
            let age = |it: EventLocation| {
                measured.of(it.index).max(own.of(it.index)).max(confirmed.age(it.index, recorded(it), now))
            };
            let before = |entry| index.partition(context, |event| event.index < entry);
            let (from, criteria) =
                (events.position_at(ContextId::TIMERS, erased)?, &Criteria::types([record::kind(context)]));
            let record = events.locate(&Query { from, criteria, ..Query::all(ContextId::TIMERS) })?;
            let erased = before(erased)?;
            let proven = index.partition(context, |it| it.index <= last && age(it) > period)?;
            let dated = index.partition(context, |it| it.index <= last && now.since(recorded(it)) > period)?;
            let expired = proven.max(dated);
            let youngest = if expired > erased { index.location(context, Position(expired.0 - 1))? } else { None };
            let is_late = |it| period.saturating_sub(age(it)) > lateness_max(period);
            let (mut end, hold) = match agreed {
                _ if is_held => (erased, Some(Hold::Restored)),
                None => (erased, youngest.map(|_| Hold::ClocksDisagree)),
                Some(_) if is_full => (erased, youngest.map(|_| Hold::Processes)),
                Some(_) => (proven, youngest.is_some_and(is_late).then_some(Hold::Unconfirmed)),
            };
            let mut waits_for = Vec::new();
            for (name, own, first) in needed {
                let Some(first) = index.location(own, first)? else { continue };
                let first = before(first.index)?.max(erased);
                waits_for.extend((first < expired).then_some(name));
                end = end.min(first);
            }
            assert!(end <= erased || (end <= proven && !is_held), "P9: only events of a proven age expire");
            // Up to the next event, so that the snapshots and repetitions that follow the last one expire with it.
            let entry = index.location(context, end)?.map_or(last.next(), |next| next.index.min(last.next()));
            let last_recorded = youngest.map(recorded);
            let has_records = !is_held && record.is_some_and(|it| it.index < entry && age(it) > period);
            Ok(Expiry { erased, expired, last_recorded, erasable: (end, entry), has_records, waits_for, hold })
        })
        .await
    }

    /// Returns the number of snapshots that are erased with the expired events of a context.
    ///
    /// # Errors
    ///
    /// The index cannot be read.
    pub async fn expired_snapshots(&self, of: ContextId, expiry: &Expiry) -> io::Result<u64> {
        if expiry.expired <= expiry.erased {
            return Ok(0);
        }
        let (index, expired) = (self.applied_state.index.clone(), expiry.expired);
        let from = self.state().storage.rules.all_before(of);
        blocking::run(move || {
            let (context, criteria) = (snapshot_context(), &Criteria::tags([snapshot_tag(of)]));
            let to = index.location(of, expired)?.map_or(LogIndex(u64::MAX), |next| next.index);
            let before = |entry| index.partition(context, |event| event.index < entry);
            let wanted = Wanted { context, criteria, stream: None, backwards: false };
            index.matches(wanted, before(from)?..before(to)?).map(|found| Ok(found?.len() as u64)).sum()
        })
        .await
    }

    /// Returns the processors that read a context, each with its own context and the first position that it needs.
    async fn needed_by_readers(&self, context: ContextId) -> Vec<(String, ContextId, Position)> {
        let mut all = match self.storage.other_readers.get() {
            Some(others) => others().await,
            None => Vec::new(),
        };
        let state = self.state();
        // They include those in the log, except while the node starts or stops.
        if all.is_empty() {
            all.extend(state.safeguards.retention.readers.iter().map(|(id, it)| (id.clone(), it.context, it.token)));
        }
        all.retain(|(_, own, _)| state.has_events_of(*own, context));
        let needed = state.needed_by_processors(context);
        needed.map(|(it, first)| (it.definition.name.clone(), it.definition.context, first)).chain(all).collect()
    }
}
