//! One of the node's segments, as its coordinator sees it.

use alloc::{boxed::Box, collections::VecDeque, string::String, vec::Vec};

use super::{Bounds, Effect, ProcessorView, Room, SegmentView, WorkerId, outbox::Outbox};
use core::time::Duration;

use crate::{
    claim::Motion,
    command::{DeadLetterMove, Emission, LimitReached},
    common::{Epoch, Moment, Position, SegmentId},
    processor::dead_letter::{Failure, SequenceKey, Weight},
    segment::{Segment, token::Token},
    segment_worker::{EventNames, Report, SetAsideSequences, Work},
};

/// One of the node's segments.
#[derive(Clone, Debug)]
pub(super) struct OwnedSegment {
    pub(super) segment: Segment,
    pub(super) epoch: Epoch,
    /// Its token in the log: events that it has passed are not wanted again.
    token: Token,
    /// This node had handled all events before this position when the processor was reset, although the log did not
    /// know it yet.
    handled: Position,
    pub(super) phase: Phase,
    /// The next position to read.
    pub(super) from: Position,
    /// The events that it was lately fed, and the positions among which they were.
    density: (u64, u64),
    /// Whether the read in progress includes its events.
    pub(super) is_read: bool,
    /// The present segment worker, if any.
    pub(super) worker: Option<WorkerId>,
    /// Whether the segment worker is paused and none of its handlers runs.
    pub(super) is_paused: bool,
    /// Events fed and not reported done, each with its bytes. Reports always cover the first of them.
    pub(super) unfinished: VecDeque<(Position, usize)>,
    /// The bytes of all of them.
    pub(super) unfinished_bytes: usize,
    /// When it ran out of work.
    idle_since: Option<Moment>,
    /// What its segment worker reported and the log has not acknowledged.
    pub(super) outbox: Outbox,
    /// When a hand-over that may not have been processed is sent again.
    hand_over_after: Moment,
    /// When the log is told again that its events have no names here.
    stall_after: Moment,
    /// The end of the back-off with which its segment worker has started.
    inherited_due: Moment,
    /// The last report that the segment worker knows to be settled.
    pub(super) known_settled: u64,
    /// What the segment worker knows to be set aside.
    pub(super) set_aside: SetAsideSequences,
}

/// The wait before a hand-over that may not have been processed is sent again.
const HAND_OVER_AGAIN: Duration = Duration::from_millis(200);

/// The wait before the log is told again that a segment cannot be handled here: other nodes may be able to by then.
const STALL_AGAIN: Duration = Duration::from_secs(60);

/// The events from which their density in the log is estimated.
const DENSITY_EVENTS: u64 = 1_024;

/// What is being done with the segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// Events are read and fed.
    Owned,
    /// Its segment worker finishes the running handlers, since then.
    Draining(Moment),
    /// No handler runs any more.
    Drained,
    /// The entry that hands it over is in flight.
    HandingOver,
    /// Its handler runs too long: the move is postponed until the handler ends.
    Postponed,
    /// Its segment worker failed: it continues at that moment, with a new one.
    WaitingToRestart(Moment, Box<str>),
}

/// The phase of a segment that does not proceed, because a limit is reached or its segment worker failed.
pub const STALLED: &str = "stalled";

/// The phase of a segment that waits until a replay is prepared.
pub const PREPARING: &str = "preparing";

/// The reason why a segment does not proceed, or why its move does not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Halt {
    /// A limit is reached.
    Limit(LimitReached),
    /// Its move is postponed: the handler runs too long.
    HandOverPostponed,
    /// Its segment worker failed, for this reason.
    WorkerFailed(String),
    /// The hook that prepares the replay has not ended.
    Preparing,
    /// The hook that prepares the replay failed, for this reason.
    HookFailed(String),
}

/// The status of a segment, for display.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentStatus {
    /// The segment.
    pub segment: SegmentId,
    /// The epoch of its claim.
    pub epoch: Epoch,
    /// The phase, as one word.
    pub phase: &'static str,
    /// Its position, whether or not it was sent already.
    pub next: Position,
    /// Events fed and not done.
    pub unfinished: usize,
    /// Whether it has a segment worker.
    pub has_worker: bool,
    /// The reason why it does not proceed, if it does not.
    pub reason: Option<Halt>,
    /// When it proceeds again, if the wait ends by itself.
    pub until: Option<Moment>,
}

impl OwnedSegment {
    pub(super) fn new(segment_view: &SegmentView, handled: Position) -> Self {
        let from = segment_view.token.low();
        Self {
            segment: segment_view.segment,
            epoch: segment_view.epoch,
            token: segment_view.token.clone(),
            handled,
            // A claim that was renewed during a move gets no further calls, each of which could renew it again.
            phase: if segment_view.motion == Motion::Stay { Phase::Owned } else { Phase::Drained },
            from,
            density: (0, 0),
            is_read: false,
            worker: None,
            is_paused: false,
            unfinished: VecDeque::new(),
            unfinished_bytes: 0,
            idle_since: None,
            outbox: Outbox::new(from),
            hand_over_after: Moment(0),
            stall_after: Moment(0),
            inherited_due: Moment(0),
            known_settled: 0,
            set_aside: SetAsideSequences::default(),
        }
    }

    pub(super) fn status(&self) -> SegmentStatus {
        let (phase, reason, until) = match &self.phase {
            Phase::Owned if let Some((limit, until)) = self.outbox.refusal() => {
                (STALLED, limit.cloned().map(Halt::Limit), Some(until))
            }
            Phase::Owned if !self.unfinished.is_empty() => ("handling", None, None),
            Phase::Owned if !self.set_aside.is_empty() => ("waiting", None, None),
            Phase::Owned => ("idle", None, None),
            Phase::Draining(_) | Phase::Drained | Phase::HandingOver => ("handing-over", None, None),
            Phase::Postponed => ("handling", Some(Halt::HandOverPostponed), None),
            Phase::WaitingToRestart(until, why) => {
                (STALLED, Some(Halt::WorkerFailed(why.as_ref().into())), Some(*until))
            }
        };
        let (segment, epoch, next) = (self.segment.name(), self.epoch, self.token());
        let (unfinished, has_worker) = (self.unfinished.len(), self.worker.is_some());
        SegmentStatus { segment, epoch, phase, next, unfinished, has_worker, reason, until }
    }

    /// Starts its segment worker.
    pub(super) fn start<T>(
        &mut self,
        now: Moment,
        number: u64,
        view: &ProcessorView,
        bounds: Bounds,
        effects: &mut Vec<Effect<T>>,
    ) -> WorkerId {
        let worker = WorkerId { segment: Some(self.segment.name()), number };
        (self.worker, self.is_paused) = (Some(worker), false);
        self.outbox.restart();
        self.known_settled = 0;
        self.set_aside = SetAsideSequences::default();
        let stalled = view.segments.get(&self.segment.name()).and_then(|segment_view| segment_view.stalled);
        self.inherited_due = stalled.map_or(now, |(.., wait)| now.after(wait));
        let stalled = stalled.map(|(position, attempts, wait)| (position, attempts, wait, now));
        let settings = view.settings(Some((self.segment, self.epoch)), stalled, bounds);
        effects.push(Effect::Start(worker, settings));
        if view.paused {
            effects.push(Effect::SetPaused(worker, true));
        }
        worker
    }

    /// Stops its segment worker, if it has one.
    pub(super) fn stop<T>(&mut self, effects: &mut Vec<Effect<T>>) {
        effects.extend(self.worker.take().map(Effect::Stop));
    }

    /// Stops a segment worker that has had nothing to do for a while; returns when to check again.
    pub(super) fn stop_if_idle<T>(
        &mut self,
        now: Moment,
        wait: Duration,
        effects: &mut Vec<Effect<T>>,
    ) -> Option<Moment> {
        let busy = !self.unfinished.is_empty()
            || !self.outbox.is_empty()
            || !self.set_aside.is_empty()
            || self.phase != Phase::Owned;
        if busy || self.worker.is_none() {
            self.idle_since = None;
            return None;
        }
        let until = self.idle_since.get_or_insert(now).after(wait);
        if until > now {
            return Some(until);
        }
        self.idle_since = None;
        self.stop(effects);
        None
    }

    /// Takes new information of the log about it, under the same epoch.
    pub(super) fn update<T>(&mut self, now: Moment, segment_view: &SegmentView, effects: &mut Vec<Effect<T>>) {
        self.token.clone_from(&segment_view.token);
        if self.phase == Phase::Owned && segment_view.motion != Motion::Stay {
            self.begin_leaving(now, effects);
        }
        // The log ends a back-off early when the first worker connects.
        if now < self.inherited_due && segment_view.stalled.is_some_and(|(.., wait)| wait.is_zero()) {
            self.replace_worker(now, effects);
        }
    }

    fn begin_leaving<T>(&mut self, now: Moment, effects: &mut Vec<Effect<T>>) {
        self.phase = match self.worker {
            Some(worker) => {
                effects.push(Effect::Drain(worker));
                Phase::Draining(now)
            }
            None => Phase::Drained,
        };
    }

    /// Replaces its segment worker, if it has one: the segment is drained, and then continues with a new segment
    /// worker, like one whose move was cancelled.
    pub(super) fn replace_worker<T>(&mut self, now: Moment, effects: &mut Vec<Effect<T>>) {
        if self.phase == Phase::Owned && self.worker.is_some() {
            self.begin_leaving(now, effects);
        }
    }

    /// Continues a segment that does not move any more, once the log has acknowledged everything of it. Returns whether
    /// it continues.
    pub(super) fn cancel_leaving<T>(&mut self, effects: &mut Vec<Effect<T>>) -> bool {
        let stays = self.phase == Phase::Drained && self.outbox.is_acknowledged();
        if stays {
            self.stop(effects);
            self.resume();
        }
        stays
    }

    /// Handles a failure of its segment worker. Everything reported remains valid; all other events are handled again.
    pub(super) fn worker_failed(&mut self, until: Moment, why: String) {
        self.worker = None;
        self.phase = match self.phase {
            Phase::Owned | Phase::WaitingToRestart(..) => Phase::WaitingToRestart(until, why.into()),
            Phase::Draining(_) | Phase::Postponed | Phase::Drained => Phase::Drained,
            Phase::HandingOver => Phase::HandingOver,
        };
    }

    /// Continues after a failure of its segment worker, if the restart is due; returns whether it does.
    pub(super) fn restart_if_due(&mut self, now: Moment) -> bool {
        let restarts =
            matches!(self.phase, Phase::WaitingToRestart(until, _) if until <= now) && self.outbox.is_acknowledged();
        if restarts {
            self.resume();
        }
        restarts
    }

    /// Continues with a new segment worker, which is fed what the previous one left. The new segment worker does not
    /// know what the previous one reported, so the log must have acknowledged all of that.
    fn resume(&mut self) {
        debug_assert!(self.worker.is_none() && self.outbox.is_acknowledged());
        self.phase = Phase::Owned;
        self.from = self.done_until();
        self.unfinished.clear();
        self.unfinished_bytes = 0;
        self.set_aside = SetAsideSequences::default();
    }

    /// Returns whether none of its handlers runs, and everything reported is acknowledged.
    pub(super) fn is_settled(&self) -> bool {
        let still =
            self.worker.is_none() || self.is_paused || (self.unfinished.is_empty() && self.set_aside.is_empty());
        still && self.outbox.is_acknowledged()
    }

    /// Blocks it at the event at `position` or the next one that it reads, unless it still handles earlier ones.
    /// `stalled` is what blocked it before.
    pub(super) fn stall(
        &mut self,
        now: Moment,
        position: Position,
        stalled: Option<(Position, u32, Duration)>,
        cause: &str,
    ) {
        if self.phase != Phase::Owned || !self.unfinished.is_empty() || now < self.stall_after {
            return;
        }
        self.stall_after = now.after(STALL_AGAIN);
        let stalled = stalled.filter(|(position, ..)| *position >= self.from);
        let (position, attempt, wait) = stalled.unwrap_or((position.max(self.from), 0, Duration::ZERO));
        let wait_ms = u32::try_from(wait.as_millis()).unwrap_or(u32::MAX);
        let failure = Failure { attempt, cause: cause.into(), wait_ms, random: 0, weight: Weight::Counts };
        let (segment, epoch) = (self.segment.name(), self.epoch);
        self.outbox.add_dead_letters([DeadLetterMove::Stall { segment, epoch, position, failure, unable: true }]);
    }

    /// Returns whether it may be fed.
    ///
    /// At least half a batch must fit, so that reads are worthwhile. If its move is postponed, only a retry may be
    /// taking too long. While the log learns that it is blocked, it may be about to move.
    pub(super) fn has_room(&self, bounds: Bounds) -> bool {
        matches!(self.phase, Phase::Owned | Phase::Postponed)
            && self.outbox.refusal().is_none()
            && !self.outbox.has_stall()
            && self.unacknowledged_events() * 2 <= bounds.batch_events_max
            && self.unfinished_bytes * 2 <= bounds.batch_bytes_max
    }

    /// Returns how many more events and bytes it may be fed.
    pub(super) fn room(&self, bounds: Bounds) -> (usize, usize) {
        let events = bounds.batch_events_max.saturating_sub(self.unacknowledged_events());
        (events, bounds.batch_bytes_max.saturating_sub(self.unfinished_bytes))
    }

    /// Returns how many events would be handled again if the node were killed now and all of them were handled.
    fn unacknowledged_events(&self) -> usize {
        self.unfinished.len() + self.outbox.unacknowledged_events()
    }

    /// Returns whether the event still has to be handled; if so, whether it is a replay.
    pub(super) fn wants<T: EventNames>(&self, work: &Work<T>, view: &ProcessorView) -> Option<bool> {
        let Work { position, hash, .. } = *work;
        if position < self.from || !self.token.wants(hash, position) {
            return None;
        }
        // An event that was never handled before the reset is no replay.
        let is_unhandled = || {
            let (component, sequencing) = view.definition.sequencing.component_of(self.segment);
            let dead_letters = view.dropped.get(&SequenceKey { component, name: work.event.sequence(sequencing) });
            dead_letters.is_some_and(|dead_letters| dead_letters.is_unhandled(position))
        };
        let is_passed = position < self.handled || self.token.replays(hash, position);
        let replays = || is_passed && (view.dropped.is_empty() || !is_unhandled());
        Some(view.follows || (!view.as_new && (replays() || view.committed.contains(hash, position))))
    }

    /// Returns before which position all events are replays after a change of its epoch, because this node had handled
    /// them before the reset of the processor. Events whose handling has left something for the log are none: the log
    /// refuses that.
    pub(super) fn handled_before_reset(&self, is_reset: bool) -> Position {
        if !is_reset {
            return self.handled;
        }
        self.outbox.first_held().map_or_else(|| self.done_until(), |held| held.min(self.done_until())).max(self.handled)
    }

    /// Records that it is fed these events, and that it continues at `from`.
    pub(super) fn fed<T: EventNames>(&mut self, works: &[Work<T>], from: Position) {
        let (events, positions) = self.density;
        let kept = if events > DENSITY_EVENTS { 2 } else { 1 };
        self.density = (events / kept + works.len() as u64, positions / kept + from.0.saturating_sub(self.from.0));
        self.from = from;
        for work in works {
            let bytes = work.event.bytes();
            self.unfinished.push_back((work.position, bytes));
            self.unfinished_bytes += bytes;
        }
    }

    /// Returns about how many of its events before `head` are not read yet.
    pub(super) fn unread(&self, head: Position) -> u64 {
        let (events, positions) = self.density;
        head.0.saturating_sub(self.from.0).saturating_mul(events) / positions.max(1)
    }

    /// Returns the position before which all events are done.
    pub(super) fn token(&self) -> Position {
        match self.outbox.refusal() {
            Some(_) => self.outbox.acknowledged_position(),
            None => self.done_until(),
        }
    }

    /// Returns the position before which all events were reported done.
    fn done_until(&self) -> Position {
        self.unfinished.front().map_or(self.from, |(position, _)| *position)
    }

    /// Returns by how many positions it has moved since the last acknowledgement.
    pub(super) fn unacknowledged_positions(&self) -> u64 {
        self.token().0.saturating_sub(self.outbox.acknowledged_position().0)
    }

    pub(super) fn reported(&mut self, report: Report) {
        let done = self.unfinished.drain(..report.done.min(self.unfinished.len()));
        self.unfinished_bytes -= done.map(|(_, bytes)| bytes).sum::<usize>();
        if report.drained && matches!(self.phase, Phase::Draining(_) | Phase::Postponed) {
            self.phase = Phase::Drained;
        }
        self.outbox.receive(report);
    }

    /// Sends what was reported, as far as there is room, and returns the new token.
    pub(super) fn send(&mut self, now: Moment, room: &mut Room, dead_letters: &mut Vec<DeadLetterMove>) -> Position {
        self.outbox.send(now, self.done_until(), room, dead_letters)
    }

    /// Sends events that its handler emitted, after [`send`](Self::send).
    pub(super) fn emit(&mut self, room: &mut Room, emissions: &mut Vec<Emission>) {
        self.outbox.emit(Some((self.segment.name(), self.epoch)), self.done_until(), room, emissions);
    }

    pub(super) fn hand_over_failed(&mut self, now: Moment) {
        if self.phase == Phase::HandingOver {
            self.phase = Phase::Drained;
            self.hand_over_after = now.after(HAND_OVER_AGAIN);
        }
    }

    /// Continues to handle events if the segment worker, which was asked to end, takes too long.
    pub(super) fn postpone<T>(&mut self, now: Moment, bounds: Bounds, effects: &mut Vec<Effect<T>>) {
        if let Phase::Draining(since) = self.phase {
            let until = since.after(bounds.hand_over_wait);
            if until <= now {
                self.phase = Phase::Postponed;
            } else {
                effects.push(Effect::WakeAt(until));
            }
        }
    }

    /// Continues to leave; returns the final token once everything is acknowledged. Refused dead letters are not waited
    /// for: the next owner handles their events again.
    pub(super) fn leave<T>(
        &mut self,
        now: Moment,
        bounds: Bounds,
        draining: bool,
        in_flight: bool,
        effects: &mut Vec<Effect<T>>,
    ) -> Option<Position> {
        match self.phase {
            Phase::Owned => self.begin_leaving(now, effects),
            Phase::WaitingToRestart(..) => self.phase = Phase::Drained,
            _ => {}
        }
        self.postpone(now, bounds, effects);
        if draining && self.phase == Phase::Postponed {
            self.stop(effects);
            self.phase = Phase::Drained;
        }
        match self.phase {
            Phase::Drained if now < self.hand_over_after => effects.push(Effect::WakeAt(self.hand_over_after)),
            Phase::Drained if !in_flight && self.outbox.is_acknowledged() => {
                self.phase = Phase::HandingOver;
                return Some(self.token());
            }
            _ => {}
        }
        None
    }
}
