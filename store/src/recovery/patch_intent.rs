//! The bytes that a patch is writing. If their sync fails, they look repaired until the next mount.
//!
//! An empty file `patch-1-CHUNK-START-END` names them until they are synced; 1 is the version of the format. The name
//! needs no sync, because it matters only as long as the page cache lasts.

use std::{io, ops::Range};

use evener_core::common::LogIndex;

use crate::disk::Disk;

const PREFIX: &str = "patch-1-";

/// See the [module](self).
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Intent {
    pub chunk: LogIndex,
    pub bytes: Range<u64>,
}

impl Intent {
    /// Returns those of the patches that did not finish.
    pub(crate) fn list(disk: &dyn Disk) -> io::Result<Vec<Self>> {
        Ok(disk.list("")?.iter().filter_map(|file| Self::parse(file)).collect())
    }

    pub(crate) fn file(&self) -> String {
        format!("{PREFIX}{}-{}-{}", self.chunk.0, self.bytes.start, self.bytes.end)
    }

    fn parse(file: &str) -> Option<Self> {
        let mut numbers = file.strip_prefix(PREFIX)?.splitn(3, '-').map(|number| number.parse().ok());
        Some(Self { chunk: LogIndex(numbers.next()??), bytes: numbers.next()??..numbers.next()?? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_name_of_format_1_opens() {
        assert_eq!(Intent::parse("patch-1-7-32-90"), Some(Intent { chunk: LogIndex(7), bytes: 32..90 }));
        assert_eq!(["patch-1-7-32", "patch-1-7-32-90.bak"].map(Intent::parse), [None, None]);
    }
}
