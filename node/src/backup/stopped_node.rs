//! The directory of a stopped node, or a disk snapshot of one, whose heads may name objects that were replaced since.

use std::sync::Arc;

use evener_store::{
    ChunkDisk, Disk,
    archive::Archive,
    chunk::chunk_file,
    heads::{LaterHead, Search},
    overlay::Overlay,
};

use super::chunk_copy::ChunkCopy;

/// Returns the files of a node with the heads of objects that can be read, and the number of heads that differ from the
/// directory's. If the bucket fails, reading the chunks reports that.
pub(super) fn with_later_heads(files: Arc<dyn Disk>, archive: &Archive) -> (Arc<dyn Disk>, usize) {
    let log = ChunkDisk::new(files.clone(), archive.clone());
    let heads = archive.bucket().and_then(|bucket| Search::of_unreadable(&**bucket).run(&log).ok()).unwrap_or_default();
    let file = |LaterHead { chunk, bytes, .. }: &LaterHead| -> (String, Arc<dyn Disk>) {
        (chunk_file(*chunk), Arc::new(ChunkCopy { first: *chunk, bytes: bytes.clone(), sealed: true, next: None }))
    };
    (Arc::new(Overlay::new(files, heads.iter().map(file))), heads.len())
}
