//! What a backup copies: the log up to one of its entries, file by file.

use std::{collections::BTreeMap, io};

use evener_core::{
    common::{FeatureLevel, LogIndex, Position, Timestamp},
    erasure::compaction::Step,
};
use evener_store::{
    ChunkInfo, Damage,
    archive::Unavailable,
    format::chunk::chunk_file,
    journal::ChunkPart,
    recovery::verify::{hash_file, verify_available_chunk},
};
use tokio::{
    sync::oneshot,
    time::{Instant, timeout},
};

use super::Cluster;
use crate::{
    blocking,
    error::{Class, Error},
};

/// The result of work on the disk, unless its queue has refused it.
type Queued<T> = Result<io::Result<T>, Error>;

/// One moment of the log. Everything in the cluster follows from the log, so a copy up to here is consistent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogCut {
    /// The last entry.
    pub last: LogIndex,
    /// The time of the log after it.
    pub recorded: Timestamp,
    /// The positions of the next events, by the names of their contexts.
    pub heads: BTreeMap<String, Position>,
    /// The level that a build must understand to apply the log up to here.
    pub level: FeatureLevel,
}

impl Cluster {
    /// Returns a cut of the log that has everything that was acknowledged before the call.
    ///
    /// # Errors
    ///
    /// No leader, or no quorum.
    pub async fn cut_log(&self) -> Result<LogCut, Error> {
        self.barrier().await?;
        Ok(self.with_state(|state, last| LogCut {
            last,
            recorded: state.recorded,
            heads: state.heads(),
            level: state.level,
        }))
    }

    /// Returns this node's chunks, oldest first.
    #[must_use]
    pub fn chunks(&self) -> Vec<ChunkInfo> {
        self.journal.chunks()
    }

    /// Returns the id of the data directory, which tells this node from a copy of its files.
    #[must_use]
    pub fn directory_id(&self) -> Option<u64> {
        self.config.storage.directory
    }

    /// Returns the bytes of this node's index files, which are neither backed up nor archived.
    #[must_use]
    pub fn index_bytes(&self) -> u64 {
        let names = self.disk.list("index").unwrap_or_default();
        names.iter().filter_map(|name| self.disk.len(&format!("index/{name}")).ok()?).sum()
    }

    /// Waits until this node's files have the log up to entry `last`, which some node has applied.
    ///
    /// # Errors
    ///
    /// This node lacks a part of the log for now, or stops.
    pub async fn wait_on_disk(&self, last: LogIndex) -> Result<(), Error> {
        self.check_running()?;
        let wait = self.config.raft.election_max;
        if timeout(wait, self.applied_state.view.wait_applied(last)).await.is_err() {
            let why = format!("this node has not applied entry {last} yet; ask another one");
            return Err(Error::new(Class::Overloaded, why).retry_after(wait));
        }
        if self.journal.durable() >= Some(last) {
            return Ok(());
        }
        // A quorum may have it before this node's disk does. Appending nothing completes after all earlier writes.
        let (done, synced) = oneshot::channel();
        let waits = self.journal.append(Vec::new(), Box::new(move |result| drop(done.send(result))));
        let synced = match waits {
            Ok(()) => synced.await.unwrap_or_else(|_| Err(io::Error::other("the journal's writer has stopped"))),
            Err(error) => Err(error),
        };
        synced.map_err(|error| Error::new(Class::Refused, format!("failed to sync the log: {error}")))
    }

    /// Calls [`read_chunk`](Self::read_chunk) on another thread, within the bounds for backups.
    ///
    /// # Errors
    ///
    /// Too many reads wait, or this node stops.
    pub async fn read_chunk_queued(
        &self,
        chunk: Option<LogIndex>,
        offset: u64,
        last: LogIndex,
        bytes_max: usize,
    ) -> Queued<Option<ChunkPart>> {
        let node = self.clone();
        let read = blocking::run(move || node.read_chunk(chunk, offset, last, bytes_max));
        let part = self.file_requests.backup_reads.run(read).await?;
        if let Ok(Some(part)) = &part {
            self.check_has_baseline(part, last)?;
        }
        Ok(part)
    }

    /// Refuses to serve compacted bytes to a backup up to entry `last` that would lack their baseline. Delays the next
    /// compaction for a backup that ends before its baseline.
    fn check_has_baseline(&self, part: &ChunkPart, last: LogIndex) -> Result<(), Error> {
        let compaction = self.state().safeguards.compaction.clone();
        let (baseline, refused) = (compaction.compacted.baseline, |why| Err(Error::new(Class::Refused, why)));
        if last < baseline.end && part.chunk < baseline.at && !part.bytes.is_empty() {
            return refused("the log was compacted during the backup; run it again: it keeps what it has copied");
        } else if !part.sealed
            && compaction.baseline().is_some_and(|baseline| (part.chunk..=last).contains(&baseline.end))
        {
            let why = format!("this node has not sealed chunk {} yet", part.chunk);
            return Err(Error::new(Class::Overloaded, why).retry_after(self.config.raft.heartbeat));
        }
        if !matches!(compaction.step, Step::Written(next, _) if next.end <= last) {
            *self.backup_before_baseline.lock() = Some(Instant::now());
        }
        Ok(())
    }

    /// Returns a part without bytes, and what [`verify_chunk`](Self::verify_chunk) finds in its chunk, or the damage of
    /// the chunk's object. Works on another thread, within the bounds for verifications.
    ///
    /// # Errors
    ///
    /// Too many verifications wait, or this node stops.
    pub async fn verify_chunk_queued(
        &self,
        chunk: Option<LogIndex>,
        offset: u64,
        last: LogIndex,
    ) -> Queued<Option<(ChunkPart, u128, Option<String>)>> {
        let node = self.clone();
        let verify = async move {
            let own = node.clone();
            let read = move || Ok(own.read_chunk(chunk, offset, last, 0)?.map(|part| (own.verify_chunk(&part), part)));
            let Some((found, part)) = blocking::run(read).await? else { return Ok(None) };
            // Reads use the cache, and skip the head of an object. So at least the leader downloads it once more.
            if node.leads() || !node.journal.is_archived(part.chunk) || !matches!(found, Ok((_, None))) {
                let verified = node.verify_object(part.chunk).await;
                if let Some(damage) = verified.map_err(|error| io::Error::other(Unavailable(error.to_string())))? {
                    return Ok(Some((part, 0, Some(damage))));
                }
            }
            found.map(|(hash, damage)| Some((part, hash, damage)))
        };
        self.file_requests.verifications.run(verify).await
    }

    /// Calls [`verify_other_files`](Self::verify_other_files) within the bounds for verifications.
    ///
    /// # Errors
    ///
    /// Too many verifications wait, or this node stops.
    pub async fn verify_other_files_queued(&self, offset: u64) -> Queued<(Vec<String>, Option<u64>)> {
        let node = self.clone();
        // It writes damaged files again, which a stopped node must not do.
        let verify = async move { node.stop.run_until_cancelled(node.verify_other_files(offset)).await };
        self.file_requests.verifications.run(verify).await?.ok_or_else(|| Error::stopped("the node was shut down"))
    }

    /// Reads a part of a chunk's file from the disk, which blocks: see [`Journal::read_chunk`]. `None` as `chunk` is
    /// the first one.
    ///
    /// [`Journal::read_chunk`]: evener_store::Journal::read_chunk
    ///
    /// # Errors
    ///
    /// The disk fails.
    pub fn read_chunk(
        &self,
        chunk: Option<LogIndex>,
        offset: u64,
        last: LogIndex,
        bytes_max: usize,
    ) -> io::Result<Option<ChunkPart>> {
        let first = || self.journal.chunks().first().map(|chunk| chunk.first);
        match chunk.or_else(first) {
            Some(chunk) => {
                self.journal.read_chunk(chunk, offset, last, bytes_max).inspect_err(|_| _ = self.start_repair(chunk))
            }
            None => Ok(None),
        }
    }

    /// Reads the whole chunk of a part from the disk, which blocks. Returns the hash of its bytes, which is the same on
    /// every node, and the first damage in it. It starts the repair of that damage, and says whether one is running.
    ///
    /// # Errors
    ///
    /// The disk fails.
    pub fn verify_chunk(&self, part: &ChunkPart) -> io::Result<(u128, Option<String>)> {
        let _held = self.journal.hold_chunks();
        let hash = hash_file(&*self.disk, &chunk_file(part.chunk), part.end)
            .inspect_err(|_| _ = self.start_repair(part.chunk))?;
        // Frames after the part may be incomplete, because they are being written.
        let damage = verify_available_chunk(&*self.disk, part.chunk, self.chunk_bytes())?;
        let damage = damage.into_iter().find(|damage| damage.offset < part.end);
        // The usual text of damage has advice for a node that cannot start.
        let describe = |Damage { file, offset, found, .. }| {
            format!("damage in {file} at offset {offset}: {found}; {}", self.start_repair(part.chunk))
        };
        Ok((hash, damage.map(describe)))
    }

    /// Makes the journal verify a chunk: it records damage, which starts the repair. Returns the state of the repair,
    /// for operators.
    fn start_repair(&self, chunk: LogIndex) -> &'static str {
        let has_failed = self.unrepaired.lock().is_some();
        let is_recorded = self.journal.verify_chunk(chunk).is_err_and(|error| Damage::of(&error).is_some());
        repair_state(is_recorded, !self.other_peers().is_empty(), has_failed)
    }
}

/// Describes the repair of a damaged chunk. Only damage that the journal has recorded is repaired.
const fn repair_state(is_recorded: bool, has_peers: bool, has_failed: bool) -> &'static str {
    match (is_recorded, has_peers, has_failed) {
        (false, ..) => "no repair is running",
        (true, false, _) => "no other member has a copy",
        (true, true, true) => "the node has damage that it has failed to repair so far: see its log",
        (true, true, false) => "the node is repairing it",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p8_a_repair_is_announced_only_if_it_has_begun_has_a_source_and_has_not_failed() {
        assert_eq!(repair_state(true, true, false), "the node is repairing it");
        for state in
            [repair_state(false, true, false), repair_state(true, false, false), repair_state(true, true, true)]
        {
            assert!(!state.contains("is repairing"), "{state}");
        }
    }
}
