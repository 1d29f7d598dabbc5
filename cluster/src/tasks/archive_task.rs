//! The leader examines the chunks of a round, uploads chunks to the archive, deletes obsolete objects and completes
//! erasures. Every node checks that it can read the archive.

use std::{collections::BTreeMap, io, time::Duration};

use evener_core::{
    erasure::{ChunkRecord, Object, Stage, StorageChange},
    id::LogIndex,
    state::State,
};
use evener_store::{ChunkInfo, chunk::is_full, chunk_disk::Packed, verify};
use tokio::time::{Instant, timeout};

use crate::{
    cluster::{
        Cluster,
        storage::{Duty, object_name, parse_object_name, request},
    },
    unique_id::{IdPurpose, unique_id},
};

/// The bytes of padding in one entry, which appends may have to wait for.
const PAD_BYTES: u64 = 64 << 10;

/// The bytes of an upload that are read back at a time.
const READ_BACK_BYTES: usize = 8 << 20;

/// How often each node checks that it can read the archive.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);

/// How often the leader looks for objects that interrupted uploads have left.
const COLLECT_INTERVAL: Duration = Duration::from_secs(3_600);

/// Runs until the node stops.
pub(crate) async fn run(node: Cluster) {
    let examining = async {
        loop {
            node.rest(Duty::Examine, examine_local(&node).await).await;
        }
    };
    let uploading = async {
        let mut uploads = 0;
        loop {
            node.rest(Duty::Upload, upload_due(&node, &mut uploads).await).await;
        }
    };
    let completing = async {
        let mut collected = None;
        loop {
            node.rest(Duty::Complete, complete(&node, &mut collected).await).await;
        }
    };
    let probing = async {
        let mut probed = None;
        loop {
            node.rest(Duty::Probe, probe(&node, &mut probed).await).await;
        }
    };
    tokio::join!(examining, uploading, completing, probing);
}

fn leads(node: &Cluster) -> bool {
    node.leads() && node.is_current()
}

fn is_archived(state: &State, chunk: LogIndex) -> bool {
    state.storage.record(chunk).is_some_and(|record| record.object.is_some())
}

fn info(node: &Cluster, chunk: LogIndex) -> Option<ChunkInfo> {
    node.journal.chunks().into_iter().rfind(|info| info.first == chunk)
}

/// Examines the chunks that are not archived, so that they do not wait for the bucket. A failure of one does not hold
/// up the others.
async fn examine_local(node: &Cluster) -> io::Result<()> {
    let due: Vec<_> = node.state().storage.unexamined.keys().copied().collect();
    let mut result = Ok(());
    for first in due.into_iter().rev() {
        if leads(node)
            && !is_archived(&node.state(), first)
            && let Some(chunk) = info(node, first)
        {
            result = result.and(match chunk.hash {
                Some(_) => examine(node, chunk, None).await,
                None => examine_open(node, first).await,
            });
        }
    }
    result
}

/// Fills a chunk that is not sealed, if it has anything to erase.
async fn examine_open(node: &Cluster, first: LogIndex) -> io::Result<()> {
    let (mut eraser, round) = node.eraser();
    node.applied_state.view.wait_applied(round).await;
    let to = info(node, first).map_or(first, |chunk| chunk.last.next()).min(round);
    let examine = move || eraser.examine(first, to).map(|()| eraser.has_erased);
    if !node.applied_state.background.run(examine).await? {
        node.report(StorageChange::Examined(first, round, None)).await;
        return Ok(());
    }
    if node.check_level(evener_core::id::FeatureLevel::SAFEGUARDS).is_ok() {
        if node.journal.chunks().last().is_some_and(|last| last.first == first) {
            drop(node.seal_chunk().await);
        }
        return Ok(());
    }
    while let Some(chunk) = info(node, first).filter(|chunk| leads(node) && !is_full(chunk.bytes, node.chunk_bytes())) {
        let bytes = PAD_BYTES.min(node.chunk_bytes() - chunk.bytes);
        if !node.report(StorageChange::Pad("\0".repeat(bytes as usize))).await {
            break;
        }
        node.pace(bytes).await;
    }
    Ok(())
}

/// Records what a sealed chunk should be in this round. With `upload`, that version is in the archive afterwards.
async fn examine(node: &Cluster, chunk: ChunkInfo, upload: Option<u64>) -> io::Result<()> {
    let examining = node.storage.examining.read().await;
    let ((mut eraser, round), first) = (node.eraser(), chunk.first);
    let known = node.state().storage.record(first).cloned();
    let name = upload.map(|upload| object_name(node.id(), first, round, upload)).unwrap_or_default();
    let object = name.clone();
    let rewrite = move || eraser.rewrite(first, &object).map(|rewritten| (rewritten, eraser));
    let (rewritten, found) = node.applied_state.background.run(rewrite).await?;
    let (hash, has_blanks) = (rewritten.hash, found.has_erased || found.has_padding);
    let (has_copies, quotes) = (found.has_copies, found.quotes);
    let mut record = Some(ChunkRecord { round, hash, has_blanks, has_copies, quotes, object: None });
    record.take_if(|_| known.is_some_and(|known| known.hash == hash && known.object.is_some()));
    if let (Some(record), Some(upload)) = (&mut record, upload) {
        let failed = |error| io::Error::other(format!("failed to upload {name}: {error}"));
        record.object = Some(put(node, &name, upload, rewritten.packed).await.map_err(failed)?);
    }
    if !node.report(StorageChange::Examined(first, round, record)).await && upload.is_some() {
        // Another leader may have completed an erasure before this object arrived.
        drop(collect(node).await);
    }
    drop(examining);
    node.pace(chunk.bytes).await;
    Ok(())
}

/// Uploads an object, and compares all of it with what the bucket returns.
async fn put(node: &Cluster, name: &str, upload: u64, Packed { bytes, head_bytes }: Packed) -> io::Result<Object> {
    let bucket = node.bucket()?;
    let verified = async {
        request(|reply| bucket.put(name, bytes.clone(), reply)).await?;
        for start in (0..bytes.len()).step_by(READ_BACK_BYTES) {
            let end = bytes.len().min(start + READ_BACK_BYTES);
            if request(|reply| bucket.get(name, start as u64..end as u64, reply)).await? != bytes[start..end] {
                return Err(io::Error::other("the bucket returns other bytes than it was sent"));
            }
        }
        Ok(())
    };
    if let Err(error) = verified.await {
        // If this fails too, the object is collected later.
        drop(request(|reply| bucket.delete(name, reply)).await);
        return Err(error);
    }
    let head_hash = verify::hash(&bytes[..head_bytes]);
    Ok(Object { upload, bytes: bytes.len() as u64, head_bytes: head_bytes as u64, head_hash })
}

/// Replaces the objects that a round may change, and uploads the chunks that have none.
async fn upload_due(node: &Cluster, uploads: &mut u64) -> io::Result<()> {
    if !leads(node) || node.config.storage.bucket.is_none() {
        return Ok(());
    }
    let location = node.bucket()?.location();
    let chunks = node.journal.chunks();
    let mut due: Vec<_> = node.with_state(|state, _| {
        let is_due = |it: &ChunkInfo| !is_archived(state, it.first) || state.storage.unexamined.contains_key(&it.first);
        // Every start reads the first entry, so its chunk stays on the nodes.
        let sealed = chunks.into_iter().skip(1).filter(|chunk| chunk.hash.is_some());
        sealed.filter(is_due).map(|chunk| (!is_archived(state, chunk.first), chunk)).collect()
    });
    due.sort_by_key(|(is_new, _)| *is_new);
    let (round, mut result) = (node.state().storage.round, Ok(()));
    for (_, chunk) in due {
        // Examining a chunk is slow, so stop if the result could not be uploaded or recorded.
        if !leads(node) || node.state().storage.round != round || reach(node).await.is_err() {
            break;
        }
        if node.state().storage.archive.as_ref() != Some(&location) {
            node.report(StorageChange::Archive(location)).await;
            break;
        }
        *uploads += 1;
        let upload = unique_id(node.config.random_id, IdPurpose::Upload, *uploads).as_u64_pair().1;
        let failed_before = result.is_err();
        if let Err(error) = examine(node, chunk, Some(upload)).await {
            result = Err(error);
            if failed_before {
                break;
            }
        }
    }
    result
}

/// Deletes obsolete objects, and completes the erasures that all members have swept.
async fn complete(node: &Cluster, collected: &mut Option<Instant>) -> io::Result<()> {
    if !leads(node) {
        *collected = None;
        return Ok(());
    }
    let (swept, is_due, has_archive) = node.with_state(|state, _| {
        let (swept, mut erasures) = (state.swept_by_all(), state.storage.erasures.iter());
        let is_due = erasures.any(|erasure| matches!(erasure.stage, Stage::Rewriting(due) if due <= swept));
        let was_tried = state.storage.archive.is_some() && node.config.storage.bucket.is_some();
        (swept, is_due, was_tried || state.storage.has_objects())
    });
    if has_archive && (is_due || collected.is_none_or(|at| at.elapsed() >= COLLECT_INTERVAL)) {
        // An upload of an earlier round may be on its way.
        drop(node.storage.examining.write().await);
        let is_clean = collect(node).await?;
        *collected = Some(Instant::now());
        if !is_clean {
            return Ok(());
        }
    }
    if is_due {
        node.report(StorageChange::Complete(swept)).await;
    }
    Ok(())
}

/// Deletes the obsolete objects that no member refers to. Returns whether these were all.
async fn collect(node: &Cluster) -> io::Result<bool> {
    let (bucket, directory, mut is_clean) = (node.bucket()?, node.id().to_string(), true);
    let (records, chunks) = (node.state().storage.chunks.clone(), node.journal.chunks());
    let names: BTreeMap<_, _> = request(|reply| bucket.list(&directory, reply)).await?.into_iter().collect();
    // If the cluster was started from older copies of its disks, an unknown object may be the only copy of a chunk.
    for (chunk, (_, ChunkRecord { round, object, .. })) in records {
        let name = object.map(|object| object_name(node.id(), chunk, round, object.upload));
        if let Some(name) = name.filter(|name| !names.contains_key(name)) {
            return Err(io::Error::other(format!("the archive lacks {name}, so nothing in it is deleted")));
        }
    }
    for name in names.into_keys() {
        let is_known = |(first, ..): &(LogIndex, _, _)| chunks.binary_search_by_key(first, |chunk| chunk.first).is_ok();
        let Some((chunk, round, upload)) = parse_object_name(node.id(), &name).filter(is_known) else { continue };
        match node.with_state(|state, _| (state.storage.obsolete_since(chunk, round, upload), state.swept_by_all())) {
            (Some(since), swept) if since <= swept => request(|reply| bucket.delete(&name, reply)).await?,
            (since, _) => is_clean &= since.is_none(),
        }
    }
    Ok(is_clean)
}

/// Checks that the bucket answers, with a listing that is empty.
async fn reach(node: &Cluster) -> io::Result<()> {
    let (bucket, directory) = (node.bucket()?, format!("{}/probe", node.id()));
    let listed = timeout(PROBE_INTERVAL, request(|reply| bucket.list(&directory, reply))).await;
    let listed = listed.unwrap_or_else(|_| Err(io::Error::other(format!("no answer within {PROBE_INTERVAL:?}"))));
    listed.map(drop).map_err(|error| io::Error::other(format!("failed to reach {}: {error}", bucket.location())))
}

async fn probe(node: &Cluster, probed: &mut Option<Instant>) -> io::Result<()> {
    let is_used = node.config.storage.bucket.is_some() || node.state().storage.has_objects();
    if !is_used || !node.is_current() || probed.is_some_and(|at| at.elapsed() < PROBE_INTERVAL) {
        return Ok(());
    }
    reach(node).await?;
    *probed = Some(Instant::now());
    node.storage.archive.retry(|hash| {
        let state = node.state();
        state.storage.chunks.values().filter_map(|(_, record)| record.object.as_ref()).any(|it| it.head_hash == hash)
    });
    Ok(())
}
