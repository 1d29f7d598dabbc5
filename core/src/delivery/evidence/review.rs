//! Compares a node's evidence with the log: what has become of its failed events, what the other nodes say, and what
//! has failed before this node took over.

use alloc::vec::Vec;
use core::time::Duration;

use super::{
    Evidence, Workers,
    outage::{ENTRIES_MAX, Entry, Stamp, Standing},
    place::Suspicion,
};
use crate::{
    common::{FeatureLevel, Moment, NodeId, Timestamp},
    processor::{
        Processor,
        blame::{ANNOUNCED_MAX, FAILURES_MIN, PlaceId, Trouble},
        dead_letter::{Excuse, SequenceKey, SetAside, WaitsFor},
        skips::{Passed, SkippedBy},
    },
    state::{DeliveryStatus, Routed, State},
};

/// A younger failure is not announced: most are refuted by the next events.
const ANNOUNCE_AFTER: Duration = Duration::from_millis(200);
/// The most failing sequences that a node announces.
const FAILING_MAX: usize = 128;
/// For how long a node remembers the dead and skipped events of a segment that has moved.
const MOVED_TIME: Duration = Duration::from_secs(60);
/// For how long after its death a sequence is still retried for an outage, if its node has restarted or any
/// call has succeeded.
const REVIVAL_TIME: Duration = Duration::from_secs(600);

/// A processor in the log, as a node sees it.
#[derive(Clone, Copy)]
pub struct InLog<'s> {
    /// The state.
    pub state: &'s State,
    /// The processor.
    pub processor: &'s Processor,
    /// The node.
    pub me: NodeId,
    /// The log's present time.
    pub time: Timestamp,
}

impl InLog<'_> {
    /// Returns whether the processor has another place than this one. `workers` are those of this node.
    #[must_use]
    pub fn has_other_place(&self, place: PlaceId, workers: &Workers) -> bool {
        let mut others = self.state.sessions.keys().filter(|node| **node != self.me);
        if place == PlaceId::NODE {
            return others.any(|node| self.state.can_run(*node, self.processor));
        }
        let mut elsewhere = others.flat_map(|node| self.state.instances_at(*node, self.processor.id));
        workers.keys().any(|other| *other != place) || elsewhere.any(|instance| Some(*instance) != place.instance())
    }

    fn owns(&self, hash: u64) -> bool {
        self.processor.segment_of(hash).is_some_and(|(_, record)| record.claim.owner == Some(self.me))
    }

    fn others(&self) -> impl Iterator<Item = &Trouble> {
        let nodes = self.state.troubles.get(&self.processor.id).into_iter().flat_map(|it| &it.nodes);
        nodes.filter(|(node, _)| **node != self.me).map(|(_, trouble)| trouble)
    }
}

impl Evidence {
    /// Learns from the log, and ejects places. Returns the dead sequences that are to be retried, because their events
    /// were not at fault. `has_other` tells whether a place is not the last.
    pub fn review(&mut self, now: Moment, log: InLog<'_>, has_other: impl Fn(PlaceId) -> bool) -> Vec<SequenceKey> {
        if core::mem::replace(&mut self.generation, log.processor.generation) != log.processor.generation {
            self.outage.entries.clear();
            self.exited.clear();
        }
        let known = self.workers.keys().copied().chain(self.exited.iter().map(|it| it.id)).chain([PlaceId::NODE]);
        let known = known.chain(self.places.keys().copied());
        self.replaceable = known.filter(|id| has_other(*id)).collect();
        self.can_probe = log.state.level >= FeatureLevel::SAFE_DEFAULTS;
        self.results += 1;
        let stamp = Stamp { began: now, serial: self.results };
        self.outage.hear(stamp, log.others().map(|trouble| usize::from(trouble.failing)).sum());
        self.outage.succeeds_elsewhere = log.others().any(|trouble| trouble.succeeds);
        self.hear_of_workers(now, log);
        self.follow_entries(now, log);
        self.adopt(stamp, log);
        let ejected: Vec<_> = log.others().flat_map(|it| &it.ejected_workers).map(|it| PlaceId((*it).into())).collect();
        ejected.iter().for_each(|id| _ = self.places.entry(*id).or_default());
        for (id, place) in &mut self.places {
            place.decide(now, self.replaceable.contains(id), self.pressure.is_overloaded(now), ejected.contains(id));
        }
        for entry in self.outage.entries.values_mut().filter(|entry| entry.standing == Standing::Counted) {
            if entry.place.and_then(|id| self.places.get(&id)).is_some_and(|place| place.is_ejected(now)) {
                entry.standing = Standing::Bystander;
            }
        }
        self.outage.update(now);
        let revived = self.outage.entries.values().filter(|entry| self.revives(now, log.processor, entry));
        revived.filter_map(|entry| entry.event.sequence.clone()).collect()
    }

    /// Records that a sequence from [`review`](Self::review) is retried. That happens once for each event.
    pub fn revived(&mut self, sequence: &SequenceKey) {
        self.outage.entries.entry(sequence.hash()).and_modify(|entry| entry.was_revived = true);
    }

    /// Returns what the other nodes have to know.
    #[must_use]
    pub fn trouble(&self, now: Moment) -> Trouble {
        let (own, is_old) = (self.outage.own, |since| now.since(since) >= ANNOUNCE_AFTER);
        let is_failing = |it: &&Entry| it.standing == Standing::Counted && it.first >= own.first && is_old(it.since);
        let failing = self.outage.entries.values().filter(is_failing).count().min(own.count);
        // Each change is an entry in the log.
        let failing = if failing > 8 { failing.next_power_of_two().min(FAILING_MAX) } else { failing };
        let failing_workers = self.places.iter().filter(|(_, place)| place.failures > 0 && is_old(place.since));
        let failing_workers =
            failing_workers.filter_map(|(id, place)| Some((id.instance()?, place.is_freshly_suspected(now))));
        let ejected = || self.places.iter().filter(|(_, it)| it.breaker.open_until(now).is_some()).map(|(id, _)| *id);
        // What another node says makes a worker a suspect here too, until it succeeds.
        let is_sound = |id: &PlaceId| {
            self.places
                .get(id)
                .is_some_and(|it| it.suspicion == Suspicion::None && it.success.is_some() && it.failures == 0)
        };
        let sound = self.failing_elsewhere.iter().filter(|(id, is_suspected)| **is_suspected && is_sound(id));
        Trouble {
            sound_workers: sound.filter_map(|(id, _)| id.instance()).take(ANNOUNCED_MAX).collect(),
            failing: failing as u8,
            succeeds: self.outage.refutes(),
            is_ejected: ejected().any(|id| id == PlaceId::NODE),
            ejected_workers: ejected().filter_map(PlaceId::instance).take(ANNOUNCED_MAX).collect(),
            failing_workers: failing_workers.take(ANNOUNCED_MAX).collect(),
            ..Trouble::default()
        }
    }

    /// Returns whether hardly anything succeeds on this node; `None` unless some nodes have many failures.
    #[must_use]
    pub fn sees_outage(&self, now: Moment) -> Option<bool> {
        self.outage.sees_outage(now).or(self.outage.refutes().then_some(false))
    }

    /// Returns whether a [`review`](Self::review) can find something new without a new result or an operator's change.
    #[must_use]
    pub fn is_unsettled(&self, now: Moment) -> bool {
        let is_open = |entry: &Entry| entry.standing != Standing::Refuted && entry.ended.is_none();
        self.outage.doubted_since().is_some()
            || self.pressure.limiter(now).is_some()
            || self.outage.entries.values().any(|entry| is_open(entry) || now.since(entry.since) <= ANNOUNCE_AFTER)
            || self.places.values().any(|it| it.is_ejected(now) || it.is_freshly_suspected(now))
    }

    /// Takes what the other nodes say of workers, whose calls are spread over all of them.
    fn hear_of_workers(&mut self, now: Moment, log: InLog<'_>) {
        let before = core::mem::take(&mut self.failing_elsewhere);
        for &(instance, is_suspected) in log.others().flat_map(|trouble| &trouble.failing_workers) {
            let id = PlaceId(instance.into());
            *self.failing_elsewhere.entry(id).or_default() |= is_suspected;
            if is_suspected && before.get(&id) != Some(&true) {
                self.places.entry(id).or_default().suspect(now);
            }
        }
        for instance in log.others().flat_map(|trouble| &trouble.sound_workers) {
            self.places.entry(PlaceId((*instance).into())).and_modify(|place| place.suspicion = Suspicion::None);
        }
    }

    /// Learns what has become of the events that have failed.
    fn follow_entries(&mut self, now: Moment, log: InLog<'_>) {
        let (mut handled, is_doubted) = (Vec::new(), self.outage.doubted_since().is_some());
        self.outage.entries.retain(|hash, entry| {
            let ended = entry.ended.take().unwrap_or(now);
            let event = entry.event.clone();
            match log.state.delivery_status(log.processor, &event) {
                DeliveryStatus::SetAside(_, aside) if aside.first().position == entry.event.position => {
                    entry.ended = (aside.waits_for == WaitsFor::Operator).then_some(ended);
                    follow_attempts(entry, aside, log.me, log.owns(*hash));
                }
                DeliveryStatus::Stalled(stall) => entry.has_failed_elsewhere |= stall.failure.attempt > entry.latest.1,
                // A skip is forgotten after a while.
                DeliveryStatus::Passed(Passed::Skipped(SkippedBy::Policy) | Passed::PerhapsSkipped) => {
                    entry.ended = Some(ended);
                }
                DeliveryStatus::Passed(passed) => {
                    handled.extend((passed == Passed::Handled).then(|| entry.clone()));
                    return false;
                }
                DeliveryStatus::NotSelected | DeliveryStatus::Replaced => return false,
                DeliveryStatus::SetAside(..) | DeliveryStatus::Pending | DeliveryStatus::Unknown => {}
            }
            entry.ended.is_none_or(|ended| match entry.standing {
                Standing::Foreign => false,
                Standing::Refuted => self.succeeded.is_none_or(|succeeded| succeeded <= ended),
                _ if !is_doubted && self.succeeded.is_some_and(|at| at.since(ended) > REVIVAL_TIME) => false,
                // No success may ever refute the failures of a node that has lost its segments.
                _ => is_doubted || log.owns(*hash) || now.since(ended) < MOVED_TIME,
            })
        });
        handled.iter().for_each(|entry| self.handled(now, entry));
    }

    /// Adds the sequences of this node that may have failed in an outage before it took them over.
    fn adopt(&mut self, stamp: Stamp, log: InLog<'_>) {
        let quiet = self.succeeded.map_or(Duration::MAX, |succeeded| stamp.began.since(succeeded));
        for (sequence, aside) in log.processor.failed() {
            let (Some(oldest), Some(latest)) = (aside.attempts.first(), aside.attempts.last()) else { continue };
            let is_unrefuted = log.time.since(oldest.recorded) < quiet;
            let standing = match aside.waits_for {
                WaitsFor::Operator => {
                    let has_used_all =
                        latest.number.saturating_sub(latest.excused) >= log.processor.definition.backoff.attempts;
                    let is_recent = log.time.since(latest.recorded) < REVIVAL_TIME;
                    (has_used_all && is_recent && is_unrefuted).then_some(Standing::Bystander)
                }
                _ => (latest.excuse == Some(Excuse::Outage) || is_unrefuted && latest.excuse != Some(Excuse::Lost))
                    .then_some(Standing::Counted),
            };
            let Some(standing) = standing.filter(|_| self.outage.entries.len() < ENTRIES_MAX) else { continue };
            let (hash, position) = (sequence.hash(), aside.first().position);
            if log.owns(hash) {
                let event = || Routed::delivered(position, sequence.component, Some(sequence.clone()));
                let entry =
                    self.outage.entry(hash, position, || Entry::new(event(), (stamp.began, stamp), None, standing));
                // It was lent to this node, or has returned.
                if entry.standing == Standing::Foreign {
                    entry.standing = standing;
                }
            }
        }
    }

    /// Returns whether an event is dead, and is to be retried.
    fn revives(&self, now: Moment, processor: &Processor, entry: &Entry) -> bool {
        let sequence = entry.event.sequence.as_ref().filter(|_| entry.ended.is_some() && !entry.was_revived);
        let aside = sequence.and_then(|sequence| processor.set_aside.get(sequence));
        let Some(aside) = aside.filter(|aside| aside.first().position == entry.event.position) else { return false };
        let place = entry.place.and_then(|id| self.places.get(&id)).filter(|place| place.has_in_streak(entry));
        if place.is_some_and(|place| place.is_ejected(now)) && !entry.has_failed_elsewhere {
            return true;
        }
        let is_doubted = self.outage.covers(entry);
        let is_victim = matches!(entry.standing, Standing::Counted | Standing::Bystander)
            && (is_doubted || place.is_some_and(|place| place.sequences >= FAILURES_MIN as u32));
        // An event that has ended its process may have caused the other failures.
        is_victim && (!aside.record().was_lost || self.outage.sees_outage(now) == Some(true))
    }
}

/// Takes the attempts that the log has of an event.
fn follow_attempts(entry: &mut Entry, aside: &SetAside, me: NodeId, is_owned: bool) {
    let Some(latest) = aside.attempts.last() else { return };
    entry.has_failed_elsewhere |= latest.node != me && latest.number > entry.latest.1;
    let was_doubted = || aside.attempts.iter().any(|it| matches!(it.excuse, Some(Excuse::Outage | Excuse::Place)));
    if latest.node != me && latest.excuse.is_none() && was_doubted() {
        // Another node has seen it fail among successes.
        entry.standing = Standing::Refuted;
    } else if !is_owned && entry.ended.is_none() && entry.standing == Standing::Counted {
        entry.standing = Standing::Foreign;
    }
}
