//! Damage of the vote and the watermark (P8). An open journal knows their content, and writes them again.

use std::io;

use super::Journal;
use crate::{
    disk::Done,
    error::Damage,
    format::frame::FrameLocation,
    log::writer::Input,
    metadata::{vote::VoteRecord, watermark::Watermark},
};

impl Journal {
    /// Returns the name of the vote or the watermark if its file is damaged. A file that is being written at this
    /// moment may be returned as well.
    #[must_use]
    pub fn damaged_small_file(&self) -> Option<&'static str> {
        let disk = &*self.inner.disk;
        let is_damage = |error: io::Error| Damage::of(&error).is_some();
        let saved = self.inner.writer.lock().saved_vote().cloned();
        if VoteRecord::read(disk).map_or_else(is_damage, |read| saved.is_some() && read != saved) {
            return Some("vote");
        }
        Watermark::read(disk).map_or_else(is_damage, |read| read.is_none()).then_some("watermark")
    }

    /// Writes the vote and the watermark again.
    pub fn rewrite_small_files(&self, done: Done) {
        // The writer stays locked, so that a later vote or truncation is also written later.
        let mut writer = self.inner.writer.lock();
        let log = &writer.log;
        let end = log.durable.and_then(|last| {
            let chunk = log.chunk_of(last)?;
            let offset = chunk.start_of(last.next()).expect("all frames of a sealed chunk are durable");
            Some((FrameLocation { chunk: chunk.first, offset }, last.next()))
        });
        if writer.failed.is_none() {
            let watermark = Watermark { base: end.and(log.base()), end, committed: writer.committed() };
            self.submit_repair(watermark.replace(), Box::new(drop));
        }
        // Hiding what is already hidden only writes the file of the vote, even if there is no vote yet.
        let hide = Input::Hide(log.hidden, done);
        let completions = self.inner.step_locked(&mut writer, hide);
        drop(writer);
        completions.call_all();
    }
}
