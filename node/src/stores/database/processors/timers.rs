//! The moments at which the machines of a processor want to be woken.

use std::collections::BTreeMap;

use evener_core::{common::Moment, coordinator::WorkerId};

/// Who is woken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Target {
    /// The coordinator.
    Coordinator,
    /// The coordinator, which may send progress then.
    Tick,
    /// A worker.
    Worker(WorkerId),
}

/// The earliest requested moment of each.
#[derive(Debug, Default)]
pub(super) struct Timers(BTreeMap<Target, Moment>);

impl Timers {
    /// Requests to wake `target` at that moment, or earlier.
    pub(super) fn wake_at(&mut self, target: Target, at: Moment) {
        let known = self.0.entry(target).or_insert(at);
        *known = at.min(*known);
    }

    /// Returns the earliest moment.
    pub(super) fn next(&self) -> Option<Moment> {
        self.0.values().min().copied()
    }

    /// Removes those that are due, and returns them.
    pub(super) fn due(&mut self, now: Moment) -> Vec<Target> {
        self.0.extract_if(.., |_, at| *at <= now).map(|(target, _)| target).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_is_woken_once_at_the_earliest_requested_moment() {
        let mut timers = Timers::default();
        timers.wake_at(Target::Tick, Moment(5));
        timers.wake_at(Target::Tick, Moment(9));
        timers.wake_at(Target::Coordinator, Moment(7));
        assert_eq!((timers.next(), timers.due(Moment(4))), (Some(Moment(5)), vec![]));
        assert_eq!(timers.due(Moment(7)), [Target::Coordinator, Target::Tick]);
        assert_eq!(timers.next(), None);
    }
}
