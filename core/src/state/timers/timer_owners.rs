//! A processor never replaces the timer of another one. All versions of a processor count as one.

use crate::{
    command::{Emit, Handled},
    common::{ContextId, FeatureLevel, LogIndex, ProcessorId, hash},
    events::timer::Effect,
    processor::{Processor, version::split},
    state::State,
};

/// Returns what stands for a processor's name in [`State::timer_owners`].
fn owner(name: &str) -> u64 {
    hash::xxh64(split(name).0.as_bytes(), 0)
}

/// Returns the keys of the timers that a handler sets.
fn keys_set<E>(emit: &Emit<E>) -> impl Iterator<Item = &str> {
    let steps = match emit.append.timers.as_deref() {
        Some(Effect::Change { steps, .. }) => &steps[..],
        _ => &[],
    };
    steps.iter().filter(|(_, timer)| timer.is_some()).map(|(key, _)| key.as_str())
}

impl State {
    /// Returns the name of the processor whose timer has this key, if that is another one that still exists.
    #[must_use]
    pub fn other_timer_owner(&self, processor: ProcessorId, context: ContextId, key: &str) -> Option<&str> {
        let other = *self.timer_owners.get(&self.timers.get(context, key)?.record)?;
        let has_set = |it: &&Processor| owner(&it.definition.name) == other;
        if has_set(&self.processors.get(&processor)?) {
            return None;
        }
        self.processors.values().find(has_set).map(|it| split(&it.definition.name).0)
    }

    /// Returns whether a handler would replace the timer of another processor, which has set it since the attempt. The
    /// claim then gets a new epoch, so that its owner discards what it has not stored, and attempts the event again. A
    /// dead letter is attempted again anyway.
    pub(in crate::state) fn loses_timer_key<E>(&mut self, index: LogIndex, context: ContextId, emit: &Emit<E>) -> bool {
        if !keys_set(emit).any(|key| self.other_timer_owner(emit.processor, context, key).is_some()) {
            return false;
        }
        if let Handled::InOrder { segment, .. } = emit.handled
            && let Some(processor) = self.processors.get_mut(&emit.processor)
            && let Some(record) = processor.segments.get_mut(&segment)
        {
            record.claim.renew(self.issued.next_epoch(), index);
            processor.changed = index;
            self.mark_changed(index);
        }
        true
    }

    /// Records the owner of the timers that a handler has just set.
    pub(in crate::state) fn own_timers<E>(&mut self, context: ContextId, emit: &Emit<E>) {
        let processor = self.processors.get(&emit.processor).filter(|_| self.level >= FeatureLevel::SAFE_DEFAULTS);
        let Some(processor) = processor else { return };
        for timer in keys_set(emit).filter_map(|key| self.timers.get(context, key)) {
            self.timer_owners.insert(timer.record, owner(&processor.definition.name));
        }
        debug_assert!(self.timer_owners.len() <= self.timers.count(), "only pending timers have owners");
    }
}
