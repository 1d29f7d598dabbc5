//! The stages of erasures, and the records of chunks.

mod compaction;
mod live;
mod loss;
mod ownership;
mod requests;
mod retention;

use alloc::{collections::BTreeSet, vec::Vec};

use super::{OUTDATED, State, invalid, not_found, processor_not_found};
use crate::{
    command::{Invalid, NotFound, Outcome},
    common::{ContextId, FeatureLevel, LimitExceeded, LimitName, LogIndex, Measured, NodeId, Position},
    erasure::{ChunkRecord, Erase, Erasure, Stage, StorageChange, Target},
    events::context,
    processor::Processor,
};

impl State {
    pub(super) fn change_storage(&mut self, index: LogIndex, change: &StorageChange) -> Outcome {
        let storage = &mut self.storage;
        match change {
            StorageChange::Retention(change) => return self.change_retention(index, change),
            StorageChange::Requests(change) => return self.change_requests(index, change),
            StorageChange::Ownership(change) => return self.change_ownership(index, change),
            StorageChange::Compaction(change) => return self.change_compaction(index, change),
            StorageChange::Live(change) => return self.change_live(index, change),
            StorageChange::Loss(change) => return self.change_losses(index, change),
            StorageChange::Pad(_) => return Outcome::Done,
            StorageChange::Erase(request) if storage.erasure(request.id).is_some() => return Outcome::Done,
            StorageChange::Erase(request) => match self.erase_refusal(request) {
                Some(refusal) => return refusal,
                None if self.conflicts_with_timers(request) || self.may_expire_live(request) => return OUTDATED,
                None => self.erase(index, request),
            },
            StorageChange::Retain(context, None) => drop(storage.retention.remove(context)),
            StorageChange::Retain(context, Some(period)) => match self.refusal_unless_own(*context) {
                Some(refusal) => return refusal,
                None => drop(self.storage.retention.insert(*context, *period)),
            },
            StorageChange::DeliverStubs(name, wanted) => {
                let Some(id) = self.id_of(name) else { return processor_not_found(name) };
                self.storage.stub_readers.retain(|other| *other != id && self.processors.contains_key(other));
                self.storage.stub_readers.extend(wanted.then_some(id));
            }
            StorageChange::Hidden(node, entry) => drop(storage.hidden.insert(*node, *entry)),
            StorageChange::Swept(node, entry) => drop(storage.swept.insert(*node, *entry)),
            StorageChange::EraseCopies(keys, before) => {
                for (context, key) in keys {
                    storage.rules.add_key(*context, *key, index.min(*before));
                    if self.level >= FeatureLevel::SAFE_DEFAULTS {
                        storage.rules.conceal_copies(*context, *key, index.min(*before));
                    }
                }
            }
            StorageChange::Forget(events) => {
                let events: BTreeSet<_> = events.iter().copied().collect();
                self.forget_copies(index, |event| events.contains(&event));
            }
            StorageChange::BeginRound { previous: round, .. }
            | StorageChange::Examined(_, round, _)
            | StorageChange::Reexamine(_, round)
                if *round != storage.round =>
            {
                return OUTDATED;
            }
            StorageChange::BeginRound { through, as_of, chunks, .. } => {
                self.erase_released(*through);
                self.begin_round(index, |entry| entry <= *through, *as_of, chunks);
            }
            StorageChange::Examined(chunk, round, record) => {
                if !may_replace(storage.record(*chunk), *round, record.as_ref()) {
                    return OUTDATED;
                }
                storage.unexamined.remove(chunk);
                if record.as_ref().is_some_and(|new| storage.record(*chunk).is_none_or(|old| old.hash != new.hash)) {
                    self.safeguards.ownership.copies.remove(chunk);
                }
                storage.chunks.extend(record.clone().map(|record| (*chunk, (index, record))));
                self.end_examinations(index);
            }
            StorageChange::Reexamine(chunk, round) => {
                if storage.record(*chunk).is_some_and(|record| record.round < *round) {
                    self.await_examination(*chunk);
                }
            }
            StorageChange::Complete(swept) if *swept > self.swept_by_all() => return OUTDATED,
            StorageChange::Complete(swept) => self.complete_erasures(*swept),
            StorageChange::Archive(location) => {
                if !self.storage.has_objects() {
                    // Uploads to the previous location are outdated.
                    if self.storage.archive.as_ref() != Some(location) {
                        self.leave_archive();
                    }
                    (self.storage.archive, self.storage.round) = (Some(location.clone()), index);
                }
            }
        }
        self.changed = index;
        Outcome::Done
    }

    /// Returns the refusal of an erasure; `None` if it would be accepted.
    #[must_use]
    pub fn erase_refusal(&self, request: &Erase) -> Option<Outcome> {
        let (limits, id) = (&self.limits, context::named(&request.context));
        let (limit, max, bytes) = (LimitName::ReasonBytes, limits.reason_bytes_max, request.reason.len());
        if let Err(exceeded) = LimitExceeded::check(limit, max, bytes, || Measured::Reason) {
            return Some(Outcome::Refused(exceeded.into()));
        }
        if self.contexts.get(&id).is_some_and(|known| known.name != request.context) {
            return Some(not_found(NotFound::Context(id)));
        }
        let may_expire = self.storage.retention.contains_key(&id) && !self.safeguards.retention.held.contains(&id);
        if matches!(request.target, Target::Expired(_)) && !may_expire {
            return Some(OUTDATED);
        }
        if request.target.plan().is_some_and(|plan| self.is_plan_outdated(id, plan)) {
            return Some(OUTDATED);
        }
        let deletion =
            (request.target.unbounded() == Target::Context).then(|| self.deletion_refusal(&request.context, true));
        self.refusal_unless_own(id).or(deletion.flatten())
    }

    /// Refuses a context without events of its own.
    #[must_use]
    pub fn refusal_unless_own(&self, context: ContextId) -> Option<Outcome> {
        let Some(known) = self.listed_context(context) else { return Some(not_found(NotFound::Context(context))) };
        (!known.merges.is_empty()).then(|| invalid(Invalid::MergedContext(known.name.clone())))
    }

    fn erase(&mut self, index: LogIndex, request: &Erase) {
        let id = context::named(&request.context);
        match request.target.unbounded() {
            Target::Context => {
                self.storage.deleted.insert(id, self.head(id));
                self.remove_context(index, id);
            }
            Target::Expired(_) => self.unlist_expiries(&request.context),
            _ => {}
        }
        let (request, recorded) = (request.clone(), self.recorded);
        let erasure = Erasure { request, index, recorded, stage: Stage::Hiding };
        if self.level >= FeatureLevel::SAFE_DEFAULTS {
            self.storage.rules.conceal(&erasure);
        }
        self.storage.erasures.push(erasure);
    }

    /// Conceals the tags and keys of the events that the listed erasures of earlier levels have taken.
    pub(super) fn conceal_earlier_erasures(&mut self) {
        self.storage.erasures.iter().for_each(|erasure| self.storage.rules.conceal(erasure));
    }

    /// Removes the expiries that a new one covers, which would otherwise fill the list. The oldest unfinished one
    /// stays, because its age is that of the backlog.
    fn unlist_expiries(&mut self, context: &str) {
        let is_expiry = |it: &Erasure| matches!(it.request.target, Target::Expired(_)) && it.request.context == context;
        let oldest = self.storage.erasures.iter().find(|it| is_expiry(it) && !matches!(it.stage, Stage::Complete(_)));
        let oldest = oldest.map(|it| it.index).filter(|_| self.level >= FeatureLevel::SAFEGUARDS);
        self.storage.erasures.retain(|it| !is_expiry(it) || it.stage == Stage::Hiding || Some(it.index) == oldest);
    }

    fn begin_round(
        &mut self,
        index: LogIndex,
        is_for: impl Fn(LogIndex) -> bool,
        as_of: LogIndex,
        chunks: &[LogIndex],
    ) {
        let storage = &mut self.storage;
        for erasure in storage.erasures.iter_mut().filter(|it| it.stage == Stage::Hiding && is_for(it.index)) {
            storage.rules.add(erasure, as_of);
            if self.level >= FeatureLevel::SAFEGUARDS {
                storage.rules.add_refused_saves(erasure, as_of);
            }
            erasure.stage = Stage::Examining(index);
        }
        (storage.round, storage.copies.as_of) = (index, as_of);
        chunks.iter().for_each(|chunk| self.await_examination(*chunk));
        // The survey has not seen these chunks, nor has their examination seen these erasures.
        for (_, copies) in self.safeguards.ownership.copies.range_mut(as_of.next()..) {
            copies.is_due |= copies.quotes.ends().is_some();
        }
        self.contexts.values_mut().for_each(|context| context.tail.forget_digests());
        self.end_examinations(index);
    }

    fn end_examinations(&mut self, index: LogIndex) {
        let waiting = self.storage.unexamined.values().min().copied();
        for erasure in &mut self.storage.erasures {
            if matches!(erasure.stage, Stage::Examining(round) if waiting.is_none_or(|waiting| round < waiting)) {
                erasure.stage = Stage::Rewriting(index);
            }
        }
        self.storage.sweep_due = index;
    }

    fn complete_erasures(&mut self, swept: LogIndex) {
        let storage = &mut self.storage;
        for erasure in &mut storage.erasures {
            if matches!(erasure.stage, Stage::Rewriting(due) if due <= swept) {
                erasure.stage = Stage::Complete(self.recorded);
            }
        }
        storage.hidden.retain(|node, _| self.members.contains_key(node));
        storage.swept.retain(|node, _| self.members.contains_key(node));
        self.unlist_erasures();
    }

    /// Returns the entry up to which all active nodes hide erased events.
    #[must_use]
    pub fn hidden_by_all(&self) -> LogIndex {
        let hidden = |node| self.storage.hidden.get(node).copied().unwrap_or_default();
        self.sessions.keys().map(hidden).min().unwrap_or_default()
    }

    /// Returns the entry up to which a majority of the active nodes hides erased events.
    #[must_use]
    pub fn hidden_by_most(&self) -> LogIndex {
        let mut hidden: Vec<_> = self.sessions.keys().map(|node| self.storage.hidden.get(node).copied()).collect();
        hidden.sort_unstable();
        hidden.get(hidden.len().saturating_sub(1) / 2).copied().flatten().unwrap_or_default()
    }

    /// Returns the entry up to which all members have swept.
    #[must_use]
    pub fn swept_by_all(&self) -> LogIndex {
        let swept = |node| self.storage.swept.get(node).copied().unwrap_or_default();
        self.members.keys().map(swept).min().unwrap_or_default()
    }

    /// Returns the members whose files may still have the bytes of an erasure.
    #[must_use]
    pub fn unswept(&self, erasure: &Erasure) -> Vec<NodeId> {
        let has_bytes = |node: &NodeId| match erasure.stage {
            Stage::Hiding | Stage::Examining(_) => true,
            Stage::Rewriting(due) => self.storage.swept.get(node) < Some(&due),
            Stage::Complete(_) => false,
        };
        self.members.keys().copied().filter(has_bytes).collect()
    }

    /// Returns the processors that read the events of a context, each with the first position of its own context that
    /// it still needs.
    pub fn needed_by_processors(&self, context: ContextId) -> impl Iterator<Item = (&Processor, Position)> {
        let reads = move |processor: &&Processor| {
            !processor.role.is_released() && self.has_events_of(processor.definition.context, context)
        };
        self.processors.values().filter(reads).filter_map(|processor| {
            let tokens = processor.segments.values().map(|record| record.token.low());
            let dead_letters = processor.set_aside.values().map(|set_aside| set_aside.first().position);
            let reset = self.resets.contains_key(&processor.id).then_some(Position(0));
            Some((processor, tokens.chain(dead_letters).chain(reset).min()?))
        })
    }

    /// A backup has all chunks, and the archive belongs to the former cluster.
    pub(super) fn restore_storage(&mut self) {
        self.leave_archive();
        self.storage.archive = None;
        self.storage.chunks.values_mut().for_each(|(_, record)| record.object = None);
    }
}

/// Returns whether the result of a round may replace the record of a chunk. An archived chunk stays archived, and gets
/// at most one object per round: so any other upload of that round can be deleted.
fn may_replace(known: Option<&ChunkRecord>, round: LogIndex, new: Option<&ChunkRecord>) -> bool {
    match (known, new) {
        (_, None) => true,
        (_, Some(new)) if new.round != round => false,
        (Some(known @ ChunkRecord { object: Some(_), .. }), Some(new)) => new.object.is_some() && known.round < round,
        _ => true,
    }
}
