//! Nodes that an operator has drained. Such a node stays a member, hands over its segments, returns its loans, and is
//! given no others. Pins to it stay, and apply again once it is undrained.

use crate::{
    claim::Motion,
    command::{Invalid, NotFound, Outcome},
    common::{LogIndex, NodeId},
    membership::session::Session,
    state::{State, invalid, not_found},
};

impl State {
    /// Returns whether the node of a session is neither leaving nor drained.
    #[must_use]
    pub fn takes_work(&self, session: &Session) -> bool {
        !session.draining && !self.drained.contains(&session.node)
    }

    /// Returns how many segments a node owns, and how many loans it holds.
    #[must_use]
    pub fn work_of(&self, node: NodeId) -> (usize, usize) {
        let records = self.processors.values().flat_map(|processor| processor.segments.values());
        let loans = self.processors.values().flat_map(|processor| {
            let lent = processor.set_aside.values().filter_map(|set_aside| set_aside.loan);
            lent.chain(processor.recalled.values().copied())
        });
        (
            records.filter(|record| record.claim.owner == Some(node)).count(),
            loans.filter(|loan| loan.node == node).count(),
        )
    }

    /// Drains a member, or undrains it.
    pub(in crate::state) fn set_drained(&mut self, index: LogIndex, node: NodeId, is_drained: bool) -> Outcome {
        if !self.members.contains_key(&node) {
            return not_found(NotFound::Member(node));
        } else if self.drained.contains(&node) == is_drained {
            return Outcome::Changed(0);
        }
        if !is_drained {
            self.drained.remove(&node);
        } else if let Some(refusal) = self.refuse_as_last(node) {
            return refusal;
        } else {
            self.drained.insert(node);
        }
        // The node's coordinators learn from this whether they have to return their loans.
        self.processors.values_mut().for_each(|processor| processor.changed = index);
        self.release_drained(index);
        self.mark_changed(index);
        Outcome::Changed(1)
    }

    /// Returns the refusal to do without a node, if a processor runs and would stop without it.
    pub(super) fn refuse_as_last(&self, node: NodeId) -> Option<Outcome> {
        let is_last = |processor| self.sessions.keys().filter(|it| self.can_run(**it, processor)).eq([&node]);
        let stopped = self.processors.values().find(|processor| !processor.paused && is_last(processor))?;
        let (member, processor) = (self.members.get(&node)?.name.clone(), stopped.definition.name.clone());
        Some(invalid(Invalid::LastNode { member, processor }))
    }

    /// Cancels the moves to drained nodes, and asks those nodes to release the segments that are not moving yet. The
    /// balancer names the next owners, if there are any.
    pub(super) fn release_drained(&mut self, index: LogIndex) {
        if self.drained.is_empty() {
            return;
        }
        for processor in self.processors.values_mut() {
            for claim in processor.segments.values_mut().map(|record| &mut record.claim) {
                let is_owner_drained = claim.owner.is_some_and(|owner| self.drained.contains(&owner));
                let motion = match claim.motion {
                    Motion::To(node) if !self.drained.contains(&node) => continue,
                    Motion::Release => continue,
                    _ if is_owner_drained => Motion::Release,
                    _ => Motion::Stay,
                };
                if core::mem::replace(&mut claim.motion, motion) != motion {
                    processor.changed = index;
                }
            }
        }
    }
}
