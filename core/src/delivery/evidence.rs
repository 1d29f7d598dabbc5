//! Decides whether a failed attempt counts against its event, from the results of a node's calls for one processor.
//!
//! An attempt counts unless it has an [`Excuse`]. Each part of the evidence finds one of them:
//!
//! ```text
//!   outage     many sequences fail, and few others have succeeded since         outage.rs
//!   place      events fail at one node or worker, and succeed at another        place.rs
//!   overload   many events fail and then succeed, or the handler says so        back_pressure.rs
//!   lost       the handler's process ended while it had other events            quarantine.rs
//! ```
//!
//! The log records each excuse, so a node that restarts or takes over a segment continues from there: see `review.rs`.

mod outage;
mod place;
mod review;
#[cfg(test)]
mod tests;
mod weigh;
mod workers;

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::time::Duration;

use self::{
    outage::{Entry, OutageDetector, Stamp, Standing},
    place::PlaceEvidence,
    workers::Exited,
};
pub use self::{review::InLog, workers::Workers};
use super::{
    back_pressure::{BackPressure, Setback},
    circuit_breaker::Circuit,
};
use crate::{
    common::{Generation, Moment, Position},
    processor::{
        blame::{Attempted, FAILURES_MIN, OWN_ATTEMPTS, PlaceId, Refusal, Sign},
        dead_letter::{Excuse, Record, SequenceKey},
    },
    segment_worker::FaultKind,
    state::Routed,
};

/// A success is recent for this time.
const RECENT: Duration = Duration::from_secs(10);
/// The failures of one process within this time are one loss.
const LOSS_TIME: Duration = Duration::from_secs(1);
/// The attempts at an event that overload excuses. A bad event has to die even if its handler often fails at others.
const OVERLOAD_ATTEMPTS_MAX: u32 = 10;
/// The refusals of one event that are back-pressure. After those, its segment counts as stalled, and moves.
const REFUSALS_MAX: u32 = 8;
/// The longest wait after a single refusal that is back-pressure although no other call has succeeded.
const BRIEF_WAIT: Duration = Duration::from_secs(5);
/// The attempts after which an endpoint's "not found" is the event's fault even without evidence.
const NOT_FOUND_ATTEMPTS_MAX: u32 = 10;

/// An event that has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failed {
    /// Its sequence.
    pub sequence: SequenceKey,
    /// Its position.
    pub position: Position,
    /// The attempt, from 1.
    pub attempt: u32,
    /// What the log says about the earlier attempts.
    pub record: Record,
    /// The attempts that it has left, with this one.
    pub left: u32,
    /// Whether its back-off is too long to wait for the attempt at another place.
    pub has_slow_retries: bool,
    /// Whether it is a dead letter, so that its segment does not wait for it.
    pub is_dead_letter: bool,
    /// Whether it is lent to this node, so that only its owner knows what it has failed among.
    pub is_borrowed: bool,
    /// The wait that the handler has asked for.
    pub after: Option<Duration>,
    /// Whether the handler could not handle it, so that it has used no attempt.
    pub is_unable: bool,
}

/// See the [module](self).
#[derive(Clone, Debug, Default)]
pub struct Evidence {
    /// How often the handler may be called.
    pub pressure: BackPressure,
    generation: Generation,
    outage: OutageDetector,
    places: BTreeMap<PlaceId, PlaceEvidence>,
    /// The places that are not the processor's last.
    replaceable: BTreeSet<PlaceId>,
    /// Whether the log records excuses, which a probe needs.
    can_probe: bool,
    workers: Workers,
    exited: Vec<Exited>,
    /// The workers that fail for other nodes, each with whether it is suspected there.
    failing_elsewhere: BTreeMap<PlaceId, bool>,
    /// The results so far, which orders those of the same moment.
    results: u64,
    /// When a call last succeeded.
    succeeded: Option<Moment>,
    /// When a call first failed.
    first_failure: Option<Moment>,
}

impl Evidence {
    /// Takes the success of a call with these events, each given as the hash of its sequence and its position. Dead
    /// letters do not refute an outage, because they also succeed if it pauses for a moment.
    pub fn succeeded(
        &mut self,
        now: Moment,
        call: &Attempted,
        events: impl Iterator<Item = (u64, Position)>,
        are_dead_letters: bool,
    ) {
        let Some(id) = call.place else { return };
        self.recall(id);
        let stamp = self.stamp(call);
        self.succeeded = Some(now);
        self.places.insert(id, PlaceEvidence::after_success(now, stamp));
        if self.outage.is_idle() {
            return;
        }
        for (nth, (hash, position)) in events.enumerate() {
            if let Some(entry) = self.outage.remove(hash, position) {
                self.handled(now, &entry);
            } else if !are_dead_letters && nth < outage::WITNESSES_MAX {
                self.outage.witness(hash, stamp);
            }
        }
        self.outage.update(now);
    }

    /// Takes a failure that says nothing yet about who is at fault.
    pub fn failed(&mut self, now: Moment, call: &Attempted, failed: &Failed) {
        let Some(id) = call.place else { return };
        let (hash, position) = (failed.sequence.hash(), failed.position);
        if call.sign(position) == Sign::Answered {
            return self.decided(now, call, failed);
        }
        self.recall(id);
        self.first_failure.get_or_insert(now);
        let (stamp, is_first_call) = (self.stamp(call), self.succeeded.is_none());
        let place = self.places.entry(id).or_default();
        let is_same_loss = call.is_lost && place.lost.is_some_and(|lost| now.since(lost) < LOSS_TIME);
        // After a restart or a move, retries are all that a node knows of an outage. If there are too many, they would
        // displace each other, and seem new each time.
        let continues = !failed.is_borrowed
            && (is_first_call || failed.record.previous == Some(Excuse::Outage))
            && self.outage.entries.len() < outage::ENTRIES_MAX;
        let entry = self.outage.entry(hash, position, || {
            let standing = match failed.attempt == 1 || continues {
                true if is_same_loss || place.is_ejected(now) => Standing::Bystander,
                true => Standing::Counted,
                false if failed.is_borrowed => Standing::Foreign,
                false => Standing::Refuted,
            };
            place.sequences += u32::from(standing == Standing::Counted);
            let event = Routed::delivered(position, failed.sequence.component, Some(failed.sequence.clone()));
            Entry::new(event, (now, stamp), (!failed.is_borrowed || failed.attempt == 1).then_some(id), standing)
        });
        entry.add_failure(id, stamp, failed, call);
        // The events of a broken place, and those that always fail, say nothing about the load.
        let is_news = !failed.is_unable || entry.calls <= OWN_ATTEMPTS;
        if is_news && !call.is_lost && place.succeeded.is_some_and(|at| now.since(at) < RECENT) {
            let refusal = is_refusal(call, failed).then(|| failed.after.unwrap_or_default());
            if refusal.is_some() || !failed.is_unable {
                let is_postponed = failed.attempt == 1 && !failed.is_unable && failed.after.is_some();
                self.pressure.failed(now, Setback { refusal, is_postponed, is_relapse: place.failures == 0 });
            }
        }
        place.failed(now, call, failed.attempt == 1);
        self.outage.failed(now, call.is_lost);
    }

    /// Takes a handler's own verdict on an event.
    pub fn decided(&mut self, now: Moment, call: &Attempted, failed: &Failed) {
        let hash = failed.sequence.hash();
        self.outage.refute(hash, failed.position);
        if call.sign(failed.position) == Sign::Answered {
            // Another position, because the event itself is not handled.
            self.succeeded(now, call, [(hash, Position(u64::MAX))].into_iter(), failed.is_dead_letter);
        }
        self.outage.update(now);
    }

    /// Returns what a failure means for its event.
    pub fn judge(&mut self, now: Moment, call: &Attempted, failed: &Failed) -> FaultKind {
        let sign = call.sign(failed.position);
        if failed.is_unable {
            let is_brief = failed.attempt == 1 && failed.after.is_none_or(|after| after <= BRIEF_WAIT);
            let is_back_pressure = (self.has_progress(now) && failed.attempt <= REFUSALS_MAX) || is_brief;
            return if is_refusal(call, failed) && is_back_pressure {
                FaultKind::Overloaded
            } else {
                FaultKind::Unable
            };
        }
        let Some(id) = call.place.filter(|_| sign != Sign::Answered) else { return FaultKind::Retry };
        let (can_probe, doubt) = (self.can_probe && self.replaceable.contains(&id), self.outage.doubted_since());
        let place = self.places.entry(id).or_default();
        let entry = self.outage.get_mut(failed.sequence.hash(), failed.position);
        let has_succeeded_since = |stamp: Stamp| place.success.is_some_and(|success| success > stamp);
        let is_found = entry.as_ref().is_some_and(|entry| has_succeeded_since(entry.first));
        let is_down = place.sequences >= FAILURES_MIN as u32
            || doubt.is_some_and(|since| place.succeeded.is_none_or(|at| at < since));
        let is_failing = place.failures > 1 || self.failing_elsewhere.contains_key(&id);
        if can_probe
            && !call.has_hung_worker()
            && entry.is_some_and(|entry| place.wants_probe(now, is_failing, entry, failed))
        {
            return FaultKind::Excused(Excuse::Suspected);
        }
        if matches!(sign, Sign::Refused(_)) && is_down && !place.may_pass(now, failed) {
            return FaultKind::Outage;
        }
        if let Some(excuse) = self.excuse(now, (id, call), failed) {
            return FaultKind::Excused(excuse);
        }
        let counted = failed.attempt - failed.record.excused;
        match sign {
            Sign::Refused(Refusal::Invalid) if counted > 1 => FaultKind::SetAside,
            Sign::Refused(Refusal::NotFound) if counted >= NOT_FOUND_ATTEMPTS_MAX || (counted > 1 && is_found) => {
                FaultKind::SetAside
            }
            _ => FaultKind::Retry,
        }
    }

    /// Returns the workers that should not get an event, the worst last. One that has failed before avoids all that are
    /// failing, after its first attempts at one of them.
    #[must_use]
    pub fn avoided(&self, hash: u64, position: Position, is_retry: bool) -> Vec<PlaceId> {
        let entry = self.outage.get(hash, position).filter(|entry| entry.failures > 0);
        if !entry.map_or(is_retry, |entry| entry.leaves || entry.has_failed_elsewhere) {
            return Vec::new();
        }
        let here = self.places.iter().filter(|(_, place)| place.failures > 0).map(|(id, _)| id);
        self.failing_elsewhere.keys().chain(here).copied().chain(entry.and_then(|entry| entry.place)).collect()
    }

    /// Returns whether a success would change nothing that was concluded.
    #[must_use]
    pub fn is_clear(&self, now: Moment) -> bool {
        self.outage.is_clear() && self.places.values().all(|place| place.failures == 0 && !place.is_ejected(now))
    }

    /// Returns whether calls have just succeeded, and no outage is suspected.
    #[must_use]
    pub fn is_well(&self, now: Moment) -> bool {
        self.has_progress(now) && self.outage.doubted_since().is_none()
    }

    /// Returns whether a call has succeeded since this node has started.
    #[must_use]
    pub const fn has_succeeded(&self) -> bool {
        self.succeeded.is_some()
    }

    fn has_progress(&self, now: Moment) -> bool {
        self.succeeded.is_some_and(|at| now.since(at) < RECENT)
    }

    fn excuse(&self, now: Moment, (id, call): (PlaceId, &Attempted), failed: &Failed) -> Option<Excuse> {
        // A lost run does not show which of its events has ended the worker. That event is isolated only once it has
        // done so a second time, and may take others along until then.
        let is_alone = call.is_alone && (!call.takes_rows || failed.attempt >= OWN_ATTEMPTS);
        // One event that blocks a process makes the other calls late too.
        let may_be_bystander = call.is_lost || (call.is_late && call.can_isolate && failed.left <= 2);
        if may_be_bystander && !is_alone {
            return Some(Excuse::Lost);
        }
        let place = self.places.get(&id)?;
        // The outage of a process that an event has ended must not excuse that event.
        let is_outage = self.outage.doubted_since().is_some_and(|since| !call.is_lost || since < call.began);
        let is_failing = place.is_ejected(now) || place.sequences >= FAILURES_MIN as u32;
        // Until then, a node that has just started may not have heard of the outage that the log shows.
        let is_new = self.first_failure.is_some_and(|first| now.since(first) < RECENT);
        let is_idle_borrower = failed.is_borrowed && !self.has_progress(now);
        let continues = (is_new || is_idle_borrower) && failed.record.previous == Some(Excuse::Outage);
        let may_be_overload = failed.attempt <= OVERLOAD_ATTEMPTS_MAX || self.outage.has_ended_lately(now);
        match () {
            () if is_failing && (!is_outage || self.outage.succeeds_elsewhere) => Some(Excuse::Place),
            () if is_outage => Some(Excuse::Outage),
            () if failed.record.previous == Some(Excuse::Suspected) => Some(Excuse::Probe),
            () if call.is_lost => None,
            () if continues || self.outage.is_recovering(call.began) => Some(Excuse::Outage),
            () if self.pressure.is_overloaded(now) && may_be_overload => Some(Excuse::Overload),
            () => None,
        }
    }

    /// Takes an event that has been handled after it failed, on any node.
    fn handled(&mut self, now: Moment, entry: &Entry) {
        self.outage.recovered();
        let exited = self.exited.iter_mut().find(|it| Some(it.id) == entry.place).map(|it| &mut it.place);
        match exited.or_else(|| self.places.get_mut(&entry.place?)) {
            Some(place) if place.has_in_streak(entry) => place.acquit(now, entry),
            Some(_) if entry.is_plain => self.pressure.recovered(now),
            _ => {}
        }
    }

    fn stamp(&mut self, call: &Attempted) -> Stamp {
        self.results += 1;
        Stamp { began: call.began, serial: self.results }
    }

    /// Returns the places that are ejected or on trial.
    pub fn ejections(&self, now: Moment) -> impl Iterator<Item = (PlaceId, Circuit)> {
        self.places.iter().map(move |(id, place)| (*id, place.circuit(now))).filter(|(_, it)| *it != Circuit::Closed)
    }
}

/// Returns whether a handler has said that its service takes no call now.
fn is_refusal(call: &Attempted, failed: &Failed) -> bool {
    let is_reported = call.place.is_some() && failed.after.is_some();
    failed.is_unable && (is_reported || call.sign(failed.position) == Sign::Overloaded)
}
