//! The sequences that fail on a node, and whether they are an outage.
//!
//! Events are *in doubt* once [`FAILURES_MIN`] sequences have begun to fail, and fewer than half as many others have
//! succeeded since. So neither one busy key that works nor a brief recovery ends the doubt, and keys that always fail
//! among working ones cause none. A run of bad events looks like an outage until enough others have succeeded.
//!
//! The failures that other nodes announce add to those of this one, unless some node's successes refute them all.

use alloc::{
    collections::{BTreeMap, VecDeque},
    vec::Vec,
};
use core::time::Duration;

use super::{Failed, RECENT};
use crate::{
    common::{Moment, Position},
    processor::blame::{Attempted, FAILURES_MIN, OWN_ATTEMPTS, PlaceId},
    state::Routed,
};

/// The most failing sequences that are remembered.
pub(super) const ENTRIES_MAX: usize = 512;
/// The most failures of other nodes that are.
const HEARD_MAX: usize = 256;
/// The most successful sequences that are: enough to refute all those failures.
pub(super) const WITNESSES_MAX: usize = (ENTRIES_MAX + HEARD_MAX) / 2;
/// A failure is forgotten once the later successes are this many more than twice the later failures.
const REFUTED_BY: usize = 16;
/// An outage is reported after this time, in which a healthy place usually succeeds.
const OUTAGE_AFTER: Duration = Duration::from_secs(3);
/// The same if a process was lost, because its supervisor may be restarting it.
const OUTAGE_AFTER_LOSS: Duration = Duration::from_secs(15);
/// It is not reported if one sequence has recently succeeded for every so many that fail.
const FAILURES_PER_SUCCESS: usize = 8;
/// No attempt counts that begins so soon after a reported outage: places recover one after the other, and the
/// announcements of a node end when it restarts.
const RECOVERY_TIME: Duration = Duration::from_secs(10);
/// For how long the backlog of an outage may overload a service.
const BACKLOG_TIME: Duration = Duration::from_secs(120);

/// Orders calls by their beginnings. A success says nothing about the calls that began after it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Stamp {
    pub began: Moment,
    /// The number of its result.
    pub serial: u64,
}

/// What a failing sequence says about an outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Standing {
    /// It is evidence of one.
    Counted,
    /// It is no evidence, but may be a victim.
    Bystander,
    /// It has failed among successes.
    Refuted,
    /// Another node owns it, and decides that.
    Foreign,
}

/// An event that has failed, and is not handled yet.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub event: Routed,
    pub standing: Standing,
    /// When this node learnt of it, and the call that failed first.
    pub since: Moment,
    pub first: Stamp,
    /// Its failed calls on this node.
    pub calls: u32,
    /// Where it began to fail, if that was on this node.
    pub place: Option<PlaceId>,
    /// Its failures there, and the latest one with its attempt.
    pub failures: u32,
    pub latest: (Stamp, u32),
    /// The attempt after which it went straight to another place.
    pub probed: Option<u32>,
    /// Whether its next attempt is to be at another worker.
    pub leaves: bool,
    pub has_failed_elsewhere: bool,
    /// Whether the handler has returned an error, and not been lost or unable.
    pub is_plain: bool,
    /// Since when it is known to be dead or skipped.
    pub ended: Option<Moment>,
    pub was_revived: bool,
}

impl Entry {
    pub(super) const fn new(
        event: Routed,
        (since, first): (Moment, Stamp),
        place: Option<PlaceId>,
        standing: Standing,
    ) -> Self {
        Self {
            event,
            standing,
            since,
            first,
            place,
            calls: 0,
            failures: 0,
            latest: (first, 0),
            probed: None,
            leaves: false,
            has_failed_elsewhere: false,
            is_plain: false,
            ended: None,
            was_revived: false,
        }
    }

    pub(super) fn add_failure(&mut self, id: PlaceId, stamp: Stamp, failed: &Failed, call: &Attempted) {
        (self.calls, self.is_plain) = (self.calls.saturating_add(1), !call.is_lost && !failed.is_unable);
        if self.place != Some(id) {
            self.has_failed_elsewhere = true;
            return;
        }
        (self.failures, self.latest) = (self.failures.saturating_add(1), (stamp, failed.attempt));
        self.leaves = failed.is_unable || self.failures >= OWN_ATTEMPTS || failed.left <= 2;
        // Such an event goes elsewhere at once by itself.
        self.probed = if failed.is_unable && !call.has_hung_worker() { Some(failed.attempt) } else { self.probed };
    }
}

/// The latest failures that the successes since then do not refute.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Unrefuted {
    pub count: usize,
    /// The oldest one.
    pub first: Stamp,
}

/// See the [module](self).
#[derive(Clone, Debug, Default)]
pub(super) struct OutageDetector {
    /// By the hashes of their sequences.
    pub entries: BTreeMap<u64, Entry>,
    /// The latest success of each sequence since something has failed, the oldest first.
    witnesses: VecDeque<(Stamp, u64)>,
    /// When this node heard of each failure of the others, the oldest first.
    heard: VecDeque<Stamp>,
    /// Whether the successes of another node refute all failures.
    pub succeeds_elsewhere: bool,
    /// Of this node, and of all nodes.
    pub own: Unrefuted,
    all: Unrefuted,
    doubt: Option<Moment>,
    /// When an outage was last reported.
    reported: Option<Moment>,
    /// Whether an event has recovered since the last failure.
    has_recovery: bool,
    last_loss: Option<Moment>,
}

impl OutageDetector {
    /// Returns whether no success can change anything.
    pub(super) fn is_idle(&self) -> bool {
        self.entries.is_empty() && self.heard.is_empty() && self.doubt.is_none()
    }

    /// Returns whether no success can change a conclusion.
    pub(super) const fn is_clear(&self) -> bool {
        self.all.count == 0 && self.own.count == 0
    }

    pub(super) fn get(&self, hash: u64, position: Position) -> Option<&Entry> {
        self.entries.get(&hash).filter(|entry| entry.event.position == position)
    }

    pub(super) fn get_mut(&mut self, hash: u64, position: Position) -> Option<&mut Entry> {
        self.entries.get_mut(&hash).filter(|entry| entry.event.position == position)
    }

    /// Returns the entry of an event. A new one displaces the oldest if there are too many.
    pub(super) fn entry(&mut self, hash: u64, position: Position, new: impl FnOnce() -> Entry) -> &mut Entry {
        if self.get(hash, position).is_none() {
            self.entries.remove(&hash);
            if self.entries.len() >= ENTRIES_MAX {
                let oldest = self.entries.iter().min_by_key(|(_, it)| (it.standing == Standing::Counted, it.first));
                oldest.map(|(hash, _)| *hash).map(|hash| self.entries.remove(&hash));
            }
        }
        self.entries.entry(hash).or_insert_with(new)
    }

    pub(super) fn remove(&mut self, hash: u64, position: Position) -> Option<Entry> {
        self.get(hash, position)?;
        self.entries.remove(&hash)
    }

    pub(super) fn refute(&mut self, hash: u64, position: Position) {
        self.get_mut(hash, position).into_iter().for_each(|entry| entry.standing = Standing::Refuted);
    }

    /// Takes the success of an event that has not failed.
    pub(super) fn witness(&mut self, hash: u64, stamp: Stamp) {
        let known = self.witnesses.iter().rposition(|(_, other)| *other == hash);
        let stamp = known.and_then(|at| self.witnesses.remove(at)).map_or(stamp, |(before, _)| before.max(stamp));
        self.witnesses.insert(self.witnesses.partition_point(|(other, _)| *other <= stamp), (stamp, hash));
        if self.witnesses.len() > WITNESSES_MAX {
            self.witnesses.pop_front();
        }
    }

    pub(super) const fn recovered(&mut self) {
        self.has_recovery = true;
    }

    pub(super) fn failed(&mut self, now: Moment, is_lost: bool) {
        (self.has_recovery, self.last_loss) = (false, if is_lost { Some(now) } else { self.last_loss });
        self.update(now);
    }

    /// Takes the number of sequences that fail on other nodes.
    pub(super) fn hear(&mut self, stamp: Stamp, count: usize) {
        let count = count.min(HEARD_MAX);
        self.heard.drain(..self.heard.len().saturating_sub(count));
        self.heard.resize(count, stamp);
    }

    /// Compares the failures with the successes again.
    pub(super) fn update(&mut self, now: Moment) {
        if self.sees_outage(now) == Some(true) {
            self.reported = Some(now);
        }
        let counted = self.entries.values().filter(|entry| entry.standing == Standing::Counted);
        let mut stamps: Vec<_> = counted.map(|entry| entry.first).collect();
        self.own = self.unrefuted(&mut stamps);
        let is_refuted = |(later, stamp): &(usize, &Stamp)| self.successes_since(**stamp) >= 2 * later + REFUTED_BY;
        let refuted = (1..).zip(&stamps).filter(|(later, _)| *later > self.own.count).find(is_refuted);
        if let Some((_, &until)) = refuted {
            let earlier = self.entries.values_mut().filter(|it| it.first <= until && it.standing != Standing::Foreign);
            earlier.for_each(|entry| entry.standing = Standing::Refuted);
        }
        stamps.extend(&self.heard);
        self.all = if self.heard.is_empty() { self.own } else { self.unrefuted(&mut stamps) };
        let is_doubted = self.own.count >= FAILURES_MIN || (self.all.count >= FAILURES_MIN && !self.succeeds_elsewhere);
        self.doubt = is_doubted.then(|| self.doubt.unwrap_or(now));
        debug_assert!(self.own.count <= self.all.count, "further failures refute nothing");
    }

    /// Returns since when events are in doubt, if they are.
    pub(super) const fn doubted_since(&self) -> Option<Moment> {
        self.doubt
    }

    /// Returns whether an event may have failed of the present outage.
    pub(super) fn covers(&self, entry: &Entry) -> bool {
        self.doubt.is_some() && 2 * self.successes_since(entry.first) < self.all.count
    }

    /// Returns whether this node's successes refute failures that would be an outage otherwise.
    pub(super) fn refutes(&self) -> bool {
        self.own.count + self.heard.len() >= FAILURES_MIN && self.all.count < FAILURES_MIN
    }

    /// Returns whether hardly anything has succeeded for a while; `None` if events are not in doubt.
    pub(super) fn sees_outage(&self, now: Moment) -> Option<bool> {
        let since = self.doubt?;
        let is_after_loss = self.last_loss.is_some_and(|lost| lost.after(OUTAGE_AFTER) >= since);
        let began = since.max(Moment(now.0.saturating_sub(RECENT.as_millis() as u64)));
        let successes = self.successes_since(Stamp { began, serial: 0 });
        let has_lasted = now.since(since) >= if is_after_loss { OUTAGE_AFTER_LOSS } else { OUTAGE_AFTER };
        Some(has_lasted && !self.has_recovery && successes * FAILURES_PER_SUCCESS < self.all.count)
    }

    /// Returns whether a call that began then may have met the end of an outage.
    pub(super) fn is_recovering(&self, began: Moment) -> bool {
        self.reported.is_some_and(|reported| began.since(reported) < RECOVERY_TIME)
    }

    pub(super) fn has_ended_lately(&self, now: Moment) -> bool {
        self.reported.is_some_and(|reported| now.since(reported) < BACKLOG_TIME)
    }

    /// Sorts failures, the latest first, and returns the longest run of them that is not refuted.
    fn unrefuted(&self, stamps: &mut [Stamp]) -> Unrefuted {
        stamps.sort_unstable_by(|a, b| b.cmp(a));
        let runs = stamps.iter().enumerate().map(|(nth, first)| Unrefuted { count: nth + 1, first: *first });
        runs.rev().find(|run| 2 * self.successes_since(run.first) < run.count).unwrap_or_default()
    }

    fn successes_since(&self, stamp: Stamp) -> usize {
        self.witnesses.len() - self.witnesses.partition_point(|(other, _)| *other <= stamp)
    }
}
