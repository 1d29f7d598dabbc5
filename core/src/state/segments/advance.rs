//! Tokens move, and owners hand claims over. P4 depends on these rules.

use alloc::{collections::BTreeMap, vec::Vec};

use crate::{
    command::{Advance, DeadLetterMove, HandOver, NotFound, Outcome, Progress, RefusalReason, Stale},
    common::{LogIndex, NodeId, Position, ProcessorId, SegmentId, SessionId},
    processor::Processor,
    state::State,
};

/// Positions that tokens may not pass, because a dead letter there was refused.
pub(in crate::state) type Held = BTreeMap<SegmentId, Position>;

impl State {
    /// Applies the progress of one node. Each item succeeds or fails on its own.
    pub(in crate::state) fn advance(&mut self, index: LogIndex, advance: &Advance) -> Outcome {
        if !self.is_active(advance.node, advance.session) {
            return Outcome::Refused(RefusalReason::Fenced);
        }
        let mut stale = Vec::new();
        for item in &advance.items {
            self.progress(index, advance, item, &mut stale);
        }
        Outcome::Advanced(stale)
    }

    fn progress(&mut self, index: LogIndex, advance: &Advance, item: &Progress, stale: &mut Vec<Stale>) {
        let id = item.processor;
        let node = advance.node;
        if !self.processors.contains_key(&id) {
            let why = RefusalReason::NotFound(NotFound::ProcessorNumber(id));
            stale.push(Stale { processor: id, segment: None, reason: why });
            return;
        }
        let held = self.dead_letters(index, node, id, &item.dead_letters, stale);
        let head = self.head_of(id);
        let Some(processor) = self.processors.get_mut(&id) else { return };
        // Nothing is handled before the replay is prepared, so a token that moves is not from this reset.
        let preparing = processor.is_preparing();
        for moved in &item.tokens {
            match processor.segments.get_mut(&moved.segment) {
                Some(record) if record.claim.admits(node, moved.epoch) && !preparing => {
                    record.token.advance(bounded(moved.next, moved.segment, head, &held));
                }
                _ => stale.push(Stale { processor: id, segment: Some(moved.segment), reason: RefusalReason::Fenced }),
            }
        }
        if let Some(scanned) = item.scanned.filter(|_| !preparing) {
            for (segment, record) in &mut processor.segments {
                let known = record.claim.owner == Some(node) && record.claim.since <= advance.as_of;
                if known && item.tokens.iter().all(|moved| moved.segment != *segment) {
                    record.token.advance(bounded(scanned, *segment, head, &held));
                }
            }
        }
        self.end_passed_stalls(id);
        item.dead_letters.iter().for_each(|dead_letter| self.pass_on_stalled(index, node, id, dead_letter));
        item.dead_letters.iter().for_each(|dead_letter| self.renew_abandoned(index, id, dead_letter, &held));
        self.finish_replay(index, id);
    }

    /// Hands a claim over to another owner, with its final token, in one entry.
    pub(in crate::state) fn hand_over(&mut self, index: LogIndex, hand_over: &HandOver) -> Outcome {
        let HandOver { node, session, processor: id, segment, epoch, next, to, dead_letters } = hand_over;
        let admitted = self.is_active(*node, *session)
            && self
                .processors
                .get(id)
                .and_then(|processor| processor.segments.get(segment))
                .is_some_and(|record| record.claim.admits(*node, *epoch));
        if !admitted {
            return Outcome::Refused(RefusalReason::Fenced);
        }
        let mut stale = Vec::new();
        let held = self.dead_letters(index, *node, *id, dead_letters, &mut stale);
        let head = self.head_of(*id);
        let may_go_on =
            |processor: &Processor| processor.segments.get(segment).is_some_and(|record| !processor.must_leave(record));
        let to = to.filter(|to| {
            self.processors.get(id).is_some_and(|processor| self.can_run(*to, processor) && may_go_on(processor))
        });
        if let Some(cause) = self.move_cause(*id, *segment, to) {
            self.note_departure(index, (*id, *segment), (*node, to), cause);
        }
        if let Some(processor) = self.processors.get_mut(id)
            && let Some(record) = processor.segments.get_mut(segment)
        {
            record.token.advance(bounded(*next, *segment, head, &held));
            record.claim.give(to, self.issued.next_epoch(), index);
            processor.changed = index;
        }
        self.end_passed_stalls(*id);
        self.reshape(index, *id, Some(*node));
        self.finish_replay(index, *id);
        self.mark_changed(index);
        Outcome::Advanced(stale)
    }

    /// Ends the stalls at events that were passed since. The report that one is over can be lost with its sender, after
    /// another owner found that the event had been handled.
    fn end_passed_stalls(&mut self, id: ProcessorId) {
        if !self.has_versions() {
            return;
        }
        let Some(processor) = self.processors.get_mut(&id) else { return };
        for record in processor.segments.values_mut() {
            record.stalled.take_if(|stall| stall.position < record.token.low());
        }
    }

    /// Applies dead letters in order; returns the positions at which refused ones hold back tokens.
    fn dead_letters(
        &mut self,
        index: LogIndex,
        node: NodeId,
        id: ProcessorId,
        dead_letters: &[DeadLetterMove],
        stale: &mut Vec<Stale>,
    ) -> Held {
        let mut held = Held::new();
        for dead_letter in dead_letters {
            let segment = dead_letter.segment();
            // Once a dead letter of a segment is refused, later ones of the segment must not overtake it.
            let refused = match segment.and_then(|segment| held.get(&segment)) {
                Some(_) => Err(RefusalReason::Fenced),
                None => self.dead_letter(index, node, id, dead_letter),
            };
            let Err(why) = refused else { continue };
            if let (Some(segment), Some(position)) = (segment, dead_letter.holds()) {
                held.entry(segment).or_insert(position);
            }
            stale.push(Stale { processor: id, segment, reason: why });
        }
        held
    }

    /// Returns the position of the next event for a processor.
    pub(in crate::state) fn head_of(&self, id: ProcessorId) -> Position {
        self.processors.get(&id).map_or(Position(0), |processor| self.head(processor.definition.context))
    }

    /// Returns whether this session of the node is its present one.
    pub(in crate::state) fn is_active(&self, node: NodeId, session: SessionId) -> bool {
        self.sessions.get(&node).is_some_and(|live| live.session == session)
    }
}

/// Returns the new token: no further than the head, and not past a dead letter that was refused.
fn bounded(next: Position, segment: SegmentId, head: Position, held: &Held) -> Position {
    let next = next.min(head);
    held.get(&segment).map_or(next, |held| next.min(*held))
}
