//! Which erasure plans are still valid, and how long the state lists the erasures.

use uuid::Uuid;

use crate::{
    command::Outcome,
    common::{ContextId, FeatureLevel, LogIndex},
    erasure::{
        COMPLETED_KEPT, Erasure, Stage, Target,
        requests::{ERASURES_PENDING_MAX, ErasurePlan, RequestsChange},
    },
    state::State,
};

impl State {
    pub(super) fn change_requests(&mut self, index: LogIndex, change: &RequestsChange) -> Outcome {
        let (RequestsChange::Audited(through), requests) = (change, &mut self.safeguards.requests);
        requests.audited = requests.audited.max(*through);
        self.unlist_erasures();
        self.changed = index;
        Outcome::Done
    }

    /// Returns whether [`ERASURES_PENDING_MAX`] is reached.
    #[must_use]
    pub fn has_erasures_pending_max(&self) -> bool {
        let erasures = &self.storage.erasures;
        erasures.len() >= ERASURES_PENDING_MAX && erasures.len() - self.settled_erasures() >= ERASURES_PENDING_MAX
    }

    /// Returns the id of the first erasure that an operator has requested, if the list may have lost earlier ones.
    #[must_use]
    pub fn erasures_missing_before(&self) -> Option<Uuid> {
        let all = &self.storage.erasures;
        let may_be_cut = self.safeguards.requests.unlisted > LogIndex(0) || all.len() >= COMPLETED_KEPT;
        let first = all.iter().find(|it| !matches!(it.request.target, Target::Expired(_))).or(all.first());
        first.filter(|_| may_be_cut).map(|it| it.request.id)
    }

    /// Returns whether erasures may have taken events of a context or of its sources.
    #[must_use]
    pub fn may_have_erased(&self, own: ContextId) -> bool {
        let (rules, deletions) = (self.storage.rules_for_reads(), &self.safeguards.requests.deletions);
        // The rule of a deleted context concerns none of the next one's events.
        let begin = |id| deletions.get(id).map_or(LogIndex(0), |(entry, _)| entry.next());
        let mut sources = self.contexts.get(&own).into_iter().flat_map(|known| &known.merges);
        sources.any(|source| source.from < self.start(source.context))
            || self.contexts.keys().any(|id| self.has_events_of(own, *id) && rules.end_of(*id) > begin(id))
    }

    /// Returns whether a plan has to be prepared again.
    pub(super) fn is_plan_outdated(&self, context: ContextId, plan: &ErasurePlan) -> bool {
        let requests = &self.safeguards.requests;
        let may_be_repetition = plan.prepared <= requests.unlisted;
        let was_deleted = requests.deletions.get(&context).is_some_and(|(entry, _)| plan.prepared <= *entry);
        let would_take_more = plan.deletes && self.head(context) > plan.range.end;
        may_be_repetition || was_deleted || would_take_more || self.has_erasures_pending_max()
    }

    /// Removes the oldest settled erasures from the list.
    pub(super) fn unlist_erasures(&mut self) {
        let surplus = self.settled_erasures().saturating_sub(COMPLETED_KEPT);
        let last = self.storage.erasures.drain(..surplus).next_back();
        if let Some(last) = last.filter(|_| self.level >= FeatureLevel::SAFEGUARDS) {
            self.safeguards.requests.unlisted = last.index;
        }
    }

    /// Returns the number of leading erasures that are complete and audited.
    fn settled_erasures(&self) -> usize {
        let is_audited =
            |it: &Erasure| self.level < FeatureLevel::SAFEGUARDS || !self.safeguards.requests.awaits_audit(it);
        self.storage.erasures.iter().take_while(|it| matches!(it.stage, Stage::Complete(_)) && is_audited(it)).count()
    }
}
