//! What a backup copies: the log up to one of its entries, file by file.

use std::{collections::BTreeMap, io};

use evener_core::{
    id::{FeatureLevel, LogIndex, Position},
    time::Timestamp,
};
use evener_store::{
    chunk::chunk_file,
    journal::ChunkPart,
    verify::{hash_file, verify_chunk},
};
use tokio::{sync::oneshot, time::timeout};

use super::Cluster;
use crate::error::{Class, Error};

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
                self.journal.read_chunk(chunk, offset, last, bytes_max).inspect_err(|_| self.start_repair(chunk))
            }
            None => Ok(None),
        }
    }

    /// Reads the whole chunk of a part from the disk, which blocks. Returns the hash of its bytes, which is the same on
    /// every node, and the first damage in it, whose repair it starts.
    ///
    /// # Errors
    ///
    /// The disk fails.
    pub fn verify_chunk(&self, part: &ChunkPart) -> io::Result<(u128, Option<String>)> {
        let hash =
            hash_file(&*self.disk, &chunk_file(part.chunk), part.end).inspect_err(|_| self.start_repair(part.chunk))?;
        // Frames after the part may be incomplete, because they are being written.
        let damage = verify_chunk(&*self.disk, part.chunk, self.chunk_bytes());
        let damage = damage.into_iter().find(|damage| damage.offset < part.end);
        if damage.is_some() {
            self.start_repair(part.chunk);
        }
        Ok((hash, damage.map(|damage| damage.to_string())))
    }

    /// Makes the journal verify a chunk: it records damage, which starts the repair.
    fn start_repair(&self, chunk: LogIndex) {
        let _ = self.journal.verify_chunk(chunk);
    }
}
