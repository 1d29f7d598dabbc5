//! The footers of chunks with [compacted](crate::format::compacted_frames) frames, which every read of such a chunk
//! needs.

use std::{collections::VecDeque, io, sync::Arc};

use parking_lot::Mutex;

use crate::{
    disk::Disk,
    error::Damage,
    format::{compacted_frames::Restored, packed::Layout},
};

/// The chunks whose restored footers are cached, each of up to a few megabytes.
const CACHED_MAX: usize = 4;

/// The footers that were restored last, by the hashes of their heads.
#[derive(Default)]
pub(crate) struct RestoredCache(Mutex<VecDeque<(u128, Arc<Restored>)>>);

impl RestoredCache {
    /// Returns what a packed file leaves out; `None` if it has no compacted frames.
    pub(crate) fn get(&self, disk: &dyn Disk, file: &str, layout: &Layout) -> io::Result<Option<Arc<Restored>>> {
        let Some((first_block, _)) = layout.blocks.first().filter(|_| layout.has_compacted) else { return Ok(None) };
        if let Some((_, known)) = self.0.lock().iter().find(|(hash, _)| *hash == layout.hash) {
            return Ok(Some(known.clone()));
        }
        let head = disk.read(file, 0, first_block.start as usize)?;
        let intact = (xxhash_rust::xxh3::xxh3_128(&head) == layout.hash).then(|| &head[layout.header_at as usize..]);
        let restored = intact.and_then(Restored::decode).ok_or_else(|| Damage::new(file, 0, "its head is invalid"))?;
        let (restored, mut cached) = (Arc::new(restored), self.0.lock());
        cached.push_front((layout.hash, restored.clone()));
        cached.truncate(CACHED_MAX);
        Ok(Some(restored))
    }
}
