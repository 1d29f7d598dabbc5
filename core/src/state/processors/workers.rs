//! The workers that are connected to the nodes. The segments of a remote processor follow them. Also the deadlines
//! of handlers, and what follows when one is missed.

use alloc::boxed::Box;
use core::time::Duration;

use uuid::Uuid;

use crate::{
    command::{Announcement, DeadLetterMove, NotFound, Outcome, RefusalReason, WorkerChange},
    common::{FeatureLevel, LogIndex, NodeId, ProcessorId, SessionId},
    processor::{
        Processor, Stall,
        dead_letter::{Failure, Weight},
        declaration::{Declared, NamedBy, Policy},
        scale::Scale,
    },
    state::{State, not_found, processor_not_found, segments::advance::Held},
};

/// The wait before an abandoned attempt is repeated if there is no room to set its sequence aside.
const NO_ROOM_WAIT_MS: u32 = 60_000;

/// The entry in [`State::deadlines`] that stands for the default one. No deadline is so short.
const BY_DEFAULT: u32 = 0;

impl State {
    /// Returns the nodes that have workers of a processor, each with their number.
    pub fn workers(&self, processor: ProcessorId) -> impl Iterator<Item = (NodeId, u32)> {
        let counts = self.sessions.values().map(move |session| (session.node, session.workers(processor)));
        counts.filter(|(_, workers)| *workers > 0)
    }

    /// Returns the instance numbers that a node has announced for the workers of a processor.
    #[must_use]
    pub fn instances_at(&self, node: NodeId, processor: ProcessorId) -> &[u32] {
        self.instances.get(&node).and_then(|announced| announced.get(&processor)).map_or(&[], |numbers| numbers)
    }

    /// Returns the time for one attempt, if the processor has its own.
    #[must_use]
    pub fn deadline(&self, processor: ProcessorId) -> Option<Duration> {
        self.deadline_ms(processor).map(|ms| Duration::from_millis(ms.into()))
    }

    fn deadline_ms(&self, processor: ProcessorId) -> Option<u32> {
        self.deadlines.get(&processor).copied().filter(|ms| *ms != BY_DEFAULT)
    }

    /// Returns whether an embedded processor has the default deadline, unless its program declares another one or none.
    /// Those that were created below [`FeatureLevel::SAFE_DEFAULTS`] do not.
    #[must_use]
    pub fn has_default_deadline(&self, processor: ProcessorId) -> bool {
        self.deadlines.get(&processor) == Some(&BY_DEFAULT)
    }

    /// Gives an embedded processor the [default deadline](Self::has_default_deadline).
    pub fn set_default_deadline(&mut self, processor: ProcessorId) {
        self.deadlines.insert(processor, BY_DEFAULT);
    }

    /// Returns who has named a type of a processor's events, so that they need a worker with a handler.
    #[must_use]
    pub fn type_named_by(&self, id: ProcessorId, kind: &str) -> Option<NamedBy> {
        self.declared
            .get(&id)
            .unwrap_or(&Declared::default())
            .named_by(&self.processors.get(&id)?.definition.criteria, kind)
    }

    /// Returns the settings that a processor has now.
    #[must_use]
    pub fn policy(&self, id: ProcessorId) -> Policy {
        let of = |processor: &Processor| Policy::of(&processor.definition, self.deadline_ms(id));
        self.processors.get(&id).map(of).unwrap_or_default()
    }

    /// Returns the settings of a declaration that are to be applied.
    #[must_use]
    pub fn newly_declared(&self, id: ProcessorId, policy: Policy) -> Policy {
        policy.except(self.declared.get(&id).map(|it| it.policy).unwrap_or_default()).except(self.policy(id))
    }

    /// Counts the settings of a processor as declared before an edit, unless the log knows what was declared.
    pub(super) fn keep_declared(&mut self, id: ProcessorId) {
        if self.level >= FeatureLevel::RECEIPTS {
            let present = self.policy(id);
            let declared = self.declared.entry(id).or_default();
            declared.policy = declared.policy.or(present);
        }
    }

    pub(in crate::state) fn change_workers(&mut self, index: LogIndex, change: &WorkerChange) -> Outcome {
        match change {
            WorkerChange::Receipts(id, receipts) => self.add_receipts(*id, receipts),
            WorkerChange::Repair(id, repair) => self.repair(index, *id, repair),
            WorkerChange::HandleAdded(id) => self.want_added(*id),
            WorkerChange::Declare(id, ..) if !self.processors.contains_key(id) => {
                not_found(NotFound::ProcessorNumber(*id))
            }
            WorkerChange::Declare(id, policy, types, instance) => {
                self.declared.entry(*id).or_default().add(*policy, types, *instance);
                self.changed = index;
                Outcome::Done
            }
            WorkerChange::Announce(node, session, id, announced) => {
                self.announce(index, (*node, *session), *id, announced, &[])
            }
            WorkerChange::AnnounceInstances(node, session, id, announced, instances) => {
                let outcome = self.announce(index, (*node, *session), *id, announced, instances);
                self.note_worker_trials(index, *id);
                outcome
            }
            WorkerChange::AnnounceAfter(node, session, id, announced, instances, quotas) => {
                let outcome = self.announce(index, (*node, *session), *id, announced, instances);
                self.note_worker_trials(index, *id);
                if outcome == Outcome::Done {
                    self.quotas.retain(|known, _| self.processors.contains_key(known));
                    self.quotas.insert(*id, quotas.clone());
                }
                outcome
            }
            WorkerChange::Trouble(node, session, id, trouble) => {
                self.set_trouble(index, (*node, *session), *id, trouble)
            }
            WorkerChange::Crash(node, id, crash) => self.add_crash(index, *node, *id, crash),
            WorkerChange::Reshape(id, reshape, parts) => self.reshape_toward(index, *id, *reshape, *parts),
            WorkerChange::Automatic { operation, processor } => {
                // The operation may have redefined an older processor.
                let (id, now) = (self.created_by(*operation, index, processor), self.recorded);
                let new = id.and_then(|id| self.processors.get_mut(&id)).filter(|it| it.created == now);
                Outcome::Changed(new.map(|new| new.scale = Some(Scale::AUTOMATIC)).is_some().into())
            }
            WorkerChange::EmitTo { operation, processor, context } => {
                let Some(id) = self.created_by(*operation, index, processor) else { return Outcome::Changed(0) };
                self.emit_targets.entry(id).or_insert(*context);
                Outcome::Changed(1)
            }
            WorkerChange::Deadline { operation, processor, deadline_ms } => {
                let last = self.operations.back().filter(|last| (last.operation, last.index) == (*operation, index));
                if last.is_none_or(|last| matches!(last.outcome, Outcome::Refused(_))) {
                    return Outcome::Changed(0);
                }
                let Some(id) = self.id_of(processor) else { return processor_not_found(processor) };
                let is_only_change = last.is_some_and(|last| last.outcome == Outcome::Changed(0));
                let is_new = self.deadlines.insert(id, *deadline_ms) != Some(*deadline_ms);
                if is_new && is_only_change {
                    self.note_operation(index);
                    if let Some(last) = self.operations.back_mut().filter(|_| self.level >= FeatureLevel::SAFE_DEFAULTS)
                    {
                        last.outcome = Outcome::Changed(1);
                    }
                }
                self.changed = index;
                Outcome::Changed(is_new.into())
            }
        }
    }

    /// Returns the latest processor, if it has this name and the previous command of this entry is this operation.
    fn created_by(&self, operation: Uuid, index: LogIndex, name: &str) -> Option<ProcessorId> {
        let last = self.operations.back().map(|last| (last.operation, last.index, &last.outcome));
        let id = self.issued.processor;
        (last == Some((operation, index, &Outcome::Changed(1))) && self.names.get(name) == Some(&id)).then_some(id)
    }

    /// Gives a claim a new epoch after an attempt under it was abandoned, unless it has one already. P5 depends on
    /// this: the next attempt may overlap with the abandoned one, and a database can tell them apart only by epoch.
    /// This is applied last, because the tokens and dead letters of the same command depend on the epoch that ends
    /// here.
    pub(in crate::state) fn renew_abandoned(
        &mut self,
        index: LogIndex,
        id: ProcessorId,
        dead_letter: &DeadLetterMove,
        held: &Held,
    ) {
        let DeadLetterMove::Renew { segment, epoch } = dead_letter else { return };
        let Some(processor) = self.processors.get_mut(&id) else { return };
        if let Some(record) = processor.segments.get_mut(segment).filter(|record| record.claim.epoch == *epoch) {
            record.claim.renew(self.issued.next_epoch(), index);
            // The owner forgets its refused dead letter with the epoch, and would try the event again at once.
            if let Some(&position) = held.get(segment) {
                let cause = "its handler did not answer, and no more can be set aside (sequences_max)".into();
                let failure =
                    Failure { attempt: 0, cause, wait_ms: NO_ROOM_WAIT_MS, random: 0, weight: Weight::Counts };
                record.stalled = Some(Box::new(Stall { position, failure, recorded: self.recorded }));
            }
            processor.changed = index;
            self.mark_changed(index);
        }
    }

    /// Records which workers of a processor a node has.
    pub(in crate::state) fn announce(
        &mut self,
        index: LogIndex,
        (node, session): (NodeId, SessionId),
        id: ProcessorId,
        announced: &Announcement,
        instances: &[u32],
    ) -> Outcome {
        let is_first = self.workers(id).next().is_none();
        let Some(live) = self.sessions.get_mut(&node).filter(|live| live.session == session) else {
            return Outcome::Refused(RefusalReason::Fenced);
        };
        let Some(processor) = self.processors.get_mut(&id) else { return not_found(NotFound::ProcessorNumber(id)) };
        if u32::from(announced.workers) > live.workers(id) {
            for record in processor.segments.values_mut() {
                record.claim.admit_again(node);
                // The back-off has grown for lack of a worker, and the next owner has one.
                record.stalled.iter_mut().filter(|_| is_first).for_each(|stall| stall.failure.wait_ms = 0);
            }
        }
        live.announce(id, announced, |other| self.processors.contains_key(&other));
        match &instances[..instances.len().min(announced.workers.into())] {
            [] => self.instances.get_mut(&node).and_then(|known| known.remove(&id)),
            instances => self.instances.entry(node).or_default().insert(id, instances.into()),
        };
        self.mark_changed(index);
        Outcome::Done
    }
}
