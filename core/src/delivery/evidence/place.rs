//! Whether a node or a worker is at fault. Its *streak* is what has failed there since its last success.
//!
//! A place is *suspected* once an event of its streak is handled elsewhere. That may just be the end of an outage, so
//! its next failure is followed by a *probe*: an attempt at another place, at once. If the probe succeeds, the place
//! is ejected. With slow retries, the first event is probed too. Any success at the place clears it.

use core::time::Duration;

use super::{
    Failed,
    outage::{Entry, Stamp},
};
use crate::{
    common::Moment,
    delivery::circuit_breaker::{Circuit, CircuitBreaker},
    processor::{
        blame::{Attempted, EXITS_MIN, TRIAL_WAIT_FIRST, TRIAL_WAIT_MAX},
        dead_letter::Excuse,
    },
};

/// For how long after a successful probe the place can still clear itself.
const APPEAL_TIME: Duration = Duration::from_secs(2);
/// For how long a node tells the others that it suspects a worker, unless the worker fails again.
const SUSPICION_TIME: Duration = Duration::from_secs(30);
/// The failures in a row from which a place is ejected while its service is overloaded.
const OVERLOAD_FAILURES_MIN: u32 = 16;
/// The probes of a streak, and the time after which it gets one more. A probe may meet a bad event or a broken place.
const PROBES: (u32, Duration) = (3, Duration::from_secs(5));
/// How much the wait grows between the events that pass an endpoint which is down, and the longest wait.
const PASS_WAIT_STEP: Duration = Duration::from_secs(1);
const PASS_WAIT_MAX: Duration = Duration::from_secs(60);

/// How much speaks against a place, and since when.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Suspicion {
    #[default]
    None,
    Suspected(Moment),
    Proven(Moment),
}

/// See the [module](self).
#[derive(Clone, Debug, Default)]
pub(super) struct PlaceEvidence {
    /// Its last successful call, and when that ended.
    pub success: Option<Stamp>,
    pub succeeded: Option<Moment>,
    /// The failed calls of its streak, the sequences that began to fail in them, and when the first one failed.
    pub failures: u32,
    pub sequences: u32,
    pub since: Moment,
    pub suspicion: Suspicion,
    /// When a call last failed there.
    failed: Moment,
    probes: u32,
    pub breaker: CircuitBreaker,
    /// Whether another node has ejected the worker.
    is_ejected_elsewhere: bool,
    /// The predecessors of this worker that have exited during calls with new events.
    pub exits: u32,
    /// When its process was last lost during a call.
    pub lost: Option<Moment>,
    /// Whether this worker was lost during a call, and if so, whether it had a new event.
    pub loss: Option<bool>,
    /// When an event last passed an endpoint that is down, and the wait until the next one may.
    passed: Option<(Moment, Duration)>,
}

impl PlaceEvidence {
    pub(super) fn after_success(now: Moment, stamp: Stamp) -> Self {
        Self { success: Some(stamp), succeeded: Some(now), ..Self::default() }
    }

    /// Takes a failed call, and whether its event is new.
    pub(super) fn failed(&mut self, now: Moment, call: &Attempted, is_new: bool) {
        self.since = if self.failures == 0 { now } else { self.since };
        (self.failures, self.failed) = (self.failures.saturating_add(1), now);
        if call.is_lost {
            (self.lost, self.loss) = (Some(now), Some(is_new || self.loss == Some(true)));
        } else if self.exits > 0 {
            // The worker answers, so the exits of its predecessors say nothing about it.
            (self.exits, self.suspicion) = (0, Suspicion::None);
        }
        if is_new && matches!(self.circuit(now), Circuit::HalfOpen(_)) {
            self.eject(now);
        }
    }

    pub(super) fn has_in_streak(&self, entry: &Entry) -> bool {
        self.success.is_none_or(|success| success.serial < entry.latest.0.serial)
    }

    /// Takes an event of the streak that another place has handled.
    pub(super) fn acquit(&mut self, now: Moment, entry: &Entry) {
        let (failed, attempt) = entry.latest;
        let was_probe = entry.probed == Some(attempt) && !entry.has_failed_elsewhere;
        match self.suspicion {
            Suspicion::Suspected(since) if was_probe && failed.began >= since => {
                self.suspicion = Suspicion::Proven(now)
            }
            _ => self.suspect(now),
        }
    }

    pub(super) fn suspect(&mut self, now: Moment) {
        if self.suspicion == Suspicion::None && !self.is_ejected(now) {
            (self.suspicion, self.probes) = (Suspicion::Suspected(now), 0);
        }
    }

    /// Returns whether the other nodes should suspect it too.
    pub(super) fn is_freshly_suspected(&self, now: Moment) -> bool {
        let (Suspicion::Suspected(since) | Suspicion::Proven(since)) = self.suspicion else { return false };
        !self.has_few_exits() && now.since(since.max(self.failed)) < SUSPICION_TIME
    }

    /// Returns whether the next attempt at an event that has failed here is to be a probe. `is_failing` if that
    /// is not the only failure since its last success.
    pub(super) fn wants_probe(&mut self, now: Moment, is_failing: bool, entry: &mut Entry, failed: &Failed) -> bool {
        if failed.record.previous == Some(Excuse::Suspected) {
            return is_failing && failed.record.probes < PROBES.0;
        }
        let earned = now.since(self.since).div_duration_f64(PROBES.1) as u32;
        let is_needed = match self.suspicion {
            Suspicion::None => is_failing && failed.has_slow_retries && !self.is_ejected(now),
            Suspicion::Suspected(_) => true,
            Suspicion::Proven(_) => false,
        };
        let is_untested = entry.probed.is_none() && !entry.has_failed_elsewhere;
        let wants = is_needed && is_untested && self.probes < PROBES.0.saturating_add(earned);
        if wants {
            (self.probes, entry.probed, entry.leaves) = (self.probes + 1, Some(failed.attempt), true);
        }
        wants
    }

    /// Returns whether an event is set aside although its endpoint is down, and does not block its segment. Now and
    /// then one is, in case only the events so far are bad.
    pub(super) fn may_pass(&mut self, now: Moment, failed: &Failed) -> bool {
        let (passed, wait) = *self.passed.get_or_insert((now, PASS_WAIT_STEP));
        let passes = !failed.is_dead_letter && now >= passed.after(wait);
        if passes {
            self.passed = Some((now, PASS_WAIT_MAX.min(wait + PASS_WAIT_STEP)));
        }
        passes
    }

    /// Ejects the place if it is at fault, and follows the other nodes.
    pub(super) fn decide(
        &mut self,
        now: Moment,
        is_replaceable: bool,
        is_overloaded: bool,
        is_ejected_elsewhere: bool,
    ) {
        let was_ejected_elsewhere = core::mem::replace(&mut self.is_ejected_elsewhere, is_ejected_elsewhere);
        if was_ejected_elsewhere && !is_ejected_elsewhere && self.breaker.open_until(now).is_none() {
            self.breaker.open(now, Duration::ZERO..=Duration::ZERO);
        }
        let is_proven = matches!(self.suspicion, Suspicion::Proven(since) if now.since(since) >= APPEAL_TIME);
        if is_ejected_elsewhere {
            self.suspicion = Suspicion::None;
        } else if is_proven
            && is_replaceable
            && !self.has_few_exits()
            && (!is_overloaded || self.failures >= OVERLOAD_FAILURES_MIN)
        {
            self.eject(now);
        }
    }

    pub(super) fn eject(&mut self, now: Moment) {
        self.breaker.open(now, TRIAL_WAIT_FIRST..=TRIAL_WAIT_MAX);
        self.suspicion = Suspicion::None;
    }

    /// Returns whether it gets events. A worker that another node has ejected is open without a known end.
    pub(super) fn circuit(&self, now: Moment) -> Circuit {
        match self.breaker.circuit(now) {
            Circuit::Closed | Circuit::HalfOpen(_) if self.is_ejected_elsewhere => Circuit::Open(Moment(u64::MAX)),
            circuit => circuit,
        }
    }

    /// Returns whether it is ejected or on trial.
    pub(super) fn is_ejected(&self, now: Moment) -> bool {
        self.circuit(now) != Circuit::Closed
    }

    /// Returns the exits of its predecessors, and its own.
    pub(super) fn all_exits(&self) -> u32 {
        self.exits + u32::from(self.loss == Some(true))
    }

    /// Returns whether its streak may be the bystanders of a kill, or of one event that ends the worker.
    const fn has_few_exits(&self) -> bool {
        self.exits > 0 && self.exits < EXITS_MIN
    }
}
