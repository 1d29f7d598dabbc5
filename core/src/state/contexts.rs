//! Creating and deleting contexts, and the memory that all of them share.

use alloc::{collections::BTreeMap, string::String, sync::Arc, vec::Vec};

use super::{Context, State, invalid, not_found};
use crate::{
    access::{AccessToken, Sha256},
    command::{Invalid, LimitReached, NotFound, Outcome, RefusalReason},
    common::{ContextId, FeatureLevel, LimitName, LogIndex, Position},
    events::{
        context::{self, FIXED},
        merge::Source,
        tail::Tail,
    },
};

/// The most ranges of other contexts that a merged context has. Each source that is removed and added again has one
/// more.
pub(super) const MERGED_RANGES_MAX: usize = 1_024;

impl State {
    /// Returns the name of a context, or its number if there is no such context.
    #[must_use]
    pub fn context_name(&self, context: ContextId) -> String {
        self.contexts.get(&context).map_or_else(|| alloc::format!("{context}"), |context| context.name.clone())
    }

    /// Returns the contexts that users know: all but that of the records of timers.
    pub fn listed_contexts(&self) -> impl Iterator<Item = (&ContextId, &Context)> {
        self.contexts.iter().filter(|(id, _)| **id != ContextId::TIMERS)
    }

    /// Returns a context that users know.
    #[must_use]
    pub fn listed_context(&self, id: ContextId) -> Option<&Context> {
        self.contexts.get(&id).filter(|_| id != ContextId::TIMERS)
    }

    /// Returns the positions of the next events, by the names of their contexts.
    #[must_use]
    pub fn heads(&self) -> BTreeMap<String, Position> {
        self.listed_contexts().map(|(id, context)| (context.name.clone(), self.head(*id))).collect()
    }

    /// Returns the position of a context's first event. Earlier ones belonged to deleted contexts of its name.
    #[must_use]
    pub fn start(&self, context: ContextId) -> Position {
        let deletion = self.safeguards.requests.deletions.get(&context);
        let is_own = || self.contexts.get(&context).is_none_or(|known| known.merges.is_empty());
        deletion.filter(|_| is_own()).map_or(Position(0), |(_, start)| *start)
    }

    /// Returns the entry that has deleted the last earlier context of this name.
    #[must_use]
    pub fn deleted_at(&self, context: ContextId) -> Option<LogIndex> {
        self.safeguards.requests.deletions.get(&context).map(|(entry, _)| *entry)
    }

    /// Returns the tokens that name a context.
    pub fn tokens_of(&self, id: ContextId) -> impl Iterator<Item = (&Sha256, &AccessToken)> {
        let names_it = move |token: &AccessToken| token.grant.contexts.iter().any(|name| context::named(name) == id);
        self.access.tokens.iter().filter(move |(_, token)| names_it(token))
    }

    /// Returns the merged contexts with their sources.
    #[must_use]
    pub fn merged_contexts(&self) -> BTreeMap<ContextId, Arc<[Source]>> {
        let merged = self.contexts.iter().filter(|(_, context)| !context.merges.is_empty());
        merged.map(|(id, context)| (*id, context.merges.as_slice().into())).collect()
    }

    /// Returns whether later events of the context `system` are also events of this one.
    pub(super) fn has_events_of_system(&self, context: ContextId) -> bool {
        let merges = || self.contexts.get(&context).into_iter().flat_map(|context| &context.merges);
        context == ContextId::SYSTEM
            || merges().any(|source| source.context == ContextId::SYSTEM && source.to.is_none())
    }

    pub(super) fn create_context(&mut self, index: LogIndex, name: &str) -> Outcome {
        let id = context::named(name);
        if let Some(known) = self.contexts.get(&id) {
            if known.name == name {
                return Outcome::Changed(0);
            }
            return invalid(Invalid::ContextName { name: name.into(), same_number: known.name.clone() });
        }
        let max = self.limits.contexts_max;
        if self.listed_contexts().count() >= max as usize {
            return Outcome::Refused(RefusalReason::Limit(LimitReached::new(LimitName::Contexts, max)));
        }
        let tail = Tail::of(self.storage.deleted.remove(&id).unwrap_or_default(), []);
        self.contexts.insert(id, Context { name: name.into(), tail, appended: index, ..Context::default() });
        self.mark_changed(index);
        Outcome::Changed(1)
    }

    /// Makes the context of this name the merge of others, from now on: it has all events of those that it had from the
    /// beginning, and the later events of those that are added.
    pub(super) fn merge_contexts(&mut self, index: LogIndex, name: &str, sources: &[String]) -> Outcome {
        let (id, max) = (context::named(name), self.limits.contexts_max);
        let mut wanted = Vec::with_capacity(sources.len());
        for source in sources {
            let of = context::named(source);
            match self.listed_context(of) {
                None => return not_found(NotFound::Context(of)),
                Some(known) if !known.merges.is_empty() => return invalid(Invalid::MergedContext(source.clone())),
                Some(_) if wanted.contains(&of) => {}
                Some(_) => wanted.push(of),
            }
        }
        if let Some(name) =
            sources.iter().map(String::as_str).chain([name]).find(|it| self.loses_stubs(context::named(it)))
        {
            return invalid(Invalid::NeedsStubs(name.into()));
        }
        if wanted.is_empty() {
            return invalid(Invalid::NothingToMergeInto(name.into()));
        }
        let known = self.contexts.get(&id);
        if let Some(other) = known.filter(|known| known.merges.is_empty() || known.name != name) {
            return invalid(Invalid::ContextName { name: name.into(), same_number: other.name.clone() });
        }
        // Another merged context still counts the stubs of the deleted context of this name.
        if let Some(refusal) = self.source_refusal(name, true) {
            return refusal;
        }
        if known.is_none() && self.listed_contexts().count() >= max as usize {
            return Outcome::Refused(RefusalReason::Limit(LimitReached::new(LimitName::Contexts, max)));
        }
        if let Some(refusal) = self.manager_refusal(id, &wanted) {
            return refusal;
        }
        let mut merges = known.map(|known| known.merges.clone()).unwrap_or_default();
        for source in merges.iter_mut().filter(|source| source.to.is_none() && !wanted.contains(&source.context)) {
            source.to = Some(self.head(source.context));
        }
        // A source that had no events since it was removed continues where it ended.
        for source in merges.iter_mut().filter(|source| wanted.contains(&source.context)) {
            source.to = source.to.filter(|to| *to < self.head(source.context));
        }
        wanted.retain(|of| !merges.iter().any(|source| source.to.is_none() && source.context == *of));
        merges.retain(|source| source.to != Some(source.from));
        // What was merged so far keeps its positions, so earlier events of a new source cannot come between.
        let from = |of| if known.is_some() { self.head(of) } else { self.start(of) };
        merges.extend(wanted.into_iter().map(|context| Source { context, from: from(context), to: None }));
        if merges.len() > MERGED_RANGES_MAX {
            return invalid(Invalid::MergedTooOften { name: name.into(), max: MERGED_RANGES_MAX as u32 });
        }
        if known.is_some_and(|known| known.merges == merges) {
            return Outcome::Changed(0);
        }
        let known = self.contexts.entry(id).or_default();
        (known.name, known.merges) = (name.into(), merges);
        self.mark_changed(index);
        Outcome::Changed(1)
    }

    /// Refuses sources of a merged context without the one in which a process manager that reads it has its timers.
    fn manager_refusal(&self, merged: ContextId, wanted: &[ContextId]) -> Option<Outcome> {
        let readers = self.processors.values().filter(|it| it.definition.context == merged);
        let mut managers = readers.filter(|it| self.level >= FeatureLevel::SAFE_DEFAULTS && self.is_manager(it));
        let manager = managers.find(|it| self.receives_own_timers(it.id) && !wanted.contains(&self.emits_to(it.id)))?;
        let (name, processor) = (self.context_name(self.emits_to(manager.id)), manager.definition.name.clone());
        Some(invalid(Invalid::SourceOfManager { name, processor }))
    }

    /// Deletes a context without events. Only an erasure deletes others.
    pub(super) fn delete_context(&mut self, index: LogIndex, name: &str) -> Outcome {
        self.deletion_refusal(name, false).unwrap_or_else(|| {
            self.remove_context(index, context::named(name));
            Outcome::Changed(1)
        })
    }

    /// Returns why a context cannot be deleted.
    pub(super) fn deletion_refusal(&self, name: &str, erases: bool) -> Option<Outcome> {
        let id = context::named(name);
        let Some(known) = self.listed_context(id).filter(|known| known.name == name) else {
            return Some(not_found(NotFound::Context(id)));
        };
        if FIXED.contains(&id) {
            return Some(invalid(Invalid::FixedContext(name.into())));
        }
        let events = known.tail.head().0.saturating_sub(self.start(id).0);
        if events > 0 && !erases {
            return Some(invalid(Invalid::ContextWithEvents { name: name.into(), events }));
        }
        if self.timers.contexts.contains_key(&id) && !erases {
            return Some(invalid(Invalid::ContextWithTimers(name.into())));
        }
        if let Some(refusal) = self.source_refusal(name, self.level < FeatureLevel::PROCESSES) {
            return Some(refusal);
        }
        let user = self
            .processors
            .values()
            .find(|it| it.definition.context == id || self.emit_targets.get(&it.id) == Some(&id));
        let processor = user.map(|user| user.definition.name.clone()).or_else(|| self.reader_of(id))?;
        Some(invalid(Invalid::ContextInUse { name: name.into(), processor }))
    }

    /// Refuses a name that is a source of a merged context, or with `ever`, that has been one.
    fn source_refusal(&self, name: &str, ever: bool) -> Option<Outcome> {
        let id = context::named(name);
        let is_it = |source: &Source| source.context == id && (ever || source.to.is_none());
        let merged = self.contexts.values().find(|context| context.merges.iter().any(is_it))?;
        Some(invalid(Invalid::SourceContext { name: name.into(), merged: merged.name.clone() }))
    }

    /// Returns whether all events of a source belong to a context that was deleted.
    #[must_use]
    pub fn is_deleted(&self, source: &Source) -> bool {
        source.to.is_some_and(|to| to <= self.start(source.context))
    }

    pub(super) fn remove_context(&mut self, index: LogIndex, id: ContextId) {
        let head = self.contexts.remove(&id).map(|context| context.tail.head());
        if self.level >= FeatureLevel::SAFEGUARDS {
            self.storage.deleted.extend(head.filter(|head| head.0 > 0).map(|head| (id, head)));
            self.release_name(index, id);
        }
        self.remove_timers(id);
        self.processes.remove(&id);
        self.past.values_mut().filter(|past| past.context == id).for_each(|past| past.begin(id));
        self.storage.retention.remove(&id);
        self.safeguards.retention.held.remove(&id);
        self.safeguards.compaction.contexts.remove(&id);
        self.storage.copies.contexts.retain(|_, context| *context != id);
        self.forget_copies(index, |_| false);
        self.mark_changed(index);
    }

    /// Releases the names of the contexts that were deleted below level 17.
    pub(super) fn release_deleted_names(&mut self, index: LogIndex) {
        let deleted = self.storage.deleted.keys().filter(|id| !self.contexts.contains_key(id));
        for id in deleted.copied().collect::<Vec<_>>() {
            self.release_name(index, id);
        }
    }

    /// Leaves neither events nor grants of a deleted context to the next one of its name.
    fn release_name(&mut self, index: LogIndex, id: ContextId) {
        self.safeguards.requests.deletions.insert(id, (index, self.head(id)));
        for hash in self.tokens_of(id).map(|(hash, _)| *hash).collect::<Vec<_>>() {
            let contexts = &mut self.access.tokens.get_mut(&hash).expect("it was just found").grant.contexts;
            contexts.retain(|name| context::named(name) != id);
            // A grant that names no context applies to all.
            if contexts.is_empty() {
                self.revoke_token(hash);
            }
        }
    }

    /// Forgets events beyond the limits for the tails of all contexts together, first those of the context that was
    /// appended to longest ago: appends in flight need the latest events of busy contexts.
    ///
    /// Without further contexts each of the fixed ones has the limits for itself, as in the versions before contexts
    /// could be created: entries of that time must have the same results.
    pub(super) fn forget_beyond_limits(&mut self) {
        let (events_max, bytes_max) = (u64::from(self.limits.tail_events), u64::from(self.limits.tail_bytes));
        if self.contexts.len() <= FIXED.len() {
            return;
        }
        let sizes = self.contexts.values().map(|context| context.tail.size());
        let (mut events, mut bytes) = sizes.fold((0, 0), |sum, size| (sum.0 + size.0, sum.1 + size.1));
        while events > events_max || bytes > bytes_max {
            let remembering = self.contexts.values_mut().filter(|context| context.tail.size().0 > 0);
            let Some(idle) = remembering.min_by_key(|context| context.appended) else { return };
            while (events > events_max || bytes > bytes_max)
                && let Some(forgotten) = idle.tail.forget_oldest()
            {
                (events, bytes) = (events - 1, bytes - forgotten);
            }
        }
    }
}
