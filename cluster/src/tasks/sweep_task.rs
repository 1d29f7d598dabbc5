//! Makes a node's chunks agree with their records: rewrites those with another hash, and replaces old archived ones
//! with their heads.

use std::{collections::BTreeMap, io, sync::atomic::Ordering::Relaxed};

use evener_core::{
    common::LogIndex,
    erasure::{ChunkRecord, Object, Stage, Storage, StorageChange, ownership::ObjectId},
};
use evener_store::{
    ChunkInfo,
    disk::Form,
    recovery::{remove_unfinished, verify::verify_checkpoints},
};

use crate::{
    blocking,
    cluster::{Cluster, storage::Duty},
};

/// The failures after which a sweep drops no more chunks: each may have waited for the bucket.
const DROP_FAILURES_MAX: u32 = 3;

/// Runs until the node stops.
pub(crate) async fn run(node: Cluster) {
    let mut sweeper = Sweeper {
        node: &node,
        checkpointed: LogIndex(0),
        rewritten: BTreeMap::new(),
        blanked: Vec::new(),
        settled: None,
    };
    loop {
        let result = sweeper.sweep().await;
        node.rest(Duty::Sweep, result).await;
    }
}

/// Returns the entry that both checkpoints must include. Rounds that are still being examined share later ones.
fn to_checkpoint(storage: &Storage) -> LogIndex {
    let examined = storage.erasures.iter().filter_map(|erasure| match erasure.stage {
        Stage::Rewriting(due) => Some(due.min(storage.round)),
        _ => None,
    });
    if storage.unexamined.is_empty() { storage.round } else { examined.max().unwrap_or_default() }
}

struct Sweeper<'n> {
    node: &'n Cluster,
    /// Both checkpoints include this entry.
    checkpointed: LogIndex,
    /// The round and the hash of rewritten chunks that are ahead of their records.
    rewritten: BTreeMap<LogIndex, (LogIndex, u128)>,
    /// The own and the recorded hashes of the chunks with blanks, when the cache was last emptied.
    blanked: Vec<(Option<u128>, u128)>,
    /// The last due entry and the sealed chunks for which nothing was left to do.
    settled: Option<(LogIndex, Vec<ChunkInfo>)>,
}

impl Sweeper<'_> {
    async fn sweep(&mut self) -> io::Result<()> {
        let node = self.node;
        let (due, forgotten) = node.with_state(|state, _| (state.storage.sweep_due, to_checkpoint(&state.storage)));
        if due == LogIndex(0) || !node.is_current() {
            return Ok(());
        }
        let (sealed, open): (Vec<_>, Vec<_>) = node.journal.chunks().into_iter().partition(|it| it.hash.is_some());
        let seen = (due, sealed);
        if self.settled.as_ref() != Some(&seen) || !node.journal.damaged_chunks().is_empty() {
            self.settled = None;
            if self.checkpointed == LogIndex(0) {
                let disk = node.disk.clone();
                let (intact, _) = blocking::run(move || Ok(verify_checkpoints(&*disk))).await?;
                if let [(_, one), (_, other)] = &intact[..] {
                    self.checkpointed = one.index.min(other.index);
                }
            }
            // On a full disk there may be room for a checkpoint only after the chunks have shrunk.
            let renewed = if self.checkpointed < forgotten { self.checkpoint(false).await } else { Ok(()) };
            let swept = self.chunks(seen.1.clone()).await;
            let (_one, disk) = (node.storage.copying.lock().await, node.disk.clone());
            node.applied_state.background.run(move || remove_unfinished(&*disk)).await?;
            self.clear_cache().await?;
            renewed.and(swept)?;
            self.settled = Some(seen);
        }
        let is_news = node.with_state(|state, _| {
            let has_sealed_all = open.iter().all(|chunk| state.storage.record(chunk.first).is_none());
            has_sealed_all && state.storage.swept.get(&node.me()) < Some(&due)
        });
        if is_news {
            node.report(StorageChange::Swept(node.me(), due)).await;
        }
        Ok(())
    }

    /// Empties the cache of loads if a chunk with blanks has changed, or its record has. An upload changes neither.
    async fn clear_cache(&mut self) -> io::Result<()> {
        let chunks = self.node.journal.chunks();
        let blanked = self.node.with_state(|state, _| {
            let version = |chunk: &ChunkInfo| {
                Some((chunk.hash, state.storage.record(chunk.first).filter(|it| it.has_blanks)?.hash))
            };
            chunks.iter().filter_map(version).collect()
        });
        if self.blanked != blanked {
            let cache = self.node.events.cache().clone();
            blocking::start(move || cache.clear()).await.map_err(io::Error::other)?;
            self.blanked = blanked;
        }
        Ok(())
    }

    async fn checkpoint(&mut self, indexes: bool) -> io::Result<()> {
        let last = self.node.with_state(|_, last| last);
        self.node.applied_state.renew_checkpoints(indexes).await?;
        self.checkpointed = last;
        Ok(())
    }

    /// Sweeps the chunks, the newest first. A failure of one does not hold up the others.
    async fn chunks(&mut self, chunks: Vec<ChunkInfo>) -> io::Result<()> {
        let (node, journal) = (self.node, self.node.journal.clone());
        let forms = move || chunks.into_iter().map(|chunk| Ok((chunk, journal.form(chunk.first)?))).collect();
        let forms: Vec<(ChunkInfo, Form)> = blocking::run(forms).await?;
        let (mut local, mut saved, mut result) = (0, 0, Ok(()));
        let mut tries_left = if node.bucket().is_ok() { DROP_FAILURES_MAX } else { 0 };
        for (chunk, form) in forms.into_iter().rev() {
            local += if form.is_archived() { 0 } else { form.stored_bytes().unwrap_or(chunk.bytes) };
            let Some(record) = node.state().storage.record(chunk.first).cloned() else { continue };
            // No rewrite turns the original of an abandoned chunk into its stand-in.
            let is_replaced = chunk.hash != Some(record.hash) && node.state().losses.replaced.contains(&chunk.first);
            let is_unwanted = tries_left > 0
                && !node.has_damaged_object(chunk.first)
                && (is_replaced || local > node.config.storage.local_bytes);
            let is_damaged = tries_left > 0 && node.journal.damaged_chunks().contains(&chunk.first);
            let swept = match &record.object {
                Some(object) if form == Form::Archived(object.head_bytes, object.head_hash) && !is_damaged => Ok(()),
                Some(object) if form.is_archived() => self.keep_head(chunk.first, &record, object).await,
                Some(_) if is_damaged => match self.replace_with_head(chunk.first, &record).await {
                    Ok(false) => Err(io::Error::other(format!("chunk {} and its object are damaged", chunk.first))),
                    replaced => replaced.map(drop),
                },
                Some(_) if is_unwanted => match self.drop_frames(chunk, &record).await {
                    Ok(true) => Ok(()),
                    kept => {
                        tries_left -= u32::from(kept.is_err());
                        self.rewrite(chunk, form, &record).await.and(kept.map(drop))
                    }
                },
                // It was copied from a member that has applied more of the log.
                None if form.is_archived() => Ok(()),
                _ => self.rewrite(chunk, form, &record).await,
            };
            result = result.and(swept);
            saved += node.journal.form(chunk.first)?.stored_bytes().map_or(0, |it| chunk.bytes.saturating_sub(it));
        }
        node.storage.saved.store(saved, Relaxed);
        result
    }

    /// Replaces a chunk with its head, unless a start would then need the archive. Returns whether it did.
    async fn drop_frames(&mut self, chunk: ChunkInfo, record: &ChunkRecord) -> io::Result<bool> {
        let index = &self.node.applied_state.index;
        let lacks_index = || index.written_next() <= chunk.last;
        if self.checkpointed < chunk.last || (lacks_index() && index.recent_names() > 0) {
            match self.checkpoint(lacks_index()).await {
                // Dropping older chunks makes room for it.
                Err(error) if error.kind() == io::ErrorKind::StorageFull => return Ok(false),
                result => result?,
            }
        }
        if lacks_index() {
            return Ok(false);
        }
        self.replace_with_head(chunk.first, record).await
    }

    /// Gives up this node's frames of a chunk if it has just verified every byte of the object. Returns whether it did.
    async fn replace_with_head(&self, chunk: LogIndex, record: &ChunkRecord) -> io::Result<bool> {
        let node = self.node;
        let Some((id, object)) = record.object_of(chunk).filter(|_| !node.has_damaged_object(chunk)) else {
            return Ok(false);
        };
        let Some(head) = node.verified_head(id, object).await? else { return Ok(false) };
        let _one = node.storage.copying.lock().await;
        node.place_chunk(chunk, head, record.hash).await.map(|()| true)
    }

    /// Replaces a head with that of the recorded object.
    async fn keep_head(&self, chunk: LogIndex, record: &ChunkRecord, object: &Object) -> io::Result<()> {
        let head = match self.node.fetch_head(chunk, record.round, object).await {
            // Reads skip the head of an object, so nothing else would start its repair.
            Err(error) if !self.node.has_damaged_object(chunk) => {
                let id = ObjectId { chunk, round: record.round, upload: object.upload };
                self.node.verified_head(id, object).await?.ok_or(error)?
            }
            head => head?,
        };
        let _one = self.node.storage.copying.lock().await;
        if !self.node.journal.is_archived(chunk) {
            return Err(io::Error::other(format!("chunk {chunk} was repaired meanwhile")));
        }
        self.node.place_chunk(chunk, head, record.hash).await
    }

    async fn rewrite(&mut self, chunk: ChunkInfo, form: Form, record: &ChunkRecord) -> io::Result<()> {
        let (node, first) = (self.node, chunk.first);
        if chunk.hash == Some(record.hash) && (form != Form::Plain || !record.has_blanks) {
            self.rewritten.remove(&first);
            return Ok(());
        }
        let (mut eraser, round) = node.eraser();
        let known = self.rewritten.get(&first).filter(|(of, hash)| *of >= record.round && Some(*hash) == chunk.hash);
        if known.is_some() {
            return Ok(());
        }
        let rewritten = node.applied_state.background.run(move || eraser.rewrite(first, "")).await?;
        node.pace(chunk.bytes.saturating_sub(rewritten.packed.bytes.len() as u64)).await;
        let one = node.storage.copying.lock().await;
        node.place_chunk(first, rewritten.packed.bytes, rewritten.hash).await?;
        drop(one);
        if rewritten.hash != record.hash && node.report(StorageChange::Reexamine(first, round)).await {
            self.rewritten.insert(first, (round, rewritten.hash));
        }
        Ok(())
    }
}
