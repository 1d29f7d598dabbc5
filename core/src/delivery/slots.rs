//! Who gets the next free [slot](crate::processor::capacity) of a process.
//!
//! The segment with the fewest calls goes first, so that all have equal shares. Among those, the oldest event does, so
//! that the segments of a backlog end together. Every fourth slot goes to the call that has waited longest, so that old
//! events starve no new ones.

use alloc::collections::{BTreeMap, BTreeSet};

use crate::common::Position;

/// One of this many slots goes to the call that has waited longest.
const TURNS: u64 = 4;

/// The precedence of a call that waits; the lowest goes first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    /// The other calls of its segment.
    pub calls: usize,
    /// The position of its event.
    pub position: Position,
}

/// The slots of a process. `W` stands for a call that waits.
#[derive(Debug)]
pub struct SlotQueue<W> {
    /// The number of slots. If it is lowered, the calls that run end as usual.
    pub limit: usize,
    used: usize,
    /// In the order of their arrival.
    waiting: BTreeMap<u64, (Rank, W)>,
    ranked: BTreeSet<(Rank, u64)>,
    arrivals: u64,
    grants: u64,
}

impl<W> SlotQueue<W> {
    /// Returns this many free slots.
    #[must_use]
    pub const fn new(limit: usize) -> Self {
        Self { limit, used: 0, waiting: BTreeMap::new(), ranked: BTreeSet::new(), arrivals: 0, grants: 0 }
    }

    /// Returns the calls that have a slot, and those that wait.
    #[must_use]
    pub fn calls(&self) -> (u32, u32) {
        (self.used as u32, self.waiting.len() as u32)
    }

    /// Takes a slot, if one is free and no call waits.
    pub fn try_take(&mut self) -> bool {
        let is_free = self.used < self.limit && self.waiting.is_empty();
        self.used += usize::from(is_free);
        is_free
    }

    /// Adds a call that waits.
    pub fn wait(&mut self, rank: Rank, waiter: W) {
        self.arrivals += 1;
        self.waiting.insert(self.arrivals, (rank, waiter));
        self.ranked.insert((rank, self.arrivals));
    }

    /// Frees a slot.
    pub const fn release(&mut self) {
        self.used -= 1;
    }

    /// Gives a free slot to the next call that waits.
    pub fn grant(&mut self) -> Option<W> {
        let (longest, (_, first)) =
            (self.waiting.keys().next()?, self.ranked.first().filter(|_| self.used < self.limit)?);
        (self.grants, self.used) = (self.grants + 1, self.used + 1);
        let next = if self.grants.is_multiple_of(TURNS) { *longest } else { *first };
        let (rank, waiter) = self.waiting.remove(&next)?;
        self.ranked.remove(&(rank, next));
        Some(waiter)
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    #[test]
    fn p6_slots_go_to_the_fewest_calls_and_the_oldest_event_and_starve_nothing() {
        let mut slots = SlotQueue::new(1);
        assert!(slots.try_take() && !slots.try_take());
        for (calls, position) in [(2, 0), (1, 1), (0, 4), (0, 3), (0, 2)] {
            slots.wait(Rank { calls, position: Position(position) }, position);
        }
        let mut next = || {
            assert_eq!(slots.grant(), None, "its only slot is in use");
            slots.release();
            slots.grant().unwrap()
        };
        assert_eq!(Vec::from_iter((0..5).map(|_| next())), [2, 3, 4, 0, 1]);
    }
}
