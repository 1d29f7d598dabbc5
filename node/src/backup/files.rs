//! The files of a backup, as its manifest has them: exactly these, to their recorded lengths, and only to be read.

use std::{collections::BTreeMap, io, sync::Arc};

use evener_store::{
    Disk, Done,
    disk::{Op, Space},
};

use super::manifest::Manifest;

/// A disk with the files of a backup.
pub(super) struct BackupFiles {
    disk: Arc<dyn Disk>,
    bytes: BTreeMap<String, u64>,
}

impl BackupFiles {
    pub(super) fn new(disk: Arc<dyn Disk>, manifest: &Manifest) -> Self {
        Self { disk, bytes: manifest.files.iter().map(|entry| (entry.file.clone(), entry.bytes)).collect() }
    }
}

/// Returns the names of those files that are in a directory.
pub(super) fn names_in<'a>(dir: &str, files: impl Iterator<Item = &'a String>) -> Vec<String> {
    files.filter_map(|file| Some(file.strip_prefix(dir)?.strip_prefix('/')?.to_owned())).collect()
}

fn read_only() -> io::Error {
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
        match self.bytes.get(file) {
            Some(bytes) if end <= *bytes => self.disk.read(file, offset, len),
            Some(_) => Err(io::ErrorKind::UnexpectedEof.into()),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    fn len(&self, file: &str) -> io::Result<Option<u64>> {
        Ok(self.bytes.get(file).copied())
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        Ok(names_in(dir, self.bytes.keys()))
    }

    fn space(&self) -> io::Result<Space> {
        self.disk.space()
    }

    fn name(&self) -> String {
        self.disk.name()
    }
}
