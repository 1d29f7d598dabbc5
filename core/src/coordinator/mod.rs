//! A coordinator: one processor on one node. It knows which segments the node owns, reads the log for them, feeds their
//! segment workers, and reports their progress to the log.
//!
//! **Reading.** Each segment has a position to read from. The lowest position among the segments with room is read, one
//! block at a time, and its events are passed to the segments with room whose position is in the block: segments at the
//! same position share a read, and a slow segment delays only itself (P6).
//!
//! **Progress.** One [`Progress`](crate::command::Progress) at a time is in flight. No segment is fed more than a batch
//! beyond what the log has acknowledged, so when a node is killed, at most one batch per segment is handled again.
//! Progress over foreign events alone may wait; without new events nothing is sent and no timer runs.
//!
//! **Handing over.** A segment that must leave is drained first: its segment worker finishes its running handlers, the
//! last progress is acknowledged, and then one entry passes on token and claim.

mod emissions;
mod feed;
mod hook;
mod loans;
mod message;
mod outbox;
mod owned_segment;
mod processor_view;
mod progress;
mod room;
#[cfg(test)]
mod tests;
mod throttle;

use alloc::{
    boxed::Box,
    collections::{BTreeMap, btree_map},
    string::String,
    vec::Vec,
};

pub use self::{
    hook::Hook,
    message::{Bounds, Effect, Input, WorkerId},
    owned_segment::{Halt, PREPARING, STALLED, SegmentStatus},
    processor_view::{ProcessorView, SegmentView, SequenceView},
};
use self::{
    hook::HookRun,
    loans::Loans,
    outbox::Outbox,
    owned_segment::{OwnedSegment, Phase},
    room::Room,
    throttle::Throttle,
};
use crate::{
    claim::Motion,
    command::{RefusalReason, Stale},
    common::{Moment, Position, ProcessorId, SegmentId},
    processor::dead_letter::SequenceKey,
    segment_worker::{EventNames, Report, SetAsideSequence, SetAsideSequences},
};

/// See the [module](self).
#[derive(Clone, Debug)]
pub struct Coordinator {
    processor: ProcessorId,
    bounds: Bounds,
    view: Option<ProcessorView>,
    head: Position,
    /// Boxed, since half of the places in such a map are empty, and a node may own very many.
    segments: BTreeMap<SegmentId, Box<OwnedSegment>>,
    loans: Loans,
    /// The number of segment workers made so far.
    workers_started: u64,
    reading: bool,
    /// The positions whose events are being downloaded.
    fetching: Vec<Position>,
    /// Where the last read began.
    read_from: Position,
    /// Since when progress over foreign events waits.
    foreign_since: Option<Moment>,
    /// The segment with which the next progress begins: the first one for which the last progress had no room.
    first_unsent: Option<SegmentId>,
    /// When each sequence that is set aside is due, kept as long as the log says the same about it.
    due: BTreeMap<SequenceKey, (SequenceView, Option<Moment>)>,
    /// The same sequences for the actor of each segment, and under `None` those that are lent to this node.
    set_aside: BTreeMap<Option<SegmentId>, SetAsideSequences>,
    hook: HookRun,
    throttle: Throttle,
}

impl Coordinator {
    /// Makes a coordinator that knows nothing yet.
    #[must_use]
    pub fn new(processor: ProcessorId, bounds: Bounds) -> Self {
        Self {
            processor,
            bounds,
            view: None,
            head: Position(0),
            segments: BTreeMap::new(),
            loans: Loans::default(),
            workers_started: 0,
            reading: false,
            fetching: Vec::new(),
            read_from: Position(0),
            foreign_since: None,
            first_unsent: None,
            due: BTreeMap::new(),
            set_aside: BTreeMap::new(),
            hook: HookRun::None,
            throttle: Throttle::default(),
        }
    }

    /// Takes one input and returns its effects.
    pub fn step<T: EventNames>(&mut self, now: Moment, input: Input<T>) -> Vec<Effect<T>> {
        let mut effects = Vec::new();
        let mut tick = false;
        match input {
            Input::ProcessorView(view) => self.apply_view(now, view, &mut effects),
            Input::SessionLost => self.lose_session(&mut effects),
            Input::Head(head) => self.head = self.head.max(head),
            Input::Block { from, to, works } => self.block(now, from, to, works, &mut effects),
            Input::Fetching(position) => {
                self.reading = false;
                self.fetching.push(position);
            }
            Input::Fetched(position) => self.fetching.retain(|other| *other != position),
            Input::Unnamed { position, cause } => self.unnamed(now, position, &cause),
            Input::Report(worker, report) => self.report(worker, report),
            Input::WorkerPaused(worker) => {
                if let Some(owned) = self.segment_of_worker(worker) {
                    owned.is_paused = true;
                }
            }
            Input::WorkerFailed(worker, cause) => self.worker_failed(now, worker, cause),
            Input::ProgressAnswered(answer) => self.progress_answered(now, answer, &mut effects),
            Input::HandOverAnswered(segment, answer) => self.hand_over_answered(now, segment, answer),
            Input::HookRan(hook, result) => self.hook.ran(now, &hook, result, self.bounds.restart_delay),
            Input::Tick => tick = true,
            Input::Woken => {}
        }
        self.wake(now, &mut effects);
        self.read(now, &mut effects);
        self.hand_over(now, &mut effects);
        self.return_loans(&mut effects);
        self.send_progress(now, tick, &mut effects);
        effects
    }

    /// Returns the status of its segments, for display.
    pub fn segments(&self) -> impl Iterator<Item = SegmentStatus> {
        let (preparing, failure) = (self.view.as_ref().is_some_and(|view| view.preparing), self.hook.failure());
        self.segments.values().map(move |owned| match owned.status() {
            status if preparing => SegmentStatus {
                phase: if failure.is_some() { STALLED } else { PREPARING },
                reason: Some(failure.map_or(Halt::Preparing, |(cause, _)| Halt::HookFailed(cause.into()))),
                until: failure.map(|(_, until)| until),
                ..status
            },
            status => status,
        })
    }

    /// Returns for each segment with a segment worker about how many of its events are not read yet.
    pub fn unread(&self) -> impl Iterator<Item = (SegmentId, u64)> {
        let working = self.segments.iter().filter(|(_, owned)| owned.worker.is_some());
        working.map(|(id, owned)| (*id, owned.unread(self.head)))
    }

    /// Returns whether no handler runs whose result the log could get, and the log has acknowledged all results: a node
    /// that ends has nothing to wait for. Events that paused segment workers hold, or wait with, are left to the next
    /// owner.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        let lent = !self.loans.outbox.has_dead_letters();
        !self.is_in_flight() && self.segments.values().all(|owned| owned.is_settled()) && lent
    }

    /// Returns whether a progress awaits its answer. The outbox of the loans takes part in every progress, if only with
    /// nothing, and outlives sessions: so this is recorded there and nowhere else.
    const fn is_in_flight(&self) -> bool {
        self.loans.outbox.is_in_flight()
    }

    /// Returns its segment workers.
    fn workers(&self) -> impl Iterator<Item = WorkerId> {
        self.segments.values().filter_map(|owned| owned.worker).chain(self.loans.worker)
    }

    /// Applies the present state of the log: segments are added, removed, moved or kept.
    fn apply_view<T>(&mut self, now: Moment, view: ProcessorView, effects: &mut Vec<Effect<T>>) {
        let is_reset = self.view.as_ref().is_some_and(|before| before.generation != view.generation);
        let removed: Vec<_> = self
            .segments
            .iter()
            .filter(|(id, owned)| view.segments.get(id).is_none_or(|segment| segment.epoch != owned.epoch))
            .map(|(id, _)| *id)
            .collect();
        let mut handled = BTreeMap::new();
        for id in removed {
            if let Some(mut owned) = self.segments.remove(&id) {
                owned.stop(effects);
                handled.insert(owned.segment, owned.handled_before_reset(is_reset));
            }
        }
        let paused = self.view.as_ref().is_some_and(|before| before.paused != view.paused);
        if is_reset || self.view.as_ref().is_some_and(|before| before.loans_from != view.loans_from) {
            self.loans.reset(effects);
        }
        // Events that wait for a segment worker would be handled at the earlier rate.
        let is_slower =
            |before: &ProcessorView| view.limit.is_some_and(|limit| before.limit.is_none_or(|than| limit < than));
        let needs_workers = |before: &ProcessorView| {
            is_slower(before)
                || view.is_automatic != before.is_automatic
                || !view.definition.works_as(&before.definition)
        };
        if self.view.as_ref().is_some_and(needs_workers) {
            self.segments.values_mut().for_each(|owned| owned.replace_worker(now, effects));
            self.loans.replace_worker(effects);
        }
        self.hook.update(view.hook.as_ref(), effects);
        self.update_due(now, &view);
        self.divide_set_aside();
        for (id, segment) in &view.segments {
            match self.segments.entry(*id) {
                btree_map::Entry::Vacant(place) => {
                    let handled = handled.get(&segment.segment).copied().unwrap_or_default();
                    place.insert(Box::new(OwnedSegment::new(segment, handled)));
                }
                btree_map::Entry::Occupied(mut place) => place.get_mut().update(now, segment, effects),
            }
        }
        if paused {
            self.segments.values_mut().for_each(|owned| owned.is_paused = false);
            effects.extend(self.workers().map(|worker| Effect::SetPaused(worker, view.paused)));
        }
        self.view = Some(view);
        self.inform_workers(now, effects);
    }

    /// Remembers when each sequence that is set aside is due. That is computed once, when the log first says so, and
    /// measured on this node's own clock from then on: the same information again does not change it.
    fn update_due(&mut self, now: Moment, view: &ProcessorView) {
        // Both maps are in the order of their keys.
        let mut before = self.due.iter().peekable();
        let due = view.set_aside.iter().map(|(sequence, set_aside)| {
            while before.next_if(|(key, _)| *key < sequence).is_some() {}
            let known = before.next_if(|(key, _)| *key == sequence).filter(|(_, (known, _))| known.same_try(set_aside));
            let at = known.map_or_else(|| set_aside.remaining.map(|wait| now.after(wait)), |(_, (_, at))| *at);
            (sequence.clone(), (*set_aside, at))
        });
        self.due = due.collect();
    }

    /// Divides the sequences that are set aside among the segment workers.
    fn divide_set_aside(&mut self) {
        let mut sets = BTreeMap::<_, Vec<_>>::new();
        for (sequence, &(set_aside, due)) in &self.due {
            let SequenceView { position, attempts, mask, revision, wait, replaying, unlisted, is_recalled, .. } =
                set_aside;
            let waits = |lease| SetAsideSequence {
                position,
                attempts,
                record: set_aside.record,
                has_failed: set_aside.has_failed,
                due,
                lease,
                mask,
                revision,
                wait,
                replaying,
                unlisted,
                is_recalled,
            };
            if let Some(lease) = set_aside.loan_lease {
                sets.entry(None).or_default().push((sequence.clone(), waits(Some(lease))));
            }
            if set_aside.is_owned {
                sets.entry(Some(set_aside.segment)).or_default().push((sequence.clone(), waits(set_aside.own_lease)));
            }
        }
        self.set_aside = sets.into_iter().map(|(worker, set)| (worker, set.into_iter().collect())).collect();
    }

    /// Informs every segment worker of what is set aside in its segment; starts segment workers that only dead letters
    /// need.
    fn inform_workers<T>(&mut self, now: Moment, effects: &mut Vec<Effect<T>>) {
        let Some(view) = &self.view else { return };
        for (id, owned) in &mut self.segments {
            let mut set = self.set_aside.get(&Some(*id)).cloned().unwrap_or_default();
            let mut refused = BTreeMap::new();
            for (sequence, position) in owned.outbox.refused_sequences() {
                refused.entry(sequence).or_insert(SetAsideSequence::untried(position));
            }
            if !refused.is_empty() {
                set = refused.into_iter().chain(set.iter().cloned()).collect();
            }
            if set == owned.set_aside && owned.outbox.settled() == owned.known_settled {
                // The next comparison is then one of clones.
                owned.set_aside = set;
                continue;
            }
            if owned.worker.is_none() && !set.is_empty() && owned.phase == Phase::Owned {
                self.workers_started += 1;
                owned.start(now, self.workers_started, view, self.bounds, effects);
            }
            if let Some(worker) = owned.worker {
                effects.push(Effect::UpdateSetAside(worker, owned.outbox.settled(), set.clone()));
                owned.known_settled = owned.outbox.settled();
                owned.set_aside = set;
            }
        }
        let lent = self.set_aside.get(&None).cloned().unwrap_or_default();
        self.loans.inform_worker(lent, view, self.bounds, &mut self.workers_started, effects);
    }

    fn lose_session<T>(&mut self, effects: &mut Vec<Effect<T>>) {
        effects.extend(self.workers().map(Effect::Stop));
        self.segments.clear();
        self.hook.update(None, effects);
        self.loans.lose_session();
        self.view = None;
        self.foreign_since = None;
    }

    /// Restarts segments whose restart is due, and stops segment workers that have been idle for long.
    fn wake<T>(&mut self, now: Moment, effects: &mut Vec<Effect<T>>) {
        if self.view.is_none() {
            return;
        }
        let mut woken = self.loans.restart_if_due(now);
        let mut next = self.loans.restart_at.into_iter().chain(self.hook.wake(now, effects)).min();
        for owned in self.segments.values_mut() {
            woken |= owned.restart_if_due(now);
            let until = match owned.phase {
                Phase::WaitingToRestart(until, _) => Some(until),
                _ => owned
                    .stop_if_idle(now, self.bounds.idle_timeout, effects)
                    .or(owned.outbox.refusal().map(|(_, until)| until)),
            };
            let until = until.filter(|until| *until > now);
            next = until.into_iter().chain(next).min();
        }
        effects.extend(next.map(Effect::WakeAt));
        if woken {
            self.inform_workers(now, effects);
        }
    }

    /// Takes an [`Input::Report`] without its effects, which the next [`step`](Self::step) has. A step visits every
    /// segment, so many reports should share one.
    pub fn report(&mut self, worker: WorkerId, report: Report) {
        if self.loans.worker == Some(worker) {
            self.loans.reported(report);
        } else if let Some(owned) = self.segment_of_worker(worker) {
            owned.reported(report);
        }
    }

    fn worker_failed(&mut self, now: Moment, worker: WorkerId, cause: String) {
        let until = now.after(self.bounds.restart_delay);
        if self.loans.worker == Some(worker) {
            self.loans.worker_failed(until);
        } else if let Some(owned) = self.segment_of_worker(worker) {
            owned.worker_failed(until, cause);
        }
    }

    fn segment_of_worker(&mut self, worker: WorkerId) -> Option<&mut OwnedSegment> {
        self.segments.get_mut(&worker.segment?).map(|owned| &mut **owned).filter(|owned| owned.worker == Some(worker))
    }

    /// Takes the log's answer to the progress in flight.
    fn progress_answered<T>(&mut self, now: Moment, answer: Result<Vec<Stale>, ()>, effects: &mut Vec<Effect<T>>) {
        let Ok(stale) = answer else {
            self.outboxes().for_each(|outbox| outbox.take_back(now));
            return self.inform_workers(now, effects);
        };
        // Any other refusal means that the log has a newer state, which the view shows.
        for Stale { segment, reason, .. } in stale {
            let (Some(segment), RefusalReason::Limit(limit)) = (segment, reason) else { continue };
            let low =
                self.view.as_ref().and_then(|view| view.segments.get(&segment)).map(|segment| segment.token.low());
            if let (Some(owned), Some(low)) = (self.segments.get_mut(&segment), low) {
                owned.outbox.refuse(now, self.bounds.restart_delay, limit, low);
            }
        }
        self.outboxes().for_each(Outbox::acknowledge);
        self.inform_workers(now, effects);
    }

    /// Returns all outboxes. Each takes part in every progress.
    fn outboxes(&mut self) -> impl Iterator<Item = &mut Outbox> {
        self.segments.values_mut().map(|owned| &mut owned.outbox).chain([&mut self.loans.outbox])
    }

    fn hand_over_answered(&mut self, now: Moment, segment: SegmentId, answer: Result<(), ()>) {
        if let Some(owned) = self.segments.get_mut(&segment)
            && answer.is_err()
        {
            owned.hand_over_failed(now);
        }
    }

    /// Continues with segments that must leave: drains, waits, hands over, or postpones.
    fn hand_over<T>(&mut self, now: Moment, effects: &mut Vec<Effect<T>>) {
        let Some(view) = &self.view else { return };
        let in_flight = self.is_in_flight();
        let mut stayed = !in_flight && !view.returns_loans && self.loans.stop_if_drained(effects);
        for (id, owned) in &mut self.segments {
            let Some(segment) = view.segments.get(id) else { continue };
            let to = match segment.motion {
                Motion::Stay => {
                    owned.postpone(now, self.bounds, effects);
                    stayed |= !in_flight && owned.cancel_leaving(effects);
                    continue;
                }
                Motion::To(node) => Some(node),
                Motion::Release => None,
            };
            let Some(next) = owned.leave(now, self.bounds, view.draining, in_flight, effects) else { continue };
            effects.push(Effect::HandOver { segment: *id, epoch: owned.epoch, next, to });
        }
        if stayed {
            self.inform_workers(now, effects);
            self.read(now, effects);
        }
    }

    /// Returns all loans if the node has to, once none of its handlers has any of their dead letters.
    fn return_loans<T>(&mut self, effects: &mut Vec<Effect<T>>) {
        if self.view.as_ref().is_none_or(|view| !view.returns_loans) {
            return;
        }
        let lent = self.due.iter().filter_map(|(sequence, (set_aside, _))| Some((set_aside.loan_lease?, sequence)));
        self.loans.return_all(lent, effects);
    }
}
