//! Reading the records of pending timers: to list, fire and renew them.

use std::{ops::Bound, sync::Arc};

use evener_core::{
    common::{ContextId, LogIndex},
    events::{
        Event,
        append::Append,
        timer::{
            Effect, Pending, Seen,
            dropped::{self, Dropped},
        },
    },
};
use evener_store::{
    EventReader,
    events::{
        ReadError,
        timer::{StoredTimer, from_record},
    },
};

use super::Cluster;
use crate::{error::Error, queues::searches::SearchPhase};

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
    pub stored: Option<StoredTimer>,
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

/// Names a timer whose record was read as of an entry.
pub(crate) fn seen((key, timer): &Keyed, as_of: LogIndex) -> Seen {
    Seen { key: key.to_string(), record: timer.record, as_of }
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
        let (renames, rules) = (self.renames(context), self.state().storage.rules.clone());
        let listed = timers.into_iter().zip(&records).map(|((key, pending), record)| {
            let mut stored = from_record(context, record).map_err(ReadError::from)?;
            if let Some(timer) = &mut stored {
                renames.widen(&mut timer.append.conditions);
                rules.conceal_conditions(context, pending.entry, &mut timer.append.conditions);
            }
            Ok(ListedTimer { key, pending, stored })
        });
        Ok((listed.collect::<Result<_, Error>>()?, found > records.len()))
    }

    pub(super) async fn read_records(
        &self,
        timers: Vec<Keyed>,
        last: LogIndex,
        turn: SearchPhase,
    ) -> Result<Vec<Event>, Error> {
        // The index follows the state.
        self.applied_state.view.wait_applied(last).await;
        Ok(self.search(turn, move |events| read(events, &timers)).await??)
    }

    /// Returns the append, to the context of the records, that ends a timer without its event.
    pub(crate) fn dropping(&self, context: ContextId, timer: &Keyed, as_of: LogIndex, why: Dropped) -> Append {
        let seen = seen(timer, as_of);
        let event = why.into_event(self.new_record_id(), context, &seen.key, timer.1.due);
        let events = vec![Event { tags: vec![dropped::tag(seen.record)], ..event }];
        Append {
            checked_to: self.records_head(),
            events,
            timers: Some(Effect::Drop(context, seen).into()),
            ..Append::default()
        }
    }

    /// Returns whether an event that was read from a timer's record is erased by now. The log would refuse it then,
    /// but keep its bytes.
    pub(crate) fn is_erased(&self, context: ContextId, event: &Event, timer: &Pending, as_of: LogIndex) -> bool {
        event.is_erased() || self.state().storage.erases_since(as_of, context, timer.entry, event)
    }
}
