//! Adds `causationid` and `correlationid` to events and timers.

use evener_core::{
    command::Output,
    common::Limits,
    events::{Event, EventContent, causation, timer},
};

/// Returns the id of an event as its readers see it.
pub(crate) fn shown_id(event: &Event) -> String {
    event.given_id.clone().unwrap_or_else(|| event.id.to_string())
}

/// Marks an output with its cause, unless it would then exceed a limit. `beside` is the size of what else is appended.
pub fn add_cause(output: &mut Output, cause: &Event, limits: &Limits, beside: usize) {
    let id = serde_json::Value::from(shown_id(cause)).to_string();
    let added: Vec<_> = events_of(output).map(|event| causation::mark(event, cause, &id)).collect();
    let limits = Limits { append_bytes_max: limits.append_bytes_max.saturating_sub(beside as u32), ..*limits };
    let fits = output.events.iter().all(|event| event.within(&limits, 0).is_ok());
    if !fits || timer::within(&limits, &output.events, &output.timers).is_err() {
        for (event, added) in events_of(output).zip(added) {
            event.extensions.retain(|(name, _)| !added.contains(&Some(name)));
        }
    }
}

fn events_of(Output { events, timers }: &mut Output) -> impl Iterator<Item = &mut Event> {
    events.iter_mut().chain(timers.iter_mut().flat_map(|change| &mut change.set).map(|timer| &mut timer.event))
}
