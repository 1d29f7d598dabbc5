//! Operators retry, skip or drop dead letters.

use alloc::vec::Vec;

use crate::{
    command::{DeadLetterChange, Invalid, NotFound, Outcome, Selection},
    common::{FeatureLevel, LogIndex, Position, ProcessorId},
    processor::{
        dead_letter::{SequenceKey, SetAside},
        replay::Span,
    },
    segment::Segment,
    state::State,
};

impl State {
    /// Retries, skips or drops the dead letters before `spared` for an operator. A borrower keeps its loan: to fence it
    /// would take a new claim, which cancels the handlers of other sequences.
    pub(in crate::state) fn change_dead_letters(
        &mut self,
        index: LogIndex,
        id: ProcessorId,
        selection: &Selection,
        change: DeadLetterChange,
        spared: Position,
    ) -> Outcome {
        let now = self.recorded;
        let Some(processor) = self.processors.get_mut(&id) else {
            return crate::state::not_found(NotFound::ProcessorNumber(id));
        };
        // Zeros would select blanked causes, and not their originals.
        if self.level >= FeatureLevel::ERASURE && matches!(selection, Selection::Caused(text) if text.contains('\0')) {
            return Outcome::Changed(0);
        }
        let selected = || processor.set_aside.iter().filter(|(key, set_aside)| selection.includes(key, set_aside));
        // Which event would be skipped is known once it is listed.
        let is_ready =
            |set_aside: &SetAside| change != DeadLetterChange::Skip || set_aside.dead_letters.to_list().is_none();
        let meant = selected().filter(|(_, set_aside)| is_ready(set_aside) && set_aside.first().position < spared);
        let meant: Vec<SequenceKey> = meant.map(|(key, _)| key.clone()).collect();
        if let Selection::Sequence(component, name) = selection
            && meant.is_empty()
        {
            let (processor, component, sequence) = (processor.definition.name.clone(), *component, name.clone());
            return match selected().next() {
                Some((_, set_aside)) => {
                    let position = set_aside.first().position;
                    crate::state::invalid(Invalid::NotListed { processor, sequence, position })
                }
                None => crate::state::not_found(NotFound::Sequence { processor, component, sequence }),
            };
        }
        if let Selection::Caused(text) = selection
            && !meant.is_empty()
        {
            let positions = selected().map(|(_, set_aside)| set_aside.first().position);
            self.storage.copies.searches.entry(text.clone()).or_default().extend(positions);
        }
        for sequence in &meant {
            if !self.drains() {
                self.take_back(index, id, sequence);
            }
            let Some(processor) = self.processors.get_mut(&id) else { break };
            let Some(set_aside) = processor.set_aside.get(sequence) else { continue };
            let (loan, from) = (set_aside.loan, set_aside.first().position);
            let until =
                set_aside.dead_letters.last().filter(|_| change == DeadLetterChange::Drop).unwrap_or(from).next();
            match change {
                DeadLetterChange::Retry => {}
                DeadLetterChange::Skip => {
                    processor.pop(sequence, now);
                    processor.skipped += 1;
                }
                DeadLetterChange::Drop => {
                    let before = processor.dead_letters;
                    processor.remove_dead_letters(sequence, now, |dead_letters| {
                        *dead_letters = dead_letters.split_off(spared)
                    });
                    processor.skipped += before - processor.dead_letters;
                }
            }
            if let Some(set_aside) = processor.set_aside.get_mut(sequence) {
                set_aside.restart_schedule(now);
            } else if let Some(loan) = loan {
                processor.recalled.insert(sequence.clone(), loan);
            }
            let part = Segment::of_hash(sequence.hash());
            if change == DeadLetterChange::Retry {
                self.pardon(id, part);
            } else {
                self.expect_skipped(id, Span { from, until: until.min(spared), part });
                self.cancel_hung(index, id, |_, call| call.position == from);
            }
        }
        if let Some(processor) = self.processors.get_mut(&id) {
            processor.changed = index;
        }
        self.changed = index;
        Outcome::Changed(meant.len() as u64)
    }
}
