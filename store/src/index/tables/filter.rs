//! A Bloom filter of hashes, split into blocks of 32 bytes, so that a lookup touches one cache line. With eight bits
//! for each key about one in thirty absent keys is reported as present, with ten one in ninety, with 16 one in 750.
//!
//! Filters take most of the memory of a long log. So one is never complete in memory while it is written, and consists
//! of pieces of one size, for which the allocator can use those of the filters that it replaces.

use std::io;

use prefetch_index::prefetch_index;

use super::pages::{PAGE_BYTES, PageFile, PageWriter};
use crate::error::Damage;

/// Words of 64 bits in a block.
const WORDS: usize = 4;
/// The bytes of a block.
const BLOCK_BYTES: usize = WORDS * 8;
/// The blocks of a piece; in tests so few that small filters have several pieces.
const PIECE_BLOCKS: usize = if cfg!(test) { 8 } else { 32 << 10 };
/// The bytes of a piece.
pub(in crate::index) const PIECE_BYTES: usize = PIECE_BLOCKS * BLOCK_BYTES;
/// The bits that a key sets in its block: the best number for ten bits for each key.
const BITS_SET: u32 = 6;
/// The bits of a hash that choose a bit of a block.
const PLACE_BITS: u32 = (BLOCK_BYTES * 8).ilog2();

/// A set of keys that may report absent keys as present, never the reverse. Keys are evenly distributed hashes.
#[derive(Debug)]
pub(in crate::index) struct Filter {
    pieces: Vec<Box<[Block]>>,
    blocks: usize,
}

/// The offset of a filter in a file, and its bytes.
pub(in crate::index) type FilterPlace = (u64, u64);

/// Aligned, so that it is in one cache line.
#[derive(Clone, Copy, Debug)]
#[repr(align(32))]
struct Block([u64; WORDS]);

/// A key and its bits in a block, which are the same for all filters.
#[derive(Clone, Copy, Debug)]
pub(in crate::index) struct Probe {
    pub key: u64,
    bits: [u64; WORDS],
}

impl Probe {
    #[inline]
    pub(in crate::index) fn new(key: u64) -> Self {
        let mut bits = [0; WORDS];
        places(key).for_each(|(word, bit)| bits[word] |= bit);
        Self { key, bits }
    }
}

impl Filter {
    /// Reads a filter.
    pub(in crate::index) fn read(file: &PageFile, (start, len): FilterPlace) -> io::Result<Self> {
        if len > file.pages * PAGE_BYTES as u64 || len == 0 || len % BLOCK_BYTES as u64 != 0 {
            return Err(Damage::new(&file.file, 0, "its filter has an impossible length").into());
        }
        let block =
            |bytes: &[u8; BLOCK_BYTES]| Block(std::array::from_fn(|nth| u64::from_le_bytes(bytes.as_chunks().0[nth])));
        let pieces = (0..len).step_by(PIECE_BYTES).map(|from| {
            let bytes = file.read(start + from, PIECE_BYTES.min((len - from) as usize))?;
            Ok(bytes.as_chunks().0.iter().map(block).collect())
        });
        Ok(Self { pieces: pieces.collect::<io::Result<_>>()?, blocks: len as usize / BLOCK_BYTES })
    }

    /// Returns whether the key may have been inserted.
    pub(in crate::index) fn may_contain(&self, key: u64) -> bool {
        self.may_match(&Probe::new(key))
    }

    /// Starts to load the block of a key into the cache of the processor.
    #[inline]
    pub(in crate::index) fn prefetch(&self, key: u64) {
        let nth = block_of(key, self.blocks);
        prefetch_index(&self.pieces[nth / PIECE_BLOCKS], nth % PIECE_BLOCKS);
    }

    /// Returns whether the key of a probe may have been inserted.
    #[inline]
    pub(in crate::index) fn may_match(&self, probe: &Probe) -> bool {
        self.block(probe.key).0.iter().zip(probe.bits).fold(0, |missing, (word, bits)| missing | (!word & bits)) == 0
    }

    #[inline]
    fn block(&self, key: u64) -> &Block {
        let nth = block_of(key, self.blocks);
        &self.pieces[nth / PIECE_BLOCKS][nth % PIECE_BLOCKS]
    }
}

/// Writes a filter from keys in ascending order, while a table is written to the same file.
pub(in crate::index) struct FilterWriter<'d> {
    blocks: usize,
    /// The piece of the last key.
    pending: Vec<[u64; WORDS]>,
    /// The number of the blocks before it.
    written: usize,
    /// The offset and the writer of pages before the table, unless the filter has only one piece, which follows it.
    reserved: Option<(u64, PageWriter<'d>)>,
}

impl<'d> FilterWriter<'d> {
    /// Starts a filter for this many keys. A key that is wrongly reported as present costs a read of the file.
    pub(in crate::index) fn new(out: &mut PageWriter<'d>, keys: u64, bits_per_key: u64) -> io::Result<Self> {
        let blocks = (keys * bits_per_key).div_ceil(BLOCK_BYTES as u64 * 8).max(1) as usize;
        let reserved = (blocks > PIECE_BLOCKS).then(|| out.reserve((blocks * BLOCK_BYTES) as u64)).transpose()?;
        let reserved = reserved.map(|pages| (pages.offset(), pages));
        Ok(Self { blocks, pending: vec![[0; WORDS]; blocks.min(PIECE_BLOCKS)], written: 0, reserved })
    }

    /// Adds a key, whose upper half is not less than that of the last one.
    #[inline]
    pub(in crate::index) fn insert(&mut self, key: u64) -> io::Result<()> {
        let nth = block_of(key, self.blocks);
        while nth >= self.written + PIECE_BLOCKS {
            self.write_piece()?;
        }
        let at =
            nth.checked_sub(self.written).ok_or_else(|| io::Error::other("the keys of a filter are not sorted"))?;
        places(key).for_each(|(word, bit)| self.pending[at][word] |= bit);
        Ok(())
    }

    #[cold]
    fn write_piece(&mut self) -> io::Result<()> {
        let (_, pages) = self.reserved.as_mut().expect("a filter of several pieces has pages of its own");
        put_blocks(pages, &self.pending[..PIECE_BLOCKS.min(self.blocks - self.written)])?;
        self.pending.fill([0; WORDS]);
        self.written += PIECE_BLOCKS;
        Ok(())
    }

    /// Writes the rest, after the table is finished.
    pub(in crate::index) fn finish(mut self, out: &mut PageWriter<'_>) -> io::Result<FilterPlace> {
        while self.reserved.is_some() && self.written < self.blocks {
            self.write_piece()?;
        }
        let (after_table, bytes) = (out.offset(), (self.blocks * BLOCK_BYTES) as u64);
        match self.reserved {
            Some((offset, mut pages)) => pages.flush().map(|()| (offset, bytes)),
            None => put_blocks(out, &self.pending).map(|()| (after_table, bytes)),
        }
    }
}

fn put_blocks(out: &mut PageWriter<'_>, blocks: &[[u64; WORDS]]) -> io::Result<()> {
    blocks.iter().try_for_each(|block| out.put(block.map(u64::to_le_bytes).as_flattened()))
}

/// Returns the number of the block of a key. It ascends with the keys.
#[inline]
const fn block_of(key: u64, blocks: usize) -> usize {
    (((key >> 32) * blocks as u64) >> 32) as usize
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
    use std::sync::{Arc, atomic::AtomicBool};

    use xxhash_rust::xxh3::xxh3_64;

    use super::*;
    use crate::disk::{Disk, MemoryDisk};

    fn key(nth: u64) -> u64 {
        xxh3_64(&nth.to_le_bytes())
    }

    /// Returns a filter with room for this many keys, which was written at the same time as other bytes.
    fn written(mut keys: Vec<u64>, room: u64, bits_per_key: u64) -> Filter {
        let (disk, stopped): (Arc<dyn Disk>, _) = (Arc::new(MemoryDisk::new()), AtomicBool::new(false));
        let mut out = PageWriter::create(&*disk, &stopped, "index/filter".into()).unwrap();
        out.put(b"before").unwrap();
        let mut filter = FilterWriter::new(&mut out, room, bits_per_key).unwrap();
        let table = out.offset();
        keys.sort_unstable();
        keys.iter().for_each(|key| filter.insert(*key).and_then(|()| out.put(&key.to_le_bytes())).unwrap());
        assert!(filter.pending.len() <= PIECE_BLOCKS);
        let place = filter.finish(&mut out).unwrap();
        out.finish().unwrap();
        super::super::pages::verify(&*disk, "index/filter").unwrap();
        let file = PageFile::open(disk, "index/filter".into()).unwrap();
        assert!(
            file.read(table, 8 * keys.len()).unwrap().into_iter().eq(keys.iter().flat_map(|key| key.to_le_bytes()))
        );
        Filter::read(&file, place).unwrap()
    }

    #[test]
    fn every_inserted_key_is_found_and_few_others() {
        for (bits_per_key, wrong_max) in [(16, 250), (10, 1_400), (8, 3_600)] {
            let filter = written((0..10_000).map(key).collect(), 10_000, bits_per_key);
            assert!((0..10_000).all(|nth| filter.may_contain(key(nth))));
            let wrong = (10_000..110_000).filter(|nth| filter.may_contain(key(*nth))).count();
            assert!(wrong < wrong_max, "{wrong} of 100,000 absent keys are reported as present");
        }
    }

    #[test]
    fn filters_that_end_with_a_piece_or_a_page_or_have_empty_pieces_are_complete() {
        // 1,023 blocks fill eight pages exactly.
        for blocks in (0..3 * PIECE_BLOCKS as u64).chain(1_022..=1_024) {
            for keys in [vec![], vec![0], vec![u64::MAX], (0..50).map(key).collect()] {
                let filter = written(keys.clone(), blocks, 8 * BLOCK_BYTES as u64);
                assert!(keys.iter().all(|key| filter.may_contain(*key)), "{blocks}");
                assert!(!filter.may_contain(key(99)) || keys.len() > 1, "{blocks}");
            }
        }
    }
}
