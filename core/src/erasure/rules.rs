//! Which events are erased. The rules need only an event and its entry, so they also select the events of refused
//! appends, which have no position.

mod concealment;

use alloc::{collections::BTreeMap, format, string::String};

use serde::{Deserialize, Serialize};
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_128_with_seed;

use self::concealment::CONCEALMENT;
use super::{Erasure, Target};
use crate::{
    common::{ContextId, LogIndex, shared_map::SharedMap},
    events::{EventContent, conceal::is_concealed, context, timer::record},
};

/// The rules from which on no more streams, tags or single events are erased. Every checkpoint has all of them.
pub const RULES_MAX: usize = 1_000_000;

const SNAPSHOT_TAG: &str = "context=";

/// Returns the context that holds the snapshots of all others.
#[must_use]
pub fn snapshot_context() -> ContextId {
    context::named("snapshots")
}

/// Returns the tag of the snapshots of a context.
#[must_use]
pub fn snapshot_tag(of: ContextId) -> String {
    format!("{SNAPSHOT_TAG}{of}")
}

/// Returns the context that an event of `context` is a snapshot of.
#[must_use]
pub fn snapshot_of(context: ContextId, event: &impl EventContent) -> Option<ContextId> {
    let of = event.tags().find_map(|tag| tag.strip_prefix(SNAPSHOT_TAG)?.parse().ok())?;
    (context == snapshot_context()).then_some(ContextId(of))
}

/// The hash of what a rule selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Key(u128);

impl Key {
    /// Selects nothing: its entry is the lowest of all [`Self::spared`], and it exists only while there are any.
    const FIRST_SPARED: Self = Self(0);

    /// Selects everything, even spared events.
    const ALL: Self = Self(1);

    /// Selects nothing, but keeps a stream and its snapshots from expiring, from its entry on.
    fn spared(stream: &str) -> Self {
        Self(xxh3_128_with_seed(stream.as_bytes(), 6))
    }

    /// Selects the events and the snapshots of this stream.
    #[must_use]
    pub fn stream(stream: &str) -> Self {
        Self(xxh3_128_with_seed(stream.as_bytes(), 1))
    }

    /// Selects the events with this tag.
    #[must_use]
    pub fn tag(tag: &str) -> Self {
        Self(xxh3_128_with_seed(tag.as_bytes(), 2))
    }

    /// Selects the event with this id.
    #[must_use]
    pub fn event(id: Uuid) -> Self {
        Self(xxh3_128_with_seed(id.as_bytes(), 3))
    }

    /// Selects the snapshots of this stream.
    #[must_use]
    pub fn snapshots(stream: &str) -> Self {
        Self(xxh3_128_with_seed(stream.as_bytes(), 4))
    }

    /// Selects nothing, but keeps later snapshots from superseding the one with this id.
    #[must_use]
    pub fn kept(id: Uuid) -> Self {
        Self(xxh3_128_with_seed(id.as_bytes(), 5))
    }
}

/// The rules of all contexts. A clone is cheap.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rules(BTreeMap<ContextId, ContextRules>);

/// Each rule applies to the entries before the one that it names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct ContextRules {
    all: LogIndex,
    keys: SharedMap<Key, LogIndex>,
    /// All refused appends: a program may have repeated one under another id.
    refused: LogIndex,
    superseded: LogIndex,
    /// The highest of `all` and `keys`.
    end: LogIndex,
}

impl ContextRules {
    fn selects(&self, entry: LogIndex, stream: Option<&str>, keys: impl IntoIterator<Item = Key>) -> bool {
        let applies = |key| self.keys.get(&key).is_some_and(|before| entry < *before);
        let spares = |key| self.keys.get(&key).is_some_and(|from| *from <= entry);
        let is_spared = |stream| spares(Key::FIRST_SPARED) && spares(Key::spared(stream)) && !applies(Key::ALL);
        (entry < self.all && !stream.is_some_and(is_spared)) || (entry < self.end && keys.into_iter().any(applies))
    }
}

impl Rules {
    /// Adds the rule of an erasure, whose copies are in the entries up to `as_of`.
    pub fn add(&mut self, erasure: &Erasure, as_of: LogIndex) {
        let (context, index) = (context::named(&erasure.request.context), erasure.index);
        let (target, plan) = (erasure.request.target.unbounded(), erasure.request.target.plan());
        let end = plan.map_or(index, |plan| plan.before.min(index));
        for id in plan.iter().flat_map(|plan| &plan.ids) {
            self.add_key(context, Key::event(*id), end.next());
        }
        for id in erasure.request.target.timer_events() {
            self.add_key(context, Key::event(*id), index.next());
        }
        let rules = self.0.entry(context).or_default();
        if !matches!(target, Target::Expired(_) | Target::SupersededSnapshots) {
            rules.refused = rules.refused.max(as_of.next());
        }
        let all = match &target {
            Target::Planned(_) | Target::Repeated(..) => unreachable!("an unbounded target has no plan"),
            Target::Stream(stream) => return self.add_key(context, Key::stream(stream), end),
            Target::Tag(tag) => return self.add_key(context, Key::tag(tag), end),
            Target::Event(_, id) => return self.add_key(context, Key::event(*id), index),
            Target::SupersededSnapshots => return rules.superseded = rules.superseded.max(end),
            Target::Before(_, before) | Target::Expired(before) => index.min(*before),
            // An append may precede it in its own entry.
            Target::Context => index.next(),
        };
        (rules.all, rules.end) = (rules.all.max(all), rules.end.max(all));
        let spared = rules.keys.get(&Key::FIRST_SPARED).copied().filter(|_| target != Target::Context);
        if spared.is_some() && matches!(target, Target::Before(..)) {
            let known = rules.keys.get_or_insert_with(&Key::ALL, || all);
            *known = all.max(*known);
        }
        // Later rules may select spared events.
        let all = spared.map_or(all, |first| all.min(LogIndex(first.0.saturating_sub(1))));
        if rules.keys.values().any(|before| *before <= all) {
            rules.keys.retain(|_, before| *before > all);
        }
    }

    /// Lets an erasure of superseded snapshots take the refused appends too: a save may have been repeated.
    pub fn add_refused_saves(&mut self, erasure: &Erasure, as_of: LogIndex) {
        if erasure.request.target.unbounded() == Target::SupersededSnapshots {
            let rules = self.0.entry(context::named(&erasure.request.context)).or_default();
            rules.refused = rules.refused.max(as_of.next());
        }
    }

    /// Erases what a key selects in the entries before this one.
    pub fn add_key(&mut self, context: ContextId, key: Key, before: LogIndex) {
        let rules = self.0.entry(context).or_default();
        let known = rules.keys.get_or_insert_with(&key, || before);
        (*known, rules.end) = (before.max(*known), rules.end.max(before));
    }

    /// Keeps the events of a stream from expiring, from an entry on.
    pub fn spare(&mut self, context: ContextId, stream: &str, from: LogIndex) {
        let rules = self.0.entry(context).or_default();
        assert!(from >= rules.all, "P11: nothing that has expired is spared");
        rules.keys.insert(Key::spared(stream), from);
        let first = rules.keys.get_or_insert_with(&Key::FIRST_SPARED, || from);
        *first = from.min(*first);
    }

    /// Spares streams only from later entries on, or not at all. `first` is the lowest entry that remains spared.
    pub fn release<'s>(
        &mut self,
        context: ContextId,
        streams: impl Iterator<Item = (&'s str, Option<LogIndex>)>,
        first: Option<LogIndex>,
    ) {
        let keys = &mut self.0.entry(context).or_default().keys;
        for (key, from) in streams.map(|(it, from)| (Key::spared(it), from)).chain([(Key::FIRST_SPARED, first)]) {
            let old = keys.remove(&key);
            debug_assert!(old.is_some_and(|old| from.is_none_or(|from| old <= from)), "P11: exceptions only shrink");
            from.into_iter().for_each(|from| keys.insert(key, from));
        }
    }

    /// Returns the number that [`RULES_MAX`] limits.
    #[must_use]
    pub fn count(&self) -> usize {
        let of_users = self.0.iter().filter(|(context, _)| ![ContextId::SYSTEM, CONCEALMENT].contains(context));
        let concealing = self.0.get(&CONCEALMENT).map_or(0, |rules| rules.keys.len());
        concealing.max(of_users.map(|(_, rules)| rules.keys.len()).sum())
    }

    /// Returns the entry from which on no event is erased.
    #[must_use]
    pub fn end(&self) -> LogIndex {
        self.0.values().map(|rules| rules.end).max().unwrap_or_default()
    }

    /// Returns the entry from which on no event of a context is erased.
    #[must_use]
    pub fn end_of(&self, context: ContextId) -> LogIndex {
        self.0.get(&context).map_or(LogIndex(0), |rules| rules.end)
    }

    /// Returns the entry before which a context has no event left, not even a [spared](Self::spare) one.
    #[must_use]
    pub fn none_before(&self, context: ContextId) -> LogIndex {
        let spared = self.0.get(&context).and_then(|rules| rules.keys.get(&Key::FIRST_SPARED));
        self.all_before(context).min(spared.copied().unwrap_or(LogIndex(u64::MAX)))
    }

    /// Returns the entry before which all events of a context are erased, except for [spared](Self::spare) ones.
    #[must_use]
    pub fn all_before(&self, context: ContextId) -> LogIndex {
        self.0.get(&context).map_or(LogIndex(0), |rules| rules.all)
    }

    /// Returns whether an event in an entry of a context is erased.
    #[must_use]
    pub fn erases(&self, context: ContextId, entry: LogIndex, event: &impl EventContent) -> bool {
        // A handler may have copied the tags of a stub to another event.
        if event.tags().any(is_concealed) && self.conceals(context, entry, event) {
            return true;
        }
        // The record of a timer is erased wherever its event would be.
        let (context, id, stream) = match record::owner(context, event) {
            Some(owner) => (owner, record::event_id(event), None),
            None => (context, Some(event.id()), event.stream()),
        };
        let id = id.into_iter().map(Key::event);
        let keys = id.chain(event.stream().into_iter().map(Key::stream)).chain(event.tags().map(Key::tag));
        let of_snapshot = event.stream().into_iter().flat_map(|stream| [Key::stream(stream), Key::snapshots(stream)]);
        self.0.get(&context).is_some_and(|rules| rules.selects(entry, stream, keys))
            || self.of_snapshot(context, event).is_some_and(|rules| rules.selects(entry, stream, of_snapshot))
    }

    /// Returns whether the refused appends in an entry of a context are erased.
    #[must_use]
    pub fn erases_refused(&self, context: ContextId, entry: LogIndex) -> bool {
        self.0.get(&context).is_some_and(|rules| entry < rules.refused)
    }

    /// Returns the entry before which a later snapshot replaces this event; 0 if it is no snapshot.
    #[must_use]
    pub fn superseded_before(&self, context: ContextId, event: &impl EventContent) -> LogIndex {
        self.of_snapshot(context, event).map_or(LogIndex(0), |rules| rules.superseded)
    }

    /// Returns whether a snapshot is [kept](Key::kept).
    #[must_use]
    pub fn keeps(&self, snapshot: Uuid) -> bool {
        self.0.get(&snapshot_context()).is_some_and(|rules| rules.keys.contains_key(&Key::kept(snapshot)))
    }

    /// Returns the rules of the context that an event is a snapshot of.
    fn of_snapshot(&self, context: ContextId, event: &impl EventContent) -> Option<&ContextRules> {
        self.0.get(&snapshot_of(context, event)?)
    }
}
