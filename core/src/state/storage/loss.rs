//! Applies the changes of [`Losses`](crate::erasure::loss::Losses).

use alloc::vec::Vec;

use super::OUTDATED;
use crate::{
    command::Outcome,
    common::{LogIndex, NodeId},
    erasure::{Stage, compaction::Step, loss::LossChange, ownership::ObjectId},
    state::State,
};

impl State {
    pub(super) fn change_losses(&mut self, index: LogIndex, change: &LossChange) -> Outcome {
        match change {
            LossChange::Lacks(node, id) if self.is_damaged(*id) => drop(self.losses.lacking.insert((id.chunk, *node))),
            LossChange::GiveUp(id) if self.is_damaged(*id) && self.may_have_chunk(id.chunk).is_empty() => {
                // A baseline that is being written or checked may be in the lost chunk, so it begins again.
                if self.losses.given_up.insert(id.chunk) && !self.may_stand_in(*id) {
                    self.safeguards.compaction.step = Step::Writing(index);
                }
            }
            LossChange::Replaced(id, found) if self.may_stand_in(*id) && self.may_record(found) => {
                self.record(index, found);
                self.losses.replaced.insert(id.chunk);
                self.forget_repaired();
            }
            LossChange::BeginRound { previous, erasures, as_of, chunks } if *previous == self.storage.round => {
                self.erase_released(erasures.last().copied().unwrap_or_default());
                self.begin_round(index, |entry| erasures.binary_search(&entry).is_ok(), *as_of, chunks);
            }
            LossChange::Unaffected(id, chunks) => {
                let storage = &mut self.storage;
                let Some(at) = storage.erasures.iter().rposition(|it| it.request.id == *id) else { return OUTDATED };
                let Stage::Examining(round) = storage.erasures[at].stage else { return OUTDATED };
                if !storage.awaited_by(round).all(|chunk| chunks.contains(&chunk)) {
                    return OUTDATED;
                }
                (storage.erasures[at].stage, storage.sweep_due) = (Stage::Rewriting(index), index);
            }
            LossChange::Received(node, chunk) => {
                self.losses.lacking.remove(&(*chunk, *node));
                self.losses.given_up.remove(chunk);
            }
            _ => return OUTDATED,
        }
        self.changed = index;
        Outcome::Done
    }

    /// Returns the members that have not reported that they lack a chunk.
    #[must_use]
    pub fn may_have_chunk(&self, chunk: LogIndex) -> Vec<NodeId> {
        self.members.keys().copied().filter(|node| !self.losses.lacking.contains(&(chunk, *node))).collect()
    }

    /// Returns whether a stand-in may replace an object: it is given up, and a baseline replaces its entries.
    #[must_use]
    pub fn may_stand_in(&self, id: ObjectId) -> bool {
        self.is_damaged(id)
            && self.losses.given_up.contains(&id.chunk)
            && id.chunk <= self.safeguards.compaction.compacted.baseline.at
    }

    fn is_damaged(&self, id: ObjectId) -> bool {
        self.safeguards.ownership.damaged.contains(&id.chunk)
            && self.storage.object(id.chunk).is_some_and(|(recorded, _)| recorded == id)
    }

    /// Forgets the reports and decisions about objects that are not damaged any more.
    pub(super) fn forget_repaired(&mut self) {
        let damaged = &self.safeguards.ownership.damaged;
        self.losses.lacking.retain(|(chunk, _)| damaged.contains(chunk));
        self.losses.given_up.retain(|chunk| damaged.contains(chunk));
    }
}
