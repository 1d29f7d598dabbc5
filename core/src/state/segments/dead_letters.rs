//! Dead letters: events that failed, and events that are queued behind them.

mod change;

use alloc::{boxed::Box, string::String, vec::Vec};

use crate::{
    claim::{Claim, Cooldown, CooldownCause},
    command::{DeadLetterMove, LimitReached, RefusalReason, SequenceLease},
    common::{Epoch, FeatureLevel, LimitName, Limits, LogIndex, NodeId, Position, ProcessorId, SegmentId, Timestamp},
    processor::{
        OnError, Processor, SegmentRecord, Stall,
        dead_letter::{
            DeadLetter, DeadLetterQueue, Excuse, Failure, Loan, NO_HANDLER_WAIT, SequenceKey, SetAside, WaitsFor,
            Weight, truncate,
        },
        incident::Incident,
        skips::SkippedBy,
    },
    state::State,
    status::timeline::MoveCause,
};

/// The bounds of what is set aside.
struct Bounds {
    limits: Limits,
    /// Whether all dead letters are listed, so that segments stall if there are too many: members of older builds need
    /// that.
    is_listed: bool,
}

/// The result of a try that did not handle the first dead letter.
struct Tried<'f> {
    lease: SequenceLease,
    position: Position,
    revision: u32,
    failure: &'f Failure,
    unable: bool,
}

impl State {
    pub(super) fn dead_letter(
        &mut self,
        index: LogIndex,
        node: NodeId,
        id: ProcessorId,
        dead_letter: &DeadLetterMove,
    ) -> Result<(), RefusalReason> {
        let (now, level) = (self.recorded, self.level);
        let bounds = Bounds { limits: self.limits, is_listed: self.level < FeatureLevel::BOUNDS };
        let processor = self.processors.get_mut(&id).ok_or(RefusalReason::Fenced)?;
        self.storage.copies.contexts.insert(id, processor.definition.context);
        let changed = core::mem::replace(&mut processor.changed, index);
        match dead_letter {
            DeadLetterMove::SetAside { segment, epoch, sequence, position, kind, failure } => {
                let record = processor.held_by(node, *segment, *epoch, Some(sequence))?;
                if record.token.wants(sequence.hash(), *position) {
                    // If no dead letter is queued before it, it is skipped at once, whether or not there is room.
                    if processor.skips(failure) && !processor.set_aside.contains_key(sequence) {
                        self.skip(id, sequence, *position, SkippedBy::Policy);
                        return Ok(());
                    }
                    let replaying = processor.replays(record, sequence, *position);
                    let (kind, attempts) = (kind.as_str().into(), failure.attempt);
                    let dead_letter = DeadLetter { position: *position, kind, attempts, replaying, edited: None };
                    let is_new = processor.enqueue(&bounds, sequence, dead_letter, now)?;
                    let set_aside = processor.set_aside.get_mut(sequence).expect("it was queued just now");
                    if is_new && set_aside.first().position == *position {
                        set_aside.fail(node, failure, now, bounds.limits.cause_bytes_max);
                        self.lend(index, id, sequence);
                        self.record_incident(index, id, sequence);
                    }
                }
                Ok(())
            }
            DeadLetterMove::Queue { segment, epoch, sequence, position, kind } => {
                let record = processor.held_by(node, *segment, *epoch, Some(sequence))?;
                if record.token.wants(sequence.hash(), *position) {
                    let replaying = processor.replays(record, sequence, *position);
                    let (kind, position) = (kind.as_str().into(), *position);
                    let dead_letter = DeadLetter { position, kind, attempts: 0, replaying, edited: None };
                    // A change makes coordinators read all sequences again; they need only first dead letters.
                    let is_behind =
                        processor.set_aside.get(sequence).is_some_and(|it| it.dead_letters.to_list().is_none());
                    processor.queue(&bounds, sequence, dead_letter, now, level)?;
                    if is_behind && self.level >= FeatureLevel::MANY_SEQUENCES {
                        processor.changed = changed;
                    }
                }
                Ok(())
            }
            DeadLetterMove::Skipped { segment, epoch, sequence, position } => {
                let record = processor.held_by(node, *segment, *epoch, Some(sequence))?;
                // The token passes it in this same entry, so that it is counted once however often it is reported.
                if record.token.wants(sequence.hash(), *position) {
                    self.skip(id, sequence, *position, self.skipped_by(id, sequence.hash(), *position));
                }
                Ok(())
            }
            DeadLetterMove::Done { lease, sequence, position, skipped } => {
                processor.may_change(node, *lease, sequence, *position)?;
                processor.pop(sequence, now);
                if *skipped {
                    self.skip(id, sequence, *position, self.skipped_by(id, sequence.hash(), *position));
                }
                Ok(())
            }
            DeadLetterMove::Failed { lease, sequence, position, failure } => {
                let revision = processor.set_aside.get(sequence).ok_or(RefusalReason::Fenced)?.revision;
                let tried = Tried { lease: *lease, position: *position, revision, failure, unable: false };
                self.tried(index, node, id, sequence, &tried)
            }
            DeadLetterMove::Tried { lease, sequence, position, revision, failure, unable } => {
                let (revision, unable) = (*revision, *unable);
                let tried = Tried { lease: *lease, position: *position, revision, failure, unable };
                self.tried(index, node, id, sequence, &tried)
            }
            DeadLetterMove::Stall { segment, epoch, position, failure, unable } => {
                processor.held_by(node, *segment, *epoch, None)?;
                self.stall(id, *segment, *position, failure, *unable);
                Ok(())
            }
            DeadLetterMove::Resume { segment, epoch, position } => {
                processor.held_by(node, *segment, *epoch, None)?;
                let record = processor.segments.get_mut(segment).expect("its claim was checked just now");
                record.stalled.take_if(|stall| stall.position == *position);
                Ok(())
            }
            DeadLetterMove::Renew { .. } => Ok(()),
            DeadLetterMove::Return { lease, sequence } => self.returned(index, node, id, *lease, sequence),
            DeadLetterMove::List { lease, sequence, from, to, found } => {
                let part = processor.held_dead_letters(node, *lease, sequence)?.dead_letters.to_list();
                part.filter(|part| part.from == *from && from < to).ok_or(RefusalReason::Fenced)?;
                processor.change_sequence(sequence, |set_aside| set_aside.dead_letters.list(*to, found));
                Ok(())
            }
        }
    }

    /// Records that an event blocks a segment whose claim was checked.
    fn stall(&mut self, id: ProcessorId, segment: SegmentId, position: Position, failure: &Failure, unable: bool) {
        let processor = self.processors.get_mut(&id).expect("its claim was checked just now");
        let record = processor.segments.get_mut(&segment).expect("its claim was checked just now");
        // The handler has failed at this event, and could not be called since.
        let keeps_cause = unable && failure.attempt > 0 && self.level >= FeatureLevel::DEADLINES;
        let is_same = |it: &&Stall| (it.position, it.failure.attempt) == (position, failure.attempt);
        let failed = record.stalled.as_deref().filter(is_same);
        let failed = failed.filter(|_| keeps_cause && processor.definition.on_error == OnError::Stop);
        let cause = truncate(&failed.map_or(failure, |it| &it.failure).cause, self.limits.cause_bytes_max);
        let failure = Failure { cause, ..failure.clone() };
        record.stalled = Some(Box::new(Stall { position, failure, recorded: self.recorded }));
    }

    /// Ends a loan that its holder returns, and lends the sequence again unless the loan was recalled.
    fn returned(
        &mut self,
        index: LogIndex,
        node: NodeId,
        id: ProcessorId,
        lease: SequenceLease,
        sequence: &SequenceKey,
    ) -> Result<(), RefusalReason> {
        let processor = self.processors.get_mut(&id).ok_or(RefusalReason::Fenced)?;
        if let SequenceLease::Loan { epoch, .. } = lease
            && processor.recalled.get(sequence) == Some(&Loan { node, epoch })
        {
            processor.recalled.remove(sequence);
            return Ok(());
        }
        processor.held_dead_letters(node, lease, sequence)?.loan = None;
        self.lend(index, id, sequence);
        Ok(())
    }

    /// Applies a try that did not handle the first dead letter.
    fn tried(
        &mut self,
        index: LogIndex,
        node: NodeId,
        id: ProcessorId,
        sequence: &SequenceKey,
        tried: &Tried<'_>,
    ) -> Result<(), RefusalReason> {
        let (now, cause_bytes_max) = (self.recorded, self.limits.cause_bytes_max);
        let processor = self.processors.get_mut(&id).ok_or(RefusalReason::Fenced)?;
        let is_outdated = processor.is_outdated(tried.lease, sequence);
        let skips = !tried.unable && processor.skips(tried.failure);
        let set_aside = processor.may_change(node, tried.lease, sequence, tried.position)?;
        if is_outdated || set_aside.revision != tried.revision {
            // The claim was renewed or changed its owner meanwhile, so that a database may have refused a valid write;
            // or an operator requested a retry. That is not a failure of the event, which is retried in its present
            // state.
            return Err(RefusalReason::Fenced);
        }
        if tried.unable {
            if set_aside.attempts.is_empty() || self.level < FeatureLevel::DEADLINES {
                set_aside.set_cause(truncate(&tried.failure.cause, cause_bytes_max));
            }
            set_aside.wait(tried.failure, now);
            set_aside.loan = None;
            self.lend_on(index, id, sequence, node);
            return Ok(());
        }
        if tried.failure.attempt <= set_aside.first().attempts {
            return Ok(()); // reported before
        }
        set_aside.fail(node, tried.failure, now, cause_bytes_max);
        set_aside.loan = None;
        if skips {
            processor.pop(sequence, now);
            self.skip(id, sequence, tried.position, SkippedBy::Policy);
        } else if tried.failure.is_last() {
            self.record_incident(index, id, sequence);
        }
        self.lend(index, id, sequence);
        Ok(())
    }

    /// Records that a sequence was set aside, or is dead, until the leader has informed applications. Failures of a
    /// processor that receives this information cause no further one.
    fn record_incident(&mut self, index: LogIndex, id: ProcessorId, sequence: &SequenceKey) {
        let Some(processor) = self.processors.get(&id) else { return };
        let Some(set_aside) = processor.set_aside.get(sequence) else { return };
        if self.level < FeatureLevel::PROCESSING || self.has_events_of_system(processor.definition.context) {
            return;
        }
        let first = set_aside.first();
        self.incidents.push_back(Incident {
            index,
            recorded: self.recorded,
            processor: id,
            name: processor.definition.name.clone(),
            sequence: sequence.clone(),
            position: first.position,
            kind: first.kind.as_ref().into(),
            attempts: first.attempts,
            cause: set_aside.cause.clone(),
            dead: set_aside.waits_for == WaitsFor::Operator,
        });
        while self.incidents.len() > self.limits.operations_max as usize {
            self.incidents.pop_front();
        }
    }

    /// Moves the claim of a blocked segment to another capable node: after the owner's attempts, or at once if the
    /// handler cannot be called on this node; then to a node on which this was not found recently. This is applied
    /// last, because the tokens and dead letters of the same command depend on the claim that ends here.
    pub(super) fn pass_on_stalled(
        &mut self,
        index: LogIndex,
        node: NodeId,
        id: ProcessorId,
        dead_letter: &DeadLetterMove,
    ) {
        let DeadLetterMove::Stall { segment, epoch, position, failure, unable } = dead_letter else { return };
        let (now, limits, mut others) = (self.recorded, self.limits, self.others(id, *segment));
        let (full, is_probe) = (self.full_nodes(), failure.weight == Weight::Excused(Excuse::Suspected));
        if !unable {
            self.prefer_healthy(id, &mut others);
        }
        let name = self.processors.get(&id).map_or("", |processor| processor.definition.name.as_str());
        let lacks_worker = self.level >= FeatureLevel::SAFE_DEFAULTS
            && self.sessions.get(&node).zip(self.processors.get(&id)).is_some_and(|(live, it)| !self.capable(live, it));
        // The node has no handler for this event, and may take the following ones.
        let is_brief = failure.wait() <= NO_HANDLER_WAIT
            && self.level >= FeatureLevel::PROGRAMS
            && self.has_several_programs(name);
        let Some(record) = self.processors.get_mut(&id).and_then(|processor| processor.segments.get_mut(segment))
        else {
            return;
        };
        let waits = record.stalled.as_ref().is_some_and(|stall| stall.position == *position);
        if !waits || !record.claim.admits(node, *epoch) {
            return;
        }
        if *unable {
            others.retain(|other| !record.claim.is_in_cooldown(*other, now));
        }
        // If all others are full, too, one of them gets it and gives up another segment.
        if others.iter().any(|other| !full.contains(other)) {
            others.retain(|other| !full.contains(other));
        }
        if (*unable || is_probe || failure.attempt >= limits.own_attempts) && !others.is_empty() {
            let to = others[failure.attempt as usize % others.len()];
            let (cause, cooldown_ms) = match unable {
                true if is_brief => (CooldownCause::Unable, failure.wait_ms),
                true => (CooldownCause::Unable, limits.unable_bar_ms),
                false => (CooldownCause::Failed, limits.release_bar_ms),
            };
            let until = now.after(core::time::Duration::from_millis(u64::from(cooldown_ms)));
            record.claim.start_cooldown(now, Cooldown { node, until, cause });
            record.claim.give(Some(to), self.issued.next_epoch(), index);
            let cause = match unable {
                true if lacks_worker => MoveCause::NoWorker,
                true => MoveCause::Unable,
                false => MoveCause::Failed,
            };
            self.note_departure(index, (id, *segment), (node, Some(to)), cause);
            self.mark_changed(index);
        }
    }
}

impl Processor {
    /// Returns the segment, if `node` may write to it under `epoch` and it contains the sequence.
    fn held_by(
        &self,
        node: NodeId,
        segment: SegmentId,
        epoch: Epoch,
        sequence: Option<&SequenceKey>,
    ) -> Result<&SegmentRecord, RefusalReason> {
        let record = self.segments.get(&segment).ok_or(RefusalReason::Fenced)?;
        let SegmentRecord { claim, segment, .. } = record;
        let admits = Claim::admits(claim, node, epoch);
        let holds = sequence.is_none_or(|sequence| segment.holds(sequence.hash()));
        if admits && holds { Ok(record) } else { Err(RefusalReason::Fenced) }
    }

    /// Returns the sequence, if `node` may change its first dead letter under this lease, and that is the event at
    /// `position`.
    pub(super) fn may_change(
        &mut self,
        node: NodeId,
        lease: SequenceLease,
        sequence: &SequenceKey,
        position: Position,
    ) -> Result<&mut SetAside, RefusalReason> {
        let set_aside = self.held_dead_letters(node, lease, sequence)?;
        if set_aside.first().position == position { Ok(set_aside) } else { Err(RefusalReason::Fenced) }
    }

    /// Returns the sequence, if `node` has this lease on it.
    fn held_dead_letters(
        &mut self,
        node: NodeId,
        lease: SequenceLease,
        sequence: &SequenceKey,
    ) -> Result<&mut SetAside, RefusalReason> {
        let holds = self.has_lease(node, lease, sequence);
        self.set_aside.get_mut(sequence).filter(|_| holds).ok_or(RefusalReason::Fenced)
    }

    fn has_lease(&self, node: NodeId, lease: SequenceLease, sequence: &SequenceKey) -> bool {
        let loan = self.set_aside.get(sequence).and_then(|set_aside| set_aside.loan);
        match lease {
            SequenceLease::Claim(segment, epoch) => {
                loan.is_none() && self.held_by(node, segment, epoch, Some(sequence)).is_ok()
            }
            SequenceLease::Loan { epoch, .. } => loan == Some(Loan { node, epoch }),
        }
    }

    /// Returns the dead letter after the one at `position`, if `node` may still try it under this lease.
    #[must_use]
    pub fn next_dead_letter(
        &self,
        node: NodeId,
        lease: SequenceLease,
        sequence: &SequenceKey,
        position: Position,
    ) -> Option<DeadLetter> {
        if !self.has_lease(node, lease, sequence) || self.is_outdated(lease, sequence) {
            return None;
        }
        let dead_letter = self.set_aside.get(sequence)?.dead_letters.at_or_after(position.next())?;
        Some(DeadLetter {
            replaying: dead_letter.replaying || self.was_committed(sequence.hash(), dead_letter.position),
            ..dead_letter
        })
    }

    /// Returns whether the epoch that handlers received under this lease is not the present one of the sequence's
    /// segment.
    fn is_outdated(&self, lease: SequenceLease, sequence: &SequenceKey) -> bool {
        let claim = self.segment_of(sequence.hash()).map(|(segment, record)| (*segment, record.claim.epoch));
        claim != Some(lease.claim())
    }

    /// Returns whether an event that failed like this is skipped.
    fn skips(&self, failure: &Failure) -> bool {
        failure.is_last() && self.definition.on_error == OnError::Skip
    }

    /// Queues a dead letter behind those of its sequence, within the limits. Returns whether it was not reported
    /// before.
    fn enqueue(
        &mut self,
        bounds: &Bounds,
        sequence: &SequenceKey,
        dead_letter: DeadLetter,
        now: Timestamp,
    ) -> Result<bool, RefusalReason> {
        let (limits, all) = (&bounds.limits, u64::from(bounds.limits.all_letters_max));
        let full = |limit, max| Err(RefusalReason::Limit(LimitReached::new(limit, max)));
        let Some(set_aside) = self.set_aside.get(sequence) else {
            if bounds.is_listed && self.dead_letters >= all {
                return full(LimitName::AllLetters, limits.all_letters_max);
            }
            if self.set_aside.len() >= limits.sequences_max as usize {
                return full(LimitName::Sequences, limits.sequences_max);
            }
            self.set_aside.insert(sequence.clone(), SetAside::new(now));
            self.change_sequence(sequence, |set_aside| set_aside.dead_letters.push(dead_letter));
            return Ok(true);
        };
        if set_aside.dead_letters.last() >= Some(dead_letter.position) {
            return Ok(false); // reported before
        }
        let (has_all, has_most) =
            (self.dead_letters - self.unlisted >= all, set_aside.dead_letters.listed() >= limits.letters_max as usize);
        if bounds.is_listed && has_all {
            return full(LimitName::AllLetters, limits.all_letters_max);
        }
        if bounds.is_listed && has_most {
            let full = LimitReached::new(LimitName::Letters, limits.letters_max);
            return Err(RefusalReason::Limit(LimitReached { sequence: Some(sequence.name.clone()), ..full }));
        }
        let is_listed = !has_all && !has_most && !set_aside.dead_letters.ends_unlisted();
        self.change_sequence(sequence, |set_aside| match is_listed {
            true => set_aside.dead_letters.push(dead_letter),
            false => set_aside.dead_letters.push_unlisted(dead_letter.position, dead_letter.replaying),
        });
        Ok(true)
    }

    /// Removes the first dead letter, which is done: the next one is tried at once, by the node that tried this one.
    pub(super) fn pop(&mut self, sequence: &SequenceKey, now: Timestamp) {
        self.remove_dead_letters(sequence, now, DeadLetterQueue::pop);
    }

    /// Adds a dead letter that has not failed. If it is the first, its sequence is parked, unless the level forbids it.
    fn queue(
        &mut self,
        bounds: &Bounds,
        sequence: &SequenceKey,
        dead_letter: DeadLetter,
        now: Timestamp,
        level: FeatureLevel,
    ) -> Result<(), RefusalReason> {
        let parks = level >= FeatureLevel::SAFE_DEFAULTS && !self.set_aside.contains_key(sequence);
        self.enqueue(bounds, sequence, dead_letter, now)?;
        if let Some(set_aside) = self.set_aside.get_mut(sequence).filter(|_| parks) {
            set_aside.waits_for = WaitsFor::Turn;
        }
        Ok(())
    }

    fn remove_dead_letters(
        &mut self,
        sequence: &SequenceKey,
        now: Timestamp,
        remove: impl FnOnce(&mut DeadLetterQueue),
    ) {
        self.change_sequence(sequence, |set_aside| {
            remove(&mut set_aside.dead_letters);
            set_aside.cause.clear();
            set_aside.attempts.clear();
            if !set_aside.is_parked() {
                set_aside.waits_for = WaitsFor::NextTry;
            }
            (set_aside.recorded, set_aside.wait_ms, set_aside.random) = (now, 0, 0);
        });
    }

    /// Changes a sequence, counts its dead letters again, and removes it if it has none.
    fn change_sequence<R>(&mut self, sequence: &SequenceKey, change: impl FnOnce(&mut SetAside) -> R) {
        let Some(set_aside) = self.set_aside.get_mut(sequence) else { return };
        let count = |dead_letters: &DeadLetterQueue| (dead_letters.len() as u64, dead_letters.unlisted());
        let before = count(&set_aside.dead_letters);
        change(set_aside);
        let after = count(&set_aside.dead_letters);
        self.dead_letters = self.dead_letters - before.0 + after.0;
        self.unlisted = self.unlisted - before.1 + after.1;
        if set_aside.dead_letters.is_empty() {
            self.set_aside.remove(sequence);
        }
    }

    /// Counts the dead letters of all sequences.
    pub(in crate::state) fn count_dead_letters(&mut self) {
        self.dead_letters = self.set_aside.values().map(|set_aside| set_aside.dead_letters.len() as u64).sum();
        self.unlisted = self.set_aside.values().map(|set_aside| set_aside.dead_letters.unlisted()).sum();
    }
}

impl SetAside {
    /// Records a failure of the first dead letter.
    fn fail(&mut self, node: NodeId, failure: &Failure, now: Timestamp, cause_bytes_max: u32) {
        self.dead_letters.set_attempts(failure.attempt);
        self.add_attempt(node, failure, now, cause_bytes_max);
        (self.recorded, self.wait_ms, self.random) = (now, failure.wait_ms, failure.random);
        self.waits_for = if failure.is_last() { WaitsFor::Operator } else { WaitsFor::NextTry };
    }

    /// Records that the handler could not be called: this is no attempt, and the dead letter is tried again after a
    /// wait.
    fn wait(&mut self, failure: &Failure, now: Timestamp) {
        (self.recorded, self.wait_ms, self.random) = (now, failure.wait_ms, failure.random);
        self.revision = self.revision.wrapping_add(1);
    }

    /// Returns a sequence without dead letters.
    pub(crate) fn new(now: Timestamp) -> Self {
        Self {
            dead_letters: DeadLetterQueue::default(),
            cause: String::new(),
            attempts: Vec::new(),
            recorded: now,
            wait_ms: 0,
            random: 0,
            waits_for: WaitsFor::NextTry,
            loan: None,
            revision: 0,
        }
    }

    /// Schedules a try now, with attempts counted from 1 again.
    pub(in crate::state) fn restart_schedule(&mut self, now: Timestamp) {
        self.revision = self.revision.wrapping_add(1);
        self.dead_letters.set_attempts(0);
        if !self.is_parked() {
            self.waits_for = WaitsFor::NextTry;
        }
        (self.recorded, self.wait_ms, self.random) = (now, 0, 0);
    }
}
