//! What the results of a node's calls say about one processor: the rules by which [`blame`](crate::processor::blame) is
//! assigned.
//!
//! Each place has a *streak*: the sequences that have begun to fail there since its last success. Retries do not add to
//! it, because an event that has failed among successes says nothing about the others.
//!
//! **Outage.** Once [`FAILURES_MIN`] sequences have begun to fail since the last successes of their nodes, the events
//! are *in doubt* at each place that has not succeeded since. Their attempts go on, but none is the last, and those
//! that have died during a streak are retried. A run of bad events looks the same, and they die once another event
//! succeeds, on any node. A success says nothing about the calls that began after it.
//!
//! **Place.** A place is ejected if an event of its streak was handled elsewhere without failing there, and the place
//! fails again after that. If retries are too slow to show that, it is enough that the streak keeps growing while
//! other places only succeed. An ejected place is on trial after a wait, which doubles each time that it fails one.
//! Nodes that share a worker tell each other of its failures, so that a retry on another node is at another worker.
//!
//! **Lost processes.** Events in flight fail with their process. Such a failure is the last attempt only if no other
//! suspect was in flight, so an event that was lost before runs alone when its attempts are about to end. A lost row
//! does not show which of its events ran. That event becomes a suspect only when it ends the process a second time,
//! so no earlier attempt than the third is the last one there.

mod place;
mod restart;
#[cfg(test)]
mod tests;
mod weigh;
mod workers;

use alloc::{collections::BTreeMap, vec::Vec};
use core::time::Duration;

pub use self::workers::Workers;
use self::{
    place::{Entry, PlaceEvidence},
    workers::Exited,
};
use crate::{
    common::{Generation, Moment, NodeId, Position, ProcessorId},
    processor::{
        blame::{ANNOUNCED_MAX, Attempted, FAILURES_MIN, PlaceId, Refusal, Sign, Trouble},
        dead_letter::SequenceKey,
    },
    state::{Routed, State},
};

/// The most sequences of a streak that are remembered.
const STREAK_MAX: usize = 64;
/// The most lost and refused events that are remembered. One that is forgotten gets another attempt.
const REMEMBERED_MAX: usize = 4_096;
/// A shorter streak is not announced: most end with the next event.
const ANNOUNCE_AFTER: Duration = Duration::from_millis(200);
/// An outage is reported after this time, in which a healthy place usually succeeds.
const OUTAGE_AFTER: Duration = Duration::from_secs(3);
/// The same if a process was lost. All its events have failed together, and its supervisor may be restarting it.
const OUTAGE_AFTER_LOSS: Duration = Duration::from_secs(15);
/// No attempt that begins so soon after such an outage is the last one: places recover one after the other.
const RECOVERY_TIME: Duration = Duration::from_secs(10);
/// For how long an outage still revives the dead sequences of a segment that has moved.
const LOST_STREAK_TIME: Duration = Duration::from_secs(60);
/// The failures of an event at one worker, after which it goes to another one; and the attempt from which a lost event
/// runs alone.
const OWN_ATTEMPTS: u32 = 3;
/// For how long after a lost process or a late call every last attempt runs alone. Its event may have been on another
/// node then.
const LOSS_REMEMBERED: Duration = Duration::from_secs(600);
/// The attempts after which an endpoint's "not found" is the event's fault even without evidence.
const NOT_FOUND_ATTEMPTS_MAX: u32 = 10;
/// How much the wait grows from one probe of an endpoint to the next, and the longest wait.
const PROBE_WAIT_STEP: Duration = Duration::from_secs(1);
const PROBE_WAIT_MAX: Duration = Duration::from_secs(60);

/// Has the streaks of the workers that are gone, until the node's next success. A worker may exit at every call.
const GONE: PlaceId = PlaceId(u64::MAX);

/// An event that has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failed {
    /// Its sequence.
    pub sequence: SequenceKey,
    /// Its position.
    pub position: Position,
    /// The attempt, from 1.
    pub attempt: u32,
    /// Whether it is a dead letter, so that its segment does not wait for it.
    pub is_dead_letter: bool,
    /// Whether it is lent to this node with attempts left, so that only its owner knows what it has failed among.
    pub is_borrowed: bool,
}

/// What a failure means for its event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryDecision {
    /// The evidence points at the event, so this may be its last attempt.
    Retry,
    /// The attempt counts, but is not the last one.
    Doubted,
    /// The endpoint is down: the event uses no attempt, and its segment waits.
    Wait,
    /// Further attempts are useless.
    Dead,
}

/// Why a place gets no events, or gets them only for a trial.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ejection {
    /// It is ejected until then.
    Until(Moment),
    /// Another node has ejected the worker.
    Elsewhere,
    /// It is on trial until then.
    OnTrial(Moment),
}

/// See the [module](self).
#[derive(Clone, Debug, Default)]
pub struct Evidence {
    generation: Generation,
    places: BTreeMap<PlaceId, PlaceEvidence>,
    workers: Workers,
    exited: Vec<Exited>,
    successes: u64,
    /// The sequences in the streaks of other nodes.
    elsewhere: usize,
    /// The workers that fail for other nodes, each with whether one of its events was then handled elsewhere.
    failing_elsewhere: BTreeMap<PlaceId, bool>,
    /// Since when events are in doubt, and the successes before.
    doubt: Option<(Moment, u64)>,
    /// Whether another node has ever said that its calls succeed.
    was_refuted: bool,
    /// Whether another node has successes; `None` if none has said so during the present doubt.
    succeeds_elsewhere: Option<bool>,
    /// The events of streaks that were ended by calls which began before theirs, with when theirs began.
    unrefuted: BTreeMap<Position, Moment>,
    /// When the recovery from the last outage ends.
    recovered: Moment,
    /// When each event was first in flight while a process was lost.
    lost: BTreeMap<Position, Moment>,
    last_loss: Option<Moment>,
    /// When a call last missed its deadline. Its event may block a process, and so make the other calls late too.
    last_late: Option<Moment>,
    /// When each dead event was first retried.
    revived: BTreeMap<Position, Moment>,
    /// When an endpoint first refused each event.
    refused: BTreeMap<Position, Moment>,
}

impl Evidence {
    /// Takes the success of a call.
    pub fn succeeded(&mut self, now: Moment, call: &Attempted) {
        let Some(id) = call.place else { return };
        self.recall(id);
        if self.time_without_success(now).is_some_and(|time| time >= OUTAGE_AFTER) {
            self.recovered = now.after(RECOVERY_TIME);
        }
        let later = self.entries().filter(|entry| entry.began > call.began).map(|it| (it.event.position, it.began));
        let later: Vec<_> = later.collect();
        self.unrefuted.retain(|_, began| *began > call.began);
        later.into_iter().for_each(|(position, began)| remember(&mut self.unrefuted, position, began));
        self.places.remove(&GONE);
        self.successes += 1;
        let place = self.places.entry(id).or_default();
        let began = place.success.map_or(call.began, |(_, before)| before.max(call.began));
        *place = PlaceEvidence { success: Some((self.successes, began)), ..PlaceEvidence::default() };
        if self.doubt.is_some() {
            self.update_doubt(now);
        }
    }

    /// Takes a failure that says nothing yet about who is at fault. `is_uncalled` if the handler could not be called.
    pub fn failed(&mut self, now: Moment, call: &Attempted, failed: &Failed, is_uncalled: bool) {
        let Some(id) = call.place else { return };
        self.recall(id);
        match call.sign(failed.position) {
            Sign::Answered => return self.succeeded(now, call),
            Sign::Refused(_) => remember(&mut self.refused, failed.position, now),
            Sign::Error => {}
        }
        if call.is_lost {
            remember(&mut self.lost, failed.position, now);
            self.last_loss = Some(now);
        }
        let (hash, position) = (failed.sequence.hash(), failed.position);
        let (unrefuted, mut has_failed_elsewhere) = (self.unrefuted.remove(&position), false);
        for (_, other) in self.places.iter_mut().filter(|(other, _)| **other != id) {
            if let Some(entry) = other.streak.get_mut(&hash).filter(|entry| entry.event.position == position) {
                (entry.has_failed_elsewhere, has_failed_elsewhere) = (true, true);
                entry.successes = if unrefuted.is_some() { self.successes } else { entry.successes };
            }
        }
        let place = self.places.entry(id).or_default();
        place.note_failure(call.is_lost, failed.attempt == 1);
        // After a restart, retries are all that a node knows of an outage.
        let is_new = failed.attempt == 1
            || unrefuted.is_some()
            || (self.successes == 0 && !self.was_refuted && !failed.is_borrowed);
        let is_known = place.streak.get(&hash).is_some_and(|entry| entry.event.position == position);
        if is_new && !is_known && !has_failed_elsewhere && place.streak.len() < STREAK_MAX {
            let (component, sequence) = (failed.sequence.component, Some(failed.sequence.clone()));
            let event = Routed::delivered(position, component, sequence);
            place.streak.insert(hash, Entry::new(event, now, unrefuted.unwrap_or(call.began), self.successes));
        }
        let mut is_own = failed.attempt == 1;
        if let Some(entry) = place.streak.get_mut(&hash) {
            entry.failures = entry.failures.saturating_add(if is_uncalled { OWN_ATTEMPTS } else { 1 });
            entry.successes = if unrefuted.is_some() { self.successes } else { entry.successes };
            is_own = !entry.has_failed_elsewhere;
        }
        if is_own {
            place.failed = place.failed.max(call.began);
        }
        if failed.attempt == 1 && matches!(place.ejection, Some(Ejection::OnTrial(_))) {
            place.eject(now);
        }
        if unrefuted.is_some() {
            self.doubt = self.doubt.map(|(since, _)| (since, self.successes));
        }
        self.update_doubt(now);
    }

    /// Takes a handler's own verdict on an event: it sets the event aside or skips it.
    pub fn decided(&mut self, now: Moment, call: &Attempted, failed: &Failed) {
        if call.sign(failed.position) == Sign::Answered {
            self.succeeded(now, call);
        }
        let hash = failed.sequence.hash();
        for place in self.places.values_mut() {
            place.streak.retain(|other, entry| (*other, entry.event.position) != (hash, failed.position));
        }
        self.update_doubt(now);
    }

    /// Returns what a failure means for its event, if another attempt may help: [`RetryDecision::Retry`] if the
    /// evidence points at the event.
    pub fn decide_retry(&mut self, now: Moment, call: &Attempted, failed: &Failed) -> RetryDecision {
        let Some(id) = call.place else { return RetryDecision::Retry };
        let is_doubted = self.doubts(id);
        let place = self.places.entry(id).or_default();
        let is_alone = call.is_alone && (!call.takes_rows || failed.attempt >= OWN_ATTEMPTS);
        let may_be_bystander = (call.is_lost && !is_alone) || call.began < self.recovered;
        let refusal = match call.sign(failed.position) {
            Sign::Refused(refusal) if is_doubted || !may_be_bystander => refusal,
            Sign::Answered => return RetryDecision::Retry,
            _ if is_doubted || may_be_bystander => return RetryDecision::Doubted,
            _ => return RetryDecision::Retry,
        };
        if is_doubted {
            // An endpoint that is down gets few requests. Now and then a segment tries its next event, in case only the
            // previous ones are bad.
            let (probed, wait) = *place.probe.get_or_insert((now, PROBE_WAIT_STEP));
            if failed.is_dead_letter || now < probed.after(wait) {
                return RetryDecision::Wait;
            }
            place.probe = Some((now, PROBE_WAIT_MAX.min(wait + PROBE_WAIT_STEP)));
            return RetryDecision::Doubted;
        }
        // A request that was under way is no evidence.
        let since = |first: &Moment| *first < now && place.success.is_some_and(|(_, began)| began >= *first);
        let is_final = match refusal {
            Refusal::Invalid => failed.attempt > 1,
            Refusal::NotFound if failed.attempt >= NOT_FOUND_ATTEMPTS_MAX => true,
            Refusal::NotFound => failed.attempt > 1 && self.refused.get(&failed.position).is_some_and(since),
            Refusal::Other => false,
        };
        if is_final { RetryDecision::Dead } else { RetryDecision::Retry }
    }

    /// Returns the workers that should not get an event, the worst last. One that has failed before avoids all that are
    /// failing, after its first attempts at one of them.
    #[must_use]
    pub fn avoided(&self, hash: u64, position: Position, is_retry: bool) -> Vec<PlaceId> {
        let mut entries = self.places.iter().filter_map(|(id, place)| Some((id, place.streak.get(&hash)?)));
        let entry = entries.find(|(_, it)| it.event.position == position);
        if !entry.map_or(is_retry, |(_, it)| it.failures >= OWN_ATTEMPTS || it.has_failed_elsewhere) {
            return Vec::new();
        }
        let here = self.places.iter().filter(|(_, place)| place.streak.values().any(Entry::is_open)).map(|(id, _)| id);
        self.failing_elsewhere.keys().chain(here).chain(entry.map(|(id, _)| id)).copied().collect()
    }

    /// Returns whether an event has to be the only suspect in flight at this one of so many `attempts`.
    #[must_use]
    pub fn runs_alone(&self, now: Moment, position: Position, attempt: u32, attempts: u32) -> bool {
        // The attempt before the last one, too: otherwise it could end the last attempt at another event.
        let is_late = attempt > 1 && attempt.saturating_add(1) >= attempts;
        if self.lost.contains_key(&position) {
            // A first attempt after a loss is that of a dead event which is retried.
            return is_late || attempt == 1 || attempt >= OWN_ATTEMPTS;
        }
        is_late && self.last_loss.max(self.last_late).is_some_and(|lost| now.since(lost) < LOSS_REMEMBERED)
    }

    /// Compares the streaks with the state of the log, and ejects and readmits places. Returns the dead sequences that
    /// are to be retried, because their events were not at fault. `has_other` tells whether a place is not the last.
    pub fn review(
        &mut self,
        now: Moment,
        (state, id, me): (&State, ProcessorId, NodeId),
        has_other: impl Fn(PlaceId) -> bool,
    ) -> Vec<SequenceKey> {
        let Some(processor) = state.processors.get(&id) else { return Vec::new() };
        if core::mem::replace(&mut self.generation, processor.generation) != processor.generation {
            self.places.values_mut().for_each(|place| (place.streak, place.acquitted) = Default::default());
            self.exited.clear();
        }
        let others = || state.troubles.get(&id).into_iter().flat_map(|it| &it.nodes).filter(|(node, _)| **node != me);
        self.elsewhere = others().map(|(_, trouble)| usize::from(trouble.failing)).sum();
        let ejected: Vec<_> =
            others().flat_map(|(_, it)| &it.ejected_workers).map(|it| PlaceId((*it).into())).collect();
        for id in &ejected {
            self.places.entry(*id).or_default();
        }
        self.hear(now, others().flat_map(|(_, trouble)| &trouble.failing_workers));
        let sound: Vec<_> = others().flat_map(|(_, it)| &it.sound_workers).map(|it| PlaceId((*it).into())).collect();
        let is_owned = |hash| processor.segment_of(hash).is_some_and(|(_, record)| record.claim.owner == Some(me));
        for (id, place) in &mut self.places {
            place.compare(now, state, processor, me);
            if sound.contains(id) {
                (place.acquitted, place.heard) = (None, None);
            }
            // No success may ever end the streak of a place that has lost its segments.
            if self.doubt.is_none() && place.ejection.is_none() {
                place.streak.retain(|hash, entry| {
                    entry.is_open() || is_owned(*hash) || now.since(entry.since) < LOST_STREAK_TIME
                });
            }
        }
        let failing = self.streaks().count() + self.elsewhere;
        let succeeds_elsewhere = others().any(|(_, trouble)| trouble.succeeds);
        let is_common = self.doubt.is_some() && self.elsewhere > 0 && !succeeds_elsewhere;
        for (id, place) in &mut self.places {
            // An outage may come and go while a place has no event.
            if is_common {
                (place.acquitted, place.heard) = (None, None);
            }
            let others_succeed = succeeds_elsewhere || place.streak.values().any(|it| it.successes < self.successes);
            let is_lone = place.ejection.is_none() && place.streak.len() == failing && others_succeed;
            place.decide(now, *id != GONE && has_other(*id), is_lone, ejected.contains(id));
        }
        self.update_doubt(now);
        if succeeds_elsewhere && self.succeeds_elsewhere.is_none() && self.has_doubted_without_success(now) {
            self.recovered = now.after(RECOVERY_TIME);
        }
        self.was_refuted |= succeeds_elsewhere;
        let was_said = self.doubt.is_some() && (succeeds_elsewhere || self.succeeds_elsewhere.is_some());
        self.succeeds_elsewhere = was_said.then_some(succeeds_elsewhere);
        self.adopt_dead(now, state, processor, me);
        let doubted = self.places.iter().filter(|(id, _)| self.doubts(**id));
        let entries = doubted.flat_map(|(_, place)| place.streak.values().map(move |entry| (place, entry)));
        entries
            .filter(|(place, it)| self.revives(now, place, it))
            .filter_map(|(_, it)| it.event.sequence.clone())
            .collect()
    }

    /// Records that a sequence from [`review`](Self::review) is retried. That happens once in a streak, and once in all
    /// for an event that was lost.
    pub fn revived(&mut self, now: Moment, sequence: &SequenceKey) {
        for entry in self.places.values_mut().filter_map(|place| place.streak.get_mut(&sequence.hash())) {
            entry.was_revived = true;
            remember(&mut self.revived, entry.event.position, now);
        }
    }

    /// Returns what the other nodes have to know.
    #[must_use]
    pub fn trouble(&self, now: Moment) -> Trouble {
        let failing = self.entries().filter(|entry| now.since(entry.since) >= ANNOUNCE_AFTER).count();
        let ejected = || self.ejections().filter(|(_, it)| matches!(it, Ejection::Until(_))).map(|(id, _)| id);
        let has_succeeded = |since| self.places.values().filter_map(|it| it.success).any(|(_, began)| began >= since);
        let failing_workers = self.places.iter().filter_map(|(id, place)| {
            let has_acquittal = place.has_recent_acquittal(now);
            let fails =
                has_acquittal || place.streak.values().any(|it| it.is_open() && now.since(it.since) >= ANNOUNCE_AFTER);
            Some((id.instance().filter(|_| fails)?, has_acquittal))
        });
        let is_sound =
            |place: &PlaceEvidence| place.heard.is_none() && place.success.is_some() && place.streak.is_empty();
        let accused = self.failing_elsewhere.iter().filter(|(_, has_acquittal)| **has_acquittal).map(|(id, _)| id);
        let sound = accused.filter(|id| self.places.get(id).is_some_and(is_sound)).filter_map(|id| id.instance());
        Trouble {
            sound_workers: sound.take(ANNOUNCED_MAX).collect(),
            failing_workers: failing_workers.take(ANNOUNCED_MAX).collect(),
            failing: failing.min(FAILURES_MIN) as u8,
            succeeds: failing == 0 && self.doubt.is_some_and(|(since, _)| has_succeeded(since)),
            is_ejected: ejected().any(|id| id == PlaceId::NODE),
            ejected_workers: ejected().filter_map(PlaceId::instance).take(ANNOUNCED_MAX).collect(),
            ..Trouble::default()
        }
    }

    /// Returns the places that are ejected or on trial.
    pub fn ejections(&self) -> impl Iterator<Item = (PlaceId, Ejection)> {
        self.places.iter().filter_map(|(id, place)| Some((*id, place.ejection?)))
    }

    /// Returns whether nothing has succeeded on this node since events are in doubt; `None` if they are not.
    #[must_use]
    pub fn sees_outage(&self, now: Moment) -> Option<bool> {
        self.time_without_success(now).map(|time| time >= self.outage_after())
    }

    /// Returns whether a [`review`](Self::review) can find something new without a new result or an operator's change.
    #[must_use]
    pub fn is_unsettled(&self, now: Moment) -> bool {
        let is_recent = |since: Moment| now.since(since) <= self.outage_after() + OUTAGE_AFTER;
        let is_open = |place: &PlaceEvidence| place.streak.values().any(|it| it.is_open() || is_recent(it.since));
        self.doubt.is_some_and(|(since, _)| is_recent(since))
            || self.places.values().any(|place| place.ejection.is_some() || place.accused.is_some() || is_open(place))
            || self.places.iter().any(|(id, place)| *id != PlaceId::NODE && place.has_recent_acquittal(now))
    }

    /// Returns whether a success would change nothing that was concluded.
    #[must_use]
    pub fn is_clear(&self) -> bool {
        self.doubt.is_none()
            && self
                .places
                .values()
                .all(|place| place.streak.is_empty() && place.ejection.is_none() && place.heard.is_none())
    }

    /// Takes what the other nodes say of workers. A success here refutes what was said before.
    fn hear<'a>(&mut self, now: Moment, workers: impl Iterator<Item = &'a (u32, bool)>) {
        let before = core::mem::take(&mut self.failing_elsewhere);
        for (instance, has_acquittal) in workers {
            let id = PlaceId((*instance).into());
            *self.failing_elsewhere.entry(id).or_default() |= has_acquittal;
            if *has_acquittal && before.get(&id) != Some(&true) {
                self.places.entry(id).or_default().heard = Some(now);
            }
        }
        for (id, place) in &mut self.places {
            place.heard.take_if(|_| self.failing_elsewhere.get(id) != Some(&true));
        }
    }

    /// Returns for how long too many sequences have failed without a success; `None` if events are not in doubt.
    fn time_without_success(&self, now: Moment) -> Option<Duration> {
        let (since, successes) = self.doubt?;
        let mut recent: Vec<_> = self.entries().map(|it| it.since).collect();
        recent.sort_unstable();
        let since = if successes == self.successes { Some(&since) } else { recent.get(FAILURES_MIN - 1) };
        Some(since.map_or(Duration::ZERO, |since| now.since(*since)))
    }

    fn outage_after(&self) -> Duration {
        let is_after_loss = |(lost, (since, _)): (Moment, (Moment, _))| lost.after(OUTAGE_AFTER) >= since;
        if self.last_loss.zip(self.doubt).is_some_and(is_after_loss) { OUTAGE_AFTER_LOSS } else { OUTAGE_AFTER }
    }

    /// Returns the streaks of the places that are not ejected.
    fn streaks(&self) -> impl Iterator<Item = &Entry> {
        self.places.values().filter(|place| place.ejection.is_none()).flat_map(|place| place.streak.values())
    }

    /// Returns those of their sequences that have begun to fail since the last success at any place of this node.
    fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.streaks().filter(|entry| entry.successes == self.successes)
    }

    fn failing(&self) -> usize {
        self.entries().count() + self.elsewhere
    }

    fn has_doubted_without_success(&self, now: Moment) -> bool {
        self.doubt.is_some_and(|(since, successes)| successes == self.successes && now.since(since) >= OUTAGE_AFTER)
    }

    fn update_doubt(&mut self, now: Moment) {
        if self.failing() < FAILURES_MIN && self.has_doubted_without_success(now) {
            self.recovered = now.after(RECOVERY_TIME);
        }
        self.doubt = (self.failing() >= FAILURES_MIN).then(|| self.doubt.unwrap_or((now, self.successes)));
    }

    /// Returns whether an event of a doubted streak is dead, and is to be retried. One that was lost may have caused
    /// the streak by ending its process, so the failures must have outlasted it.
    fn revives(&self, now: Moment, place: &PlaceEvidence, entry: &Entry) -> bool {
        let (Some(dead), position) = (entry.dead.filter(|_| !entry.was_revived), entry.event.position) else {
            return false;
        };
        let is_outlasted = place.ejection.is_some()
            || self.last_loss.is_some_and(|lost| lost > dead.after(ANNOUNCE_AFTER))
            || self.sees_outage(now) == Some(true);
        !self.lost.contains_key(&position) || (is_outlasted && !self.revived.contains_key(&position))
    }

    /// Returns whether a failure at a place says nothing about its event.
    fn doubts(&self, id: PlaceId) -> bool {
        let is_refuted = self.succeeds_elsewhere == Some(true) && self.entries().count() < FAILURES_MIN;
        let doubt = self.doubt.filter(|_| !is_refuted);
        let Some(place) = self.places.get(&id) else { return doubt.is_some() };
        let has_succeeded_since = |successes| place.success.is_some_and(|(last, _)| last > successes);
        place.ejection.is_some()
            || place.streak.len() >= FAILURES_MIN
            || doubt.is_some_and(|(_, successes)| !has_succeeded_since(successes))
    }
}

/// Adds an event unless it is known, and forgets the oldest one if there are too many.
fn remember(events: &mut BTreeMap<Position, Moment>, position: Position, now: Moment) {
    if events.len() >= REMEMBERED_MAX && !events.contains_key(&position) {
        events.pop_first();
    }
    events.entry(position).or_insert(now);
}
