//! Appends that bypass the page cache (`O_DIRECT`), for the log.
//!
//! They take no memory from the cache, which is left to the index and to events that are read. They also allow writing
//! zeros ahead at little cost. `blocks.rs` decides which blocks an append writes.

use std::{fs::File, io, os::unix::fs::FileExt, path::Path, sync::Arc};

use bytes::Bytes;

use super::{blocks::BlockAppender, platform::open_direct};

/// The file that is being appended to.
pub(super) struct DirectFile {
    /// Its name in the data directory.
    pub name: String,
    pub file: Arc<File>,
    blocks: BlockAppender,
    buffer: Vec<u8>,
}

impl DirectFile {
    /// Opens a file for appends from `end` on. `cached` is the same file, opened as usual.
    pub(super) fn open(directory: &Path, name: &str, cached: &File, end: u64) -> io::Result<Self> {
        let file = open_direct(&directory.join(name))?;
        let read = |offset, len| {
            let mut bytes = vec![0; len];
            cached.read_exact_at(&mut bytes, offset).map(|()| bytes)
        };
        let blocks = BlockAppender::new(file.metadata()?.len(), end, read)?;
        Ok(Self { name: name.to_owned(), file: Arc::new(file), blocks, buffer: Vec::new() })
    }

    /// Returns whether an append at this place follows the last one.
    pub(super) fn ends_at(&self, name: &str, offset: u64) -> bool {
        self.name == name && self.blocks.end() == offset
    }

    /// Writes the whole blocks that have these bytes. Returns `false`, and writes nothing, if the file would grow.
    pub(super) fn append(&mut self, parts: &[Bytes]) -> io::Result<bool> {
        let Some((offset, blocks)) = self.blocks.append(parts, &mut self.buffer) else { return Ok(false) };
        self.file.write_all_at(blocks, offset)?;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;
    use crate::disk::{
        Disk, DiskImage, FileDisk, Op,
        blocks::{BLOCK_BYTES, SHORT_APPEND_BYTES},
    };

    /// What happens to a file that is appended to.
    #[derive(Clone, Debug)]
    enum Step {
        Append(Vec<usize>),
        /// The last bytes are written again.
        Patch(usize),
        /// The last bytes are removed, and others of the same length are written in place.
        Replace(usize),
        /// The last bytes are removed.
        Truncate(usize),
    }

    fn steps() -> impl Strategy<Value = Vec<Step>> {
        let length = || prop_oneof![8 => 0..600_usize, 1 => Just(BLOCK_BYTES), 1 => 0..8 * SHORT_APPEND_BYTES];
        let step = prop_oneof![
            6 => vec(length(), 1..3).prop_map(Step::Append),
            1 => length().prop_map(Step::Patch),
            1 => length().prop_map(Step::Replace),
            1 => length().prop_map(Step::Truncate),
        ];
        vec(step, 1..25)
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(80))]

        /// The file is read after each step, so that its end is in the page cache while it is written. A simulated
        /// disk gets the same operations.
        #[test]
        fn p1_appends_equal_writes_in_place(steps in steps(), len in 0..400_000_usize, is_direct: bool) {
            let home = tempfile::tempdir().unwrap();
            let (disk, name) = (FileDisk::open(home.path()).unwrap(), || "chunks/a".to_owned());
            if !is_direct {
                disk.refuse_direct_writes();
            }
            let create = || Op::Create { file: name(), preallocate: len as u64 };
            disk.perform(vec![create()]).unwrap();
            let mut simulated = DiskImage::default();
            simulated.perform(create()).unwrap();
            let mut model: Vec<u8> = Vec::new();
            for (byte, step) in (1..).zip(steps) {
                let (file, end) = (name(), model.len());
                let mut ops = Vec::new();
                match step {
                    Step::Append(lengths) => {
                        let part = |len| (0..len).map(|nth| byte ^ nth as u8).collect::<Bytes>();
                        let parts: Vec<Bytes> = lengths.into_iter().map(part).collect();
                        model.extend(parts.concat());
                        ops.push(Op::Append { file, offset: end as u64, parts });
                    }
                    Step::Patch(last) | Step::Replace(last) | Step::Truncate(last) => {
                        let from = end.saturating_sub(last);
                        model.truncate(from);
                        if !matches!(step, Step::Patch(_)) {
                            ops.extend([Op::Truncate { file: name(), len: from as u64 }, create()]);
                        }
                        if !matches!(step, Step::Truncate(_)) {
                            model.resize(end, byte);
                            ops.push(Op::Write { file, offset: from as u64, bytes: model[from..].to_vec().into() });
                        }
                    }
                }
                ops.iter().for_each(|op| simulated.perform(op.clone()).unwrap());
                disk.perform(ops).unwrap();
                let mut expected = model.clone();
                expected.resize(len.max(model.len()), 0);
                prop_assert!(std::fs::read(home.path().join(name())).unwrap() == expected, "after step {}", byte);
                prop_assert!(simulated.files() == [(name(), expected)], "simulated, after step {}", byte);
            }
        }
    }
}
