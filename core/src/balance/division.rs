//! The division of a worker's slots among its nodes.
//!
//! Each node has a [part](crate::processor::capacity::SlotShare) by its segments. While the processor is behind, the
//! leader *shifts* the slots that a node does not use to those at which calls wait. Otherwise a few slow sequences
//! could fill the part of one node, and hold up its other events, while the worker has free slots.
//!
//! Every node keeps half of its part. A check sees only one moment, and slow calls give their slots back late.

use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::load::CHECK_EVERY;

/// How long a shift lasts unless the leader repeats it.
pub const SHIFT_TIME: Duration = CHECK_EVERY.saturating_mul(3);

/// What a node does with its slots of one worker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotUse {
    /// Its slots without a shift.
    pub part: u32,
    /// The most calls that its connection takes.
    pub credits: u32,
    /// The calls that have a slot, ...
    pub running: u32,
    /// ... and those that wait for one.
    pub waiting: u32,
}

impl SlotUse {
    /// Returns the slots that it always keeps.
    const fn kept(self) -> u32 {
        self.part.div_ceil(2)
    }

    /// Returns the slots with which its next call would begin at once. Only one call of a segment waits at a time, so
    /// any number may follow a call that waits.
    fn wanted(self) -> u32 {
        let calls = if self.waiting > 0 { u32::MAX } else { self.running.saturating_add(1) };
        calls.min(self.credits).max(self.kept())
    }
}

/// Returns the slots of each node. They add up to at most the nodes' parts, together with the calls that still run in
/// slots which their node has lost.
pub(super) fn divide(uses: &[SlotUse]) -> Vec<u32> {
    let mut slots: Vec<u32> = uses.iter().map(|it| it.part).collect();
    let nodes = || 0..uses.len();
    loop {
        let spare = |node: &usize| slots[*node].saturating_sub(uses[*node].wanted());
        let from = nodes().max_by_key(spare).filter(|node| spare(node) > 0);
        let to = nodes().filter(|node| slots[*node] < uses[*node].wanted()).min_by_key(|node| slots[*node]);
        let (Some(from), Some(to)) = (from, to) else { break };
        slots[from] -= 1;
        slots[to] += 1;
    }
    let occupied: u32 = nodes().map(|node| uses[node].running.saturating_sub(slots[node])).sum();
    for _ in 0..occupied {
        let free = |node: &usize| slots[*node].saturating_sub(uses[*node].running.max(uses[*node].kept()));
        let Some(node) = nodes().max_by_key(free).filter(|node| free(node) > 0) else { break };
        slots[node] -= 1;
    }
    slots
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    /// Takes the running and the waiting calls of three nodes that share 16 slots.
    fn divided(calls: [(u32, u32); 3]) -> Vec<u32> {
        let of = |(part, (running, waiting))| SlotUse { part, credits: 16, running, waiting };
        divide(&Vec::from_iter([5, 5, 6].into_iter().zip(calls).map(of)))
    }

    #[test]
    fn p6_a_node_at_which_calls_wait_gets_the_slots_that_the_others_do_not_use() {
        assert_eq!(divided([(5, 1), (3, 0), (3, 0)]), [8, 4, 4]);
        assert_eq!(divided([(6, 0), (3, 0), (3, 0)]), [7, 5, 4], "its slow calls leave it a free slot");
        assert_eq!(divided([(5, 1), (5, 4), (0, 0)]), [7, 6, 3]);
        assert_eq!(divided([(5, 1), (0, 0), (0, 0)]), [10, 3, 3]);
    }

    #[test]
    fn nothing_shifts_if_all_nodes_have_room_or_none_has() {
        assert_eq!(divided([(4, 0), (0, 0), (2, 0)]), [5, 5, 6]);
        assert_eq!(divided([(5, 4), (5, 1), (6, 2)]), [5, 5, 6]);
    }

    #[test]
    fn a_node_gets_its_slots_back_as_their_calls_end() {
        assert_eq!(divided([(10, 1), (3, 1), (3, 1)]), [5, 3, 3]);
        assert_eq!(divided([(8, 1), (3, 1), (3, 1)]), [5, 4, 4]);
        assert_eq!(divided([(5, 1), (4, 1), (4, 1)]), [5, 5, 6]);
    }

    proptest! {
        #[test]
        fn p10_a_division_keeps_to_the_slots(nodes in vec((1..20_u32, 1..40_u32, 0..20_u32, 0..2_u32), 1..6)) {
            let of = |&(part, credits, running, waiting): &_| SlotUse { part, credits, running, waiting };
            let uses: Vec<_> = nodes.iter().map(of).collect();
            let slots = divide(&uses);
            let parts: u32 = uses.iter().map(|it| it.part).sum();
            let running: u32 = uses.iter().map(|it| it.running.max(it.kept())).sum();
            let calls: u32 = uses.iter().zip(&slots).map(|(it, slots)| it.running.max(*slots)).sum();
            prop_assert!(calls <= parts.max(running));
            prop_assert!(uses.iter().zip(slots).all(|(it, slots)| slots >= it.kept()));
        }
    }
}
