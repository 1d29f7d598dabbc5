//! Whether a worker that is connected to a node gets events, by the deadlines that it has missed.
//!
//! A worker with an overdue task is *hung*, and gets events only if no node has a responsive worker: one stuck handler
//! must not stop a processor. If it misses the deadline of such a *probe* too, and has answered nothing since the first
//! miss, it is *silent* and gets nothing at all.
//!
//! A late success shows that a worker works. A late failure does not, because a cancelled handler fails at once even if
//! every call of it hangs. So unless the worker has handled another event meanwhile, its [`CircuitBreaker`] opens, and
//! it stays hung for that *rest*.

use alloc::vec::Vec;
use core::time::Duration;

use super::circuit_breaker::CircuitBreaker;
use crate::common::Moment;

/// The shortest and the longest rest. The first one is twice the deadline.
const REST_MIN: Duration = Duration::from_secs(5);
const REST_MAX: Duration = Duration::from_secs(600);

/// How far a worker can be used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WorkerStatus {
    /// It gets events.
    #[default]
    Responsive,
    /// It gets events only if no worker is responsive.
    Hung,
    /// It gets nothing.
    Silent,
}

/// Returns the workers of a node that get events, given each with its status and whether it is ejected. If no node has
/// a sound worker, the ejected ones stand in, and the hung ones only after those.
pub fn usable<W>(workers: impl IntoIterator<Item = (W, WorkerStatus, bool)>, is_sound_elsewhere: bool) -> Vec<W> {
    let (mut sound, mut ejected, mut hung) = (Vec::new(), Vec::new(), Vec::new());
    for (worker, status, is_ejected) in workers {
        match status {
            WorkerStatus::Responsive if is_ejected => ejected.push(worker),
            WorkerStatus::Responsive => sound.push(worker),
            WorkerStatus::Hung => hung.push(worker),
            WorkerStatus::Silent => {}
        }
    }
    if is_sound_elsewhere {
        return sound;
    }
    [sound, ejected, hung].into_iter().find(|workers| !workers.is_empty()).unwrap_or_default()
}

/// See the [module](self).
#[derive(Clone, Debug, Default)]
pub struct Responsiveness {
    answers: u64,
    successes: u64,
    overdue: usize,
    /// The number of answers at the last missed deadline.
    answers_at_miss: u64,
    has_failed_probe: bool,
    breaker: CircuitBreaker,
}

/// What was known of a worker when it was given a task.
#[derive(Clone, Copy, Debug)]
pub struct Given {
    answers: u64,
    successes: u64,
    is_probe: bool,
}

impl Responsiveness {
    /// Returns what has to be kept with a task that the worker gets now.
    #[must_use]
    pub const fn give(&self) -> Given {
        let is_probe = self.overdue > 0 && self.answers == self.answers_at_miss;
        Given { answers: self.answers, successes: self.successes, is_probe }
    }

    /// Takes an answer that has come in time.
    pub fn answered(&mut self, is_success: bool) {
        (self.answers, self.has_failed_probe) = (self.answers + 1, false);
        if is_success {
            (self.successes, self.breaker) = (self.successes + 1, CircuitBreaker::default());
        }
    }

    /// Takes a missed deadline. Returns whether it counts as an attempt at the event.
    pub const fn missed(&mut self, task: Given) -> bool {
        let was_hung = task.is_probe && task.answers == self.answers;
        (self.overdue, self.answers_at_miss) = (self.overdue + 1, self.answers);
        self.has_failed_probe |= was_hung;
        !was_hung
    }

    /// Takes the answer to an overdue task, which had this much time.
    pub fn answered_late(&mut self, now: Moment, task: Given, allowed: Duration, is_success: bool) {
        self.overdue -= 1;
        self.answered(is_success);
        if task.successes == self.successes && self.rest_end(now).is_none() {
            self.breaker.open(now, (allowed * 2).max(REST_MIN)..=REST_MAX);
        }
    }

    /// Returns when its rest ends, if it rests.
    #[must_use]
    pub fn rest_end(&self, now: Moment) -> Option<Moment> {
        self.breaker.open_until(now)
    }

    /// Returns how far the worker can be used now.
    #[must_use]
    pub fn status(&self, now: Moment) -> WorkerStatus {
        match self {
            Self { has_failed_probe: true, .. } => WorkerStatus::Silent,
            _ if self.overdue > 0 || self.rest_end(now).is_some() => WorkerStatus::Hung,
            _ => WorkerStatus::Responsive,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Moment = Moment(0);
    const ALLOWED: Duration = Duration::from_secs(30);

    #[test]
    fn failing_workers_stand_in_only_if_no_node_has_a_sound_one() {
        let all = [
            ("sound", WorkerStatus::Responsive, false),
            ("ejected", WorkerStatus::Responsive, true),
            ("hung", WorkerStatus::Hung, false),
            ("silent", WorkerStatus::Silent, false),
        ];
        let from = |first: usize, is_sound_elsewhere| usable(all[first..].iter().copied(), is_sound_elsewhere);
        assert_eq!([0, 1, 2].map(|first| from(first, false)), [["sound"], ["ejected"], ["hung"]]);
        assert_eq!(from(0, true), ["sound"]);
        assert!(from(1, true).is_empty() && from(3, false).is_empty());
    }

    #[test]
    fn a_worker_is_hung_until_it_answers_and_silent_if_it_misses_a_probe() {
        let mut worker = Responsiveness::default();
        let first = worker.give();
        assert!(worker.missed(first));
        assert_eq!(worker.status(NOW), WorkerStatus::Hung);
        let (quick, stuck) = (worker.give(), worker.give());
        worker.answered(true);
        assert!(worker.missed(stuck), "it has answered {quick:?} meanwhile");
        let probe = worker.give();
        assert!(!worker.missed(probe));
        assert_eq!(worker.status(NOW), WorkerStatus::Silent);
        for (task, status) in
            [(first, WorkerStatus::Hung), (stuck, WorkerStatus::Hung), (probe, WorkerStatus::Responsive)]
        {
            worker.answered_late(NOW, task, ALLOWED, true);
            assert_eq!(worker.status(NOW), status);
        }
    }

    #[test]
    fn p6_an_event_that_always_hangs_uses_attempts_beside_a_stuck_handler() {
        let mut worker = Responsiveness::default();
        worker.missed(worker.give());
        let attempts = [(); 3].map(|()| {
            let task = worker.give();
            let is_attempt = worker.missed(task);
            worker.answered_late(NOW, task, ALLOWED, false);
            is_attempt
        });
        assert_eq!(attempts, [false, true, true]);
    }

    #[test]
    fn p6_a_worker_whose_handlers_are_all_cancelled_rests_ever_longer() {
        let (mut worker, mut now) = (Responsiveness::default(), NOW);
        for seconds in [60, 120, 240, 480, 600, 600] {
            let tasks = [worker.give(); 3];
            assert_eq!(tasks.map(|task| worker.missed(task)), [true; 3]);
            tasks.into_iter().for_each(|task| worker.answered_late(now, task, ALLOWED, false));
            let end = now.after(Duration::from_secs(seconds));
            assert_eq!((worker.status(now), worker.rest_end(now)), (WorkerStatus::Hung, Some(end)));
            now = end;
            assert_eq!(worker.status(now), WorkerStatus::Responsive);
        }
        let slow = worker.give();
        worker.answered(true);
        worker.missed(slow);
        worker.answered_late(now, slow, ALLOWED, false);
        assert_eq!(worker.status(now), WorkerStatus::Responsive, "only that event was slow");
    }
}
