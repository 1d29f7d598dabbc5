//! Which stubs have their tags and keys [concealed](crate::events::conceal).
//!
//! An expiry removes the rules that it makes redundant, but must not bring tags back. So the rules of concealment are
//! kept apart, under a number that no context has, and only an operator's erasure by time removes them.

use super::{Key, Rules};
use crate::{
    common::{ContextId, LogIndex},
    erasure::{Erasure, Target, requests::Selector, snapshot_context},
    events::{EventContent, append::Condition, conceal::concealed, context, timer::record},
};

/// The number under which the rules of all contexts are kept.
pub(super) const CONCEALMENT: ContextId = ContextId(0x7fff_fff9);

/// The bits of a key that remain beside the number of its context.
const HASH_BITS: u32 = 96;

impl Key {
    fn within(self, context: ContextId) -> Self {
        Self(u128::from(context.0) << HASH_BITS | self.0 & ((1 << HASH_BITS) - 1))
    }

    fn is_within(self, context: ContextId) -> bool {
        self == self.within(context)
    }
}

impl Rules {
    /// Conceals the tags and keys of an erasure's events, unless it is an expiry or closes the books.
    pub fn conceal(&mut self, erasure: &Erasure) {
        let (context, target) = (context::named(&erasure.request.context), &erasure.request.target);
        let closes_books = target.plan().is_some_and(|plan| matches!(plan.selector, Selector::BeforeSnapshot(..)));
        let unbounded = target.unbounded();
        if closes_books || matches!(unbounded, Target::Expired(_) | Target::SupersededSnapshots) {
            return;
        }
        let mut alone = Self::default();
        alone.add(erasure, erasure.index);
        let mut own = alone.0.remove(&context).unwrap_or_default();
        // A stub may have been imported with concealed tags.
        if let Target::Tag(tag) = &unbounded
            && let Some(before) = own.keys.remove(&Key::tag(tag))
        {
            own.keys.insert(Key::tag(&concealed(tag)), before);
        }
        let keys = &mut self.0.entry(CONCEALMENT).or_default().keys;
        if own.all > LogIndex(0) {
            keys.retain(|key, before| !key.is_within(context) || *before > own.all);
            own.keys.insert(Key::ALL, own.all);
        }
        for (key, before) in &own.keys {
            let known = keys.get_or_insert_with(&key.within(context), || *before);
            *known = (*known).max(*before);
        }
    }

    /// Conceals the tags and keys of the records of processes that a key erases in the entries before this one.
    /// Snapshots and reports of failures have no tags of users.
    pub fn conceal_copies(&mut self, context: ContextId, key: Key, before: LogIndex) {
        if ![ContextId::SYSTEM, snapshot_context()].contains(&context) {
            let known = self.0.entry(CONCEALMENT).or_default().keys.get_or_insert_with(&key.within(context), || before);
            *known = before.max(*known);
        }
    }

    /// Returns whether the tags and keys of any events are concealed.
    #[must_use]
    pub fn conceals_any(&self) -> bool {
        self.0.contains_key(&CONCEALMENT)
    }

    /// Conceals the tags in the conditions of a timer that were erased after its record's entry.
    pub fn conceal_conditions(&self, context: ContextId, entry: LogIndex, conditions: &mut [Condition]) {
        let Some(rules) = self.0.get(&CONCEALMENT) else { return };
        for tag in conditions.iter_mut().flat_map(|it| &mut it.criteria.0).flat_map(|item| &mut item.tags) {
            let hash = concealed(tag).into_owned();
            if rules.keys.get(&Key::tag(&hash).within(context)).is_some_and(|before| entry < *before) {
                *tag = hash;
            }
        }
    }

    /// Returns whether an event in an entry of a context is erased together with its tags and its key. The record of a
    /// timer is wherever its event would be.
    #[must_use]
    pub fn conceals(&self, context: ContextId, entry: LogIndex, event: &impl EventContent) -> bool {
        let Some(rules) = self.0.get(&CONCEALMENT) else { return false };
        let (context, id) = match record::owner(context, event) {
            Some(owner) => (owner, record::event_id(event)),
            None => (context, Some(event.id())),
        };
        let names = [Some(Key::ALL), event.stream().map(Key::stream), id.map(Key::event)];
        let mut keys = names.into_iter().flatten().chain(event.tags().map(|tag| Key::tag(&concealed(tag))));
        keys.any(|key| rules.keys.get(&key.within(context)).is_some_and(|before| entry < *before))
    }
}

#[cfg(test)]
mod tests {
    use alloc::{string::String, vec};

    use super::*;
    use crate::{
        common::Timestamp,
        erasure::{Erase, Stage},
        events::Event,
    };

    fn erase(rules: &mut Rules, entry: u64, target: Target) {
        let (id, events, principal, reason) = Default::default();
        let request = Erase { id, context: "default".into(), target, events, principal, reason };
        let erasure = Erasure { request, index: LogIndex(entry), recorded: Timestamp(0), stage: Stage::Hiding };
        rules.conceal(&erasure);
        rules.add(&erasure, erasure.index);
    }

    fn tagged(tag: impl Into<String>) -> Event {
        Event { tags: vec![tag.into()], ..Event::default() }
    }

    #[test]
    fn an_expiry_neither_conceals_nor_reveals() {
        let mut rules = Rules::default();
        erase(&mut rules, 5, Target::Tag("a".into()));
        erase(&mut rules, 9, Target::Expired(LogIndex(8)));
        let conceals = |context, entry, tag| rules.conceals(context, LogIndex(entry), &tagged(tag));
        assert!(conceals(ContextId::DEFAULT, 4, "a"));
        assert!(!conceals(ContextId::DEFAULT, 5, "a") && !conceals(ContextId::DEFAULT, 4, "b"));
        assert!(!conceals(ContextId::SYSTEM, 4, "a"));
    }

    #[test]
    fn an_erasure_by_time_replaces_the_earlier_rules() {
        let mut rules = Rules::default();
        (1..5).for_each(|entry| erase(&mut rules, entry, Target::Tag(alloc::format!("{entry}"))));
        erase(&mut rules, 6, Target::Expired(LogIndex(5)));
        assert_eq!(rules.count(), 4);
        erase(&mut rules, 9, Target::Before(Timestamp(0), LogIndex(8)));
        assert_eq!(rules.count(), 1);
        assert!(rules.conceals(ContextId::DEFAULT, LogIndex(7), &tagged("b")));
    }

    #[test]
    fn an_erasure_takes_an_event_that_has_the_concealed_tag() {
        let mut rules = Rules::default();
        erase(&mut rules, 5, Target::Tag("a".into()));
        assert!(rules.erases(ContextId::DEFAULT, LogIndex(4), &tagged(concealed("a"))));
    }
}
