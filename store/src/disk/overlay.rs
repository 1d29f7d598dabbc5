//! A disk on which some files are read from other disks.

use std::{collections::BTreeMap, io, sync::Arc};

use crate::disk::{Disk, Done, Form, Op, Space};

/// A disk with further or replaced files. All writes go to the base.
pub struct Overlay {
    base: Arc<dyn Disk>,
    files: BTreeMap<String, Arc<dyn Disk>>,
}

impl Overlay {
    /// Creates one on which each of `files`, which are in subdirectories, is read from the disk given with it.
    #[must_use]
    pub fn new(base: Arc<dyn Disk>, files: impl IntoIterator<Item = (String, Arc<dyn Disk>)>) -> Self {
        Self { base, files: files.into_iter().collect() }
    }

    fn is_only_elsewhere(&self, file: &str) -> io::Result<bool> {
        Ok(self.files.contains_key(file) && self.base.len(file)?.is_none())
    }

    fn disk_of(&self, file: &str) -> &dyn Disk {
        &**self.files.get(file).unwrap_or(&self.base)
    }
}

impl Disk for Overlay {
    fn submit(&self, ops: Vec<Op>, done: Done) {
        self.base.submit(ops, done);
    }

    fn perform(&self, ops: Vec<Op>) -> io::Result<()> {
        for op in ops {
            // Opening a log writes its newest footer again, which a file of another disk does not need.
            let is_needless = match &op {
                Op::Write { file, offset, bytes } => {
                    self.is_only_elsewhere(file)? && self.read(file, *offset, bytes.len())? == *bytes
                }
                Op::SyncData { file } => self.is_only_elsewhere(file)?,
                _ => false,
            };
            if !is_needless {
                self.base.perform(vec![op])?;
            }
        }
        Ok(())
    }

    fn form(&self, file: &str) -> io::Result<Form> {
        if self.files.contains_key(file) { Ok(Form::Plain) } else { self.base.form(file) }
    }

    fn read_stored(&self, file: &str, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        self.files
            .get(file)
            .map_or_else(|| self.base.read_stored(file, offset, len), |disk| disk.read(file, offset, len))
    }

    fn read(&self, file: &str, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        self.disk_of(file).read(file, offset, len)
    }

    fn len(&self, file: &str) -> io::Result<Option<u64>> {
        self.disk_of(file).len(file)
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        let mut names = self.base.list(dir)?;
        names.extend(self.files.keys().filter_map(|file| Some(file.strip_prefix(dir)?.strip_prefix('/')?.to_owned())));
        names.sort_unstable();
        names.dedup();
        Ok(names)
    }

    fn space(&self) -> io::Result<Space> {
        self.base.space()
    }

    fn boot_id(&self) -> Option<uuid::Uuid> {
        self.base.boot_id()
    }

    fn name(&self) -> String {
        self.base.name()
    }
}
