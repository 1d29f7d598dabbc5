//! Everything that the real disk uses of Linux alone, and a fallback for other Unix systems. The fallback is as
//! durable, but slower. `cargo test -p evener-store --features portable` tests it on Linux.

pub(super) use system::{LOST_BYTES, is_cached, open_direct, preallocate, prefetch, sync_file_system};

#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod system {
    use std::{fs::File, io, path::Path};

    use rustix::{
        fs::{Advice, FallocateFlags, Mode, OFlags, fadvise, fallocate, open},
        io::{Errno, ReadWriteFlags, preadv2},
    };

    /// The errors of a read whose bytes the device or the file system has lost.
    pub(crate) const LOST_BYTES: &[Errno] = &[Errno::IO, Errno::BADMSG, Errno::UCLEAN];

    /// Opens a file for writes that bypass the page cache. Fails with `InvalidInput` if they are not supported.
    pub(crate) fn open_direct(path: &Path) -> io::Result<File> {
        Ok(open(path, OFlags::WRONLY | OFlags::DIRECT | OFlags::CLOEXEC, Mode::empty())?.into())
    }

    /// Extends a file with zeros, and reserves their blocks if the file system can.
    pub(crate) fn preallocate(file: &File, len: u64) -> io::Result<()> {
        match fallocate(file, FallocateFlags::empty(), 0, len) {
            // A sparse file works too, only slower.
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => file.set_len(len),
            result => Ok(result?),
        }
    }

    /// Syncs everything on the file system of a file.
    pub(crate) fn sync_file_system(file: &File) -> io::Result<()> {
        Ok(rustix::fs::syncfs(file)?)
    }

    /// Returns `false` if reading this byte is known to wait for the device.
    pub(crate) fn is_cached(file: &File, offset: u64) -> bool {
        preadv2(file, &mut [io::IoSliceMut::new(&mut [0])], offset, ReadWriteFlags::NOWAIT) != Err(Errno::AGAIN)
    }

    /// Starts to load bytes into the page cache. The read that follows reports errors.
    pub(crate) fn prefetch(file: &File, offset: u64, len: u64) {
        if let Ok(len) = len.try_into() {
            let _ = fadvise(file, offset, Some(len), Advice::WillNeed);
        }
    }
}

#[cfg(any(not(target_os = "linux"), feature = "portable"))]
mod system {
    use std::{fs::File, io, path::Path};

    use rustix::io::Errno;

    pub(crate) const LOST_BYTES: &[Errno] = &[Errno::IO, Errno::BADMSG];

    pub(crate) fn open_direct(_: &Path) -> io::Result<File> {
        Err(io::ErrorKind::InvalidInput.into())
    }

    pub(crate) fn preallocate(file: &File, len: u64) -> io::Result<()> {
        file.set_len(len)
    }

    pub(crate) fn sync_file_system(file: &File) -> io::Result<()> {
        rustix::fs::sync();
        file.sync_all()
    }

    pub(crate) fn is_cached(_: &File, _offset: u64) -> bool {
        true
    }

    pub(crate) fn prefetch(_: &File, _offset: u64, _len: u64) {}
}
