//! The boot of the operating system in which the log was last opened.
//!
//! A kill can leave the same bytes as a power cut that has turned acknowledged frames into zeros. If the system has not
//! booted since, it was a kill, and the node needs no [`LostTail`](crate::metadata::lost_tail::LostTail).

use std::io;

use uuid::Uuid;

use crate::{
    disk::{Disk, Op, is_out_of_space},
    format::small::SmallFile,
};

/// Its body is the 16 bytes of [`Disk::boot_id`].
const FILE: SmallFile = SmallFile { file: "boot", magic: b"EVNRBOOT", version: 1, body_bytes_max: 16 };

/// Returns the recorded boot. A file that cannot be read records none.
pub(crate) fn read(disk: &dyn Disk) -> Option<Uuid> {
    Uuid::from_slice(&FILE.read(disk).ok()??).ok()
}

/// Returns whether the system is known to have run since the log was last opened.
pub(crate) fn is_unchanged(disk: &dyn Disk) -> bool {
    disk.boot_id().is_some_and(|id| read(disk) == Some(id))
}

/// Returns whether the system is known to have booted since, which has emptied the page cache.
pub(crate) fn has_changed(disk: &dyn Disk) -> bool {
    disk.boot_id().zip(read(disk)).is_some_and(|(id, recorded)| id != recorded)
}

/// Records a boot: after the recovery is durable, and before the next append. If it is unknown or the disk is full,
/// removes the earlier one, because the volume may return to that system after a power cut of this one.
pub(crate) fn record(disk: &dyn Disk, id: Option<Uuid>) -> io::Result<()> {
    if let Some(id) = id {
        match disk.perform(FILE.replace(id.as_bytes())) {
            Err(error) if is_out_of_space(&error) => {}
            result => return result,
        }
    }
    disk.perform(vec![FILE.remove_new(), Op::Remove { file: FILE.file.into() }, Op::SyncDir { dir: String::new() }])
}
