//! The proposals that wait, and the rounds in which they are taken.

use std::collections::{BTreeMap, VecDeque};

use evener_core::common::{ContextId, NodeId};

use super::proposal::{Proposal, ProposalResult};

/// Bytes of an entry that are not commands.
pub(super) const ENTRY_HEAD_BYTES: usize = 64;

/// The proposals that wait, by context. No context is listed without one.
#[derive(Default)]
pub(super) struct Queue {
    waiting: BTreeMap<ContextId, VecDeque<Proposal>>,
    /// The context with which the last round ended. The contexts take turns.
    last: ContextId,
    /// Whether the node stops: nothing takes proposals from the queue any more.
    is_closed: bool,
}

/// Proposals that are sent together.
#[derive(Default)]
pub(super) struct Round {
    /// Those of one context are adjacent, and in the order in which they were made.
    pub proposals: Vec<Proposal>,
    /// The bytes of their entries.
    pub bytes: usize,
    commands: usize,
}

impl Queue {
    /// Returns the waiting proposals of a context, to add one; `None` if the queue is closed. A proposal that is
    /// dropped instead reports the end to its caller.
    pub(super) fn open(&mut self, context: ContextId) -> Option<&mut VecDeque<Proposal>> {
        (!self.is_closed).then(|| self.waiting.entry(context).or_default())
    }

    /// Returns how many of the proposals have events.
    pub(super) fn appends(&self) -> usize {
        self.waiting.values().flatten().filter(|it| it.group.events > 0).count()
    }

    /// Drops all proposals, and every later one.
    pub(super) fn close(&mut self) {
        *self = Self { is_closed: true, ..Self::default() };
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Takes all proposals.
    pub(super) fn take_all(&mut self) -> impl Iterator<Item = Proposal> + use<> {
        std::mem::take(&mut self.waiting).into_values().flatten()
    }

    /// Takes the proposals of as many contexts as the limits allow, and claims them for sending; at least one if a
    /// caller still waits.
    pub(super) fn take_round(&mut self, bytes_max: usize, commands_max: usize) -> Round {
        let mut round = Round::default();
        while let Some(context) = self.next_context() {
            let waiting = self.waiting.get_mut(&context).expect("it is listed");
            let mut head_bytes = ENTRY_HEAD_BYTES;
            while let Some(first) = waiting.front() {
                let bytes = round.bytes + head_bytes + first.group.bytes();
                let commands = round.commands + first.group.commands.len();
                if (bytes > bytes_max || commands > commands_max) && !round.proposals.is_empty() {
                    return round;
                }
                let first = waiting.pop_front().expect("it was checked above");
                // Its caller may have abandoned it since, knowing that nothing was written.
                if first.has_waiter() && first.mark_sent() {
                    (round.bytes, round.commands, head_bytes, self.last) = (bytes, commands, 0, context);
                    round.proposals.push(first);
                }
            }
            self.waiting.remove(&context);
        }
        round
    }

    /// Drops abandoned proposals, which releases their capacity.
    pub(super) fn drop_abandoned(&mut self) {
        self.waiting.retain(|_, waiting| {
            waiting.retain(Proposal::has_waiter);
            !waiting.is_empty()
        });
    }

    /// Rejects local proposals, because this node is not the leader: their callers retry elsewhere, or stop.
    pub(super) fn reject_local_only(&mut self, leader: Option<NodeId>) {
        for waiting in self.waiting.values_mut().filter(|waiting| waiting.iter().any(|it| it.local_only)) {
            let (local, others): (VecDeque<_>, _) = waiting.drain(..).partition(|proposal| proposal.local_only);
            *waiting = others;
            local.into_iter().for_each(|proposal| proposal.complete(ProposalResult::NotLeader(leader)));
        }
        self.waiting.retain(|_, waiting| !waiting.is_empty());
    }

    fn next_context(&self) -> Option<ContextId> {
        let later = self.waiting.range((std::ops::Bound::Excluded(self.last), std::ops::Bound::Unbounded));
        later.chain(&self.waiting).next().map(|(context, _)| *context)
    }
}

#[cfg(test)]
mod tests {
    use evener_core::{command::Command, common::FeatureLevel};

    use super::*;
    use crate::propose::proposal::Group;

    #[tokio::test]
    async fn a_round_has_many_contexts_and_a_busy_one_does_not_delay_the_others() {
        let (mut queue, mut callers) = (Queue::default(), Vec::new());
        for context in [1, 1, 1, 1, 1, 2, 3, 3, 4].map(ContextId) {
            let group = Group::new(context, &[Command::RaiseLevel(FeatureLevel::CURRENT)]);
            let (proposal, caller) = Proposal::new(group, false, Default::default());
            queue.open(context).unwrap().push_back(proposal);
            callers.push(caller);
        }
        callers.pop();
        let mut next = || Vec::from_iter(queue.take_round(1 << 20, 3).proposals.iter().map(|it| it.group.context.0));
        assert_eq!([next(), next(), next()], [&[1, 1, 1][..], &[2, 3, 3], &[1, 1]]);
        assert!(queue.is_empty());
    }
}
