//! Takes one chunk out of a backup, to repair the archive.

use std::{path::Path, sync::Arc};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use evener_core::common::LogIndex;
use evener_store::{
    Disk,
    archive::{Archive, Bucket},
    format::chunk::chunk_file,
};

use super::{OpenBackup, files::log_of, in_bucket, open_backup};
use crate::{api::RepairArchive, codes, error::ApiError};

/// The bytes in one request, which fit into its body in Base64.
const PART_BYTES: usize = 128 << 10;

/// A backup whose chunks can replace lost objects.
pub struct RepairSource(OpenBackup);

impl RepairSource {
    /// Opens the backup in a directory or a tar file.
    ///
    /// # Errors
    ///
    /// It is no backup, or cannot be read.
    pub fn open(path: &Path) -> Result<Self, ApiError> {
        let none = || ApiError::new(&codes::NO_BACKUP, format!("{} is not a backup", path.display()));
        open_backup(path)?.map(Self).ok_or_else(|| super::kept::several_backups(path).unwrap_or_else(none))
    }

    /// Opens the only backup in a bucket, or the kept one with this name.
    ///
    /// # Errors
    ///
    /// The bucket fails, or has no such backup.
    pub fn in_bucket(bucket: Arc<dyn Bucket>, name: Option<&str>) -> Result<Self, ApiError> {
        in_bucket::read(bucket, name, |backup| Ok(Self(backup)))
    }

    /// Returns whether it has all of the chunk that begins with this entry.
    #[must_use]
    pub fn has(&self, chunk: u64) -> bool {
        self.0.1.files.iter().any(|file| file.sealed && file.chunk() == Some(LogIndex(chunk)))
    }

    /// Returns the requests that send that chunk to a node.
    ///
    /// # Errors
    ///
    /// Its file cannot be read.
    pub fn requests(&self, chunk: u64) -> Result<Vec<RepairArchive>, ApiError> {
        let (log, file) = (log_of(self.0.0.clone(), &self.0.1, Archive::default()), chunk_file(LogIndex(chunk)));
        let bytes = log.len(&file).and_then(|len| log.read(&file, 0, len.unwrap_or(0) as usize));
        let bytes = bytes.map_err(|error| ApiError::new(&codes::FILE, format!("failed to read {file}: {error}")))?;
        let request = |(nth, part): (usize, &[u8])| RepairArchive {
            chunk: Some(chunk),
            offset: (nth * PART_BYTES) as u64,
            data: Some(BASE64_STANDARD.encode(part)),
            has_more_parts: (nth + 1) * PART_BYTES < bytes.len(),
            ..RepairArchive::default()
        };
        Ok(bytes.chunks(PART_BYTES).enumerate().map(request).collect())
    }
}
