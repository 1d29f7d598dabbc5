//! Files that are written once and read at any offset, with a checksum for every page.
//!
//! A page has 4,092 bytes of content and a crc32c of the file's name, the page's number and the content: a page that
//! was changed, or that belongs elsewhere, is found before its bytes are used. Offsets count the content only.

use std::{
    io,
    sync::{
        Arc,
        atomic::{
            AtomicBool, AtomicU64,
            Ordering::{Relaxed, SeqCst},
        },
    },
};

use bytes::Bytes;

use crate::{
    cache::load_cache::{self, Key},
    disk::{Disk, Op},
    error::Damage,
};

/// The directory of index files.
pub(crate) const DIRECTORY: &str = "index";
/// The bytes of a page.
pub(in crate::index) const PAGE_BYTES: usize = 4096;
/// The bytes of its content.
pub(in crate::index) const CONTENT_BYTES: usize = PAGE_BYTES - 4;
/// The end of the name of a file that is being written.
pub(crate) const UNFINISHED: &str = ".new";
/// The bytes written at a time.
const WRITE_BYTES: usize = 1 << 20;

fn checksum(file: &str, page: u64, content: &[u8]) -> [u8; 4] {
    let place = crc32c::crc32c_append(crc32c::crc32c(file.as_bytes()), &page.to_le_bytes());
    crc32c::crc32c_append(place, content).to_le_bytes()
}

/// Writes a file from its beginning.
pub(in crate::index) struct PageWriter<'d> {
    disk: &'d dyn Disk,
    /// Set if the file is no longer wanted.
    stopped: &'d AtomicBool,
    file: String,
    /// Complete pages that are not written yet, then the content of the last page.
    pending: Vec<u8>,
    /// The start of the last page in `pending`.
    last: usize,
    /// The pages before `pending`.
    written: u64,
}

impl<'d> PageWriter<'d> {
    /// Starts to write the file, under another name until it is complete.
    pub(in crate::index) fn create(disk: &'d dyn Disk, stopped: &'d AtomicBool, file: String) -> io::Result<Self> {
        let unfinished = format!("{file}{UNFINISHED}");
        disk.perform(vec![
            Op::Create { file: unfinished.clone(), preallocate: 0 },
            Op::Truncate { file: unfinished, len: 0 },
        ])?;
        let pending = Vec::with_capacity(WRITE_BYTES + PAGE_BYTES);
        Ok(Self { disk, stopped, file, pending, last: 0, written: 0 })
    }

    /// Returns the offset of the next byte.
    pub(in crate::index) const fn offset(&self) -> u64 {
        let content = self.last / PAGE_BYTES * CONTENT_BYTES + self.pending.len() - self.last;
        self.written * CONTENT_BYTES as u64 + content as u64
    }

    pub(in crate::index) fn put(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let free = CONTENT_BYTES - (self.pending.len() - self.last);
            let (now, later) = bytes.split_at(free.min(bytes.len()));
            self.pending.extend_from_slice(now);
            bytes = later;
            if self.pending.len() - self.last == CONTENT_BYTES {
                self.end_page()?;
            }
        }
        Ok(())
    }

    /// Fills the rest of the page with zeros, unless it is empty.
    pub(in crate::index) fn pad(&mut self) -> io::Result<()> {
        if self.pending.len() == self.last {
            return Ok(());
        }
        self.pending.resize(self.last + CONTENT_BYTES, 0);
        self.end_page()
    }

    fn end_page(&mut self) -> io::Result<()> {
        let page = self.written + (self.last / PAGE_BYTES) as u64;
        let sum = checksum(&self.file, page, &self.pending[self.last..]);
        self.pending.extend_from_slice(&sum);
        self.last = self.pending.len();
        if self.pending.len() >= WRITE_BYTES { self.write() } else { Ok(()) }
    }

    fn write(&mut self) -> io::Result<()> {
        if self.stopped.load(Relaxed) {
            return Err(io::ErrorKind::Interrupted.into());
        }
        let (offset, pages) = (self.written * PAGE_BYTES as u64, self.pending.len() / PAGE_BYTES);
        let bytes = std::mem::replace(&mut self.pending, Vec::with_capacity(WRITE_BYTES + PAGE_BYTES));
        (self.written, self.last) = (self.written + pages as u64, 0);
        let file = format!("{}{UNFINISHED}", self.file);
        // Synced in pieces: a sync of the log would wait behind a whole file.
        self.disk.perform(vec![Op::Write { file: file.clone(), offset, bytes: bytes.into() }, Op::SyncData { file }])
    }

    /// Skips pages for this many bytes, and returns a writer for them, which must be [flushed](Self::flush).
    pub(super) fn reserve(&mut self, bytes: u64) -> io::Result<Self> {
        self.flush()?;
        let reserved = Self { file: self.file.clone(), pending: Vec::new(), ..*self };
        self.written += bytes.div_ceil(CONTENT_BYTES as u64);
        Ok(reserved)
    }

    /// Ends the page, and writes all pages that wait.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        self.pad()?;
        self.write()
    }

    /// Writes the last page and makes the file durable.
    pub(in crate::index) fn finish(mut self) -> io::Result<()> {
        self.flush()?;
        let unfinished = format!("{}{UNFINISHED}", self.file);
        self.disk.perform(vec![Op::Rename { from: unfinished, to: self.file }, Op::SyncDir { dir: DIRECTORY.into() }])
    }
}

/// A complete file.
pub(in crate::index) struct PageFile {
    pub disk: Arc<dyn Disk>,
    pub file: String,
    /// The number of its pages.
    pub pages: u64,
    /// Whether another file may have taken its name.
    pub is_retired: AtomicBool,
    /// Identifies it in the cache. Its name may be that of an earlier file.
    number: u64,
}

impl PageFile {
    /// Opens a file, without reading it.
    pub(in crate::index) fn open(disk: Arc<dyn Disk>, file: String) -> io::Result<Self> {
        static OPENED: AtomicU64 = AtomicU64::new(0);
        let pages = count_pages(&*disk, &file)?;
        Ok(Self { disk, file, pages, is_retired: AtomicBool::new(false), number: OPENED.fetch_add(1, Relaxed) })
    }

    /// Reads as [`read`](Self::read) does, through the cache if this is part of a load.
    pub(in crate::index) fn look_up(&self, offset: u64, len: usize) -> io::Result<Bytes> {
        load_cache::get_or_read(Key::Index(self.number, offset, len as u32), || self.read(offset, len))
    }

    /// Returns whether the page at an offset of the file is in the cache of this load, or in that of the system.
    pub(super) fn is_cached(&self, offset: u64) -> bool {
        let key = Key::Index(self.number, offset / PAGE_BYTES as u64 * CONTENT_BYTES as u64, CONTENT_BYTES as u32);
        load_cache::get(key).is_some() || self.disk.is_cached(&self.file, offset)
    }

    /// Reads `len` bytes at an offset and checks every page that they are in.
    pub(in crate::index) fn read(&self, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        let (page, skip) = (offset / CONTENT_BYTES as u64, (offset % CONTENT_BYTES as u64) as usize);
        let pages = if len == 0 { 0 } else { (skip + len).div_ceil(CONTENT_BYTES) };
        if page + pages as u64 > self.pages {
            let found = "an index of events refers to bytes after the end of the file";
            return Err(Damage::new(&self.file, self.pages * PAGE_BYTES as u64, found).into());
        }
        let read = read_pages(&*self.disk, &self.file, page, pages);
        if self.is_retired.load(SeqCst) {
            return Err(Damage::new(&self.file, 0, "the file is being built again").into());
        }
        let mut bytes = read?;
        for nth in 1..pages {
            bytes.copy_within(nth * PAGE_BYTES..nth * PAGE_BYTES + CONTENT_BYTES, nth * CONTENT_BYTES);
        }
        bytes.truncate(skip + len);
        bytes.drain(..skip.min(bytes.len()));
        Ok(bytes)
    }
}

/// Reads whole pages and checks them.
fn read_pages(disk: &dyn Disk, file: &str, first: u64, count: usize) -> io::Result<Vec<u8>> {
    let bytes = disk.read(file, first * PAGE_BYTES as u64, count * PAGE_BYTES)?;
    for (page, whole) in (first..).zip(bytes.as_chunks::<PAGE_BYTES>().0) {
        let (content, sum) = whole.split_at(CONTENT_BYTES);
        if checksum(file, page, content) != sum {
            return Err(Damage::new(file, page * PAGE_BYTES as u64, "the checksum of a page does not match").into());
        }
    }
    Ok(bytes)
}

/// Reads and checks every page of a file; returns its length.
pub(in crate::index) fn verify(disk: &dyn Disk, file: &str) -> io::Result<u64> {
    let (pages, step) = (count_pages(disk, file)?, WRITE_BYTES / PAGE_BYTES);
    for first in (0..pages).step_by(step) {
        read_pages(disk, file, first, step.min((pages - first) as usize))?;
    }
    Ok(pages * PAGE_BYTES as u64)
}

fn count_pages(disk: &dyn Disk, file: &str) -> io::Result<u64> {
    let len = disk.len(file)?.ok_or(io::ErrorKind::NotFound)?;
    if len == 0 || len % PAGE_BYTES as u64 != 0 {
        return Err(Damage::new(file, len, "the file does not end with a whole page").into());
    }
    Ok(len / PAGE_BYTES as u64)
}

/// Reads a little-endian number of at most eight bytes.
pub(in crate::index) fn number(bytes: &[u8]) -> u64 {
    let mut whole = [0; 8];
    whole[..bytes.len()].copy_from_slice(bytes);
    u64::from_le_bytes(whole)
}
