//! Events that handlers emit are stored, and the event that was handled is done. P4 and P5 depend on these rules.

use crate::{
    command::{Emit, Handled, Outcome, RefusalReason},
    common::{ContextId, FeatureLevel, LogIndex, Position, ProcessorId},
    events::{
        EventContent,
        append::{Append, Appended},
    },
    state::State,
};

impl State {
    /// Returns the context to which a processor emits.
    #[must_use]
    pub fn emits_to(&self, id: ProcessorId) -> ContextId {
        let usual = || self.processors.get(&id).map(|it| self.usual_emit_target(it.definition.context));
        self.emit_targets.get(&id).copied().or_else(usual).unwrap_or(ContextId::DEFAULT)
    }

    /// Returns the context to which the processors of a context emit unless they name one.
    #[must_use]
    pub fn usual_emit_target(&self, context: ContextId) -> ContextId {
        if self.is_merged(context) { ContextId::DEFAULT } else { context }
    }

    /// Returns whether a context is a merged one, which has no events of its own.
    #[must_use]
    pub fn is_merged(&self, context: ContextId) -> bool {
        self.contexts.get(&context).is_some_and(|known| !known.merges.is_empty())
    }

    /// Returns the contexts that store the events of a context.
    pub fn sources_of(&self, context: ContextId) -> impl Iterator<Item = ContextId> {
        let merges = self.contexts.get(&context).into_iter().flat_map(|known| &known.merges);
        merges.map(|source| source.context).chain((!self.is_merged(context)).then_some(context))
    }

    /// Returns whether a processor can have a process manager, which must receive the timers that it sets.
    #[must_use]
    pub fn can_have_manager(&self, id: ProcessorId) -> bool {
        let named = self.processors.get(&id).zip(self.emit_targets.get(&id));
        named.is_none_or(|(it, target)| self.sources_of(it.definition.context).any(|source| source == *target))
    }

    /// Returns whether a processor reads the new events of the context to which it emits.
    #[must_use]
    pub fn receives_own_timers(&self, id: ProcessorId) -> bool {
        let (read, target) = (self.processors.get(&id).map(|it| it.definition.context), self.emits_to(id));
        let merges = read.and_then(|read| self.contexts.get(&read)).into_iter().flat_map(|known| &known.merges);
        read == Some(target) || merges.filter(|source| source.to.is_none()).any(|source| source.context == target)
    }

    /// Stores what a handler emitted for one event and marks this event as done: both, or neither. A repetition stores
    /// nothing.
    pub(in crate::state) fn emit(
        &mut self,
        index: LogIndex,
        context: ContextId,
        emit: &Emit<impl EventContent>,
    ) -> Outcome {
        let outcome = match self.is_due(emit) {
            Ok(true) if self.loses_timer_key(index, context, emit) => return Outcome::Refused(RefusalReason::Fenced),
            Ok(true) => self.append(index, context, &emit.append),
            Ok(false) => {
                let head = self.head(context);
                Outcome::Appended(Appended { first: head, next: head, repeated: true })
            }
            Err(reason) => return Outcome::Refused(reason),
        };
        if let Outcome::Appended(Appended { repeated, .. }) = outcome {
            if !repeated {
                self.own_timers(context, emit);
            }
            self.mark_done(index, emit);
        }
        outcome
    }

    /// Removes the output from a command whose event is done or whose claim has ended, and returns whether it did.
    /// The log then accepts the command only if the event is done, so no emitted event is lost.
    pub fn strip_if_past(&self, emit: &mut Emit) -> bool {
        let token = self.token_of_claim(emit);
        let Handled::InOrder { position, after, .. } = &mut emit.handled else { return false };
        let is_past = token.is_none_or(|token| token > *position);
        if is_past {
            (*after, emit.append) = (position.next(), Append::default());
        }
        is_past
    }

    /// Returns the token of the segment whose event was handled in order, unless the claim has ended.
    fn token_of_claim<E>(&self, emit: &Emit<E>) -> Option<Position> {
        let Emit { node, session, processor, handled: Handled::InOrder { segment, epoch, .. }, .. } = emit else {
            return None;
        };
        let processor =
            self.processors.get(processor).filter(|it| self.is_active(*node, *session) && !it.is_preparing());
        let record = processor?.segments.get(segment).filter(|record| record.claim.admits(*node, *epoch));
        Some(record?.token.low())
    }

    /// Returns whether the event is not marked as done yet, so that the emitted events are not stored yet either.
    fn is_due<E>(&mut self, emit: &Emit<E>) -> Result<bool, RefusalReason> {
        let Emit { node, session, processor, handled, .. } = emit;
        match handled {
            Handled::InOrder { position, after, .. } => {
                let token = self.token_of_claim(emit).ok_or(RefusalReason::Fenced)?;
                // If an earlier event is not done yet, the token must not pass it.
                if token < *after { Err(RefusalReason::Outdated) } else { Ok(token <= *position) }
            }
            Handled::DeadLetter { lease, sequence, position } => {
                let is_active = self.is_active(*node, *session);
                let processor = self.processors.get_mut(processor).filter(|it| is_active && !it.is_preparing());
                processor.ok_or(RefusalReason::Fenced)?.may_change(*node, *lease, sequence, *position).map(|_| true)
            }
        }
    }

    fn mark_done<E>(&mut self, index: LogIndex, emit: &Emit<E>) {
        let (now, head, level) = (self.recorded, self.head_of(emit.processor), self.level);
        let Some(processor) = self.processors.get_mut(&emit.processor) else { return };
        match &emit.handled {
            Handled::InOrder { segment, next, .. } => {
                if let Some(record) = processor.segments.get_mut(segment) {
                    record.token.advance((*next).min(head));
                    let low = record.token.low();
                    // The segment may have waited for the name of another event.
                    record.stalled.take_if(|stall| stall.position < low && level >= FeatureLevel::BOUNDS);
                }
            }
            Handled::DeadLetter { sequence, .. } => {
                processor.pop(sequence, now);
                processor.changed = index;
            }
        }
        self.finish_replay(index, emit.processor);
    }
}
