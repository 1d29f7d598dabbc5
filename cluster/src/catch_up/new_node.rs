//! The files of a new node, copied from a member before its first start.

use std::{fmt::Display, sync::Arc, time::Duration};

use evener_core::{common::LogIndex, membership::log_match::Placement};
use evener_store::{
    Disk,
    rebuild::derived,
    recovery::{log_match, repair},
};
use tokio::time::{Instant, sleep};

use super::log_copy::{Copied, Source};
use crate::blocking;

/// How often the index files that are still missing are copied, and how often a copy of the checkpoint is tried.
const DERIVED_ATTEMPTS: u32 = 3;
/// The chunks for which the copy of derived files leaves space.
const FREE_CHUNKS: u64 = 4;
/// How long the member may take to seal its full chunks, and how often it is asked.
const SEAL_TIMEOUT: Duration = Duration::from_secs(10);
const SEAL_CHECK: Duration = Duration::from_millis(100);

/// A node without a log, or with the part of one that an earlier start has copied.
pub(crate) struct NewNode<'n> {
    pub disk: &'n Arc<dyn Disk>,
    pub source: Source<'n>,
    pub chunk_bytes: u64,
}

fn text(error: impl Display) -> String {
    error.to_string()
}

impl NewNode<'_> {
    /// Copies the sealed chunks and, if there are any, the index, the checkpoint and the rest of the log. In this
    /// order, the checkpoint covers the index, the log covers the checkpoint, and few entries follow it, however long
    /// the copy takes. Whenever it ends, only the last chunk here is not sealed.
    pub(crate) async fn copy_files(&self) -> Result<(), String> {
        let disk = &**self.disk;
        let mut rest = self.copy_sealed_chunks(repair::chunk_at(disk, LogIndex(u64::MAX)).map_err(text)?).await?;
        if repair::chunks(disk).map_err(text)? == 0 {
            return Ok(());
        }
        let checkpoint = self.copy_derived_files().await;
        let deadline = Instant::now() + SEAL_TIMEOUT;
        loop {
            rest = self.copy_sealed_chunks(rest.chunk).await?;
            match rest.next {
                None => break,
                Some(_) if Instant::now() < deadline => sleep(SEAL_CHECK).await,
                Some(_) => return Err(format!("it has not sealed chunk {} in time", rest.chunk)),
            }
        }
        self.copy_chunk(rest).await?;
        match checkpoint {
            Ok(index) if index <= rest.last => derived::place_checkpoint(disk).map_err(text)?,
            Ok(index) => tracing::warn!(%index, "the copied checkpoint is ahead of the log; applying the whole log"),
            Err(why) => tracing::info!(why, "no checkpoint was copied; applying the whole log"),
        }
        Ok(())
    }

    /// Copies the chunks from this one on that are sealed now, except the last one of the log; returns the next one.
    async fn copy_sealed_chunks(&self, first: LogIndex) -> Result<Copied, String> {
        let mut end = self.source.chunk_end(first, None).await?;
        while let (true, Some(next)) = (end.sealed, end.next) {
            self.copy_chunk(end).await?;
            end = self.source.chunk_end(next, Some(end.last)).await?;
        }
        Ok(end)
    }

    /// Copies a chunk, a second time if that fails: the member may have rewritten it meanwhile.
    async fn copy_chunk(&self, end: Copied) -> Result<(), String> {
        match self.copy_chunk_once(end).await {
            Ok(()) => Ok(()),
            Err(_) => self.copy_chunk_once(end).await,
        }
    }

    async fn copy_chunk_once(&self, Copied { chunk, last, .. }: Copied) -> Result<(), String> {
        let copied = self.source.copy_chunk(self.disk, chunk, Some(last)).await?;
        let (disk, chunk_bytes) = (self.disk.clone(), self.chunk_bytes);
        // All that an interrupted copy has left was committed.
        let place = move || log_match::place(&*disk, copied.chunk, chunk_bytes, Some(LogIndex(u64::MAX)));
        match blocking::run(place).await.map_err(text)? {
            Placement::Replace | Placement::ReplaceSuffix => Ok(()),
            Placement::TooShort | Placement::Diverged(_) => {
                Err(format!("its chunk {chunk} does not continue what an earlier start has copied"))
            }
        }
    }

    /// Copies the index files and the checkpoint, which is not placed yet; returns its last entry. The member may
    /// replace any of them meanwhile. The start builds what the index lacks from the log.
    async fn copy_derived_files(&self) -> Result<LogIndex, String> {
        let disk = &**self.disk;
        for _ in 0..DERIVED_ATTEMPTS {
            let wanted = self.source.index_files().await?;
            derived::retain_index_files(disk, &wanted).map_err(text)?;
            let here = [derived::index_files(disk).map_err(text)?, derived::catalogs(disk).map_err(text)?].concat();
            for file in wanted.iter().filter(|file| !here.contains(file)) {
                match self.copy_derived(file).await {
                    Ok(()) => derived::place_index_file(disk, file).map_err(text)?,
                    Err(why) => tracing::debug!(file, why, "failed to copy an index file"),
                }
            }
        }
        let mut attempts = 1..;
        loop {
            let copied = self.copy_derived(derived::CHECKPOINT).await;
            let index = copied.and_then(|()| derived::copied_checkpoint(disk).map_err(text));
            if index.is_ok() || attempts.next() == Some(DERIVED_ATTEMPTS) {
                return index;
            }
        }
    }

    /// Copies a derived file, or leaves nothing of it.
    async fn copy_derived(&self, file: &str) -> Result<(), String> {
        let copied = self.source.copy_derived(self.disk, file, FREE_CHUNKS * self.chunk_bytes).await;
        if copied.is_err() {
            derived::remove_copy(&**self.disk, file).map_err(text)?;
        }
        copied
    }
}
