//! The files of a backup, as its manifest has them: exactly these, to their recorded lengths, and only to be read.

use std::{collections::BTreeMap, io, sync::Arc};

use evener_store::{
    ChunkDisk, Disk, Done,
    archive::Archive,
    disk::{Op, Space},
    format::chunk::chunk_file,
};

use super::manifest::{FileEntry, Manifest};

/// A disk with the files of a backup, under the names that a node gives them.
struct BackupFiles {
    disk: Arc<dyn Disk>,
    files: BTreeMap<String, FileEntry>,
}

/// Returns the log in a backup, with every chunk as it would be in plain form.
pub(super) fn log_of(disk: Arc<dyn Disk>, manifest: &Manifest, archive: Archive) -> ChunkDisk {
    let files = manifest.files.iter().filter_map(|entry| Some((chunk_file(entry.chunk()?), entry.clone()))).collect();
    ChunkDisk::new(Arc::new(BackupFiles { disk, files }), archive)
}

/// Returns the names of those files that are in a directory.
pub(super) fn names_in<'a>(dir: &str, files: impl Iterator<Item = &'a String>) -> Vec<String> {
    files.filter_map(|file| Some(file.strip_prefix(dir)?.strip_prefix('/')?.to_owned())).collect()
}

pub(super) fn read_only() -> io::Error {
    io::Error::new(io::ErrorKind::ReadOnlyFilesystem, "a backup is read-only")
}

impl Disk for BackupFiles {
    fn submit(&self, _: Vec<Op>, done: Done) {
        // On the disk's thread, as the callback must not be called before this returns.
        self.disk.submit(Vec::new(), Box::new(|_| done(Err(read_only()))));
    }

    fn perform(&self, _: Vec<Op>) -> io::Result<()> {
        Err(read_only())
    }

    fn read(&self, file: &str, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        let end = offset.checked_add(len as u64).ok_or(io::ErrorKind::InvalidInput)?;
        match self.files.get(file) {
            Some(entry) if end <= entry.bytes => self.disk.read(&entry.file, offset, len),
            Some(_) => Err(io::ErrorKind::UnexpectedEof.into()),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    fn len(&self, file: &str) -> io::Result<Option<u64>> {
        Ok(self.files.get(file).map(|entry| entry.bytes))
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        Ok(names_in(dir, self.files.keys()))
    }

    fn space(&self) -> io::Result<Space> {
        self.disk.space()
    }

    fn name(&self) -> String {
        self.disk.name()
    }
}
