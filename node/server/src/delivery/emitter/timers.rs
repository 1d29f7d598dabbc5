//! Prepares the timers that a handler sets and cancels for the log.

use evener_api::internal::timers::{check_event, check_key};
use evener_cluster::first_due;
use evener_core::{
    common::{ContextId, Limits, Position},
    effects::process::EmitOrigin,
    events::{
        Event,
        timer::{self, Due, TimerChange},
    },
    processor::version::split,
};
use evener_store::events::{ReadError, timer::from_record};

use super::{Cause, HandlingNode, identify};
use crate::{handler::Verdict, text::describe};

impl HandlingNode {
    /// Gives the events of timers their ids, or returns why the timers cannot be set together with `events`.
    pub(super) fn prepare_timers(
        &self,
        timers: &mut [TimerChange],
        events: &[Event],
        cause: &Cause<'_>,
        limits: &Limits,
    ) -> Result<(), String> {
        if timers.is_empty() {
            return Ok(());
        }
        let context = self.emits_to();
        let is_merged = self.is_merged();
        if context == ContextId::SYSTEM {
            return Err("the context `system` has no timers: handle its events through a merged context".to_owned());
        }
        let reader = self.services.cluster().events();
        let (dropped, head) = (Position(1)..reader.first(context), reader.head(context));
        for (nth, TimerChange { key, set, setter, .. }) in timers.iter_mut().enumerate() {
            let wrong = |why: &str| format!("the timer {key:?} of the handler is invalid: {why}");
            check_key(key).map_err(wrong)?;
            let Some(timer) = set else { continue };
            let (position, nth) = setter.map_or((cause.event.position, nth), |it| (it.cause, it.number));
            // The sources of a merged context may use one id for different events.
            let position = if is_merged { format!("{position}/") } else { String::new() };
            identify(&mut timer.event, cause, format_args!("{position}timer-{nth}"));
            check_event(&mut timer.event).map_err(|why| wrong(&why))?;
            if let Due::AfterEvent(_, recorded) = &mut timer.due {
                *recorded = cause.event.recorded;
            }
            first_due(&timer.due, self.services.wall()).map_err(|why| wrong(&why))?;
            if let Some(old) = timer.conditions.iter().find(|condition| dropped.contains(&condition.marker)) {
                return Err(wrong(&format!("the stubs after its marker {} are dropped; give a later one", old.marker)));
            }
            if let Some(ahead) = timer.conditions.iter().find(|condition| condition.marker > head) {
                return Err(wrong(&format!("its marker {} is beyond the head {head} of its context", ahead.marker)));
            }
        }
        let refused = |refusal| format!("the timers of the handler cannot be set: {}", describe::refusal(&refusal));
        timer::within(limits, events, timers).map_err(refused)
    }

    /// Fails an attempt that would replace the timer of another processor. The log settles a race with that one.
    pub(super) fn check_timer_keys(&self, timers: &[TimerChange]) -> Result<(), Verdict> {
        for TimerChange { key, .. } in timers.iter().filter(|change| change.set.is_some()) {
            let unread = |error| Verdict::retry(format!("failed to read the pending timer {key:?}: {error}"));
            if let Some(owner) = self.other_owner(key).map_err(unread)? {
                return Err(Verdict::retry(format!(
                    "the timer {key:?} would replace that of the processor {owner}: keys belong to the context, so \
                     begin each with the name of its processor"
                )));
            }
        }
        Ok(())
    }

    /// Returns the name of the processor whose timer has this key, if that is another one that still exists.
    fn other_owner(&self, key: &str) -> Result<Option<String>, ReadError> {
        let context = self.emits_to();
        let (owner, unowned) = self.services.look(|state, _| {
            let unowned = state.timers.get(context, key).filter(|it| !state.timer_owners.contains_key(&it.record));
            (state.other_timer_owner(self.processor_id, context, key).map(String::from), unowned)
        });
        // The log knows no owner of a timer that was imported, or set before an upgrade. The id of its event names one.
        let Some(timer) = unowned else { return Ok(owner) };
        let Some(record) = self.services.cluster().events().get(ContextId::TIMERS, timer.record)? else {
            return Ok(None);
        };
        let event = from_record(context, &record.event)?.and_then(|mut stored| stored.append.events.pop());
        let origin = event.as_ref().and_then(EmitOrigin::of).filter(|origin| origin.timer.is_some());
        let other = origin.map(|origin| origin.processor).filter(|name| *name != split(&self.processor).0);
        Ok(other.filter(|name| self.services.look(|state, _| state.processor(name).is_some())).map(String::from))
    }
}
