//! Applies the changes of [`LiveProcesses`].

use alloc::{sync::Arc, vec::Vec};

use super::OUTDATED;
use crate::{
    command::Outcome,
    common::{ContextId, FeatureLevel, LogIndex},
    effects::process::manager_of,
    erasure::{
        Erase, Erasure, Target,
        live::{Found, LiveChange, LiveProcesses, SPARED_PROCESSES_MAX, Searched},
    },
    events::context,
    processor::{Handler, Processor, version::split},
    state::State,
};

impl State {
    /// Returns whether a processor is known to have had a process manager.
    #[must_use]
    pub fn is_manager(&self, Processor { id, definition, .. }: &Processor) -> bool {
        let live = self.processes.get(&self.emits_to(*id));
        let name = split(&definition.name).0;
        live.is_some_and(|live| live.managers.get(name) == Some(&None) && !live.presumed.contains(name))
    }

    /// Returns what the log has to learn about a processor whose program is running.
    #[must_use]
    pub fn manager_news(&self, processor: &Processor, has_manager: bool) -> Option<LiveChange> {
        let live = self.processes.get(&self.emits_to(processor.id));
        let name = split(&processor.definition.name).0;
        let is_presumed = live.is_some_and(|live| live.presumed.contains(name));
        let is_only_version =
            || self.processors.values().filter(|it| split(&it.definition.name).0 == name).count() == 1;
        match has_manager {
            _ if self.level < FeatureLevel::PROCESSES => None,
            true => (!self.is_manager(processor)).then_some(LiveChange::Manages(processor.id)),
            false => (is_presumed && is_only_version()).then_some(LiveChange::Plain(processor.id)),
        }
    }

    /// Spares the processes of existing processors from the upgrade on, even while their programs are down.
    pub(in crate::state) fn presume_managers(&mut self) {
        for Processor { id, definition, .. } in self.processors.values() {
            if matches!(definition.handler, Handler::Embedded | Handler::Remote) {
                let live = self.processes.entry(self.emits_to(*id)).or_default();
                live.managers.insert(split(&definition.name).0.into(), None);
                live.presumed.insert(split(&definition.name).0.into());
            }
        }
    }

    /// Returns whether retention can spare further processes.
    #[must_use]
    pub fn can_spare_more(&self) -> bool {
        self.processes.values().map(|live| live.spared.len()).sum::<usize>() < SPARED_PROCESSES_MAX
    }

    /// Returns the contexts whose released streams are erased in a round for the erasures up to an entry.
    pub fn releasing(&self, through: LogIndex) -> impl Iterator<Item = (ContextId, &LiveProcesses)> {
        let is_expiry = move |it: &&Erasure| it.index <= through && matches!(it.request.target, Target::Expired(_));
        let contexts = self.storage.hiding().filter(is_expiry).map(|it| context::named(&it.request.context));
        contexts.filter_map(|id| Some((id, self.processes.get(&id).filter(|live| !live.released.is_empty())?)))
    }

    pub(super) fn change_live(&mut self, index: LogIndex, change: &LiveChange) -> Outcome {
        let (id, manages) = match change {
            LiveChange::Found(context, found) => return self.spare(index, *context, found),
            LiveChange::Manages(id) => (id, true),
            LiveChange::Plain(id) => (id, false),
        };
        let processor = self.processors.get(id).filter(|it| self.manager_news(it, manages).is_some());
        let Some(Processor { definition, .. }) = processor else { return Outcome::Done };
        let live = self.processes.entry(self.emits_to(*id)).or_default();
        let name = split(&definition.name).0;
        live.presumed.remove(name);
        if manages {
            live.managers.insert(name.into(), None);
            live.searched = Searched { ends: live.searched.ends, ..Searched::default() };
        } else if live.spared.is_empty() {
            live.managers.remove(name);
        } else {
            live.managers.insert(name.into(), Some(index));
        }
        (live.changed, self.changed) = (index, index);
        Outcome::Done
    }

    fn spare(&mut self, index: LogIndex, context: ContextId, found: &Found) -> Outcome {
        // The rules lack such an erasure, so an exception could show again what it hides.
        let is_hiding = self.storage.hiding().any(|Erasure { request, .. }| {
            context::named(&request.context) == context
                && matches!(request.target.unbounded(), Target::Before(..) | Target::Expired(_) | Target::Context)
        });
        let Some(live) = self.processes.get_mut(&context).filter(|it| it.changed == found.after && !is_hiding) else {
            return OUTDATED;
        };
        let mut streams = Vec::from_iter(found.streams.iter().map(|(name, from)| (Arc::from(name.as_str()), *from)));
        for manager in &found.forgotten {
            live.managers.remove(manager);
            live.presumed.remove(manager);
            let own = live.spared.keys().filter(|stream| manager_of(stream) == Some(manager));
            streams.extend(own.map(|stream| (stream.clone(), None)));
        }
        for (stream, from) in streams {
            // A rule changes only in a round, unless that changes nothing that is erased.
            let ruled = live.spared.remove(&stream).map(|old| *live.released.get_or_insert_with(&stream, || old));
            let ruled = ruled.or_else(|| live.released.get(&stream).copied());
            let is_managed = manager_of(&stream).is_some_and(|manager| live.managers.contains_key(manager));
            let Some(from) = from.filter(|_| is_managed) else { continue };
            let from = from.max(ruled.unwrap_or_else(|| self.storage.rules.all_before(context)));
            if ruled.is_none() {
                self.storage.rules.spare(context, &stream, from);
            }
            live.spared.insert(stream, from);
        }
        (live.searched, live.changed) = (found.searched, index);
        Outcome::Done
    }

    pub(super) fn erase_released(&mut self, through: LogIndex) {
        for context in Vec::from_iter(self.releasing(through).map(|(context, _)| context)) {
            let live = self.processes.get_mut(&context).expect("it was just found");
            let released = core::mem::take(&mut live.released);
            let streams = released.keys().map(|stream| (&**stream, live.spared.get(stream).copied()));
            self.storage.rules.release(context, streams, live.spared.values().min().copied());
        }
    }

    /// Returns whether an expiry would take events that were not searched for live processes.
    pub(super) fn may_expire_live(&self, request: &Erase) -> bool {
        let (context, Target::Expired(before)) = (context::named(&request.context), &request.target) else {
            return false;
        };
        let live = self.processes.get(&context).filter(|live| !live.managers.is_empty());
        live.is_some_and(|live| *before > live.searched.entries.max(self.storage.rules.all_before(context)))
    }

    /// Lets the processes of a deleted processor expire after a retention period, unless it is created again.
    pub(in crate::state) fn on_manager_deleted(&mut self, index: LogIndex, name: &str) {
        if self.names.keys().any(|other| split(other).0 == name) {
            return;
        }
        for live in self.processes.values_mut() {
            live.managers.get_mut(name).into_iter().for_each(|deleted| *deleted = deleted.or(Some(index)));
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::{format, string::String, vec};

    use uuid::Uuid;

    use super::*;
    use crate::{common::Timestamp, erasure::StorageChange, events::Event, state::Context};

    const OWN: ContextId = ContextId::DEFAULT;

    impl State {
        fn with_manager() -> Self {
            let mut state = Self::default();
            state.contexts.insert(OWN, Context { name: "default".into(), ..Context::default() });
            state.storage.retention.insert(OWN, 1);
            state.processes.entry(OWN).or_default().managers.insert("p".into(), None);
            state
        }

        fn find(&mut self, index: u64, stream: &str, from: Option<u64>) {
            let searched = Searched { entries: LogIndex(index), ..Searched::default() };
            let (after, streams) = (self.processes[&OWN].changed, vec![(stream.into(), from.map(LogIndex))]);
            assert_eq!(
                self.spare(LogIndex(index), OWN, &Found { after, searched, streams, forgotten: Vec::new() }),
                Outcome::Done
            );
        }

        fn run_erasure(&mut self, index: u64, target: Target) -> Outcome {
            let (id, context, index) = (Uuid::from_u128(index.into()), "default".into(), LogIndex(index));
            let erase = Erase { id, context, target, events: 0, principal: None, reason: String::new() };
            let outcome = self.change_storage(index, &StorageChange::Erase(erase));
            let begin = StorageChange::BeginRound {
                previous: self.storage.round,
                through: index,
                as_of: index,
                chunks: vec![],
            };
            self.change_storage(index, &begin);
            outcome
        }

        fn first_left(&self) -> [u64; 3] {
            let events = ["p/a", "p/b", "other"].map(|it| Event { stream: Some(it.into()), ..Event::default() });
            events.map(|event| (0..99).find(|entry| !self.storage.rules.erases(OWN, LogIndex(*entry), &event)).unwrap())
        }
    }

    #[test]
    fn p11_only_expiry_spares_a_process_and_nothing_erased_returns() {
        let mut state = State::with_manager();
        assert_eq!(state.run_erasure(9, Target::Expired(LogIndex(8))), OUTDATED, "it was not searched");
        state.find(10, "p/a", Some(2));
        state.run_erasure(11, Target::Expired(LogIndex(8)));
        state.find(12, "p/b", Some(3));
        assert_eq!(state.first_left(), [2, 8, 8]);
        state.run_erasure(13, Target::Stream("p/b".into()));
        state.run_erasure(14, Target::Before(Timestamp(0), LogIndex(4)));
        state.find(20, "p/a", Some(6));
        assert_eq!(state.first_left(), [4, 13, 8]);
        state.run_erasure(21, Target::Expired(LogIndex(20)));
        assert_eq!((state.first_left(), state.storage.rules.none_before(OWN)), ([6, 13, 20], LogIndex(6)));
        state.find(22, "p/a", None);
        state.find(23, "p/b", None);
        state.run_erasure(24, Target::Expired(LogIndex(20)));
        assert_eq!((state.first_left(), state.storage.rules.count()), ([20; 3], 0));
    }

    #[test]
    fn the_step_that_forgets_a_manager_spares_none_of_its_processes() {
        let (mut state, streams) = (State::with_manager(), vec![("p/a".into(), Some(LogIndex(2)))]);
        state.spare(LogIndex(9), OWN, &Found { streams, forgotten: vec!["p".into()], ..Found::default() });
        state.run_erasure(10, Target::Expired(LogIndex(8)));
        assert_eq!(state.first_left(), [8; 3]);
    }

    #[test]
    fn p10_spared_processes_are_limited() {
        let mut state = State::with_manager();
        let spared = (1..SPARED_PROCESSES_MAX).map(|nth| (format!("p/{nth:06}").into(), LogIndex(1)));
        state.processes.entry(OWN).or_default().spared = spared.collect();
        assert!(state.can_spare_more());
        state.find(2, "p/a", Some(1));
        assert!(!state.can_spare_more());
    }
}
