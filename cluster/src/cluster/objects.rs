//! The objects of the archive: listing, uploading and verifying them, and taking a lost one's chunk from a backup.

use std::{collections::BTreeMap, io, mem, time::Duration};

use bytes::Bytes;
use evener_core::{
    common::LogIndex,
    erasure::{
        Object, StorageChange,
        ownership::{ObjectId, OwnershipChange, Unrecorded},
    },
};
use evener_store::{
    archive::chunk_disk::Packed,
    format::chunk::chunk_file_bytes_max,
    recovery::{repair, verify},
};
use tokio::time::timeout;

use super::{Cluster, storage::request};
use crate::blocking;

/// The bytes of an object that are downloaded at a time.
const DOWNLOAD_BYTES: u64 = 8 << 20;

/// How long a small request may take before the bucket counts as unreachable.
pub(crate) const ANSWER_WAIT: Duration = Duration::from_secs(10);

/// The objects, keys or dead letters in one command.
pub(crate) const ITEMS_MAX: usize = 8_192;

/// The objects in the bucket, compared with the log.
pub(crate) struct Inventory {
    /// All of them, with their lengths.
    pub listed: BTreeMap<ObjectId, u64>,
    /// Those that the log does not know.
    pub unannounced: Vec<ObjectId>,
    /// The recorded ones that are missing or too short.
    pub missing: Vec<ObjectId>,
}

impl Cluster {
    pub(crate) fn name_of_object(&self, id: ObjectId) -> String {
        id.name(self.id())
    }

    /// Returns the recorded object of a chunk.
    pub(crate) fn object(&self, chunk: LogIndex) -> Option<(ObjectId, Object)> {
        self.state().storage.object(chunk).map(|(id, object)| (id, object.clone()))
    }

    pub(crate) fn has_damaged_object(&self, chunk: LogIndex) -> bool {
        self.state().safeguards.ownership.damaged.contains(&chunk)
    }

    /// Lists a small directory below the cluster's own.
    pub(crate) async fn list_quickly(&self, directory: &str) -> io::Result<Vec<(String, u64)>> {
        let (bucket, directory) = (self.bucket()?, format!("{}/{directory}", self.id()));
        let listed = timeout(ANSWER_WAIT, request(|reply| bucket.list(&directory, reply))).await;
        let listed = listed.unwrap_or_else(|_| Err(io::Error::other(format!("no answer within {ANSWER_WAIT:?}"))));
        listed.map_err(|error| io::Error::other(format!("failed to reach {}: {error}", bucket.location())))
    }

    /// Checks that the bucket answers, with a listing that is empty.
    pub(crate) async fn reach_bucket(&self) -> io::Result<()> {
        self.list_quickly("probe").await.map(drop)
    }

    pub(crate) async fn inventory(&self) -> io::Result<Inventory> {
        let (bucket, directory) = (self.bucket()?, self.id().to_string());
        let before: Vec<_> = self.state().storage.objects().map(|(id, object)| (id, object.bytes)).collect();
        let names = request(|reply| bucket.list(&directory, reply)).await?.into_iter();
        let listed: BTreeMap<_, _> =
            names.filter_map(|(name, bytes)| Some((ObjectId::parse(self.id(), &name)?, bytes))).collect();
        // Every upload of this log that the listing shows was announced before it.
        self.barrier().await.map_err(io::Error::other)?;
        let state = self.state();
        let missing = before.into_iter().filter(|(id, bytes)| listed.get(id) < Some(bytes)).map(|(id, _)| id);
        let missing = missing.filter(|id| state.storage.object(id.chunk).is_some_and(|(now, _)| now == *id)).collect();
        let unannounced = listed.keys().copied().filter(|id| !state.knows_object(*id)).collect();
        Ok(Inventory { listed, unannounced, missing })
    }

    /// Proposes a change for any number of objects.
    pub(crate) async fn report_objects(
        &self,
        change: fn(Vec<ObjectId>) -> OwnershipChange,
        ids: &[ObjectId],
    ) -> io::Result<()> {
        for ids in ids.chunks(ITEMS_MAX) {
            self.change_storage(StorageChange::Ownership(change(ids.to_vec()))).await.map_err(io::Error::other)?;
        }
        Ok(())
    }

    /// Records damage that the log does not know yet. Members then keep their copies, and upload them.
    pub(crate) async fn report_damaged(&self, mut ids: Vec<ObjectId>) -> io::Result<()> {
        ids.retain(|id| !self.has_damaged_object(id.chunk));
        if let Some(first) = ids.first() {
            let (first, objects) = (self.name_of_object(*first), ids.len());
            tracing::error!(objects, first, "objects of the archive are missing or have wrong bytes");
        }
        self.report_objects(OwnershipChange::Damaged, &ids).await
    }

    /// Uploads an object that the log knows, and verifies it. Its name never gets other bytes than these.
    pub(crate) async fn put_object(&self, id: ObjectId, Packed { bytes, head_bytes }: Packed) -> io::Result<Object> {
        let (bucket, name, head_hash) = (self.bucket()?, self.name_of_object(id), verify::hash(&bytes[..head_bytes]));
        let object = Object { upload: id.upload, bytes: bytes.len() as u64, head_bytes: head_bytes as u64, head_hash };
        let recorded = self.object(id.chunk).filter(|(recorded, _)| *recorded == id);
        assert!(recorded.is_none_or(|(_, known)| known == object), "an object is overwritten only with its own bytes");
        let sent = request(|reply| bucket.put(&name, bytes, reply)).await;
        // It may have arrived after its deletion, with bytes that count as erased.
        if self.barrier().await.is_ok()
            && matches!(
                self.with_state(|it, _| it.safeguards.ownership.unrecorded.get(&id).copied()),
                Some(Unrecorded::Deleted(_))
            )
        {
            self.delete_object(id).await?;
        }
        sent.map_err(|error| io::Error::other(format!("failed to upload {name}: {error}")))?;
        match self.download_head(id, &object).await? {
            Some(_) => Ok(object),
            None => Err(io::Error::other(format!("the bucket returns other bytes of {name} than it was sent"))),
        }
    }

    /// Deletes an object if the log allows that, and returns whether it did. Nothing else deletes a chunk's object.
    pub(crate) async fn delete_object(&self, id: ObjectId) -> io::Result<bool> {
        let (bucket, name) = (self.bucket()?, self.name_of_object(id));
        if !self.state().may_delete(id) {
            return Ok(false);
        }
        assert!(self.object(id.chunk).is_none_or(|(recorded, _)| recorded != id), "a recorded object stays");
        let failed = |error| io::Error::other(format!("failed to delete {name}: {error}"));
        request(|reply| bucket.delete(&name, reply)).await.map_err(failed)?;
        // Earlier objects of the chunk have the erased events too.
        request(|reply| bucket.purge(&id.prefix(self.id()), reply)).await.map(|()| true).map_err(failed)
    }

    /// Downloads all of an object, past the cache. Returns its head if every byte is right.
    pub(crate) async fn download_head(&self, id: ObjectId, object: &Object) -> io::Result<Option<Bytes>> {
        let (bucket, name) = (self.bucket()?, self.name_of_object(id));
        let mut bytes = Vec::with_capacity(object.bytes as usize);
        for start in (0..object.bytes).step_by(DOWNLOAD_BYTES as usize) {
            let get = || request(|reply| bucket.get(&name, start..object.bytes.min(start + DOWNLOAD_BYTES), reply));
            match get().await {
                Ok(part) => bytes.extend_from_slice(&part),
                Err(error) => {
                    // A bucket that is missing loses no object, and a range beyond the end has no kind of its own.
                    self.reach_bucket().await?;
                    if error.kind() == io::ErrorKind::NotFound || self.inventory().await?.missing.contains(&id) {
                        return Ok(None);
                    }
                    // A server with checksums of its own refuses to send a damaged object, while it sends others.
                    if error.kind() != io::ErrorKind::TimedOut
                        && self.markers().await?.nonce.is_some()
                        && get().await.is_err_and(|again| again.kind() == error.kind())
                    {
                        return Ok(None);
                    }
                    return Err(io::Error::other(format!("failed to download {name}: {error}")));
                }
            }
        }
        let (packed, hash) = (Packed { bytes: bytes.into(), head_bytes: object.head_bytes as usize }, object.head_hash);
        blocking::run(move || Ok(packed.is_intact(hash).then(|| packed.bytes.slice(..packed.head_bytes)))).await
    }

    /// Returns the head of a recorded object after verifying all of it; or records that it is damaged.
    pub(crate) async fn verified_head(&self, id: ObjectId, object: &Object) -> io::Result<Option<Bytes>> {
        self.reach_bucket().await?;
        let head = self.download_head(id, object).await?;
        if head.is_none() {
            self.report_damaged(vec![id]).await?;
        }
        Ok(head)
    }

    /// Verifies the object of a chunk, if it has one, and describes its damage.
    pub(crate) async fn verify_object(&self, chunk: LogIndex) -> io::Result<Option<String>> {
        let Some((id, object)) = self.object(chunk) else { return Ok(None) };
        let is_intact = self.verified_head(id, &object).await?.is_some();
        Ok((!is_intact && self.object(chunk).is_some_and(|(now, _)| now == id)).then(|| {
            format!(
                "the archive's object {} is missing or has wrong bytes; a member that has the chunk uploads it again; \
                 if none has, run `evener storage repair BACKUP`, or else `evener storage abandon`",
                self.name_of_object(id)
            )
        }))
    }

    /// Returns the chunks whose objects are missing or known to have wrong bytes, with the names of those. With
    /// `records`, the log learns of the missing ones.
    ///
    /// # Errors
    ///
    /// The bucket or the leader cannot be reached.
    pub async fn damaged_objects(&self, records: bool) -> io::Result<BTreeMap<LogIndex, String>> {
        let mut damaged = self.inventory().await?.missing;
        if records {
            self.report_damaged(damaged.clone()).await?;
        }
        let known = self.state().safeguards.ownership.damaged.clone();
        damaged.extend(known.into_iter().filter_map(|chunk| Some(self.object(chunk)?.0)));
        Ok(damaged.into_iter().map(|id| (id.chunk, self.name_of_object(id))).collect())
    }

    /// Takes a part of the file of a chunk whose object is damaged. After the last part this node has the chunk again,
    /// without what was erased since, and uploads it.
    ///
    /// # Errors
    ///
    /// An earlier part is missing, the file is not this chunk, or the disk fails.
    pub async fn receive_chunk(&self, chunk: LogIndex, offset: u64, part: &[u8], is_last: bool) -> io::Result<()> {
        let _one = self.storage.copying.lock().await;
        let lacks_frames = self.journal.is_archived(chunk) || self.journal.damaged_chunks().contains(&chunk);
        if !self.has_damaged_object(chunk) || !lacks_frames {
            return Ok(());
        }
        let (of, mut file) = mem::take(&mut *self.storage.received.lock());
        if offset > 0 && (of != chunk || offset > file.len() as u64) {
            return Err(io::Error::other("an earlier part is missing; send all parts to the same node"));
        } else if offset + part.len() as u64 > chunk_file_bytes_max(self.chunk_bytes()) {
            return Err(io::Error::other("it is longer than any chunk of this cluster"));
        }
        file.truncate(offset as usize);
        file.extend_from_slice(part);
        if !is_last {
            *self.storage.received.lock() = (chunk, file);
            return Ok(());
        }
        let (disk, journal, eraser) = (self.disk.clone(), self.journal.clone(), self.eraser().0);
        let mend = move || {
            let checked = repair::write_copy(&*disk, chunk, 0, file.into()).and_then(|()| journal.check_copy(chunk));
            let mended = checked.and_then(|()| eraser.mend(chunk));
            // The copy may have erased events.
            evener_store::recovery::remove_unfinished(&*disk).and(mended)
        };
        let mended = self.applied_state.background.run(mend).await?;
        self.place_chunk(chunk, mended.packed.bytes, mended.hash).await?;
        self.withdraw_lack(chunk).await;
        Ok(())
    }
}
