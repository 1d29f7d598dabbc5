//! The directory of a stopped node, or a disk snapshot of one, whose heads may name objects that were replaced since.

use std::sync::Arc;

use evener_cluster::{
    restore::add_baseline,
    verify::{DirectoryReport, verify_directory},
};
use evener_store::{
    ChunkDisk, Disk, FileDisk,
    archive::{Archive, waiting},
    disk::overlay::Overlay,
    format::chunk::chunk_file,
    rebuild::heads::{LaterHead, Search},
};
use tempfile::TempDir;

use super::{chunk_copy::ChunkCopy, not_read};
use crate::{codes, error::ApiError};

/// The directory of a stopped node, as it can be read today.
pub(super) struct StoppedNode {
    pub files: Arc<dyn Disk>,
    /// `None` if it holds no node.
    pub report: Option<DirectoryReport>,
    /// The number of archived chunks that are read in later versions.
    pub replaced: usize,
    /// The place of some of the files, if the log has needed a new baseline.
    _scratch: Option<TempDir>,
}

impl StoppedNode {
    /// Verifies a directory. Nothing in it changes.
    pub(super) fn open(files: Arc<dyn Disk>, archive: &Archive) -> Result<Self, ApiError> {
        let verify = |files: &Arc<dyn Disk>| {
            waiting((), || verify_directory(&ChunkDisk::new(files.clone(), archive.clone()))).map_err(not_read)
        };
        let (files, replaced) = with_later_heads(files, archive);
        let report = verify(&files)?;
        let Some(identity) =
            report.as_ref().filter(|it| replaced > 0 && it.lacks_baseline()).and_then(|it| it.identity.clone())
        else {
            return Ok(Self { files, report, replaced, _scratch: None });
        };
        let failed = |why: String| {
            let message = format!("archived entries of {} were compacted, and cannot be replaced: {why}", files.name());
            ApiError::new(&codes::BACKUP_DAMAGED, message)
                .hint("check that TMPDIR has room for five chunks, or use a backup")
        };
        let scratch = TempDir::new().map_err(|error| failed(error.to_string()))?;
        let disk = Arc::new(FileDisk::open(scratch.path().join("data")).map_err(not_read)?);
        let files = waiting((), || add_baseline(&files, &identity, archive, disk))
            .map_err(|error| failed(error.to_string()))?;
        Ok(Self { report: verify(&files)?, files, replaced, _scratch: Some(scratch) })
    }
}

/// Returns the files of a node with the heads of objects that can be read, and the number of heads that differ from the
/// directory's. If the bucket fails, reading the chunks reports that.
fn with_later_heads(files: Arc<dyn Disk>, archive: &Archive) -> (Arc<dyn Disk>, usize) {
    let log = ChunkDisk::new(files.clone(), archive.clone());
    let heads = archive.bucket().and_then(|bucket| Search::of_unreadable(&**bucket).run(&log).ok()).unwrap_or_default();
    let file = |LaterHead { chunk, bytes, .. }: &LaterHead| -> (String, Arc<dyn Disk>) {
        (chunk_file(*chunk), Arc::new(ChunkCopy { first: *chunk, bytes: bytes.clone(), sealed: true, next: None }))
    };
    (Arc::new(Overlay::new(files, heads.iter().map(file))), heads.len())
}
