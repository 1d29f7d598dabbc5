//! Prepares the timers that a handler sets and cancels for the log.

use evener_api::internal::timers::{check_event, check_key};
use evener_cluster::first_due;
use evener_core::{
    event::Event,
    id::{ContextId, Position},
    limits::Limits,
    timer::{self, Due, Recurrence, TimerChange},
};

use super::{Cause, HandlingNode, identify};
use crate::text::describe;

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
        for (nth, TimerChange { key, set, setter }) in timers.iter_mut().enumerate() {
            let wrong = |why: &str| format!("the timer {key:?} of the handler is invalid: {why}");
            check_key(key).map_err(wrong)?;
            let Some(timer) = set else { continue };
            if matches!(timer.due, Due::Recurring(Recurrence::Kept(_), _)) {
                return Err(wrong("only a client can keep the schedule of a timer; set it outside the handler"));
            }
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
}
