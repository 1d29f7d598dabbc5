//! The interface to the disk: every operation that Evener performs on files, and no other.
//!
//! It is completion-based: operations are submitted now and their results are reported later, so that writes in
//! flight, slow disks and the effects of a crash on them exist in virtual time too. File names are relative to the
//! data directory (`chunks/00000000000000000000.chunk`, `vote`).

use std::{io, sync::Arc};

use bytes::Bytes;

mod blocks;
mod direct;
mod file;
mod job_queue;
mod names;
pub mod overlay;
mod platform;

#[cfg(any(test, feature = "testing"))]
mod faulty;
#[cfg(any(test, feature = "testing"))]
mod image;
#[cfg(any(test, feature = "testing"))]
mod memory;

pub(crate) use blocks::BLOCK_BYTES;
pub use file::FileDisk;
pub use names::sync_name;

#[cfg(any(test, feature = "testing"))]
pub use self::{
    faulty::FaultyDisk,
    image::{DiskImage, GarbledSector},
    memory::MemoryDisk,
};

/// Called once with the result.
pub type Done = Box<dyn FnOnce(io::Result<()>) + Send>;

/// Runs a job later, after the jobs passed to it before. A simulator passes one that waits in virtual time.
pub type Scheduler = Arc<dyn Fn(Box<dyn FnOnce() + Send>) + Send + Sync>;

/// Bytes of a sector. A write within the first sector of a file is atomic.
pub const SECTOR_BYTES: usize = 512;

/// One operation on the disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    /// Creates the file unless it exists, and extends it with zeros to at least `preallocate` bytes.
    Create {
        /// The file.
        file: String,
        /// The minimum length.
        preallocate: u64,
    },
    /// Writes bytes in place. The file must exist; it grows if they exceed its end.
    Write {
        /// The file.
        file: String,
        /// The offset of the first byte.
        offset: u64,
        /// The bytes.
        bytes: Bytes,
    },
    /// Writes bytes as [`Op::Write`] does, where only zeros follow them in the file. A disk may write those again.
    Append {
        /// The file.
        file: String,
        /// The offset of the first byte.
        offset: u64,
        /// The bytes, one part after the other.
        parts: Vec<Bytes>,
    },
    /// Makes the file's content and length durable.
    SyncData {
        /// The file.
        file: String,
    },
    /// Makes the names in the directory durable (`""` is the data directory).
    SyncDir {
        /// The directory.
        dir: String,
    },
    /// Truncates the file to this length, or extends it with zeros.
    Truncate {
        /// The file.
        file: String,
        /// The new length.
        len: u64,
    },
    /// Renames a file and replaces the file that has the new name.
    Rename {
        /// The old name.
        from: String,
        /// The new name.
        to: String,
    },
    /// Removes the file. A file that does not exist is no error.
    Remove {
        /// The file.
        file: String,
    },
}

/// The form in which a chunk is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// As it was written.
    Plain,
    /// Without its runs of zeros, in this many bytes.
    Packed(u64),
    /// Only its head, of this many bytes and with this hash. The archive has the rest.
    Archived(u64, u128),
}

impl Form {
    /// Returns the length of the file, unless it is plain.
    #[must_use]
    pub const fn stored_bytes(self) -> Option<u64> {
        match self {
            Self::Plain => None,
            Self::Packed(bytes) | Self::Archived(bytes, _) => Some(bytes),
        }
    }

    /// Returns whether reading its frames needs the archive.
    #[must_use]
    pub const fn is_archived(self) -> bool {
        matches!(self, Self::Archived(..))
    }
}

/// The space of a file system.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Space {
    /// Free bytes.
    pub free: u64,
    /// Total bytes.
    pub total: u64,
}

impl Op {
    /// Returns whether this operation, after this error, is repeated once there is space. A sync never is: after a
    /// failed sync the content of the disk is unknown.
    pub(crate) fn waits_for_space(&self, error: &io::Error) -> bool {
        is_out_of_space(error) && !self.is_sync()
    }

    pub(crate) fn is_sync(&self) -> bool {
        matches!(self, Self::SyncData { .. } | Self::SyncDir { .. })
    }
}

pub(crate) fn is_out_of_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// A directory on a disk, locked by one process.
pub trait Disk: Send + Sync + 'static {
    /// Performs `ops` in order, after all operations submitted before; the first failure ends the list. Calls `done`
    /// later, never before this returns, and in the order of submission. An operation without space does not fail: it
    /// and all operations submitted after it wait until there is space.
    fn submit(&self, ops: Vec<Op>, done: Done);
    /// Sets how long it polls for further operations after a short append before it sleeps; at first not at all. That
    /// takes processor time, and saves the time of waking a thread.
    fn set_poll_time(&self, _time: std::time::Duration) {}
    /// Performs `ops` before it returns, while submitted operations may be waiting. Only for files that these do not
    /// concern, and for the time before the first of them: a start must not wait for a virtual clock that does not
    /// advance meanwhile.
    fn perform(&self, ops: Vec<Op>) -> io::Result<()>;
    /// Reads exactly `len` bytes, as written by the operations performed so far.
    fn read(&self, file: &str, offset: u64, len: usize) -> io::Result<Vec<u8>>;
    /// Returns whether a byte can be read without waiting for the device, as far as that is known.
    fn is_cached(&self, _file: &str, _offset: u64) -> bool {
        true
    }
    /// Starts to load bytes that will be read soon, and does not wait for them.
    fn prefetch(&self, _file: &str, _offset: u64, _len: u64) {}
    /// Returns the length of a file, or `None` if it does not exist.
    fn len(&self, file: &str) -> io::Result<Option<u64>>;
    /// Returns the sorted names of the files in a directory; no names if it does not exist.
    fn list(&self, dir: &str) -> io::Result<Vec<String>>;
    /// Returns the space of its file system.
    fn space(&self) -> io::Result<Space>;
    /// Returns its name for messages: the path of the directory.
    fn name(&self) -> String;

    /// Returns an id that changes whenever the operating system boots and, as far as that is known, whenever it mounts
    /// the device again; `None` if the system has no such id.
    fn boot_id(&self) -> Option<uuid::Uuid> {
        None
    }

    /// Leaves the processor to threads that wait for it, between the steps of a long read. A simulation has no others.
    fn yield_thread(&self) {}

    /// Returns the form in which the file of a chunk is stored. Only a [`ChunkDisk`](crate::ChunkDisk) knows several.
    fn form(&self, _file: &str) -> io::Result<Form> {
        Ok(Form::Plain)
    }

    /// Reads bytes of a file in the form in which it is stored.
    fn read_stored(&self, file: &str, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        self.read(file, offset, len)
    }

    /// Forgets what it remembers of a file, so that a verification sees what the device has.
    fn forget(&self, _file: &str) {}
}
