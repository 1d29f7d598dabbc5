//! Damage of chunks: found by reads, recorded, and repaired with a copy from another node (P8).

use std::{collections::BTreeSet, io, sync::Arc};

use evener_core::common::LogIndex;

use super::{Inner, Journal};
use crate::{
    disk::{Done, Form, Op},
    error::Damage,
    format::{
        chunk::chunk_file,
        frame::{Frame, FrameLocation},
        scan::Scan,
    },
    log::writer::Input,
    recovery::{patch::Patch, repair},
};

impl Journal {
    /// Calls `on_damage` when a read finds that a chunk is damaged, from the thread of the read. The first call sets
    /// it.
    pub fn set_damage_listener(&self, on_damage: Box<dyn Fn() + Send + Sync>) {
        let _ = self.inner.on_damage.set(on_damage);
    }

    /// Returns the chunks in which a read has found damage, and which were not repaired since.
    #[must_use]
    pub fn damaged_chunks(&self) -> BTreeSet<LogIndex> {
        self.inner.damaged.lock().clone()
    }

    /// Reads every synced byte of a chunk from the disk, and records whether the chunk is damaged.
    ///
    /// # Errors
    ///
    /// The first damage in it, or the disk fails.
    pub fn verify_chunk(&self, first: LogIndex) -> io::Result<()> {
        loop {
            let truncations = self.inner.writer.lock().log.truncations;
            let verified = self.inner.verify_synced(first);
            if verified.is_ok() {
                self.inner.damaged.lock().remove(&first);
            }
            // A concurrent truncation may have changed the bytes that were read: then the check is repeated.
            if verified.is_ok() || self.inner.writer.lock().log.truncations == truncations {
                return self.inner.noting_damage(first, verified);
            }
        }
    }

    /// Returns the last frame that is both committed and synced: its bytes in the file never change again.
    #[must_use]
    pub fn last_final(&self) -> Option<LogIndex> {
        let writer = self.inner.writer.lock();
        let sealed_next = writer.log.chunks.iter().rfind(|chunk| chunk.is_sealed()).map(|chunk| chunk.next());
        let applied = writer.applied_next.max(sealed_next).and_then(|next| next.0.checked_sub(1)).map(LogIndex);
        applied.max(writer.committed()).min(writer.log.durable)
    }

    /// Returns a frame if it is in memory.
    #[must_use]
    pub fn get_recent(&self, index: LogIndex) -> Option<Frame> {
        self.read_recent(index, index.next(), 0)?.pop()
    }

    /// Overwrites the invalid frames of a chunk, up to [`Journal::last_final`], with those in memory or in the copy
    /// written by [`repair::write_copy`], as far as these have them. Blocks while it reads the chunk.
    pub fn patch_chunk(&self, first: LogIndex, done: Done) {
        let Inner { disk, chunk_bytes, .. } = &*self.inner;
        let Some(last) = self.last_final() else { return done(Ok(())) };
        let chunk = self.inner.writer.lock().log.chunk_mut(first).cloned();
        // The frames can be patched although the footer is damaged.
        let ends = chunk.map_or_else(Vec::new, |chunk| match chunk.sealed() {
            Some(sealed) => sealed.read_footer(&**disk).map(|(footer, _)| footer.ends).unwrap_or_default(),
            None => chunk.ends,
        });
        match Patch::find(&**disk, first, *chunk_bytes, last, &ends, |index| self.get_recent(index)) {
            Ok(patch) => self.submit_repair(patch.into_ops(), done),
            Err(error) => done(Err(error)),
        }
    }

    /// Clears the open chunk after its last frame, unless the next `search_bytes` are zeros. A start would take foreign
    /// bytes there for a torn write or for damage. Blocks while it reads.
    pub fn clear_tail(&self, search_bytes: u64, done: Done) {
        match self.inner.has_foreign_tail(search_bytes) {
            Ok(true) => self.step(Input::ClearTail(done)),
            result => done(result.map(drop)),
        }
    }

    /// Submits operations on files of the writer. A failure stops the journal, as that of any other write does.
    pub(super) fn submit_repair(&self, ops: Vec<Op>, done: Done) {
        let journal = Arc::downgrade(&self.inner);
        let report = move |result: io::Result<()>| {
            if let (Err(error), Some(journal)) = (&result, journal.upgrade()) {
                Inner::step(journal, Input::Failed(error.to_string()));
            }
            done(result);
        };
        self.inner.disk.submit(ops, Box::new(report));
    }

    /// Puts the copy of a sealed chunk, written by [`repair::write_copy`], in the place of the chunk.
    ///
    /// # Errors
    ///
    /// The copy is damaged or that of another chunk, or the disk fails.
    pub fn replace_chunk(&self, first: LogIndex) -> io::Result<()> {
        let Inner { disk, chunk_bytes, .. } = &*self.inner;
        let known = self.chunks().into_iter().find(|chunk| chunk.first == first).and_then(|chunk| chunk.hash);
        let copied = repair::hash_of_copy(&**disk, first, *chunk_bytes)?;
        if known.is_none() || copied != known {
            return Err(io::Error::other(format!("the copy of {} is not the same chunk", chunk_file(first))));
        }
        repair::place_copy(&**disk, first, *chunk_bytes)?;
        *self.inner.footer.lock() = None;
        self.inner.damaged.lock().remove(&first);
        Ok(())
    }
}

impl Inner {
    /// Records the damage that a read of a chunk has found, if any.
    pub(super) fn noting_damage<T>(&self, chunk: LogIndex, read: io::Result<T>) -> io::Result<T> {
        let is_damaged = read.as_ref().is_err_and(|error| Damage::of(error).is_some());
        let is_new = is_damaged && self.damaged.lock().insert(chunk);
        if is_new && let Some(on_damage) = self.on_damage.get() {
            on_damage();
        }
        read
    }

    fn has_foreign_tail(&self, search_bytes: u64) -> io::Result<bool> {
        let Some(end) = self.writer.lock().open_end() else { return Ok(false) };
        let file = chunk_file(end.chunk);
        let Some(len) = self.disk.len(&file)? else { return Ok(false) };
        if self.disk.form(&file)? != Form::Plain {
            return Ok(false);
        }
        let mut scan = Scan::new(&*self.disk, end.chunk, len.min(end.offset.saturating_add(search_bytes)));
        scan.location = end;
        let Some(offset) = scan.last_written()? else { return Ok(false) };
        // Frames may have been appended meanwhile.
        Ok(self.writer.lock().open_end().is_some_and(|now| now <= FrameLocation { offset, ..end }))
    }

    fn verify_synced(&self, first: LogIndex) -> io::Result<()> {
        let (chunk, durable) = {
            let log = &mut self.writer.lock().log;
            (log.chunk_mut(first).cloned(), log.durable.filter(|durable| *durable >= first))
        };
        let (Some(chunk), Some(durable)) = (chunk, durable) else { return Ok(()) };
        if let Some(sealed) = chunk.sealed() {
            return self.verify_sealed(&sealed);
        }
        let synced = &chunk.ends[..(durable.next().min(chunk.next()).0 - first.0) as usize];
        self.hash_frames_ending(first, synced).map(drop)
    }
}
