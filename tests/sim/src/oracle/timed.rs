//! Every timer fires exactly once, unless it was cancelled, replaced or erased, or its condition has failed; and then
//! it does not fire afterwards.

use uuid::Uuid;

use super::{LogEvent, Violation};

/// What is known of a timer whose setting was acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimerOutcome {
    /// Nothing has interfered with it.
    Fires,
    /// It had ended when the event with this id was stored.
    EndedBy(Uuid),
    /// It has ended long before it was due, or was never set.
    Never,
}

/// Checks the events of timers in a log in which none is due any more.
#[must_use]
pub fn check(timers: &[(Uuid, TimerOutcome)], log: &[LogEvent]) -> Vec<Violation> {
    let places = |id: Uuid| Vec::from_iter(log.iter().filter(|it| it.event.id == id).map(|it| it.position));
    let broken = |(id, outcome): &(Uuid, TimerOutcome)| {
        let fired = places(*id);
        let holds = match (outcome, &fired[..]) {
            (TimerOutcome::Fires, [_]) | (TimerOutcome::Never | TimerOutcome::EndedBy(_), []) => true,
            (TimerOutcome::EndedBy(end), [at]) => places(*end).first().is_some_and(|end| at < end),
            _ => false,
        };
        (!holds).then(|| violation(format!("the timer of the event {id} has fired at {fired:?}, and is {outcome:?}")))
    };
    timers.iter().filter_map(broken).collect()
}

/// Returns a violation of this promise.
#[must_use]
pub const fn violation(what: String) -> Violation {
    Violation { promise: "timers", what }
}

#[cfg(test)]
mod tests {
    use evener_core::{common::Position, events::Event};

    use super::*;

    #[test]
    fn a_timer_that_is_lost_doubled_or_late_for_its_cancellation_is_found() {
        let holds = |outcome, ids: &[u128]| {
            let event = |id: &u128| Event { id: Uuid::from_u128(*id), ..Event::default() };
            let logged = |(at, id)| LogEvent { position: Position(at), revision: None, event: event(id) };
            check(&[(Uuid::from_u128(1), outcome)], &Vec::from_iter((0..).zip(ids).map(logged))).is_empty()
        };
        let ended = TimerOutcome::EndedBy(Uuid::from_u128(2));
        assert!(
            holds(TimerOutcome::Fires, &[1])
                && holds(ended, &[1, 2])
                && holds(ended, &[2])
                && holds(TimerOutcome::Never, &[])
        );
        assert!(!holds(TimerOutcome::Fires, &[]) && !holds(TimerOutcome::Fires, &[1, 1]) && !holds(ended, &[2, 1]));
        assert!(!holds(TimerOutcome::Never, &[1]));
    }
}
