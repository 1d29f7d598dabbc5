//! The manifest of a backup, `backup.json`: which bytes of which files belong to it, with their hashes.
//!
//! The files are those of the log, which only grow. So a file may be longer than the manifest says: a later backup
//! into the same directory was interrupted, and the rest does not count. The manifest is replaced atomically, after the
//! files are synced.
//!
//! Format 2 adds the names `FIRST.VERSION.chunk` and `FIRST.VERSION.packed`, so that two versions of a chunk can exist
//! side by side. `VERSION` is the hash in the chunk's footer or, if it has none, that of the file. A manifest without
//! such names has format 1.

use std::io;

use evener_core::common::LogIndex;
use evener_store::{
    Disk,
    disk::Op,
    format::chunk::{CHUNK_DIR, chunk_file, chunk_first},
    recovery::verify::hash,
};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{api::Cut, codes, error::ApiError};

/// Its name in the directory of a backup.
pub(super) const MANIFEST: &str = "backup.json";
/// The latest version of its format.
const VERSION: u32 = 2;
/// The extensions of a chunk as it was written, and of one without its runs of zeros.
pub(super) const PLAIN: &str = "chunk";
pub(super) const PACKED: &str = "packed";
/// The longest manifest: that of a log of some ten terabytes.
const MANIFEST_BYTES_MAX: u64 = 32 << 20;

/// The manifest of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Manifest {
    /// The version of its format.
    version: u32,
    /// The id of the cluster.
    pub cluster: Uuid,
    /// The size of the cluster's chunks.
    pub chunk_bytes: u64,
    /// The moment that the backup has; `None` until the first backup into the directory is complete.
    pub cut: Option<Cut>,
    /// The files in the order of the log.
    pub files: Vec<FileEntry>,
    /// The XXH3-128 of the manifest with this field empty.
    hash: String,
}

/// A file of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct FileEntry {
    /// Its name, relative to the directory.
    pub file: String,
    /// How many of its bytes belong to the backup.
    pub bytes: u64,
    /// Whether they are a sealed chunk, which only an erasure changes.
    pub sealed: bool,
    /// The XXH3-128 of these bytes, as `xxh128sum` prints it.
    pub hash: String,
}

impl FileEntry {
    /// Returns the first entry in the file, or `None` if a backup has no such file.
    pub(super) fn chunk(&self) -> Option<LogIndex> {
        chunk_in(&self.file)
    }
}

/// Returns the file of one version of a chunk.
pub(super) fn version_file(first: LogIndex, version: &str, extension: &str) -> String {
    format!("{CHUNK_DIR}/{:020}.{version}.{extension}", first.0)
}

/// Returns the first entry in a file, or `None` if a backup has no such file.
pub(super) fn chunk_in(file: &str) -> Option<LogIndex> {
    let name = file.strip_prefix(CHUNK_DIR)?.strip_prefix('/')?;
    let [first, version, extension @ (PLAIN | PACKED)] = name.split('.').collect::<Vec<_>>()[..] else {
        return chunk_first(name);
    };
    let (first, version) = (LogIndex(first.parse().ok()?), hex(u128::from_str_radix(version, 16).ok()?));
    (version_file(first, &version, extension) == file).then_some(first)
}

impl Manifest {
    /// Returns the manifest of a backup that has nothing yet.
    pub(super) const fn new(cluster: Uuid, chunk_bytes: u64) -> Self {
        Self { version: VERSION, cluster, chunk_bytes, cut: None, files: Vec::new(), hash: String::new() }
    }

    /// Returns the names of its files.
    pub(super) fn names(&self) -> impl Iterator<Item = String> {
        self.files.iter().map(|entry| entry.file.clone())
    }

    /// Returns its last entry, which orders the backups of a cluster whatever its clocks said.
    pub(super) fn entry(&self) -> Option<u64> {
        self.cut.as_ref().map(|cut| cut.entry)
    }

    /// Returns whether all its files exist and are long enough.
    pub(super) fn has_files_on(&self, disk: &dyn Disk) -> bool {
        self.files.iter().all(|entry| disk.len(&entry.file).is_ok_and(|len| len >= Some(entry.bytes)))
    }

    /// Reads the manifest; returns `None` if there is none.
    ///
    /// # Errors
    ///
    /// It is damaged, of a newer version, or names a file that no backup has.
    pub(super) fn read(disk: &dyn Disk) -> Result<Option<Self>, ApiError> {
        Self::read_from(disk, MANIFEST)
    }

    /// Reads a copy of the manifest that has another name.
    pub(super) fn read_from(disk: &dyn Disk, file: &str) -> Result<Option<Self>, ApiError> {
        let failed = |error: io::Error| {
            ApiError::new(&codes::FILE, format!("failed to read {file} in {}: {error}", disk.name()))
        };
        match disk.len(file).map_err(failed)? {
            None => Ok(None),
            Some(bytes) if bytes > MANIFEST_BYTES_MAX => {
                Err(damaged(disk, &format!("it has {bytes} bytes, more than {MANIFEST_BYTES_MAX}")))
            }
            Some(bytes) => Self::decode(&disk.read(file, 0, bytes as usize).map_err(failed)?, disk).map(Some),
        }
    }

    pub(super) fn decode(bytes: &[u8], disk: &dyn Disk) -> Result<Self, ApiError> {
        #[derive(Deserialize)]
        struct Versioned {
            version: u32,
        }
        let invalid = |error: serde_json::Error| damaged(disk, &error.to_string());
        let Versioned { version } = serde_json::from_slice(bytes).map_err(invalid)?;
        if version > VERSION {
            let message = format!("the backup in {} has format {version}, which this build cannot read", disk.name());
            return Err(ApiError::new(&codes::NO_BACKUP, message)
                .hint("use the version of evener that made it, or a newer one"));
        }
        let manifest: Self = serde_json::from_slice(bytes).map_err(invalid)?;
        // Exactly these bytes: whatever differs was changed since it was written.
        if manifest.encode() != bytes {
            return Err(damaged(disk, "its content does not match its hash"));
        }
        let mut next = None;
        for entry in &manifest.files {
            let chunk = entry.chunk();
            if chunk.is_none() || next.replace(chunk) >= Some(chunk) {
                return Err(damaged(
                    disk,
                    &format!("it names the file {:?}, which does not belong there in a backup", entry.file),
                ));
            }
        }
        Ok(manifest)
    }

    /// Returns the moment that the backup has.
    ///
    /// # Errors
    ///
    /// Its first backup was interrupted.
    pub(super) fn complete(&self, disk: &dyn Disk) -> Result<&Cut, ApiError> {
        self.cut.as_ref().ok_or_else(|| {
            let message = format!("the backup in {} is not complete: it was interrupted", disk.name());
            ApiError::new(&codes::NO_BACKUP, message).hint("run the same `evener backup` again to resume it")
        })
    }

    /// Replaces the manifest, after the files that it names were synced.
    pub(super) fn write(&self, disk: &dyn Disk) -> io::Result<()> {
        let new = format!("{MANIFEST}.new");
        disk.perform(vec![
            Op::SyncDir { dir: CHUNK_DIR.into() },
            Op::Create { file: new.clone(), preallocate: 0 },
            Op::Truncate { file: new.clone(), len: 0 },
            Op::Write { file: new.clone(), offset: 0, bytes: self.encode().into() },
            Op::SyncData { file: new.clone() },
            Op::Rename { from: new, to: MANIFEST.into() },
            Op::SyncDir { dir: String::new() },
        ])
    }

    /// Returns its text, with the right hash.
    pub(super) fn encode(&self) -> Vec<u8> {
        let text = |manifest: &Self| serde_json::to_string_pretty(manifest).expect("a manifest is plain values") + "\n";
        let has_versions = self.files.iter().any(|it| it.chunk().is_some_and(|first| it.file != chunk_file(first)));
        let without = Self { version: if has_versions { VERSION } else { 1 }, hash: String::new(), ..self.clone() };
        text(&Self { hash: hex(hash(text(&without).as_bytes())), ..without }).into_bytes()
    }
}

/// Formats a hash as `xxh128sum` does.
pub(super) fn hex(hash: u128) -> String {
    format!("{hash:032x}")
}

fn damaged(disk: &dyn Disk, why: &str) -> ApiError {
    ApiError::new(&codes::BACKUP_DAMAGED, format!("{MANIFEST} in {} is damaged: {why}", disk.name()))
}
