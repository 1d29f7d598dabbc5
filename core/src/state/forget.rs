//! What the state has of the content of events, and forgetting it: causes of failure and edited payloads.

use alloc::{collections::BTreeSet, vec::Vec};

use super::State;
use crate::{
    common::{ContextId, LogIndex, Position},
    processor::{
        Processor,
        dead_letter::{DeadLetterQueue, SequenceKey, SetAside},
    },
};

impl State {
    /// Returns the events of which the state may have a cause or an edited payload.
    #[must_use]
    pub fn events_with_copies(&self) -> BTreeSet<(ContextId, Position)> {
        let contexts = &self.storage.copies.contexts;
        let incidents = self.incidents.iter().filter(|incident| !incident.cause.is_empty());
        let mut events: BTreeSet<_> =
            incidents.filter_map(|incident| Some((*contexts.get(&incident.processor)?, incident.position))).collect();
        for processor in self.processors.values() {
            let dropped = processor.replay.iter().flat_map(|replay| replay.dropped.values());
            let dead_letters = processor.set_aside.values().map(|set_aside| &set_aside.dead_letters).chain(dropped);
            let failed = processor.set_aside.values().map(|set_aside| set_aside.first().position);
            let stalled = processor.segments.values().filter_map(|record| Some(record.stalled.as_ref()?.position));
            let positions = dead_letters.flat_map(DeadLetterQueue::edited).chain(failed).chain(stalled);
            events.extend(positions.map(|position| (processor.definition.context, position)));
        }
        events
    }

    /// Forgets the copies of erased events. One that has failed is tried again at once, so that it is passed over.
    pub(super) fn forget_copies(&mut self, index: LogIndex, is_erased: impl Fn((ContextId, Position)) -> bool) {
        for incident in &mut self.incidents {
            let context = self.storage.copies.contexts.get(&incident.processor);
            if context.is_none_or(|context| is_erased((*context, incident.position))) {
                incident.cause.clear();
            }
        }
        for processor in self.processors.values_mut() {
            let context = processor.definition.context;
            let is_erased = |position: &Position| is_erased((context, *position));
            let forget_edits = |dead_letters: &mut DeadLetterQueue| {
                let erased: Vec<_> = dead_letters.edited().filter(is_erased).collect();
                erased.into_iter().for_each(|position| dead_letters.set_edited(position, None));
            };
            processor.replay.iter_mut().flat_map(|replay| replay.dropped.values_mut()).for_each(forget_edits);
            for set_aside in processor.set_aside.values_mut() {
                forget_edits(&mut set_aside.dead_letters);
                if is_erased(&set_aside.first().position) {
                    let SetAside { cause, attempts, .. } = set_aside;
                    (*cause, *attempts) = Default::default();
                    set_aside.restart_schedule(self.recorded);
                    processor.changed = index;
                }
            }
            let stalls = processor.segments.values_mut().filter_map(|record| record.stalled.as_mut());
            stalls.filter(|stall| is_erased(&stall.position)).for_each(|stall| stall.failure.cause.clear());
        }
    }

    /// Returns whether the name of a set-aside sequence is known not to come from an event whose tags and key are
    /// concealed. An erasure removes the attempts at its events, and only a processor that gets stubs makes new ones.
    #[must_use]
    pub fn may_show_sequence(&self, processor: &Processor, set_aside: &SetAside) -> bool {
        !self.storage.rules.conceals_any()
            || !(set_aside.attempts.is_empty() || self.storage.stub_readers.contains(&processor.id))
    }

    /// Returns the same for a sequence that was set aside earlier, by the failures that the state remembers. The
    /// processor is `None` if it is deleted.
    #[must_use]
    pub fn may_show_former(&self, processor: Option<&Processor>, sequence: &SequenceKey) -> bool {
        let has_cause = |processor: &Processor| {
            let latest = self.incidents.iter().rfind(|it| it.processor == processor.id && it.sequence == *sequence);
            latest.is_some_and(|it| !it.cause.is_empty()) && !self.storage.stub_readers.contains(&processor.id)
        };
        !self.storage.rules.conceals_any() || processor.is_some_and(has_cause)
    }

    /// Returns the state without all that may differ if it was computed from blanked entries.
    #[must_use]
    pub fn without_erasable(&self) -> Self {
        let mut state = self.clone();
        state.forget_copies(self.changed, |_| true);
        state.contexts.values_mut().for_each(|context| context.tail.forget_digests());
        state
    }
}
