//! Resets: a processor's tokens move back or forward, and a replay begins.

use alloc::{borrow::Cow, collections::BTreeMap, string::String};

use crate::{
    command::{Invalid, Outcome, RefusalReason},
    common::{FeatureLevel, LogIndex, Position, ProcessorId, Timestamp},
    processor::{
        Handler, Processor,
        dead_letter::{DeadLetterQueue, SequenceKey, SetAside, WAS_PARKED},
        replay::{Committed, HookDone, Replay, ReplayPhase, Reset, ResetTo, Span},
    },
    state::{Goal, IssuedIds, State, invalid, processor_not_found},
};

/// Dead letters that a reset dropped.
type Dropped = BTreeMap<SequenceKey, DeadLetterQueue>;

impl State {
    /// Resets a processor, once its running handlers have ended if the level allows that. Returns how many positions
    /// are passed again, or are skipped, as far as the log knows now.
    pub(in crate::state) fn reset(
        &mut self,
        index: LogIndex,
        name: &str,
        to: ResetTo,
        context: Option<String>,
        as_new: bool,
        until: Position,
    ) -> Outcome {
        let Some(id) = self.id_of(name) else { return processor_not_found(name) };
        let head = self.head_of(id);
        if let ResetTo::At(position) = to
            && position > head
        {
            return invalid(Invalid::ResetBeyondHead { position, head });
        }
        let reset = Reset { to, context, as_new, head: head.min(until), recorded: self.recorded };
        let Some(mut after) = self.after_resets(id).map(Cow::into_owned) else { return processor_not_found(name) };
        let Some(moved) = after.reset(&reset, &Committed::default(), self.level, head) else {
            return invalid(Invalid::NoReplay(name.into()));
        };
        self.databases.entry(id).and_modify(|expected| expected.request_reset(to));
        // No handler has run since the reset that is being prepared.
        if self.drains() && !self.processors.get(&id).is_some_and(Processor::is_preparing) {
            self.defer_reset(index, id, reset);
        } else {
            self.reset_skips(&after);
            self.finish_resets(index, after);
        }
        Outcome::Changed(moved)
    }

    /// Stores a processor that was reset. Every claim is renewed, so that no progress under way can move a token past
    /// events that are to be handled again.
    pub(super) fn finish_resets(&mut self, index: LogIndex, mut processor: Processor) {
        let id = processor.id;
        self.remember_passed(index, id);
        self.interrupt_added(&processor);
        if let (Some(expected), Some(before)) = (self.databases.get_mut(&id), self.processors.get(&id)) {
            expected.reset(before, &processor);
            expected.fence = self.issued.epoch;
        }
        processor.renew_claims(&mut self.issued, index);
        processor.changed = index;
        self.processors.insert(id, processor);
        self.resets.remove(&id);
        // Otherwise they would wait again with the next reset.
        for operation in &mut self.operations {
            operation.goal.take_if(|goal| *goal == Goal::Reset(id));
        }
        self.mark_changed(index);
    }

    /// Records that a hook of a replay has run: once, and only of the latest reset.
    pub(in crate::state) fn hook_done(&mut self, index: LogIndex, done: &HookDone) -> Outcome {
        if !self.is_active(done.node, done.session) {
            return Outcome::Refused(RefusalReason::Fenced);
        }
        let Some(processor) = self.processors.get_mut(&done.processor) else {
            return Outcome::Refused(RefusalReason::Fenced);
        };
        // A node that has lost the first segment since may have stopped its hook half way; the new owner runs it again.
        let owner = processor.segments.values().next().and_then(|record| record.claim.owner);
        let is_present = processor.generation == done.generation && owner == Some(done.node);
        let replay = processor.replay.as_mut().filter(|replay| is_present && replay.awaits_hook());
        let Some(replay) = replay.filter(|replay| replay.phase == done.phase) else {
            return Outcome::Refused(RefusalReason::Outdated);
        };
        if replay.phase == ReplayPhase::Preparing {
            replay.phase = ReplayPhase::Running;
            self.databases.entry(done.processor).and_modify(|it| it.prepared(self.issued.epoch, replay.from));
            // The hook's epoch fenced all earlier handlers; those of the replay need a higher one.
            processor.renew_claims(&mut self.issued, index);
        } else {
            replay.phase = ReplayPhase::Ended;
        }
        processor.changed = index;
        self.finish_replay(index, done.processor);
        self.mark_changed(index);
        Outcome::Done
    }

    /// Ends a running replay once no segment has a replayed event left.
    pub(in crate::state) fn finish_replay(&mut self, index: LogIndex, id: ProcessorId) {
        let hooks =
            self.processors.get(&id).is_some_and(|it| it.has_hooks(self.level) && self.replayed_added(it).is_none());
        let Some(processor) = self.processors.get_mut(&id) else { return };
        let running = processor.replay.iter().filter(|replay| replay.phase == ReplayPhase::Running);
        let is_left = processor.segments.values().any(|record| record.token.replay_end().is_some())
            || running.flat_map(|replay| &replay.committed.0).any(|span| processor.wants_some(span))
            || processor.replays_parked();
        if let Some(replay) = processor.replay.as_mut().filter(|replay| replay.phase == ReplayPhase::Ended)
            && !is_left
        {
            // The events that a replaced version had set aside are handled.
            replay.dropped.clear();
        }
        let Some(replay) = processor.replay.as_mut().filter(|replay| replay.phase == ReplayPhase::Running) else {
            return;
        };
        if is_left {
            return;
        }
        replay.phase = if hooks { ReplayPhase::Ending } else { ReplayPhase::Ended };
        replay.dropped.clear();
        replay.as_new = false;
        processor.forget_committed();
        processor.changed = index;
        self.mark_changed(index);
    }
}

impl Processor {
    /// Moves its tokens and begins the replay. `committed` is the result of the survey. Returns how many positions are
    /// passed again, or are skipped; `None` if there is no replay to end, and then nothing changes.
    pub(in crate::state) fn reset(
        &mut self,
        reset: &Reset,
        committed: &Committed,
        level: FeatureLevel,
        head: Position,
    ) -> Option<u64> {
        if reset.to == ResetTo::Beginning && level >= FeatureLevel::ABILITIES {
            // Those that were skipped are handled, too.
            self.skipped = 0;
        }
        let mut dropped = self.still_dropped();
        let parked = match reset.to {
            ResetTo::Head => self.skip_parked(reset.head),
            ResetTo::At(position) => self.skip_parked(position),
            ResetTo::Beginning | ResetTo::ReplayEnd | ResetTo::TokensBeyondHead => 0,
        };
        let moved = match reset.to {
            ResetTo::Beginning => self.move_tokens(Position(0), &mut dropped),
            ResetTo::Head if self.high().max(committed.end()).min(Some(head)) > Some(reset.head) => {
                self.skip_to(reset.head, committed, head)
            }
            ResetTo::Head => self.move_tokens(reset.head, &mut dropped),
            ResetTo::At(position) => self.move_tokens(position, &mut dropped),
            ResetTo::ReplayEnd if level >= FeatureLevel::MANY_SEQUENCES && self.inherits_unlisted(&dropped) => {
                return None;
            }
            ResetTo::ReplayEnd => {
                let skipped = self.end_replay().or_else(|| self.replays_parked().then_some(0))?;
                self.set_aside_again(&dropped, reset.recorded);
                skipped
            }
            ResetTo::TokensBeyondHead => {
                let stalled = self.segments.values_mut().filter_map(|record| record.stalled.take()).count();
                self.replaces_rows = true;
                // Segments without events are not stalled in the log, and continue too.
                return Some(u64::from(level >= FeatureLevel::MANY_SEQUENCES).max(stalled as u64));
            }
        };
        self.replaces_rows |= reset.to != ResetTo::ReplayEnd;
        self.begin_replay(level, reset, head, dropped, committed.clone());
        self.generation = self.generation.next();
        Some(moved.max(parked))
    }

    /// Skips the parked events before `next`, like all other pending ones. Returns the positions skipped.
    fn skip_parked(&mut self, next: Position) -> u64 {
        let Some(first) = self.first_parked().filter(|first| *first < next) else { return 0 };
        self.set_aside.retain(|_, set_aside| {
            if set_aside.is_parked() {
                set_aside.dead_letters = set_aside.dead_letters.split_off(next);
            }
            !set_aside.dead_letters.is_empty()
        });
        self.count_dead_letters();
        next.0 - first.0
    }

    /// Returns whether events of its running replay are parked.
    fn replays_parked(&self) -> bool {
        let running = self.replay.as_ref().filter(|replay| replay.phase == ReplayPhase::Running);
        running.is_some_and(|it| self.parked().any(|(_, aside)| (it.from..it.until).contains(&aside.first().position)))
    }

    /// Returns whether an event is a replay because a survey found its effects.
    #[must_use]
    pub fn was_committed(&self, hash: u64, position: Position) -> bool {
        self.replay.as_ref().is_some_and(|replay| !replay.as_new && replay.committed.contains(hash, position))
    }

    /// Returns whether its tokens have not passed all events of a span.
    fn wants_some(&self, span: &Span) -> bool {
        let mut items = self.segments.values().flat_map(|record| record.token.items());
        items.any(|item| item.next < span.until && item.part.overlaps(span.part))
    }

    /// Forgets the committed events at the end of a replay. Dead letters from before its start may still need them.
    fn forget_committed(&mut self) {
        let first = self.set_aside.values().map(|set_aside| set_aside.first().position).min();
        if let Some(Replay { committed, from, .. }) = &mut self.replay {
            committed.0.retain(|span| span.from < *from && first.is_some_and(|first| first < span.until));
        }
    }

    /// Returns whether nodes run hooks before and after its replays: only functions of a program have any.
    fn has_hooks(&self, level: FeatureLevel) -> bool {
        match self.definition.handler {
            Handler::Embedded => true,
            Handler::Remote => level >= FeatureLevel::ABILITIES,
            Handler::Exec(_) | Handler::Webhook(_) | Handler::WebhookBatch(..) => false,
        }
    }

    /// Returns whether it handles nothing for now, because its replay is being prepared.
    #[must_use]
    pub fn is_preparing(&self) -> bool {
        self.replay.as_ref().is_some_and(|replay| replay.phase == ReplayPhase::Preparing)
    }

    /// Moves all tokens to `next`, and drops what is set aside from there on: it is handled again. Returns the number
    /// of positions between `next` and the furthest token.
    pub(super) fn move_tokens(&mut self, next: Position, dropped: &mut Dropped) -> u64 {
        let furthest = |record: &crate::processor::SegmentRecord| {
            let ends = record.token.items().iter().map(|item| item.next.0.abs_diff(next.0));
            ends.max().unwrap_or(0)
        };
        let moved = self.segments.values().map(furthest).max().unwrap_or(0);
        for record in self.segments.values_mut() {
            record.token.reset(next);
            record.stalled = None;
        }
        self.set_aside.retain(|sequence, set_aside| {
            let mut dead_letters = set_aside.dead_letters.split_off(next);
            if set_aside.is_parked() {
                dead_letters.set_attempts(WAS_PARKED);
            }
            if !dead_letters.is_empty() {
                dropped.entry(sequence.clone()).or_default().merge(&dead_letters);
            }
            !set_aside.dead_letters.is_empty()
        });
        self.count_dead_letters();
        moved
    }

    /// Moves tokens forward to `next`, which some handlers passed before they learned of the reset. Their segments do
    /// not go back, which would start a replay, and the others skip no later event. Returns the positions skipped.
    fn skip_to(&mut self, next: Position, committed: &Committed, head: Position) -> u64 {
        let skipped = next.0.saturating_sub(self.low().unwrap_or_default().0);
        for record in self.segments.values_mut() {
            let own = committed.0.iter().filter(|span| span.part.overlaps(record.segment));
            record.token.advance(own.map(|span| span.until.min(head)).fold(next, Position::max));
            record.stalled = None;
        }
        skipped
    }

    /// Returns whether it catches up after a promotion, not a reset, and has inherited dead letters that are not
    /// listed. Its [database](crate::effects::checkpoint) has no records of those that it has handled, so they must not
    /// be set aside again.
    fn inherits_unlisted(&self, dropped: &Dropped) -> bool {
        self.replay.as_ref().is_some_and(|replay| replay.phase == ReplayPhase::Ended)
            && dropped.values().any(|dead_letters| dead_letters.once_unlisted().next().is_some())
    }

    /// Moves all tokens to the end of the replay; returns the number of positions skipped, or `None` if none replays.
    fn end_replay(&mut self) -> Option<u64> {
        let left =
            self.segments.values().filter_map(|record| Some(record.token.replay_end()?.0 - record.token.low().0));
        let skipped = left.max()?;
        for record in self.segments.values_mut() {
            record.token.end_replay();
            record.stalled = None;
        }
        self.set_aside.values_mut().for_each(|set_aside| set_aside.dead_letters.close());
        Some(skipped)
    }

    /// Returns the dead letters that a reset dropped and whose events were not passed since.
    pub(super) fn still_dropped(&self) -> Dropped {
        let mut dropped = self.replay.as_ref().map(|replay| replay.dropped.clone()).unwrap_or_default();
        for (sequence, dead_letters) in &mut dropped {
            let hash = sequence.hash();
            let next = self.segment_of(hash).and_then(|(_, record)| record.token.next(hash));
            *dead_letters = next.map_or_else(DeadLetterQueue::default, |next| dead_letters.split_off(next));
        }
        dropped.retain(|_, dead_letters| !dead_letters.is_empty());
        dropped
    }

    /// Sets dead letters aside again, to be tried at once. They may exceed the limits, which bound what comes later.
    fn set_aside_again(&mut self, dropped: &Dropped, now: Timestamp) {
        for (sequence, dead_letters) in dropped {
            let set_aside = self.set_aside.get_or_insert_with(sequence, || SetAside::new(now));
            let mut dead_letters = dead_letters.clone();
            dead_letters.forget_attempts();
            let first = set_aside.dead_letters.first().map(|dead_letter| dead_letter.position);
            set_aside.dead_letters.merge(&dead_letters);
            if first != set_aside.dead_letters.first().map(|dead_letter| dead_letter.position) {
                set_aside.attempts.clear();
            }
            set_aside.restart_schedule(now);
        }
        self.count_dead_letters();
    }

    /// Begins the replay that a reset makes necessary, or ends the present one.
    fn begin_replay(
        &mut self,
        level: FeatureLevel,
        reset: &Reset,
        head: Position,
        dropped: Dropped,
        mut committed: Committed,
    ) {
        committed.0.extend(self.replay.iter().flat_map(|replay| &replay.committed.0));
        let spans = committed.0.iter().filter(|span| reset.to != ResetTo::ReplayEnd && self.wants_some(span));
        let ends = self.segments.values().filter_map(|record| record.token.replay_end());
        let until = ends.chain(spans.map(|span| span.until)).max();
        let hooks = self.has_hooks(level);
        self.replay = match (until, self.replay.take()) {
            (Some(until), _) => {
                let from = self.low().unwrap_or_default();
                let phase = if hooks { ReplayPhase::Preparing } else { ReplayPhase::Running };
                let Reset { context, as_new, recorded: started, .. } = reset.clone();
                Some(Replay { context, started, from, until: until.min(head), phase, dropped, committed, as_new })
            }
            // A hook that prepared a replay has run, so the one that follows it runs too.
            (None, Some(replay)) if replay.phase != ReplayPhase::Ended => {
                let phase = if hooks { ReplayPhase::Ending } else { ReplayPhase::Ended };
                Some(Replay { phase, dropped: BTreeMap::new(), as_new: false, ..replay })
            }
            (None, known) => known,
        };
    }

    /// Renews all claims and takes back all loans: everything begun under them is void.
    pub(super) fn renew_claims(&mut self, issued: &mut IssuedIds, index: LogIndex) {
        for record in self.segments.values_mut() {
            record.claim.renew(issued.next_epoch(), index);
        }
        for set_aside in self.set_aside.values_mut() {
            set_aside.loan = None;
        }
        self.recalled.clear();
    }
}
