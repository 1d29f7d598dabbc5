//! The streak of one place, and its ejection.

use alloc::collections::BTreeMap;
use core::time::Duration;

use super::Ejection;
use crate::{
    backoff::doubled,
    common::{Moment, NodeId},
    processor::{
        Processor,
        blame::{EXITS_MIN, TRIAL_TIME, TRIAL_WAIT_FIRST, TRIAL_WAIT_MAX},
        dead_letter::WaitsFor,
        skips::{Passed, SkippedBy},
    },
    state::{DeliveryStatus, Routed, State},
};

/// A streak that grows for so long, to so many sequences, ejects its place if no other place fails.
const LONE_STREAK: (Duration, usize) = (Duration::from_secs(10), 3);
/// For how long the evidence against a place must hold. In this time, other nodes announce a failure that is common.
const ACCUSATION_TIME: Duration = Duration::from_secs(1);
/// For how long a node announces that another place has handled an event of a worker's streak.
const ACQUITTAL_TIME: Duration = Duration::from_secs(30);

/// A sequence of a streak.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub event: Routed,
    pub since: Moment,
    /// When the call began that has failed first.
    pub began: Moment,
    /// The node's successes before its first failure.
    pub successes: u64,
    /// How often it has failed here; at least [`OWN_ATTEMPTS`](super::OWN_ATTEMPTS) if the handler could not be called.
    pub failures: u32,
    pub has_failed_elsewhere: bool,
    /// Since when its sequence is known to be dead.
    pub dead: Option<Moment>,
    pub was_revived: bool,
    /// Whether `on_error: skip` has skipped it.
    pub is_skipped: bool,
}

impl Entry {
    pub(super) const fn new(event: Routed, since: Moment, began: Moment, successes: u64) -> Self {
        let (has_failed_elsewhere, was_revived, is_skipped) = (false, false, false);
        Self { event, since, began, successes, failures: 0, has_failed_elsewhere, dead: None, was_revived, is_skipped }
    }

    /// Returns whether its event gets further attempts.
    pub(super) const fn is_open(&self) -> bool {
        self.dead.is_none() && !self.is_skipped
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct PlaceEvidence {
    /// The node's successes up to the last one here, and when that call began.
    pub success: Option<(u64, Moment)>,
    /// By the hashes of the sequences.
    pub streak: BTreeMap<u64, Entry>,
    /// Up to two sequences of the streak whose events were handled elsewhere, and when the first one was.
    pub acquitted: Option<([u64; 2], Moment)>,
    /// Since when another node says that of this worker.
    pub heard: Option<Moment>,
    /// When the latest call began that has failed at an event which no other place has failed at.
    pub failed: Moment,
    /// Since when the evidence is against it.
    pub accused: Option<Moment>,
    pub ejection: Option<Ejection>,
    /// The ejections since the last success.
    pub ejections: u32,
    /// The predecessors of this worker that have exited during calls with new events, since the last success.
    pub exits: u32,
    /// Whether this worker was lost during a call, and if so, whether it had a new event.
    pub loss: Option<bool>,
    /// When an endpoint was last probed, and the wait until the next probe.
    pub probe: Option<(Moment, Duration)>,
}

impl PlaceEvidence {
    /// Learns from the log what has become of the events of the streak.
    pub(super) fn compare(&mut self, now: Moment, state: &State, processor: &Processor, me: NodeId) {
        let acquitted = &mut self.acquitted;
        self.streak.retain(|hash, entry| {
            let dead = entry.dead.take();
            match state.delivery_status(processor, &entry.event) {
                DeliveryStatus::SetAside(_, aside) if aside.first().position == entry.event.position => {
                    entry.has_failed_elsewhere |= aside.attempts.iter().any(|attempt| attempt.node != me);
                    entry.dead = (aside.waits_for == WaitsFor::Operator).then(|| dead.unwrap_or(now));
                }
                DeliveryStatus::Stalled(_) => {
                    // A claim moves in the entry that records the failure, and its former owner gets a cooldown.
                    let mut cooldowns =
                        processor.segment_of(*hash).into_iter().flat_map(|(_, record)| &record.claim.cooldowns);
                    entry.has_failed_elsewhere |= cooldowns.any(|cooldown| cooldown.node != me);
                }
                DeliveryStatus::Passed(passed) if entry.is_skipped || passed == Passed::Skipped(SkippedBy::Policy) => {
                    entry.is_skipped = true;
                }
                DeliveryStatus::Passed(passed) => {
                    if passed == Passed::Handled && !entry.has_failed_elsewhere {
                        let ([first, second], _) = acquitted.get_or_insert(([*hash; 2], now));
                        *second = if first == hash { *second } else { *hash };
                    }
                    return false;
                }
                DeliveryStatus::SetAside(..)
                | DeliveryStatus::NotSelected
                | DeliveryStatus::Pending
                | DeliveryStatus::Replaced
                | DeliveryStatus::Unknown => {}
            }
            true
        });
    }

    /// Ejects or readmits the place. `is_lone` if no other place has a streak, and one succeeds.
    pub(super) fn decide(&mut self, now: Moment, has_other: bool, is_lone: bool, is_ejected_elsewhere: bool) {
        match self.ejection {
            Some(Ejection::Until(until)) if now < until => {}
            _ if is_ejected_elsewhere => (self.ejection, self.accused) = (Some(Ejection::Elsewhere), None),
            Some(Ejection::Until(_) | Ejection::Elsewhere) => {
                self.ejections += u32::from(self.ejection == Some(Ejection::Elsewhere));
                self.ejection = Some(Ejection::OnTrial(now.after(TRIAL_TIME)));
            }
            Some(Ejection::OnTrial(until)) if now < until => {}
            Some(Ejection::OnTrial(_)) => (self.ejection, self.acquitted, self.heard) = (None, None, None),
            None if !has_other || !self.is_at_fault(is_lone) => self.accused = None,
            None if now.since(*self.accused.get_or_insert(now)) >= ACCUSATION_TIME => self.eject(now),
            None => {}
        }
    }

    /// Takes the way in which a call has failed.
    pub(super) fn note_failure(&mut self, is_lost: bool, is_new: bool) {
        if is_lost {
            self.loss = Some(is_new || self.loss == Some(true));
        } else if self.exits > 0 {
            // The worker answers, so the exits of its predecessors say nothing about it. Their events may still show an
            // outage.
            (self.exits, self.acquitted, self.heard) = (0, None, None);
            self.streak.values_mut().for_each(|entry| entry.has_failed_elsewhere = true);
        }
    }

    /// Returns the exits of its predecessors, and its own.
    pub(super) fn all_exits(&self) -> u32 {
        self.exits + u32::from(self.loss == Some(true))
    }

    /// Returns whether the evidence against a worker that has ended passes to its successor: not if the worker was
    /// ejected and had no call, because then an operator has restarted it.
    pub(super) fn passes_on(&self) -> bool {
        let is_idle = matches!(self.ejection, Some(Ejection::Until(_) | Ejection::Elsewhere));
        self.all_exits() > 0 && (self.loss.is_some() || !is_idle)
    }

    pub(super) fn may_keep_exiting(&self) -> bool {
        self.all_exits() >= EXITS_MIN || self.ejection.is_some()
    }

    pub(super) fn has_recent_acquittal(&self, now: Moment) -> bool {
        !self.has_few_exits() && self.acquitted.is_some_and(|(_, since)| now.since(since) < ACQUITTAL_TIME)
    }

    /// Returns whether its streak may be the bystanders of a kill, or of one event that ends the worker.
    const fn has_few_exits(&self) -> bool {
        self.exits > 0 && self.exits < EXITS_MIN
    }

    fn is_at_fault(&self, is_lone: bool) -> bool {
        if self.has_few_exits() {
            return false;
        }
        if self.heard.is_some_and(|since| self.failed >= since && !self.streak.is_empty()) {
            return true;
        }
        if let Some(([first, second], since)) = self.acquitted {
            return self.streak.keys().chain([&second]).any(|other| *other != first) && self.failed >= since;
        }
        let times = || self.streak.values().map(|entry| entry.since);
        let span = times().max().unwrap_or_default().since(times().min().unwrap_or_default());
        let is_untested = self.streak.values().all(|entry| !entry.has_failed_elsewhere);
        is_lone && is_untested && span >= LONE_STREAK.0 && self.streak.len() >= LONE_STREAK.1
    }

    pub(super) fn eject(&mut self, now: Moment) {
        let wait = doubled(TRIAL_WAIT_FIRST, self.ejections, TRIAL_WAIT_MAX);
        (self.ejection, self.ejections) = (Some(Ejection::Until(now.after(wait))), self.ejections + 1);
        self.accused = None;
    }
}
