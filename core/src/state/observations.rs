//! Adds the [observations](Observation) of nodes to the timeline. The log sees only that a session has ended, so its
//! node says afterwards whether it had crashed.

use alloc::{collections::BTreeSet, string::String, vec::Vec};
use core::time::Duration;

use super::State;
use crate::{
    command::{Observation, Outcome, RefusalReason, Silence, WorkerIdentity},
    common::{FeatureLevel, LogIndex, NodeId, ProcessorId, SessionId, Timestamp},
    processor::blame::FAILURES_MIN,
    status::timeline::{Happening, MemberChange, MoveCause, Presence, Record},
};

impl State {
    pub(super) fn observe(&mut self, index: LogIndex, node: NodeId, session: SessionId, what: &Observation) -> Outcome {
        let Some(began) = self.sessions.get(&node).filter(|live| live.session == session).map(|live| live.since) else {
            return Outcome::Refused(RefusalReason::Fenced);
        };
        match what {
            Observation::Connected(id, worker) => self.worker_connected(index, session, *id, worker),
            Observation::Disconnected(id, worker, has_stopped) => {
                let end = if *has_stopped { Presence::Stopped } else { Presence::Lost };
                self.worker_disconnected(index, session, *id, worker, end);
            }
            Observation::Outage(id, has_begun) => {
                if self.full_name(*id).is_some_and(|name| self.timeline.outages().contains(&name) != *has_begun) {
                    self.note(index, Some(*id), Happening::Outage(*has_begun));
                }
            }
            Observation::WasStopped(at) => {
                if let Some(nth) = self.correct_loss(node, began, MemberChange::Stopped, MoveCause::Stopping) {
                    self.timeline.backdate(nth, *at);
                }
            }
            Observation::Resumed(silence) => self.resumed(index, node, began, silence.as_ref()),
        }
        Outcome::Done
    }

    /// Returns whether a node has to report that an outage has begun or ended, if either. The failures of one node
    /// among several may be its own fault. An outage ends only once no node has many, so that nodes do not take turns.
    pub fn outage_news(
        &self,
        id: ProcessorId,
        is_logged: bool,
        is_seen: bool,
        is_well: impl FnOnce() -> bool,
    ) -> Option<bool> {
        let mut troubles = self.troubles.get(&id).into_iter().flat_map(|it| it.nodes.values());
        let is_news = match (is_logged, is_seen) {
            (false, true) => {
                let records = self.processors.get(&id).into_iter().flat_map(|it| it.segments.values());
                let owners = BTreeSet::from_iter(records.filter_map(|record| record.claim.owner));
                let failing = troubles.clone().filter(|it| it.failing > 0).count();
                failing >= owners.len().min(2) && !troubles.any(|it| it.succeeds)
            }
            (true, false) => is_well() && troubles.all(|it| usize::from(it.failing) < FAILURES_MIN),
            _ => false,
        };
        (is_news && self.level >= FeatureLevel::SAFE_DEFAULTS).then_some(is_seen)
    }

    fn worker_connected(&mut self, index: LogIndex, session: SessionId, id: ProcessorId, worker: &WorkerIdentity) {
        let Some(name) = self.full_name(id) else { return };
        match self.timeline.presence(&name, worker.instance) {
            Some(Presence::Connected(sessions)) => {
                sessions.retain(|known| *known != session && self.sessions.values().any(|it| it.session == *known));
                sessions.push(session);
            }
            _ => self.note(index, Some(id), Happening::Worker(worker.clone(), Presence::Connected([session].into()))),
        }
    }

    /// Records the end of a worker once no node has a connection to it.
    fn worker_disconnected(
        &mut self,
        index: LogIndex,
        session: SessionId,
        id: ProcessorId,
        worker: &WorkerIdentity,
        end: Presence,
    ) {
        let Some(name) = self.full_name(id) else { return };
        let has_ended = match self.timeline.presence(&name, worker.instance) {
            Some(Presence::Connected(sessions)) => {
                sessions.retain(|known| *known != session && self.sessions.values().any(|it| it.session == *known));
                sessions.is_empty()
            }
            Some(_) => false,
            // Later records have displaced its first one.
            None => {
                let mut others = self.sessions.values().filter(|it| it.session != session);
                !others.any(|it| self.instances_at(it.node, id).contains(&worker.instance))
            }
        };
        if has_ended {
            self.note(index, Some(id), Happening::Worker(worker.clone(), end));
        }
    }

    fn resumed(&mut self, index: LogIndex, node: NodeId, began: LogIndex, silence: Option<&Silence>) {
        let Some(nth) = self.correct_loss(node, began, MemberChange::CutOff, MoveCause::CutOff) else { return };
        // Any leader would have ended the session before the node replaced it.
        let Some(Silence { lasted_ms, voters }) = silence.filter(|_| self.timeline.records[nth].index == began) else {
            return;
        };
        let (name, ended) = (self.name_of(node), self.recorded);
        let since = Timestamp(ended.0.saturating_sub(*lasted_ms));
        // Leaders that follow each other quickly end no session, but leave records.
        let middle = since.0 + lasted_ms / 4..ended.0.saturating_sub(lasted_ms / 4);
        if self.timeline.records.iter().any(|it| middle.contains(&it.recorded.0)) {
            return;
        }
        let is_own = |it: &Record| matches!(&it.what, Happening::Member(member, _) if *member == name);
        self.timeline.records.retain(|it| it.index != began || !is_own(it));
        let silent: Vec<String> = voters.iter().map(|voter| self.name_of(*voter)).collect();
        self.timeline.add_lost_majority((index, since), Duration::from_millis(*lasted_ms), silent);
    }

    /// Replaces the loss of the session that a node had before the one that `began` then, and the cause of the moves
    /// that followed. Returns the place of that record.
    fn correct_loss(&mut self, node: NodeId, began: LogIndex, change: MemberChange, cause: MoveCause) -> Option<usize> {
        let name = self.name_of(node);
        let is_end = |it: &Record| match &it.what {
            Happening::Member(member, change) => {
                *member == name && (it.index, *change) != (began, MemberChange::Started)
            }
            _ => false,
        };
        let nth = self.timeline.records.iter().rposition(is_end)?;
        let Happening::Member(_, known @ MemberChange::Lost) = &mut self.timeline.records[nth].what else {
            return None;
        };
        *known = change;
        let moved = self.timeline.records.range_mut(nth..).filter_map(|it| match &mut it.what {
            Happening::Moved(route, _) if route.from.as_ref() == Some(&name) => Some(&mut route.cause),
            _ => None,
        });
        let vacant = self.timeline.vacant.values_mut().filter(|(from, _)| *from == name).map(|(_, cause)| cause);
        moved.chain(vacant).filter(|known| **known == MoveCause::Lost).for_each(|known| *known = cause);
        Some(nth)
    }
}
