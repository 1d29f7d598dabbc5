//! Keeps a handler without types from feeding on its own events.
//!
//! Such a handler gets every event, also those that it has emitted and what others have emitted for those. It may
//! react to them, as the steps of a workflow do. A reaction that repeats one of its own earlier steps may never end, so
//! it is not stored. The ids of emitted events name their causes, so the steps follow from the log.
//!
//! The event of a timer begins a new chain, because a handler may set its timer again as often as it likes.

use alloc::{string::String, vec, vec::Vec};

use crate::{
    effects::process::{self, EmitOrigin},
    events::Event,
};

/// The most steps that one handler may take in a chain: `own_steps_max`.
pub const OWN_STEPS_MAX: usize = 16;

/// The most events of a chain that are looked at.
const EVENTS_MAX: usize = 4 * OWN_STEPS_MAX;

/// How a reaction repeats an earlier step of its handler.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repetition {
    /// The handler treats its own event like the event's cause, as one does that reacts to every event. The reaction
    /// is discarded.
    Echo,
    /// There are other steps, events or timers too, so this may be a workflow that ends. The event is set aside.
    Cycle,
}

/// A handled event, followed by its cause, the cause of that, and so on. Their payloads are not kept.
#[derive(Clone, Debug)]
pub struct Chain(Vec<Event>);

impl Chain {
    /// Begins the chain of an event; `None` unless a handler has emitted it.
    #[must_use]
    pub fn of(handled: &Event) -> Option<Self> {
        emitted(handled).map(|_| Self(vec![link(handled)]))
    }

    /// Returns the origin that names the next cause, unless the chain is complete.
    #[must_use]
    pub fn missing(&self) -> Option<EmitOrigin<'_>> {
        self.0.last().filter(|_| self.0.len() < EVENTS_MAX).and_then(emitted)
    }

    /// Adds the cause that was [missing](Self::missing).
    pub fn push(&mut self, cause: &Event) {
        self.0.push(link(cause));
    }

    /// Returns how these events, as the reaction of a handler, repeat its earlier steps. The processor's name has no
    /// version, and the component is empty if there is none.
    #[must_use]
    pub fn repetition(
        &self,
        (processor, component): (&str, &str),
        reaction: &[Event],
        changes_timers: bool,
    ) -> Option<Repetition> {
        let handler = (processor, if component.is_empty() { "0" } else { component });
        let is_own = |event: &Event| emitted(event).is_some_and(|it| (it.processor, it.component) == handler);
        let own = self.0.iter().enumerate().filter(|(_, event)| is_own(event));
        let handled = &self.0[0];
        let repeats = |event: &Event, nth: usize| {
            let earlier = &self.0[nth].kind;
            event.kind == *earlier
                || self.0.get(nth + 1).and_then(|it| renamed(&handled.kind, &it.kind, earlier)).as_ref()
                    == Some(&event.kind)
        };
        // A manager that records every event also echoes what other managers record about its records.
        let prefix = process::prefix(processor, component);
        let is_record = EmitOrigin::of_record(handled).is_some()
            && handled.stream.as_deref().is_some_and(|stream| process::derives_from(stream, &prefix));
        let is_only_echo = !changes_timers && reaction.iter().all(|event| repeats(event, 0));
        match own.clone().map(|(nth, _)| nth).find(|nth| reaction.iter().any(|event| repeats(event, *nth))) {
            Some(0) if is_record || is_only_echo => Some(Repetition::Echo),
            Some(_) if is_record && !is_own(handled) => Some(Repetition::Echo),
            Some(_) => Some(Repetition::Cycle),
            None => (!reaction.is_empty() && own.count() >= OWN_STEPS_MAX).then_some(Repetition::Cycle),
        }
    }
}

fn emitted(event: &Event) -> Option<EmitOrigin<'_>> {
    EmitOrigin::of(event).filter(|origin| origin.timer.is_none())
}

fn link(event: &Event) -> Event {
    let Event { given_id, kind, stream, extensions, .. } = event;
    let (given_id, kind) = (given_id.clone(), kind.clone());
    Event { given_id, kind, stream: stream.clone(), extensions: extensions.clone(), ..Event::default() }
}

/// Returns a type with the prefix and the suffix that have turned `from` into `to`, as in `audit.order.placed`.
fn renamed(kind: &str, from: &str, to: &str) -> Option<String> {
    to.split_once(from).map(|(prefix, suffix)| [prefix, kind, suffix].concat())
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use super::*;

    /// Each link is a type, after `PROCESSOR:` if it was emitted or `PROCESSOR@` if it is of a timer, and before
    /// `>STREAM`. The handled event comes last.
    fn repetition(links: &str, reaction: &str) -> Option<Repetition> {
        let event = |link: &str| {
            let (link, stream) =
                link.split_once('>').map_or((link, None), |(link, stream)| (link, Some(stream.into())));
            let (processor, kind) = link.split_once([':', '@']).unwrap_or(("", link));
            let number = if link.contains('@') { "timer-0" } else { "0" };
            let given_id = (kind != link).then(|| format!("{processor}/1/0/{}/{number}", uuid::Uuid::nil()));
            Event { given_id, kind: kind.into(), stream, ..Event::default() }
        };
        let mut events = links.rsplit(' ').map(event);
        let mut chain = Chain::of(&events.next().unwrap())?;
        while chain.missing().is_some() {
            chain.push(&events.next().unwrap());
        }
        chain.repetition(("p", ""), &Vec::from_iter(reaction.split(' ').map(event)), false)
    }

    #[test]
    fn only_a_reaction_that_repeats_the_last_step_is_an_echo() {
        for (links, reaction) in [("e p:a", "a"), ("e p:x.e", "x.x.e"), ("e p:a>p/s q:b>q/p/s", "a")] {
            assert_eq!(repetition(links, reaction), Some(Repetition::Echo), "{links}");
        }
        assert_eq!(repetition("e p:a>p/s", "a b"), Some(Repetition::Echo));
        assert_eq!(repetition("e p:a", "a b"), Some(Repetition::Cycle));
        for links in ["e p:a p:b", "e p:a q:b", "e p:a>p/s p:b>p/s", "e p:a>p/s q:b>q/s"] {
            assert_eq!(repetition(links, "a"), Some(Repetition::Cycle), "{links}");
        }
        for (links, reaction) in [("a", "a"), ("e p:a", "b"), ("e q:a", "a"), ("e p:a p@t", "a"), ("e p:e.a", "e.a.b")]
        {
            assert_eq!(repetition(links, reaction), None, "{links}");
        }
    }

    #[test]
    fn p10_a_handler_takes_a_limited_number_of_steps_and_others_take_any() {
        let steps = |processor, count| (0..count).fold("e".into(), |all: String, n| format!("{all} {processor}:[{n}]"));
        assert_eq!(repetition(&steps("p", OWN_STEPS_MAX - 1), "a"), None);
        assert_eq!(repetition(&steps("p", OWN_STEPS_MAX), "a"), Some(Repetition::Cycle));
        assert_eq!(repetition(&steps("q", 2 * EVENTS_MAX), "a"), None);
    }
}
