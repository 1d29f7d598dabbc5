//! What operators see of the versions of a processor.

use evener_core::{
    common::ProcessorId,
    processor::{
        Processor,
        version::{AddedPhase, Role, split},
    },
    state::State,
};

/// Describes what other versions of a processor mean for this one, and what can be done.
pub(in crate::engine) fn note(state: &State, processor: &Processor) -> Option<String> {
    let (name, (base, version)) = (state.address(processor), split(&processor.definition.name));
    let promote = format!("`evener processor promote {base} --version {version}`");
    match processor.role {
        Role::Present => {
            let added = state.unhandled_added(processor.id)?;
            let is_wanted = added.phase == AddedPhase::Wanted;
            let events = format!("any added events before position {}", added.range().end);
            (is_wanted || state.added_awaits_decision(processor))
                .then(|| describe_added(&processor.definition.name, &events, is_wanted))
        }
        Role::Leaving => Some("another version replaces it once its running handlers end".into()),
        Role::Previous => Some(format!(
            "another version has replaced it: {promote} brings it back, `evener processor delete {name}` deletes it"
        )),
        Role::Next if state.promotions.contains_key(&processor.id) => {
            Some(format!("it replaces {base} once it has caught up: {}", waits_for(state, processor.id)?))
        }
        Role::Next => Some(format!("it follows {base} and does not pass it: {promote} makes it the current version")),
    }
}

/// Describes what becomes of events that only this version selects, and that precede its promotion.
pub(super) fn describe_added(name: &str, events: &str, is_wanted: bool) -> String {
    let (base, version) = split(name);
    if is_wanted {
        return format!(
            "version {version} gets {events} as new, once it is in place with no replay and nothing set aside"
        );
    }
    format!(
        "version {version} gets {events} only as replays, so nothing is emitted for them and a process manager \
         misses them; to deliver them as new, run `evener processor promote {base}@{version} --handle-added`"
    )
}

/// Describes what a promotion is waiting for.
pub(in crate::engine) fn waits_for(state: &State, id: ProcessorId) -> Option<String> {
    let next = state.processors.get(&id)?;
    let present = state.present_version(next)?;
    let (name, other) = (state.address(next), state.address(present));
    if present.role == Role::Leaving {
        return Some(format!("the owners of {other} first finish the events that they are handling"));
    }
    let count = present.failed_events();
    if count > 0 && state.promotions.get(&id).is_some_and(|promotion| !promotion.leave_letters) {
        return Some(format!(
            "{other} has set {count} events aside: retry or skip them (`evener dead-letter`), or promote again with \
             --leave-letters"
        ));
    }
    if state.regressions(id).next().is_some() {
        return Some(format!(
            "{name} has set aside events that {other} has handled: the promotion waits until they are handled or \
             skipped (`evener dead-letter list {name}`)"
        ));
    }
    if state.replays_unhandled(present.id) && state.promotions.get(&id).is_some_and(|it| !it.leave_letters) {
        return Some(format!("the replay of {other} first handles the events that were set aside before its reset"));
    }
    let (at, needed) = (next.pending_from().unwrap_or_default(), present.pending_from().unwrap_or_default());
    let ahead = next.high().filter(|high| at >= needed && *high > needed);
    Some(match ahead {
        Some(ahead) => format!("{other} is at position {needed}, and first handles the events before {ahead}"),
        None => format!("{name} has passed the events before position {at}, and {other} those before {needed}"),
    })
}
