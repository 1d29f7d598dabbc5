//! Keeps the [`Timeline`](crate::status::timeline::Timeline). Below feature level 22 it stays empty, because a member
//! may have applied those entries with a build that has none.

use alloc::{collections::BTreeSet, string::String};

use super::State;
use crate::{
    claim::CooldownCause,
    command::{
        Outcome,
        subject::{ChangeKind, Subject},
    },
    common::{FeatureLevel, LogIndex, NodeId, ProcessorId, SegmentId, Term},
    status::timeline::{At, Changed, Happening, MemberChange, MoveCause, NodeOrWorker, Route},
};

impl State {
    fn at(&self, index: LogIndex) -> Option<At> {
        (self.level >= FeatureLevel::BLAME).then_some((index, self.recorded))
    }

    pub(super) fn full_name(&self, id: ProcessorId) -> Option<String> {
        self.processors.get(&id).map(|processor| processor.definition.name.clone())
    }

    /// Returns whether a leader has yet to announce itself.
    #[must_use]
    pub fn misses_election(&self, node: NodeId, term: Term) -> bool {
        let is_news = self.timeline.leader.is_none_or(|(last, since)| last != node && since < term);
        is_news && self.level >= FeatureLevel::BLAME && self.members.contains_key(&node)
    }

    pub(super) fn elected(&mut self, index: LogIndex, node: NodeId, term: Term) -> Outcome {
        if !self.misses_election(node, term) {
            return Outcome::Changed(0);
        }
        self.timeline.leader = Some((node, term));
        self.note(index, None, Happening::Elected(self.name_of(node), term));
        Outcome::Changed(1)
    }

    pub(super) fn note(&mut self, index: LogIndex, processor: Option<ProcessorId>, what: Happening) {
        let Some(at) = self.at(index) else { return };
        let name = processor.and_then(|id| self.full_name(id));
        self.timeline.add(at, name.as_deref(), what);
    }

    pub(super) fn note_member(&mut self, index: LogIndex, node: NodeId, change: MemberChange) {
        self.note(index, None, Happening::Member(self.name_of(node), change));
    }

    /// Records splits and merges. Those of a few seconds share a record.
    pub(super) fn note_reshape(&mut self, index: LogIndex, id: ProcessorId, what: Happening) {
        match (self.at(index), self.full_name(id)) {
            (Some(at), Some(name)) if self.level >= FeatureLevel::SAFE_DEFAULTS => {
                self.timeline.add_reshape(at, &name, what)
            }
            _ => self.note(index, Some(id), what),
        }
    }

    /// Records that a segment has left its owner, for another one or for none.
    pub(super) fn note_departure(
        &mut self,
        index: LogIndex,
        segment: (ProcessorId, SegmentId),
        (from, to): (NodeId, Option<NodeId>),
        cause: MoveCause,
    ) {
        if self.at(index).is_some() {
            self.timeline.vacant.insert(segment, (self.name_of(from), cause));
            to.into_iter().for_each(|to| self.note_arrival(index, segment, to));
        }
    }

    /// Records that a segment without an owner has got one.
    pub(super) fn note_arrival(&mut self, index: LogIndex, (id, segment): (ProcessorId, SegmentId), to: NodeId) {
        let (Some(at), Some(name)) = (self.at(index), self.full_name(id)) else { return };
        let (from, cause) = self.timeline.vacant.remove(&(id, segment)).unzip();
        let route = Route { from, to: self.name_of(to), cause: cause.unwrap_or(MoveCause::New) };
        if route.from.as_ref() != Some(&route.to) {
            self.timeline.add_move(at, &name, segment, route);
        }
    }

    /// Returns why an owner hands a segment over; `None` if the segment is split, merged or replaced instead.
    pub(super) fn move_cause(&self, id: ProcessorId, segment: SegmentId, to: Option<NodeId>) -> Option<MoveCause> {
        let processor = self.processors.get(&id)?;
        let claim = &processor.segments.get(&segment).filter(|record| !processor.must_leave(record))?.claim;
        let session = self.sessions.get(&claim.owner?)?;
        let mut cooldowns =
            claim.cooldowns.iter().filter(|cooldown| cooldown.node == session.node && self.recorded < cooldown.until);
        Some(match () {
            () if to.is_some() && claim.pinned_to() == to => MoveCause::Pinned,
            () if session.draining => MoveCause::Stopping,
            () if self.drained.contains(&session.node) => MoveCause::Drained,
            () if cooldowns.any(|cooldown| cooldown.cause == CooldownCause::Released) => MoveCause::Released,
            () if self.is_ejected(session.node, processor) => MoveCause::Ejected,
            () if !self.capable(session, processor) => MoveCause::NoWorker,
            () => MoveCause::Balance,
        })
    }

    /// Returns the workers of a processor that any node has ejected.
    pub(super) fn ejected_workers(&self, id: ProcessorId) -> BTreeSet<u32> {
        let troubles = self.troubles.get(&id).into_iter().flat_map(|it| it.nodes.values());
        troubles.flat_map(|trouble| &trouble.ejected_workers).copied().collect()
    }

    /// Records the trials of workers that were ejected, and that a node can use again. Others have disconnected.
    pub(super) fn note_worker_trials(&mut self, index: LogIndex, id: ProcessorId) {
        let (Some(name), ejected) = (self.full_name(id), self.ejected_workers(id)) else { return };
        for (instance, worker) in self.timeline.ejected_workers(&name) {
            let is_used = self.sessions.keys().any(|node| self.instances_at(*node, id).contains(&instance));
            if is_used && !ejected.contains(&instance) {
                self.note_ejection(index, id, NodeOrWorker::Worker(instance, worker), false);
            }
        }
    }

    pub(super) fn note_ejection(&mut self, index: LogIndex, id: ProcessorId, place: NodeOrWorker, is_ejected: bool) {
        if let (Some(at), Some(name)) = (self.at(index), self.full_name(id)) {
            self.timeline.add_ejection(at, &name, place, is_ejected);
        }
    }

    /// Records the latest operation, which has changed something.
    pub(super) fn note_operation(&mut self, index: LogIndex) {
        // The member that joins has its own record.
        let last = self.operations.back().filter(|it| it.kind != ChangeKind::Expect);
        let (Some(at), Some(last)) = (self.at(index), last) else { return };
        let processor = last.subject.processor.as_deref().filter(|_| !last.kind.is_of_context());
        let subject = Subject { sequence: None, ..last.subject.clone() };
        let (kind, principal, reason) = (last.kind, last.principal.clone(), last.reason.clone());
        self.timeline.add_change(at, processor, Changed { kind, subject, principal, reason });
    }
}
