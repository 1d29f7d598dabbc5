//! Faults that change bytes on a disk: bit rot, misdirected and stale files, and sectors that a power cut garbles.

use std::{ops::Range, sync::Arc};

use super::{Content, DiskImage, File, FileChange, Rng, in_dir};
use crate::{
    disk::{SECTOR_BYTES, blocks::BLOCK_BYTES},
    format::chunk::CHUNK_DIR,
};

/// The most sectors that a power cut garbles in one file.
const GARBLED_SECTORS_MAX: u64 = 3;

/// A sector that a power cut has left with neither its old nor its new bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GarbledSector {
    /// Its file.
    pub file: String,
    /// The offset of its first byte.
    pub offset: u64,
    /// Whether it had synced bytes other than zeros.
    pub had_synced_bytes: bool,
}

impl DiskImage {
    /// Flips a bit of a file, durably, as bit rot does.
    pub fn flip(&mut self, file: &str, offset: u64, bit: u8) {
        let mut byte = self.read(file, offset, 1).expect("a byte of a file");
        byte[0] ^= 1 << bit;
        let file = self.file(file).expect("a file");
        file.write(offset, &byte);
        file.sync();
    }

    /// Fails a sync of a file: its unsynced sectors stay readable, and no later sync writes them.
    pub fn fail_sync(&mut self, file: &str) {
        let Ok(File { pending, unwritten, in_flight, .. }) = self.file(file) else { return };
        in_flight.clear();
        for change in std::mem::take(pending) {
            match change {
                FileChange::Sector(number, _) => _ = unwritten.insert(number),
                FileChange::Len(_) => pending.push(change),
            }
        }
    }

    /// Gives a file the content of `other`, durably, as a misdirected write does. Returns whether both exist and
    /// differed.
    pub fn misdirect(&mut self, file: &str, other: &str) -> bool {
        self.content(other).cloned().is_some_and(|content| self.replace(file, content))
    }

    /// Gives a file the content that it has in an `earlier` image, durably, as lost writes do. Returns whether it
    /// exists in both and differed.
    pub fn revert(&mut self, file: &str, earlier: &Self) -> bool {
        earlier.content(file).is_some_and(|content| self.replace(file, content.clone()))
    }

    /// Returns whether a write to a chunk is not synced yet, so that [`DiskImage::crash_garbling`] can garble it.
    #[must_use]
    pub fn has_chunk_write_in_flight(&self) -> bool {
        self.live.iter().any(|(name, id)| in_dir(name, CHUNK_DIR).is_some() && !self.files[id].in_flight.is_empty())
    }

    /// Returns what [`DiskImage::crash`] does, but with random bytes or zeros in a few sectors of each chunk that has
    /// unsynced writes, and returns these sectors. They can be anywhere in the blocks that were written, also where
    /// those had synced frames. A write within the first sector of a file stays atomic.
    #[must_use]
    pub fn crash_garbling(&self, seed: u64) -> (Self, Vec<GarbledSector>) {
        let (mut image, mut rng, mut garbled) = (self.crash(seed), Rng::new(!seed), Vec::new());
        for (name, id) in image.live.iter().filter(|(name, _)| in_dir(name, CHUNK_DIR).is_some()) {
            let (before, after) = (&self.files[id], image.files.get_mut(id).expect("every name refers to a file"));
            for number in before.draw_sectors_in_flight(&mut rng) {
                if after.garble(number, before, &mut rng) {
                    let (file, offset) = (name.clone(), number * SECTOR_BYTES as u64);
                    let had_synced_bytes = *before.durable.sector(number) != [0; SECTOR_BYTES];
                    garbled.push(GarbledSector { file, offset, had_synced_bytes });
                }
            }
        }
        (image, garbled)
    }

    fn content(&self, file: &str) -> Option<&Content> {
        self.live.get(file).map(|id| &self.files[id].live)
    }

    fn replace(&mut self, name: &str, content: Content) -> bool {
        let differs = |old: &Content| old.read(0, old.len as usize) != content.read(0, content.len as usize);
        if !self.content(name).is_some_and(differs) {
            return false;
        }
        *self.change_file(name).expect("it has content") = File::synced(content);
        true
    }
}

impl File {
    /// Returns the numbers of a few different sectors of unsynced writes. Most are in the first block of a write,
    /// because it is the only one with synced bytes, and zeros ahead would otherwise get nearly all.
    fn draw_sectors_in_flight(&self, rng: &mut Rng) -> Vec<u64> {
        if self.in_flight.is_empty() {
            return Vec::new();
        }
        let mut numbers = Vec::new();
        for _ in 0..=rng.below(GARBLED_SECTORS_MAX) {
            let Range { start, end } = self.in_flight[rng.below(self.in_flight.len() as u64) as usize];
            let bytes = if rng.below(3) > 0 { BLOCK_BYTES as u64 } else { end - start };
            numbers.push((start + rng.below(bytes)) / SECTOR_BYTES as u64);
        }
        numbers.sort_unstable();
        numbers.dedup();
        numbers
    }

    /// Fills a sector with zeros or random bytes, unless the result is one of its two versions in `before` the power
    /// cut. Returns whether it did.
    fn garble(&mut self, number: u64, before: &Self, rng: &mut Rng) -> bool {
        let mut sector = [0; SECTOR_BYTES];
        let in_file = self.live.len.saturating_sub(number * SECTOR_BYTES as u64).min(SECTOR_BYTES as u64) as usize;
        if rng.below(2) == 0 {
            sector[..in_file].fill_with(|| rng.next() as u8);
        }
        if [&self.live, &before.live, &before.durable].iter().any(|content| *content.sector(number) == sector) {
            return false;
        }
        self.live.sectors.insert(number, Arc::new(sector));
        self.durable = self.live.clone();
        true
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::disk::Op;

    const CHUNK: &str = "chunks/a";
    const CHUNK_BYTES: usize = 16 * BLOCK_BYTES;

    fn perform(image: &mut DiskImage, ops: impl IntoIterator<Item = Op>) {
        ops.into_iter().for_each(|op| image.perform(op).unwrap());
    }

    fn append(offset: u64, len: usize, byte: u8) -> Op {
        Op::Append { file: CHUNK.into(), offset, parts: vec![vec![byte; len].into()] }
    }

    fn write(file: &str, bytes: &'static [u8]) -> Op {
        Op::Write { file: file.into(), offset: 0, bytes: bytes.into() }
    }

    /// Returns an image with 5,200 synced bytes in a chunk, and a watermark.
    fn synced() -> DiskImage {
        let mut image = DiskImage::default();
        let create = |file: &str, len: usize| Op::Create { file: file.into(), preallocate: len as u64 };
        perform(&mut image, [create(CHUNK, CHUNK_BYTES), append(0, 5200, 1)]);
        perform(&mut image, [create("watermark", 0), write("watermark", b"old")]);
        perform(&mut image, [CHUNK, "watermark"].map(|file| Op::SyncData { file: file.into() }));
        perform(&mut image, [CHUNK_DIR, ""].map(|dir| Op::SyncDir { dir: dir.into() }));
        image
    }

    #[test]
    fn a_power_cut_garbles_only_the_blocks_in_flight_and_reports_each_sector() {
        let mut image = synced();
        perform(&mut image, [write("watermark", b"new"), append(5200, 100, 2)]);
        assert!(image.has_chunk_write_in_flight());
        let (mut with_synced_bytes, mut zeroed, mut ahead) = (BTreeSet::new(), 0, 0);
        for seed in 0..300 {
            let (plain, (after, garbled)) = (image.crash(seed), image.crash_garbling(seed));
            assert_eq!(plain.read(CHUNK, 0, 5200).unwrap(), [1; 5200], "a plain crash keeps synced bytes");
            let sector = |image: &DiskImage, offset| image.read(CHUNK, offset, SECTOR_BYTES).unwrap();
            let offsets = (0..CHUNK_BYTES as u64).step_by(SECTOR_BYTES);
            let changed = offsets.filter(|offset| sector(&plain, *offset) != sector(&after, *offset));
            assert!(changed.eq(garbled.iter().map(|sector| sector.offset)), "seed {seed}");
            assert_eq!(after.read("watermark", 0, 3).unwrap(), plain.read("watermark", 0, 3).unwrap());
            assert_eq!(after.crash(0).files(), after.files(), "garbled bytes are durable");
            for GarbledSector { offset, had_synced_bytes, .. } in garbled {
                assert!(offset >= BLOCK_BYTES as u64, "the first block was not written again");
                with_synced_bytes.extend(had_synced_bytes.then_some(offset));
                zeroed += usize::from(sector(&after, offset) == [0; SECTOR_BYTES]);
                ahead += usize::from(offset >= 2 * BLOCK_BYTES as u64);
            }
        }
        assert_eq!(with_synced_bytes, BTreeSet::from([4096, 4608, 5120]));
        assert!(zeroed > 10, "{zeroed} sectors of zeros");
        assert_eq!(ahead, 0, "the first append has written the zeros ahead");
    }

    #[test]
    fn a_power_cut_garbles_nothing_that_is_synced() {
        let image = synced();
        assert!(!image.has_chunk_write_in_flight());
        for seed in 0..50 {
            let (after, garbled) = image.crash_garbling(seed);
            assert_eq!((after.files(), garbled), (image.files(), Vec::new()));
        }
    }

    #[test]
    fn an_append_writes_the_last_block_from_memory_until_the_process_ends() {
        let mut running = synced();
        running.flip(CHUNK, 5000, 1);
        let mut restarted = running.crash(1);
        for (image, byte) in [(&mut running, 1), (&mut restarted, 3)] {
            perform(image, [append(5200, 1, 2)]);
            assert_eq!(image.read(CHUNK, 5000, 1).unwrap(), [byte]);
        }
    }

    #[test]
    fn a_file_gets_the_content_of_another_file_or_its_own_earlier_content() {
        let earlier = synced();
        let mut image = earlier.clone();
        assert!(!image.revert(CHUNK, &earlier) && !image.misdirect(CHUNK, "none") && !image.misdirect("none", CHUNK));
        assert!(image.misdirect(CHUNK, "watermark"));
        assert_eq!(image.crash(0).files()[0], (CHUNK.to_owned(), b"old".to_vec()));
        assert!(image.revert(CHUNK, &earlier));
        assert_eq!(image.crash(0).files(), earlier.files());
    }
}
