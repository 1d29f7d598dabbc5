//! Examining one chunk: finding what it should be in the current round, uploading that, and recording it.

use std::{io, time::Duration};

use evener_core::{
    common::LogIndex,
    erasure::ownership::{Examination, ObjectId, OwnershipChange, Unrecorded},
};
use evener_store::{ChunkInfo, format::chunk::is_full};
use tokio::time::sleep;

use super::Cluster;
use crate::unique_id::{IdPurpose, unique_id};

/// How often and for how long the leader waits for the footer of a chunk that it has ended.
const FOOTER_POLLS: u32 = 100;
const FOOTER_POLL: Duration = Duration::from_millis(20);

impl Cluster {
    pub(crate) fn chunk(&self, first: LogIndex) -> Option<ChunkInfo> {
        self.journal.chunks().into_iter().rfind(|info| info.first == first)
    }

    /// Records what a chunk should be, unless it is being examined. With `uploads`, that version is archived.
    pub(crate) async fn examine(&self, first: LogIndex, uploads: bool) -> io::Result<()> {
        // Otherwise a quick examination would keep making the result of a slow upload outdated.
        if !self.storage.examining.lock().insert(first) {
            return Ok(());
        }
        let result = self.examine_alone(first, uploads).await;
        self.storage.examining.lock().remove(&first);
        result
    }

    async fn examine_alone(&self, first: LogIndex, uploads: bool) -> io::Result<()> {
        let sealed = || self.chunk(first).filter(|chunk| chunk.hash.is_some());
        let clean = if sealed().is_none() { self.examine_open(first).await? } else { None };
        let (found, bytes) = match (clean, sealed()) {
            (None, Some(chunk)) => (self.examine_sealed(first, uploads).await?, chunk.bytes),
            (clean, _) => (clean, 0),
        };
        if let Some(found) = found {
            self.report_ownership(OwnershipChange::Examined(found)).await;
        }
        self.pace(bytes).await;
        Ok(())
    }

    /// Returns the result for an open chunk that has nothing to erase. Any other is sealed.
    async fn examine_open(&self, first: LogIndex) -> io::Result<Option<Examination>> {
        let (mut eraser, round) = self.eraser();
        self.applied_state.view.wait_applied(round).await;
        let to = self.chunk(first).map_or(first, |chunk| chunk.last.next()).min(round);
        let examine = move || eraser.examine(first, to).map(|()| eraser.has_erased);
        if !self.applied_state.background.run(examine).await? {
            return Ok(Some(Examination { chunk: first, round, record: None, copies: None }));
        }
        self.end_chunk(first).await;
        for _ in 0..FOOTER_POLLS {
            if self.chunk(first).is_some_and(|chunk| chunk.hash.is_none()) {
                sleep(FOOTER_POLL).await;
            }
        }
        Ok(None)
    }

    async fn end_chunk(&self, first: LogIndex) {
        let is_open = |it: &ChunkInfo| it.first == first && it.hash.is_none() && !is_full(it.bytes, self.chunk_bytes());
        if self.leads_storage() && self.journal.chunks().last().is_some_and(is_open) {
            let _ = self.seal_chunk().await;
        }
    }

    /// Returns `None` if it has to be done again.
    async fn examine_sealed(&self, chunk: LogIndex, uploads: bool) -> io::Result<Option<Examination>> {
        let (mut eraser, round) = self.eraser();
        let failed = uploads.then(|| self.storage.failed_uploads.lock().remove(&chunk)).flatten();
        let (failed, chain) = self.with_state(|state, _| {
            let is_open = |id| state.safeguards.ownership.unrecorded.get(&id) == Some(&Unrecorded::Announced);
            (failed.filter(|(id, _)| id.round == round && is_open(*id)), state.chain)
        });
        // The chain differs after every announcement, and between copies of a running machine.
        let upload = unique_id(self.config.random_id, IdPurpose::Upload, chain).as_u64_pair().1;
        let id = failed.map_or(ObjectId { chunk, round, upload }, |(id, _)| id);
        let name = if uploads { self.name_of_object(id) } else { String::new() };
        let rewrite = move || eraser.rewrite(chunk, &name).map(|rewritten| (rewritten, eraser));
        let (rewritten, found) = self.applied_state.background.run(rewrite).await?;

        let (hash, mut record) = (rewritten.hash, Some(found.record(round, rewritten.hash)));
        let is_archived = self.state().storage.record(chunk).is_some_and(|it| it.hash == hash && it.object.is_some());
        record.take_if(|_| is_archived && !self.has_damaged_object(chunk));
        if let Some(record) = record.as_mut().filter(|_| uploads) {
            let is_announced = match failed {
                Some((_, tried)) => tried == hash,
                None => self.report_ownership(OwnershipChange::Announce(id)).await,
            };
            if !is_announced {
                return Ok(None);
            }
            let uploaded = self.put_object(id, rewritten.packed).await;
            record.object =
                Some(uploaded.inspect_err(|_| _ = self.storage.failed_uploads.lock().insert(chunk, (id, hash)))?);
        }
        Ok(Some(Examination { chunk, round, record, copies: Some(found.left) }))
    }
}
