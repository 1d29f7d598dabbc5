//! The mark of a data directory whose log has lost its end, which the node may have acknowledged (P1).
//!
//! An append rewrites the block that holds the frames before it, and a power cut may garble any sector of a write in
//! flight. So an invalid frame near the end may be an old one, and nothing on this disk tells. The directory is marked
//! before such a tail is cut off, and the mark stays until a leader has caught the node up. Meanwhile
//! [`evener_core::membership::election::guard`] restricts its votes.

use evener_core::common::LogIndex;

use crate::{
    disk::{Disk, Op},
    error::{Damage, OpenError},
    format::small::{BodyReader, SmallFile, put_optional},
};

/// Its body has one byte that says whether a committed index follows, and eight for that index.
const FILE: SmallFile = SmallFile { file: "lost-tail", magic: b"EVNRTAIL", version: 1, body_bytes_max: 9 };

/// The mark.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LostTail {
    /// The last entry that the node knew to be committed. It may be among the lost ones.
    pub committed: Option<LogIndex>,
}

impl LostTail {
    /// Reads the mark; returns `None` if the directory has none. A damaged file is a mark all the same.
    ///
    /// # Errors
    ///
    /// The disk fails.
    pub fn read(disk: &dyn Disk) -> Result<Option<Self>, OpenError> {
        match FILE.read(disk) {
            Ok(body) => Ok(body.map(|body| Self { committed: BodyReader(&body).optional().flatten().map(LogIndex) })),
            Err(error) if Damage::of(&error).is_some() => Ok(Some(Self::default())),
            Err(error) => Err(OpenError::io(format!("read {} in {}", FILE.file, disk.name()))(error)),
        }
    }

    /// Returns the operations that mark the directory. They keep what an earlier mark knows.
    pub(crate) fn mark(disk: &dyn Disk, committed: Option<LogIndex>) -> Result<Vec<Op>, OpenError> {
        let committed = committed.max(Self::read(disk)?.and_then(|earlier| earlier.committed));
        let mut body = Vec::new();
        put_optional(committed.map(|index| index.0), &mut body);
        Ok(FILE.replace(&body))
    }

    /// Removes the mark.
    ///
    /// # Errors
    ///
    /// The disk fails.
    pub fn remove(disk: &dyn Disk) -> Result<(), OpenError> {
        let ops = vec![Op::Remove { file: FILE.file.into() }, Op::SyncDir { dir: String::new() }];
        disk.perform(ops).map_err(OpenError::io(format!("remove {} in {}", FILE.file, disk.name())))
    }
}
