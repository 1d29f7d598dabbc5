//! Finds the timers that were set for an event, and what has become of them.

use std::collections::BTreeSet;

use evener_core::{
    common::{ContextId, Timestamp},
    effects::process::EmitOrigin,
    events::{
        Criteria, Criterion,
        conceal::concealed,
        timer::{
            dropped::{self, Dropped},
            record,
        },
    },
};
use evener_store::{
    Stored,
    events::{Query, ReadError, timer::from_record},
};
use uuid::Uuid;

use super::{Search, links::keys};
use crate::{
    api::{TREE_EFFECTS_MAX, TreeTimer},
    delivery::shown_id,
    text::describe::time_text,
};

/// The state of a timer, its due time, and why it was dropped.
type TimerStatus = (&'static str, Option<Timestamp>, Option<String>);

const CANCELLED: &str = "cancelled";

impl Search<'_> {
    pub(super) fn timers_of(&mut self, context: ContextId, cause: &Stored) -> Result<Vec<TreeTimer>, ReadError> {
        let (room, mut records) = (TREE_EFFECTS_MAX.saturating_sub(self.timers.len()), BTreeSet::new());
        for key in keys(context, &cause.event) {
            records.extend(self.events.effects(ContextId::TIMERS, &key, room + 1)?);
        }
        self.tree.truncated |= records.len() > room;
        let mut timers = Vec::<(Uuid, TreeTimer)>::new();
        for position in records.into_iter().take(room) {
            let Some(stored) = self.events.get(ContextId::TIMERS, position)? else { continue };
            if self.precedes_context((ContextId::TIMERS, position), context)? {
                continue;
            }
            let (owner, id) = (record::owner(ContextId::TIMERS, &stored.event), record::event_id(&stored.event));
            let Some((owner, id)) = owner.zip(id) else { continue };
            let event = from_record(owner, &stored.event)?.and_then(|mut timer| timer.append.events.pop());
            if !event.as_ref().map_or(Ok(owner == context), |it| self.follows(owner, it, (context, cause.position)))? {
                continue;
            }
            let ((state, due, detail), key) = (self.timer_status(owner, id, &stored)?, stored.event.source);
            let is_concealed = event.is_none() && self.events.is_concealed(ContextId::TIMERS, position)?;
            let key = if is_concealed { concealed(&key).into_owned() } else { key };
            self.timers.push((event.as_ref().map_or_else(|| id.to_string(), shown_id), key.clone()));
            let timer = TreeTimer {
                key,
                context: self.cluster.state().context_name(owner),
                set_by: event.as_ref().and_then(EmitOrigin::of).map(|origin| origin.processor.to_owned()),
                kind: event.map(|event| event.kind),
                state: state.to_owned(),
                due: due.map(time_text),
                detail,
            };
            // A renewal or a repeated attempt stores another record, and all but one look cancelled.
            match timers.iter_mut().find(|(known, _)| *known == id) {
                Some((_, known)) if state != CANCELLED => *known = timer,
                Some(_) => {}
                None => timers.push((id, timer)),
            }
        }
        Ok(timers.into_iter().map(|(_, timer)| timer).collect())
    }

    fn timer_status(&self, context: ContextId, id: Uuid, record: &Stored) -> Result<TimerStatus, ReadError> {
        let key = &record.event.source;
        let mut pending =
            self.cluster.state().timers.get(context, key).into_iter().chain(self.pending.get(context, key));
        if let Some(pending) = pending.find(|it| it.record == record.position && !record.event.is_erased()) {
            return Ok(("pending", Some(pending.due), None));
        }
        let criteria = &Criteria(vec![Criterion { types: Vec::new(), tags: vec![dropped::tag(record.position)] }]);
        let dropped =
            self.events.walk(Query { from: record.position, criteria, ..Query::all(ContextId::TIMERS) }).next();
        Ok(match dropped.transpose()?.and_then(|it| Dropped::from_event(it.event)) {
            Some((_, due, why)) => ("dropped", Some(due), Some(why.detail)),
            None if self.events.with_id(context, id)?.is_some() => ("fired", None, None),
            None => (if record.event.is_erased() { "erased" } else { CANCELLED }, None, None),
        })
    }
}
