//! A disk on which packed and archived chunks look like plain ones. Offsets and lengths are the same in every form, so
//! recovery, reads, verification and backups need not know it.

use std::{collections::BTreeMap, io, ops::Range, sync::Arc, time::Duration};

use evener_core::common::LogIndex;
use parking_lot::{Mutex, RwLock};

pub use crate::format::packed::Packed;
use crate::{
    archive::{Archive, blocks_of, restored_cache::RestoredCache},
    disk::{Disk, Done, Form, Op, Space},
    format::{
        chunk::{CHUNK_DIR, CHUNK_HEADER_BYTES},
        packed::{BLOCK_BYTES, Layout, Packer},
        scan::{Scan, ScanStep},
        sealed::SealedChunk,
    },
};

/// The layouts that are cached, of about 24 KiB each.
const LAYOUTS_MAX: usize = 256;

const HEADER_BYTES: u64 = CHUNK_HEADER_BYTES as u64;

/// A disk that unpacks and fetches chunks.
///
/// Only plain chunks may be changed in place; others are replaced by renaming a new file.
pub struct ChunkDisk {
    disk: Arc<dyn Disk>,
    archive: Archive,
    known: Mutex<Known>,
    restored: RestoredCache,
    /// Held for reading while a layout is used with its file, and for writing while a file is replaced.
    names: RwLock<()>,
}

#[derive(Default)]
struct Known {
    forms: BTreeMap<String, Form>,
    layouts: BTreeMap<String, Arc<Layout>>,
}

/// Packs a sealed chunk as it is; returns `None` if it is not sealed.
pub fn pack(disk: &dyn Disk, first: LogIndex, chunk_bytes: u64) -> io::Result<Option<Packed>> {
    let file = crate::format::chunk::chunk_file(first);
    let len = disk.len(&file)?.unwrap_or(0);
    let Some((SealedChunk { end, next, .. }, _)) = SealedChunk::find(disk, first, len, chunk_bytes)? else {
        return Ok(None);
    };
    let mut packer = Packer::default();
    let mut scan = Scan::new(disk, first, end);
    while let ScanStep::Frame(frame, bytes) = scan.step()? {
        packer.add_frame(&frame, &bytes);
    }
    if (scan.location.offset, scan.next) != (end, next) {
        return Err(crate::Damage::new(file, scan.location.offset, "the frame is invalid").into());
    }
    let (header, footer) = (disk.read(&file, 0, CHUNK_HEADER_BYTES)?, disk.read(&file, end, (len - end) as usize)?);
    Ok(Some(packer.finish(&header, &footer, "")))
}

impl ChunkDisk {
    /// Wraps a disk whose archived chunks are in `archive`.
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>, archive: Archive) -> Self {
        Self { disk, archive, known: Mutex::default(), restored: RestoredCache::default(), names: RwLock::default() }
    }

    /// Returns the layout of a file; `None` if it is plain or missing. The caller holds `names`.
    fn layout(&self, file: &str) -> io::Result<Option<Arc<Layout>>> {
        {
            let known = self.known.lock();
            if known.forms.get(file) == Some(&Form::Plain) || known.layouts.contains_key(file) {
                return Ok(known.layouts.get(file).cloned());
            }
        }
        let Some(len) = self.disk.len(file)? else { return Ok(None) };
        let layout = match Layout::read(&*self.disk, file, len) {
            Ok(layout) => layout.map(Arc::new),
            // The sectors after an unreadable one may be needed to repair a plain chunk.
            Err(error) if crate::Damage::of(&error).is_some() => return Ok(None),
            Err(error) => return Err(error),
        };
        let mut known = self.known.lock();
        if known.layouts.len() >= LAYOUTS_MAX {
            known.layouts.clear();
        }
        known.forms.insert(file.to_owned(), layout.as_ref().map_or(Form::Plain, |layout| layout.form));
        known.layouts.extend(layout.clone().map(|layout| (file.to_owned(), layout)));
        Ok(layout)
    }

    fn prefetch_archived(&self, file: &str, bytes: Range<u64>) {
        let names = self.names.read();
        let Ok(Some(layout)) = self.layout(file) else { return };
        drop(names);
        let within = |offset: u64| offset.saturating_sub(HEADER_BYTES).min(layout.frames_bytes);
        let frames = within(bytes.start)..within(bytes.end);
        if layout.form.is_archived() && !frames.is_empty() {
            self.archive.prefetch(&layout, &frames);
        }
    }

    fn read_packed(&self, file: &str, layout: &Layout, frames: Range<u64>, out: &mut Vec<u8>) -> io::Result<()> {
        let blocks = blocks_of(&frames);
        let place = layout.place(&blocks);
        let unpacked = layout.unpack(&blocks, &self.disk.read(file, place.start, (place.end - place.start) as usize)?);
        let skipped = (frames.start % BLOCK_BYTES) as usize;
        out.extend_from_slice(&unpacked[skipped..][..(frames.end - frames.start) as usize]);
        Ok(())
    }
}

fn is_chunk(file: &str) -> bool {
    file.starts_with(CHUNK_DIR)
}

impl Disk for ChunkDisk {
    fn submit(&self, ops: Vec<Op>, done: Done) {
        self.disk.submit(ops, done);
    }

    fn set_poll_time(&self, time: Duration) {
        self.disk.set_poll_time(time);
    }

    fn perform(&self, ops: Vec<Op>) -> io::Result<()> {
        ops.into_iter().try_for_each(|op| {
            let (files, is_named) = match &op {
                Op::Rename { from, to } => (vec![from.clone(), to.clone()], is_chunk(to)),
                Op::Remove { file } => (vec![file.clone()], is_chunk(file)),
                Op::Create { file, .. }
                | Op::Write { file, .. }
                | Op::Append { file, .. }
                | Op::Truncate { file, .. } => (vec![file.clone()], false),
                Op::SyncData { .. } | Op::SyncDir { .. } => (Vec::new(), false),
            };
            let _names = is_named.then(|| self.names.write());
            let result = self.disk.perform(vec![op]);
            files.iter().for_each(|file| self.forget(file));
            result
        })
    }

    fn read(&self, file: &str, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        if !is_chunk(file) {
            return self.disk.read(file, offset, len);
        }
        let names = self.names.read();
        let Some(layout) = self.layout(file)? else { return self.disk.read(file, offset, len) };
        let end =
            offset.checked_add(len as u64).filter(|end| *end <= layout.len).ok_or(io::ErrorKind::UnexpectedEof)?;
        let within = |start: u64, stop: u64| offset.clamp(start, stop) - start..end.clamp(start, stop) - start;
        let of_head = |at: u64, part: Range<u64>| match part.end - part.start {
            0 => Ok(Vec::new()),
            len => self.disk.read(file, at + part.start, len as usize),
        };
        let footer_at = HEADER_BYTES + layout.frames_bytes;
        let mut bytes = of_head(layout.header_at, within(0, HEADER_BYTES))?;
        let restored = self.restored.get(&*self.disk, file, &layout)?;
        let footer = match (&restored, within(footer_at, layout.len)) {
            (Some(restored), part) => restored.footer[part.start as usize..part.end as usize].to_vec(),
            (None, part) => of_head(layout.header_at + HEADER_BYTES, part)?,
        };
        match within(HEADER_BYTES, footer_at) {
            frames if frames.is_empty() => {}
            frames if layout.form.is_archived() => {
                drop(names);
                self.archive.read(&layout, frames, &mut bytes)?;
            }
            frames => self.read_packed(file, &layout, frames, &mut bytes)?,
        }
        if let Some(restored) = restored {
            restored.put_headers(offset, &mut bytes);
        }
        bytes.extend(footer);
        Ok(bytes)
    }

    fn is_cached(&self, file: &str, offset: u64) -> bool {
        self.form(file).is_ok_and(|form| form != Form::Plain) || self.disk.is_cached(file, offset)
    }

    fn prefetch(&self, file: &str, offset: u64, len: u64) {
        if self.form(file).is_ok_and(Form::is_archived) {
            return self.prefetch_archived(file, offset..offset.saturating_add(len));
        }
        // In a packed chunk this loads the right bytes only if all of it is read.
        self.disk.prefetch(file, offset, len);
    }

    fn len(&self, file: &str) -> io::Result<Option<u64>> {
        if !is_chunk(file) {
            return self.disk.len(file);
        }
        let _names = self.names.read();
        let Some(stored) = self.disk.len(file)? else { return Ok(None) };
        Ok(Some(self.layout(file)?.map_or(stored, |layout| layout.len)))
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        self.disk.list(dir)
    }

    fn space(&self) -> io::Result<Space> {
        self.disk.space()
    }

    fn boot_id(&self) -> Option<uuid::Uuid> {
        self.disk.boot_id()
    }

    fn name(&self) -> String {
        self.disk.name()
    }

    fn yield_thread(&self) {
        self.disk.yield_thread();
    }

    fn form(&self, file: &str) -> io::Result<Form> {
        let known = if is_chunk(file) { self.known.lock().forms.get(file).copied() } else { Some(Form::Plain) };
        if let Some(form) = known {
            return Ok(form);
        }
        let _names = self.names.read();
        Ok(self.layout(file)?.map_or(Form::Plain, |layout| layout.form))
    }

    fn read_stored(&self, file: &str, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        self.disk.read(file, offset, len)
    }

    fn forget(&self, file: &str) {
        let mut known = self.known.lock();
        known.forms.remove(file);
        known.layouts.remove(file);
    }
}
