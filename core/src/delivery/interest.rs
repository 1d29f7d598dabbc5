//! An index of watchers by what they wait for, so that an event wakes only those that may match it.
//!
//! A watcher is filed under a few hashes: that of its stream, else of a tag or of the types of each item of its
//! criteria. An event is looked up by its own, so its cost does not grow with the number of watchers. A watcher may be
//! woken for an event that does not match, but never sleeps through one that does. It also learns which positions it
//! need not read.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec,
    vec::Vec,
};

use crate::{
    common::{ContextId, LogIndex, Position, ProcessorId, hash::xxh64},
    events::{Criteria, Criterion, EventContent, conceal::is_concealed},
    processor::version::Role,
    state::State,
};

/// What a watcher waits for. The default is nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Interest {
    context: ContextId,
    keys: Vec<Key>,
    processor: Option<ProcessorId>,
    /// The position that all tokens of the processor are to reach.
    goal: Option<Position>,
}

impl Interest {
    /// Returns the interest in the events that match `criteria` and, if there is a `stream`, belong to it.
    #[must_use]
    pub fn in_events(context: ContextId, criteria: &Criteria, stream: Option<&str>) -> Self {
        let of_item = |item: &Criterion| match item.tags.first() {
            Some(tag) if is_concealed(tag) => vec![Key::EVERY_EVENT],
            Some(tag) => vec![Key::of(Field::Tag, tag)],
            None => item.types.iter().map(|kind| Key::of(Field::Type, kind)).collect(),
        };
        let keys = match stream {
            Some(stream) => vec![Key::of(Field::Stream, stream)],
            None if criteria.is_any() => vec![Key::EVERY_EVENT],
            None => criteria.0.iter().flat_map(of_item).collect(),
        };
        Self { context, keys, ..Self::default() }
    }

    /// Returns the interest in the changes of a processor, and in its tokens once all have reached `goal`.
    #[must_use]
    pub fn in_progress(processor: ProcessorId, goal: Position) -> Self {
        Self { goal: Some(goal), ..Self::default() }.and_processor(processor)
    }

    /// Adds the entries that may change what a node has to do for this processor.
    #[must_use]
    pub fn and_processor(self, processor: ProcessorId) -> Self {
        Self { processor: Some(processor), ..self }
    }

    /// Returns the context of its events.
    #[must_use]
    pub const fn context(&self) -> ContextId {
        self.context
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Field {
    None,
    Stream,
    Type,
    Tag,
}

/// The hash of a value of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key(Field, u64);

impl Key {
    const EVERY_EVENT: Self = Self(Field::None, 0);

    fn of(field: Field, text: &str) -> Self {
        Self(field, xxh64(text.as_bytes(), 0))
    }
}

/// Identifies a watcher.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct WatcherId(u64);

/// The watchers of one node, each with the `W` that wakes it.
#[derive(Debug)]
pub struct Interests<W> {
    last: WatcherId,
    watchers: BTreeMap<WatcherId, Watcher<W>>,
    contexts: BTreeMap<ContextId, Watched>,
    processors: BTreeMap<WatcherId, (ProcessorId, Option<Position>)>,
    /// The merged contexts that get the new events of each context.
    merged_into: BTreeMap<ContextId, Vec<ContextId>>,
    due: BTreeSet<WatcherId>,
}

#[derive(Debug)]
struct Watcher<W> {
    waker: W,
    interest: Interest,
    alarm: Option<Position>,
    /// No event matches from here up to `matches.0`.
    quiet_from: Position,
    /// The positions of the last entry that may have a match. No later event matches.
    matches: (Position, Position),
}

/// The watchers of one context.
#[derive(Debug, Default)]
struct Watched {
    /// The end of the events that have been looked up.
    head: Position,
    all: BTreeSet<WatcherId>,
    by_key: BTreeMap<Key, BTreeSet<WatcherId>>,
    alarms: BTreeSet<(Position, WatcherId)>,
}

impl<W> Default for Interests<W> {
    fn default() -> Self {
        let (last, watchers, contexts, processors, merged_into, due) = Default::default();
        Self { last, watchers, contexts, processors, merged_into, due }
    }
}

impl<W> Interests<W> {
    /// Adds a watcher of a context that has this head. It knows nothing of earlier events.
    pub fn add(&mut self, interest: Interest, head: Position, waker: W) -> WatcherId {
        self.last.0 += 1;
        let id = self.last;
        let watched = self.contexts.entry(interest.context).or_insert_with(|| Watched { head, ..Watched::default() });
        watched.all.insert(id);
        for key in &interest.keys {
            watched.by_key.entry(*key).or_default().insert(id);
        }
        self.processors.extend(interest.processor.map(|processor| (id, (processor, interest.goal))));
        let head = watched.head;
        self.watchers.insert(id, Watcher { waker, interest, alarm: None, quiet_from: head, matches: (head, head) });
        id
    }

    /// Removes a watcher.
    pub fn remove(&mut self, id: WatcherId) {
        let Some(Watcher { interest, alarm, .. }) = self.watchers.remove(&id) else { return };
        self.processors.remove(&id);
        let watched = self.contexts.get_mut(&interest.context).expect("a context is kept while it has a watcher");
        for key in &interest.keys {
            if watched.by_key.get_mut(key).is_some_and(|ids| ids.remove(&id) && ids.is_empty()) {
                watched.by_key.remove(key);
            }
        }
        watched.alarms.remove(&(alarm.unwrap_or_default(), id));
        watched.all.remove(&id);
        if watched.all.is_empty() {
            self.contexts.remove(&interest.context);
        }
    }

    /// Makes a watcher due once its context has reached this head, whatever the events, instead of at the head that it
    /// asked for before. Returns false if that head is reached already.
    #[must_use]
    pub fn set_alarm(&mut self, id: WatcherId, head: Position) -> bool {
        let Some(watcher) = self.watchers.get_mut(&id) else { return false };
        let watched = self.contexts.get_mut(&watcher.interest.context).expect("it has a watcher");
        watched.alarms.remove(&(watcher.alarm.replace(head).unwrap_or_default(), id));
        head > watched.head && watched.alarms.insert((head, id))
    }

    /// Returns the end of the events that have been looked up for a watcher.
    #[must_use]
    pub fn head(&self, id: WatcherId) -> Position {
        self.watchers.get(&id).map_or(Position(0), |watcher| self.contexts[&watcher.interest.context].head)
    }

    /// Returns whether an event from this position on may match for a watcher.
    #[must_use]
    pub fn may_match(&self, id: WatcherId, from: Position) -> bool {
        self.watchers.get(&id).is_none_or(|watcher| from < watcher.matches.1)
    }

    /// Returns the position at which a watcher may continue instead of `from`, because no event in between matches.
    #[must_use]
    pub fn skip(&self, id: WatcherId, from: Position) -> Position {
        match self.watchers.get(&id) {
            Some(watcher) if from >= watcher.matches.1 => from.max(self.head(id)),
            Some(watcher) if from >= watcher.quiet_from => from.max(watcher.matches.0),
            _ => from,
        }
    }

    /// Looks up the events that an entry has added to a context. `head_of` returns the heads after that entry.
    pub fn on_events<'e, E: EventContent + 'e>(
        &mut self,
        context: ContextId,
        events: impl Iterator<Item = &'e E> + Clone,
        head_of: impl Fn(ContextId) -> Position,
    ) {
        let merged = self.merged_into.get(&context).into_iter().flatten().copied();
        for context in merged.chain([context]) {
            let Some(watched) = self.contexts.get_mut(&context) else { continue };
            let head = head_of(context);
            let keys = watched.keys_of(events.clone(), head);
            watched.advance(head, keys, &mut self.watchers, &mut self.due);
        }
    }

    /// Makes the watchers of the processors due that the entry at `index` may have affected.
    pub fn on_commands(&mut self, state: &State, index: LogIndex) {
        // Claims then change without a change of their processor.
        let concerns_all = state.changed == index || state.sessions.values().any(|session| session.draining);
        // Tokens decide how a limited rate is divided, and how far a next version may read.
        let is_concerned = |(id, goal): &(ProcessorId, Option<Position>)| {
            let Some(it) = state.processors.get(id) else { return true };
            it.changed == index || it.rate.is_some() || it.role == Role::Next || (goal.is_some() && it.low() >= *goal)
        };
        let concerned = self.processors.iter().filter(|(_, processor)| concerns_all || is_concerned(processor));
        self.due.extend(concerned.map(|(id, _)| *id));
    }

    /// Makes all watchers due, after an entry that has erased events, or has merged or deleted contexts.
    pub fn on_contexts_changed(&mut self, state: &State, head_of: impl Fn(ContextId) -> Position) {
        self.merged_into.clear();
        for (merged, context) in &state.contexts {
            for source in context.merges.iter().filter(|source| source.to.is_none()) {
                self.merged_into.entry(source.context).or_default().push(*merged);
            }
        }
        for (context, watched) in &mut self.contexts {
            watched.advance(head_of(*context), None, &mut self.watchers, &mut self.due);
        }
    }

    /// Returns the wakers of the watchers that have become due since the last call.
    pub fn take_due(&mut self) -> impl Iterator<Item = &W> {
        core::mem::take(&mut self.due).into_iter().filter_map(|id| Some(&self.watchers.get(&id)?.waker))
    }
}

impl Watched {
    /// Returns the watched keys of the events before `head`, or `None` if they may concern any watcher.
    fn keys_of<'e, E: EventContent + 'e>(
        &self,
        events: impl Iterator<Item = &'e E>,
        head: Position,
    ) -> Option<BTreeSet<Key>> {
        let is_watched = |field| self.by_key.range(Key(field, 0)..=Key(field, u64::MAX)).next().is_some();
        let [by_stream, by_type, by_tag] = [Field::Stream, Field::Type, Field::Tag].map(is_watched);
        let (mut keys, mut count) = (BTreeSet::new(), 0);
        for event in events {
            // A stub may have lost what its event was selected by.
            if event.is_erased() || (by_tag && event.tags().any(is_concealed)) {
                return None;
            }
            let stream = by_stream.then(|| Some(Key::of(Field::Stream, event.stream()?))).flatten();
            let kind = by_type.then(|| Key::of(Field::Type, event.kind()));
            let tags = by_tag.then(|| event.tags()).into_iter().flatten().map(|tag| Key::of(Field::Tag, tag));
            keys.extend(stream.into_iter().chain(kind).chain(tags).filter(|key| self.by_key.contains_key(key)));
            count += 1;
        }
        keys.extend((count > 0).then_some(Key::EVERY_EVENT));
        // After a start, the head is ahead of the entries that are applied again.
        (self.head.0 + count == head.0).then_some(keys)
    }

    /// Moves the head past events with these keys, or with any.
    fn advance<W>(
        &mut self,
        head: Position,
        keys: Option<BTreeSet<Key>>,
        watchers: &mut BTreeMap<WatcherId, Watcher<W>>,
        due: &mut BTreeSet<WatcherId>,
    ) {
        let matches = (core::mem::replace(&mut self.head, head).min(head), head);
        let by_key = keys.iter().flatten().filter_map(|key| self.by_key.get(key));
        for id in by_key.chain(keys.is_none().then_some(&self.all)).flatten() {
            let watcher = watchers.get_mut(id).expect("a watcher is removed from all lists");
            if watcher.matches != matches {
                (watcher.quiet_from, watcher.matches) = (watcher.matches.1.min(head), matches);
            }
            due.insert(*id);
        }
        while self.alarms.first().is_some_and(|(at, _)| *at <= head) {
            due.extend(self.alarms.pop_first().map(|(_, id)| id));
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::{format, string::String};

    use proptest::{collection, option, prelude::*};

    use super::*;
    use crate::{
        events::{Event, merge::Source},
        state::Context,
    };

    const CONTEXT: ContextId = ContextId::DEFAULT;

    fn name() -> impl Strategy<Value = String> {
        (0..4_u8).prop_map(|nth| format!("n{nth}"))
    }

    fn event() -> impl Strategy<Value = Event> {
        let fields = (name(), option::of(name()), collection::vec(name(), 0..3));
        fields.prop_map(|(kind, stream, tags)| Event { kind, stream, tags, ..Event::default() })
    }

    fn selection() -> impl Strategy<Value = (Criteria, Option<String>)> {
        let item = (collection::vec(name(), 0..3), collection::vec(name(), 0..3));
        let items = collection::vec(item.prop_map(|(types, tags)| Criterion { types, tags }), 0..3);
        (items.prop_map(Criteria), option::of(name()))
    }

    fn of_type(kind: &str) -> [Event; 1] {
        [Event { kind: kind.into(), ..Event::default() }]
    }

    fn due(interests: &mut Interests<usize>) -> Vec<usize> {
        interests.take_due().copied().collect()
    }

    proptest! {
        #[test]
        fn p4_no_watcher_sleeps_through_or_skips_an_event_that_matches(
            steps in collection::vec((collection::vec(event(), 0..4), option::of(selection())), 1..24),
        ) {
            let (mut interests, mut log, mut watchers) = (Interests::default(), Vec::new(), Vec::new());
            for (entry, selection) in steps {
                let before = log.len();
                log.extend(entry.iter().cloned());
                let head = Position(log.len() as u64);
                // Its events can be read before they are looked up.
                if let Some((criteria, stream)) = selection {
                    let interest = Interest::in_events(CONTEXT, &criteria, stream.as_deref());
                    watchers.push((interests.add(interest, head, watchers.len()), criteria, stream));
                }
                interests.on_events(CONTEXT, entry.iter(), |_| head);
                let due = due(&mut interests);
                for (nth, (id, criteria, stream)) in watchers.iter().enumerate() {
                    let is_of_stream = |it: &Event| stream.is_none() || it.stream == *stream;
                    let is_match = |it: &Event| criteria.matches_event(it) && is_of_stream(it);
                    prop_assert!(due.contains(&nth) || !log[before..].iter().any(is_match));
                    for from in 0..=log.len() {
                        let to = interests.skip(*id, Position(from as u64)).0 as usize;
                        prop_assert!(!log[from..to].iter().any(is_match));
                        prop_assert!(interests.may_match(*id, Position(from as u64)) || to == log.len());
                    }
                }
            }
            watchers.iter().for_each(|(id, ..)| interests.remove(*id));
            prop_assert!(interests.watchers.is_empty() && interests.contexts.is_empty());
        }
    }

    #[test]
    fn an_event_wakes_only_those_whom_it_concerns_or_whose_alarm_it_reaches() {
        let mut interests = Interests::default();
        let mut add = |kind: &str, nth| {
            interests.add(Interest::in_events(CONTEXT, &Criteria::types([kind]), None), Position(5), nth)
        };
        let (a, b) = (add("a", 0), add("b", 1));
        assert!(interests.set_alarm(b, Position(8)) && !interests.set_alarm(a, Position(5)));
        for (head, kind, woken) in [(6, "c", &[][..]), (7, "a", &[0]), (8, "c", &[1]), (9, "c", &[])] {
            interests.on_events(CONTEXT, of_type(kind).iter(), |_| Position(head));
            assert_eq!(due(&mut interests), woken, "at {head}");
        }
        let skips = [(a, 4), (a, 5), (a, 7), (b, 5)].map(|(id, from)| interests.skip(id, Position(from)).0);
        assert_eq!(skips, [4, 6, 9, 9]);
    }

    #[test]
    fn an_event_reaches_the_watchers_of_the_contexts_that_merge_its_own() {
        let (merged, mut state, mut interests) =
            (crate::events::context::of("all"), State::default(), Interests::default());
        let merges = vec![Source { context: CONTEXT, from: Position(0), to: None }];
        state.contexts.insert(merged, Context { merges, ..Context::default() });
        let id = interests.add(Interest::in_events(merged, &Criteria::types(["a"]), None), Position(0), 0);
        interests.on_contexts_changed(&state, |_| Position(3));
        assert_eq!((due(&mut interests), interests.skip(id, Position(0))), (vec![0], Position(0)));
        for (head, kind, woken) in [(4, "b", &[][..]), (5, "a", &[0])] {
            interests.on_events(CONTEXT, of_type(kind).iter(), |_| Position(head));
            assert_eq!(due(&mut interests), woken, "at {head}");
        }
    }
}
