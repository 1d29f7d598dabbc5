//! Reads all files of a node again and again, at `scrub_bytes_per_second`, so that damage is found while it can still
//! be repaired (P8): chunks from other members, the index from the log, and all other files from memory.

use std::{io, time::Duration};

use evener_store::{Identity, OpenError};
use tokio::time::sleep;

use crate::{blocking, cluster::Cluster};

/// The pause in each pass, so that a small directory is not read all the time.
const PASS_PAUSE: Duration = Duration::from_secs(5);
/// The delay before a small file that seems damaged is read again: it may have been read while it was written.
const CONFIRM_DELAY: Duration = Duration::from_secs(1);
/// The least bytes of a chunk that are loaded at a time.
const LOAD_BYTES_MIN: u64 = 256 << 10;
/// How often that happens at most.
const LOADS_PER_SECOND_MAX: u64 = 16;
/// The maximum index bytes verified per request: the default chunk size, so it takes about as long as one chunk.
const VERIFIED_BYTES: u64 = 64 << 20;
/// The bytes after the last frame that are checked in each pass. The unused rest of a chunk is too large for that.
const TAIL_BYTES: u64 = 64 << 10;

/// Checks the files until the node stops.
pub(crate) async fn run(node: Cluster) {
    if node.config.scrub_bytes_per_second == 0 {
        return;
    }
    loop {
        chunks(&node).await;
        clear_tail(&node, TAIL_BYTES).await;
        sleep(PASS_PAUSE).await;
        let paced = async || {
            pace(&node, checkpoints(&node).await?.0).await;
            Ok(())
        };
        let results =
            [small_files(&node).await.map(drop), identity(&node).await.map(drop), paced().await, index(&node).await];
        for error in results.into_iter().filter_map(Result::err) {
            tracing::warn!(%error, "failed to check or repair a file; trying again later");
        }
    }
}

impl Cluster {
    /// Verifies and repairs files other than chunks, without a rate limit. `offset` counts bytes across all index
    /// files; at 0, the identity, vote, watermark and checkpoints are verified too. Returns the names of the damaged
    /// files, and the next offset, or `None` at the end.
    ///
    /// # Errors
    ///
    /// The disk fails, or a file cannot be repaired.
    pub async fn verify_other_files(&self, mut offset: u64) -> io::Result<(Vec<String>, Option<u64>)> {
        let (mut damaged, end) = (Vec::new(), offset.saturating_add(VERIFIED_BYTES));
        if offset == 0 {
            damaged.extend(
                [small_files(self).await?, identity(self).await?, checkpoints(self).await?.1].into_iter().flatten(),
            );
        }
        while offset < end {
            let index = self.applied_state.index.clone();
            let (bytes, file) = blocking::run(move || index.scrub(offset)).await?;
            damaged.extend(file);
            if bytes == 0 {
                return Ok((damaged, None));
            }
            offset += bytes;
        }
        Ok((damaged, (offset < u64::MAX).then_some(offset)))
    }
}

async fn chunks(node: &Cluster) {
    for chunk in node.journal.chunks() {
        let stored = node.journal.form(chunk.first).ok().and_then(evener_store::disk::Form::stored_bytes);
        let chunk = evener_store::ChunkInfo { bytes: stored.unwrap_or(chunk.bytes), ..chunk };
        // A chunk is checked as a whole. Read at once, it would delay the syncs of the log.
        let step = LOAD_BYTES_MIN.max(node.config.scrub_bytes_per_second / LOADS_PER_SECOND_MAX);
        for offset in (0..chunk.bytes).step_by(step as usize) {
            let (journal, len) = (node.journal.clone(), step.min(chunk.bytes - offset));
            // Of an archived chunk, only the head is checked.
            if !journal.is_archived(chunk.first) {
                let _ = blocking::start(move || journal.prefetch_chunk(chunk.first, offset, len)).await;
            }
            pace(node, len).await;
        }
        let journal = node.journal.clone();
        // Damage is recorded by the journal, and repaired by `repair_task`.
        let _ = blocking::run(move || journal.verify_chunk(chunk.first)).await;
    }
}

/// Clears the open chunk after its last frame, unless so many bytes there are zeros.
pub(super) async fn clear_tail(node: &Cluster, search_bytes: u64) {
    // The file is shorter for a moment, which a repair would take for a failure of the disk.
    let _one = node.storage.copying.lock().await;
    let journal = node.journal.clone();
    // A read fails if the chunk is sealed meanwhile. A failed write stops the journal, which reports it.
    if let Err(error) = blocking::write(move |done| journal.clear_tail(search_bytes, done)).await {
        tracing::debug!(%error, "failed to check the bytes after the last frame");
    }
}

/// Repairs the vote and the watermark; returns the name of a damaged one.
async fn small_files(node: &Cluster) -> io::Result<Option<String>> {
    let damaged = || {
        let journal = node.journal.clone();
        blocking::run(move || Ok(journal.damaged_small_file()))
    };
    if damaged().await?.is_none() {
        return Ok(None);
    }
    sleep(CONFIRM_DELAY).await;
    let Some(file) = damaged().await? else { return Ok(None) };
    tracing::warn!(file, "a file is damaged; writing it again");
    let journal = node.journal.clone();
    blocking::write(move |done| journal.rewrite_small_files(done)).await.map(|()| Some(file.to_owned()))
}

/// Repairs the identity; returns its name if it was damaged.
async fn identity(node: &Cluster) -> io::Result<Option<String>> {
    let (disk, identity) = (node.disk.clone(), node.identity.clone());
    let check = move || match Identity::read(&*disk) {
        Ok(Some(read)) if read == identity => Ok(None),
        Ok(_) | Err(OpenError::Damaged(_)) => {
            tracing::warn!(file = "identity", "a file is damaged; writing it again");
            identity.replace(&*disk).map(|()| Some("identity".to_owned()))
        }
        Err(error) => Err(error),
    };
    blocking::run(move || check().map_err(io::Error::other)).await
}

/// Repairs the checkpoints; returns their bytes, and the name of a damaged one.
async fn checkpoints(node: &Cluster) -> io::Result<(u64, Option<String>)> {
    let (applied_state, disk) = (node.applied_state.clone(), node.disk.clone());
    // In a task of its own, so that a stop waits for a checkpoint instead of cancelling it.
    let checked = tokio::spawn(async move { applied_state.scrub_checkpoints(disk).await });
    checked.await.map_err(io::Error::other)?
}

async fn index(node: &Cluster) -> io::Result<()> {
    let mut offset = 0;
    loop {
        let index = node.applied_state.index.clone();
        let (bytes, _) = blocking::run(move || index.scrub(offset)).await?;
        if bytes == 0 {
            return Ok(());
        }
        offset += bytes;
        pace(node, bytes).await;
    }
}

/// Waits for as long as reading this many bytes may take.
async fn pace(node: &Cluster, bytes: u64) {
    sleep(Duration::from_millis(bytes.saturating_mul(1000) / node.config.scrub_bytes_per_second)).await;
}
