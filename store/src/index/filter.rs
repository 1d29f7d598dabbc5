//! A Bloom filter of hashes, split into blocks of 32 bytes, so that a lookup touches one cache line. With eight bits
//! for each key about one in thirty absent keys is reported as present, with ten one in ninety, with 16 one in 750.

use std::hint::black_box;

/// Words of 64 bits in a block.
const WORDS: usize = 4;
/// The bytes of a block.
pub(super) const BLOCK_BYTES: usize = WORDS * 8;
/// The bits that a key sets in its block: the best number for ten bits for each key.
const BITS_SET: u32 = 6;
/// The bits of a hash that choose a bit of a block.
const PLACE_BITS: u32 = (BLOCK_BYTES * 8).ilog2();

/// A set of keys that may report absent keys as present, never the reverse. Keys are evenly distributed hashes.
#[derive(Debug)]
pub(super) struct Filter(Vec<Block>);

/// Aligned, so that it is in one cache line.
#[derive(Clone, Copy, Debug)]
#[repr(align(32))]
struct Block([u64; WORDS]);

/// A key and its bits in a block, which are the same for all filters.
#[derive(Clone, Copy, Debug)]
pub(super) struct Probe {
    key: u64,
    bits: [u64; WORDS],
}

impl Probe {
    #[inline]
    pub(super) fn new(key: u64) -> Self {
        let mut bits = [0; WORDS];
        places(key).for_each(|(word, bit)| bits[word] |= bit);
        Self { key, bits }
    }
}

impl Filter {
    /// Creates an empty filter for this many keys. A key that is wrongly reported as present costs a read of the file.
    pub(super) fn new(keys: u64, bits_per_key: u64) -> Self {
        let blocks = (keys * bits_per_key).div_ceil(BLOCK_BYTES as u64 * 8).max(1);
        Self(vec![Block([0; WORDS]); blocks as usize])
    }

    /// Creates a filter to be [extended](Self::extend) by this many bytes.
    pub(super) fn with_capacity(bytes: u64) -> Self {
        Self(Vec::with_capacity(bytes as usize / BLOCK_BYTES))
    }

    /// Adds the next of the bytes that [`bytes`](Self::bytes) returned: whole blocks.
    pub(super) fn extend(&mut self, bytes: &[u8]) {
        let word = |bytes: &[u8]| u64::from_le_bytes(bytes.try_into().expect("eight bytes"));
        let block = |block: &[u8]| std::array::from_fn(|nth| word(&block[8 * nth..8 * nth + 8]));
        self.0.extend(bytes.chunks_exact(BLOCK_BYTES).map(block).map(Block));
    }

    /// Returns its bytes, in pieces.
    pub(super) fn bytes(&self) -> impl Iterator<Item = [u8; BLOCK_BYTES]> {
        self.0.iter().map(|block| {
            let mut bytes = [0; BLOCK_BYTES];
            for (to, word) in bytes.chunks_exact_mut(8).zip(block.0) {
                to.copy_from_slice(&word.to_le_bytes());
            }
            bytes
        })
    }

    #[inline]
    pub(super) fn insert(&mut self, key: u64) {
        let at = self.block(key);
        let block = &mut self.0[at].0;
        places(key).for_each(|(word, bit)| block[word] |= bit);
    }

    /// Returns whether the key may have been inserted.
    pub(super) fn may_contain(&self, key: u64) -> bool {
        self.may_match(&Probe::new(key))
    }

    /// Loads the blocks of these probes into the cache of the processor. The loop has so few instructions that many
    /// loads overlap: with it, a probe of a large filter takes half as long.
    #[inline]
    pub(super) fn preload<'p>(&self, probes: impl Iterator<Item = &'p Probe>) {
        let first_word = |probe: &Probe| self.0.get(self.block(probe.key)).map_or(0, |block| block.0[0]);
        black_box(probes.fold(0, |all, probe| all ^ first_word(probe)));
    }

    /// Returns whether the key of a probe may have been inserted.
    #[inline]
    pub(super) fn may_match(&self, probe: &Probe) -> bool {
        let missing =
            |block: &Block| block.0.iter().zip(probe.bits).fold(0, |missing, (word, bits)| missing | (!word & bits));
        self.0.get(self.block(probe.key)).is_some_and(|block| missing(block) == 0)
    }

    #[inline]
    fn block(&self, key: u64) -> usize {
        (((key >> 32) * self.0.len() as u64) >> 32) as usize
    }
}

/// Returns the bits of a key in its block, each with its word.
#[inline]
fn places(key: u64) -> impl Iterator<Item = (usize, u64)> {
    // The upper bits chose the block. An odd factor spreads the lower ones over the whole number.
    let mixed = key.rotate_left(32).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (1..=BITS_SET).map(move |nth| {
        let place = mixed >> (64 - nth * PLACE_BITS) & ((1 << PLACE_BITS) - 1);
        ((place / 64) as usize, 1 << (place % 64))
    })
}

#[cfg(test)]
mod tests {
    use xxhash_rust::xxh3::xxh3_64;

    use super::*;

    #[test]
    fn every_inserted_key_is_found_and_few_others() {
        let key = |nth: u64| xxh3_64(&nth.to_le_bytes());
        for (bits_per_key, wrong_max) in [(16, 250), (10, 1_400), (8, 3_600)] {
            let mut filter = Filter::new(10_000, bits_per_key);
            (0..10_000).for_each(|nth| filter.insert(key(nth)));
            let bytes: Vec<u8> = filter.bytes().flatten().collect();
            let mut filter = Filter::with_capacity(bytes.len() as u64);
            bytes.chunks(BLOCK_BYTES * 7).for_each(|part| filter.extend(part));
            assert!((0..10_000).all(|nth| filter.may_contain(key(nth))));
            let wrong = (10_000..110_000).filter(|nth| filter.may_contain(key(*nth))).count();
            assert!(wrong < wrong_max, "{wrong} of 100,000 absent keys are reported as present");
        }
    }
}
