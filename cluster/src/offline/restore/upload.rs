//! Uploads the old chunks of a restored log to the new cluster's archive, as its leader would. They are read from the
//! backup, and only their heads reach the disk.

use std::{collections::BTreeSet, io, time::Duration};

use bytes::Bytes;
use evener_core::{
    command::Command,
    common::{FeatureLevel, LogIndex},
    erasure::{
        ChunkRecord, Object, StorageChange,
        ownership::{ObjectId, OwnershipChange},
    },
    state::State,
};
use evener_store::{
    ApplyResult, Disk, EventReader, Frame,
    archive::{Bucket, chunk_disk::Packed, wait_for_reply},
    disk::Op,
    eraser::Eraser,
    format::chunk::{CHUNK_DIR, chunk_file},
    index::{Index, PART_EVENTS},
    recovery::verify,
};

use super::{NewCluster, RestoredLog, STEP_BYTES, wait};

/// How often an upload is tried: a restore may have run for hours.
const ATTEMPTS: usize = 5;

/// The records of chunks in one entry.
const ENTRY_RECORDS: usize = 256;

/// The uploads of one restore.
pub(super) struct Uploads<'u> {
    bucket: &'u dyn Bucket,
    chunks: &'u BTreeSet<LogIndex>,
    new: NewCluster,
    /// The objects that may exist, until the restore is certain to need them.
    begun: Vec<String>,
}

impl<'u> Uploads<'u> {
    pub(super) fn new(bucket: &'u dyn Bucket, chunks: &'u BTreeSet<LogIndex>, new: NewCluster) -> Self {
        Self { bucket, chunks, new, begun: Vec::new() }
    }

    /// Uploads the chunks, writes their heads, and records them in the log of the new cluster.
    pub(super) fn run(&mut self, log: &RestoredLog, target: &dyn Disk) -> io::Result<()> {
        let index = log.index.clone().expect("a log with uploads is indexed");
        index.complete_recent_part(1);
        index.write_complete_parts()?;
        index.set_merged(log.replay.state().merged_contexts());
        let archive = Command::Storage(StorageChange::Archive(self.bucket.location()));
        log.commit(vec![Command::RaiseLevel(FeatureLevel::ERASURE), archive])?;
        let (reader, mut records) = (EventReader::new(log.journal.clone(), index), Vec::new());
        for &chunk in self.chunks {
            let (record, head) = self.upload(log, &reader, chunk)?;
            let file = chunk_file(chunk);
            let write = Op::Write { file: file.clone(), offset: 0, bytes: head };
            target.perform(vec![Op::Create { file: file.clone(), preallocate: 0 }, write, Op::SyncData { file }])?;
            records.push(Command::Storage(StorageChange::Examined(chunk, record.round, Some(record))));
        }
        target.perform(vec![Op::SyncDir { dir: CHUNK_DIR.into() }])?;
        records.chunks(ENTRY_RECORDS).try_for_each(|records| log.commit(records.to_vec()))?;
        // The entries have the time of the backup, so the new directory would look like a copy.
        let adopt = Command::Storage(StorageChange::Ownership(OwnershipChange::Adopt(1)));
        log.commit(vec![Command::RaiseLevel(FeatureLevel::SAFEGUARDS), adopt])?;
        let has_object = |chunk| log.replay.state().storage.record(chunk).is_some_and(|it| it.object.is_some());
        assert!(self.chunks.iter().copied().all(has_object), "the log records the object of every head");
        wait(|done| {
            log.journal.save_checkpoint(log.replay.checkpoint(), done);
            Ok(())
        })?;
        // The identity may reach the disk even if writing it fails.
        self.begun.clear();
        Ok(())
    }

    /// Returns the record and the head of a chunk whose object was verified.
    fn upload(&mut self, log: &RestoredLog, reader: &EventReader, chunk: LogIndex) -> io::Result<(ChunkRecord, Bytes)> {
        let state = log.replay.state();
        let (round, upload) = (state.storage.round, self.new.incarnation.0.as_u64_pair().1);
        let name = ObjectId { chunk, round, upload }.name(self.new.cluster);
        let mut eraser = Eraser::of(reader.clone(), &state);
        let rewritten = eraser.rewrite(chunk, &name)?;
        let Packed { bytes, head_bytes } = rewritten.packed;
        self.begun.push(name.clone());
        let put = || self.put(&name, &bytes);
        (1..ATTEMPTS).fold(put(), |result, _| result.or_else(|_| put())).map_err(|error| {
            io::Error::other(format!("failed to upload {}/{name}: {error}", self.bucket.location()))
        })?;
        let head = bytes.slice(..head_bytes);
        let (bytes, head_bytes) = (bytes.len() as u64, head_bytes as u64);
        let object = Some(Object { upload, bytes, head_bytes, head_hash: verify::hash(&head) });
        Ok((ChunkRecord { object, ..eraser.record(round, rewritten.hash) }, head))
    }

    /// Uploads an object, and compares all of it with what the bucket returns.
    fn put(&self, name: &str, bytes: &Bytes) -> io::Result<()> {
        wait_for_reply(Duration::MAX, |reply| self.bucket.put(name, bytes.clone(), reply))?;
        for (start, part) in (0..).step_by(STEP_BYTES).zip(bytes.chunks(STEP_BYTES)) {
            let range = start..start + part.len() as u64;
            if wait_for_reply(Duration::MAX, |reply| self.bucket.get(name, range, reply))? != part {
                return Err(io::Error::other("the bucket returns other bytes than it was sent"));
            }
        }
        Ok(())
    }

    /// Deletes the uploads of a restore that has failed. No node can start with its directory, so none refers to them.
    pub(super) fn discard(&self) {
        let delete = |name: &String| wait_for_reply(Duration::MAX, |reply| self.bucket.delete(name, reply));
        drop(self.begun.iter().try_for_each(delete));
    }
}

/// Adds the frame that has led to this state to an index, and writes its full parts.
pub(super) fn add_to_index(index: &Index, state: &State, frame: &Frame, apply_result: &ApplyResult) -> io::Result<()> {
    if state.changed == frame.index {
        index.set_compaction(state.safeguards.compaction.clone());
    }
    let ApplyResult { recorded, first, accepted, events: 1.., .. } = apply_result else { return Ok(()) };
    index.apply_accepted(frame.index, *recorded, *first, accepted, &frame.payload).map_err(io::Error::other)?;
    if index.complete_recent_part(PART_EVENTS) {
        index.write_files()?;
    }
    Ok(())
}
