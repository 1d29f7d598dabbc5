//! A hash table of numbers whose items are elsewhere. A lookup reads one line of the processor's cache, whose place
//! follows from the hash alone: so the lines of many lookups can be loaded at the same time, which a general map does
//! not allow. One after the other, these loads would take most of the time that an event needs to be applied.

use std::{iter, mem};

use prefetch_index::prefetch_index;

/// The slots of a table that is not empty.
const SLOTS_MIN: usize = 16;

/// Numbers by their hashes, with linear probing. Their order has no effect.
#[derive(Debug, Default)]
pub(in crate::index) struct Slots {
    /// Each has a hash in its upper half and the number plus one in its lower half, or is 0.
    slots: Vec<u64>,
    len: usize,
}

impl Slots {
    /// Returns the first slot to look at. It grows with the hash, so that a table is copied in order when it grows.
    #[inline]
    fn place(&self, hash: u32) -> usize {
        ((u64::from(hash) * self.slots.len() as u64) >> 32) as usize
    }

    /// Starts to load the slot of a hash into the cache of the processor.
    #[inline]
    pub(in crate::index) fn prefetch(&self, hash: u32) {
        prefetch_index(&self.slots, self.place(hash));
    }

    /// Returns the numbers with this hash.
    #[inline]
    pub(in crate::index) fn find(&self, hash: u32) -> impl Iterator<Item = u32> {
        let mut at = self.place(hash);
        iter::from_fn(move || {
            loop {
                let slot = *self.slots.get(at).filter(|slot| **slot != 0)?;
                at = (at + 1) & (self.slots.len() - 1);
                if (slot >> 32) as u32 == hash {
                    return Some(slot as u32 - 1);
                }
            }
        })
    }

    /// Adds a number below `u32::MAX`.
    #[inline]
    pub(in crate::index) fn insert(&mut self, hash: u32, number: u32) {
        self.len += 1;
        if 2 * self.len > self.slots.len() {
            self.grow();
        }
        self.put(u64::from(hash) << 32 | u64::from(number + 1));
    }

    #[cold]
    fn grow(&mut self) {
        let larger = vec![0; SLOTS_MIN.max(2 * self.slots.len())];
        let (mut old, mut used) = (mem::replace(&mut self.slots, larger), 0);
        // Without a branch: every other slot is empty, and the processor cannot predict which.
        for nth in 0..old.len() {
            let slot = old[nth];
            old[used] = slot;
            used += usize::from(slot != 0);
        }
        old[..used].iter().for_each(|slot| self.put(*slot));
    }

    #[inline]
    fn put(&mut self, slot: u64) {
        let mut at = self.place((slot >> 32) as u32);
        while self.slots[at] != 0 {
            at = (at + 1) & (self.slots.len() - 1);
        }
        self.slots[at] = slot;
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    proptest! {
        #[test]
        fn the_numbers_of_a_hash_are_those_that_were_added_with_it(
            hashes in vec(prop_oneof![0..4_u32, u32::MAX - 3..=u32::MAX, any::<u32>()], 0..100),
        ) {
            let mut slots = Slots::default();
            (0..).zip(&hashes).for_each(|(number, hash)| slots.insert(*hash, number));
            for wanted in hashes.iter().chain(&[0, 7, u32::MAX]) {
                let mut found: Vec<u32> = slots.find(*wanted).collect();
                found.sort_unstable();
                let expected: Vec<u32> = (0..).zip(&hashes).filter(|it| it.1 == wanted).map(|it| it.0).collect();
                prop_assert_eq!(found, expected);
            }
        }
    }
}
