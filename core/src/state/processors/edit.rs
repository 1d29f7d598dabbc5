//! Edits by operators: of the definition of a processor, of the limits, and of the payload of a dead letter.

use alloc::sync::Arc;

use crate::{
    command::{Change, Invalid, NotFound, Outcome, RefusalReason, Selection},
    common::{LimitExceeded, LimitName, Limits, LogIndex, Measured},
    erasure::blank_edit,
    processor::{
        DefinitionEdit, Handler, Kept, Processor,
        dead_letter::{DeadLetter, DeadLetterEdit, DeadLetterQueue, Payload, SequenceKey},
    },
    state::{State, invalid, not_found, processor_not_found},
};

impl State {
    /// Edits the definition of a processor. Its workers are replaced by their nodes once they have finished what they
    /// handle, so no claim changes and no event is handled again.
    pub(in crate::state) fn edit(&mut self, index: LogIndex, name: &str, edit: &DefinitionEdit) -> Outcome {
        self.apply_edit(index, name, edit, edit)
    }

    /// Applies `edit`, which consists of what the operator has `named` and of the parts that are kept.
    fn apply_edit(&mut self, index: LogIndex, name: &str, edit: &DefinitionEdit, named: &DefinitionEdit) -> Outcome {
        let limits = self.limits;
        self.id_of(name).into_iter().for_each(|id| self.keep_declared(id));
        let Some(processor) = self.id_of(name).and_then(|id| self.processors.get_mut(&id)) else {
            return processor_not_found(name);
        };
        let known = &processor.definition;
        let wanted = known.edited(edit);
        let is_embedded = |handler: &Handler| *handler == Handler::Embedded;
        let is_of_program = is_embedded(&known.handler) && wanted.criteria != known.criteria;
        if is_of_program || is_embedded(&known.handler) != is_embedded(&wanted.handler) {
            return invalid(Invalid::OfProgram(name.into()));
        }
        if wanted.backoff.first_ms == 0 || wanted.backoff.attempts == 0 {
            return invalid(Invalid::Backoff);
        }
        if let Err(exceeded) = wanted.within(&limits) {
            return Outcome::Refused(exceeded.into());
        }
        if processor.is_made_serial_by(named) {
            processor.scale = None;
        } else if wanted == *known {
            return Outcome::Changed(0);
        }
        processor.definition = wanted;
        processor.changed = index;
        self.mark_changed(index);
        Outcome::Changed(1)
    }

    /// Edits the named parts of a definition. Its node has found that the others can be kept.
    pub(in crate::state) fn edit_keeping(
        &mut self,
        index: LogIndex,
        name: &str,
        edit: &DefinitionEdit,
        kept: Kept,
    ) -> Outcome {
        match self.processor(name).map(|processor| kept.complete(edit, &processor.definition)) {
            None => processor_not_found(name),
            Some(Err(_)) => Outcome::Refused(RefusalReason::Outdated),
            Some(Ok(complete)) => self.apply_edit(index, name, &complete, edit),
        }
    }

    /// Returns the limits that a change asks for, if it is a change of limits.
    #[must_use]
    pub fn limits_after(&self, change: &Change) -> Option<Limits> {
        let mut limits = self.limits;
        match *change {
            Change::SetLimits(all) => Some(all),
            Change::SetLimit(number, value) => limits.set(number, value).then_some(limits),
            _ => None,
        }
    }

    pub(in crate::state) fn set_limits(&mut self, index: LogIndex, limits: Limits) -> Outcome {
        if let Err(unfit) = limits.check_at(self.level) {
            return Outcome::Refused(unfit.into());
        }
        self.limits = limits;
        self.mark_changed(index);
        Outcome::Done
    }

    /// Edits the payload of a dead letter. If it is the one that fails, it is tried now, with a new count of attempts:
    /// a try that runs with the previous payload is counted only if it succeeds.
    pub(in crate::state) fn edit_dead_letter(&mut self, index: LogIndex, name: &str, edit: &DeadLetterEdit) -> Outcome {
        let (now, max) = (self.recorded, self.limits.edited_bytes_max);
        let DeadLetterEdit { sequence, position, payload } = edit;
        let Some(id) = self.id_of(name) else { return processor_not_found(name) };
        let Some(processor) = self.processors.get_mut(&id) else { return processor_not_found(name) };
        let edited = processor.edited_bytes();
        let key = processor.only_set_aside(sequence);
        let Some((sequence, set_aside)) = key.as_ref().and_then(|key| Some((key, processor.set_aside.get_mut(key)?)))
        else {
            let (component, sequence) = (sequence.component, sequence.name.clone());
            return not_found(NotFound::Sequence { processor: name.into(), component, sequence });
        };
        let position = position.unwrap_or(set_aside.first().position);
        let is_first = set_aside.first().position == position;
        let Some(dead_letter) = set_aside.dead_letters.at(position) else {
            if set_aside.dead_letters.is_unlisted(position) {
                let sequence = sequence.name.clone();
                return invalid(Invalid::NotListed { processor: name.into(), sequence, position });
            }
            return not_found(NotFound::DeadLetter {
                processor: name.into(),
                sequence: sequence.name.clone(),
                position,
            });
        };
        let blank = |payload: &Payload| (payload.kind, blank_edit(&payload.data));
        if dead_letter.edited.as_deref().map(blank) == payload.as_ref().map(blank) {
            return Outcome::Changed(0);
        }
        let bytes = edited - dead_letter.edited_bytes() + payload.as_ref().map_or(0, |payload| payload.data.len());
        let within = LimitExceeded::check(LimitName::EditedBytes, max, bytes, || Measured::EditedPayloads);
        if let (Err(exceeded), true) = (within, payload.is_some()) {
            return Outcome::Refused(exceeded.into());
        }
        set_aside.dead_letters.set_edited(position, payload.clone().map(Arc::new));
        self.storage.copies.contexts.insert(id, processor.definition.context);
        payload.iter().for_each(|payload| self.storage.copies.add_edit(index, id, position, &payload.data));
        if is_first {
            set_aside.restart_schedule(now);
            if !self.drains() {
                self.take_back(index, id, sequence);
            }
        }
        if let Some(processor) = self.processors.get_mut(&id) {
            processor.changed = index;
        }
        self.changed = index;
        Outcome::Changed(1)
    }
}

impl Processor {
    /// Returns whether an edit ends the automatic mode of a webhook by naming a concurrency of 1. Otherwise its calls
    /// would still overlap, because the definition cannot tell that number from the default.
    #[must_use]
    pub fn is_made_serial_by(&self, named: &DefinitionEdit) -> bool {
        let handler = named.handler.as_ref().unwrap_or(&self.definition.handler);
        self.is_automatic() && named.concurrency == Some(1) && handler.webhook().is_some()
    }

    /// Returns the sequence that is meant. The component 0 means the only one that has set aside such a sequence.
    pub(in crate::state) fn only_set_aside(&self, wanted: &SequenceKey) -> Option<SequenceKey> {
        let named = Selection::Sequence(wanted.component, wanted.name.clone());
        let mut all = self.set_aside.iter().filter(|(key, set_aside)| named.includes(key, set_aside));
        let (key, _) = all.next()?;
        all.next().is_none().then(|| key.clone())
    }

    /// Returns the bytes of all edited payloads, those of dead letters that a reset dropped included.
    fn edited_bytes(&self) -> usize {
        let dropped = self.replay.iter().flat_map(|replay| replay.dropped.values());
        self.set_aside
            .values()
            .map(|set_aside| &set_aside.dead_letters)
            .chain(dropped)
            .map(DeadLetterQueue::edited_bytes)
            .sum()
    }
}

impl DeadLetter {
    fn edited_bytes(&self) -> usize {
        self.edited.as_ref().map_or(0, |payload| payload.data.len())
    }
}
