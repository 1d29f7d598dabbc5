//! The parts of a backup: a cut of the log, and the bytes of its files up to there. A client asks for one after the
//! other, and any node can answer each: the files are the same on all of them.

use std::io;

use evener_api::internal::Rewrites;
use evener_cluster::Cluster;
use evener_core::common::LogIndex;
use evener_store::{archive::Unavailable, journal::ChunkPart};

use crate::{
    api::{BackupPart, BackupRequest, Cut, VerifiedChunk, VerifiedFiles},
    codes,
    engine::local::Engine,
    error::ApiError,
    text::describe::time_text,
};

/// Bytes of one part: `backup_part_bytes_max`. Enough that requests cost little, and little enough that a read delays
/// no append.
const PART_BYTES_MAX: usize = 1 << 20;

/// Returns the next part of a backup.
pub(in crate::engine) async fn part(engine: &Engine, request: BackupRequest) -> Result<BackupPart, ApiError> {
    let BackupRequest { chunk, offset, verify, others, .. } = request;
    let cluster = engine.cluster();
    let (last, cut) = match request.last {
        Some(last) => (LogIndex(last), None),
        None => {
            let cut = cluster.cut_log().await.map_err(|error| engine.api_error(error))?;
            let heads = cut.heads.into_iter().map(|(context, head)| (context, head.0));
            let (entry, recorded) = (cut.last.0, time_text(cut.recorded));
            (cut.last, Some(Cut { entry, recorded, heads: heads.collect(), level: cut.level.0 }))
        }
    };
    // A new backup needs the state of its cut; any other request needs one that includes `last`.
    let describe = || (offset == BackupRequest::REWRITES).then(|| rewrites(cluster, last));
    let at_cut = cut.as_ref().and_then(|_| describe());
    cluster.wait_on_disk(last).await.map_err(|error| engine.api_error(error))?;
    let (id, chunk_bytes) = (cluster.id().0, cluster.chunk_bytes());
    let others = match others {
        Some(offset) => Some(verify_other_files(engine, offset).await?),
        None => None,
    };
    let Some((part, verified)) = read_chunk(engine, chunk.map(LogIndex), offset, last, verify).await? else {
        let message = format!("no chunk of the log begins with entry {}", chunk.unwrap_or_default());
        return Err(
            ApiError::new(&codes::BAD_BODY, message).hint("ask for the chunk that `next` of the last part names")
        );
    };
    if offset == BackupRequest::COMPLETED {
        let now = cluster.wall_time();
        engine.monitor().last_backup.merge(vec![now.0], now).await;
    }
    Ok(BackupPart {
        cluster: id,
        chunk_bytes,
        cut,
        chunk: part.chunk.0,
        offset: part.offset,
        end: part.end,
        sealed: part.sealed,
        next: part.next.map(|next| next.0),
        others,
        bytes: at_cut.or_else(describe).unwrap_or(part.bytes).into(),
        verified,
    })
}

/// Returns the encoded [`Rewrites`] of the erasures up to entry `last`.
fn rewrites(cluster: &Cluster, last: LogIndex) -> Vec<u8> {
    let mut found = cluster.with_state(|state, _| {
        let mut erasures = state.storage.erasures.iter().filter(|erasure| erasure.index <= last);
        let blanked = state.storage.chunks.iter().filter(|(_, (_, record))| record.has_blanks);
        Rewrites {
            is_pending: erasures.any(|erasure| state.unswept(erasure).contains(&cluster.me())),
            is_compacting: state.safeguards.compaction.baseline().is_some()
                && (!state.storage.unexamined.is_empty()
                    || state.storage.swept.get(&cluster.me()) < Some(&state.storage.sweep_due)),
            chunks: blanked.map(|(first, (_, record))| (first.0, vec![format!("{:032x}", record.hash)])).collect(),
        }
    });
    if found == Rewrites::default() {
        return Vec::new();
    }
    // The node's own version may be ahead of the record, or lack only later erasures.
    for chunk in cluster.chunks().into_iter().filter(|_| !found.is_pending) {
        if let Some((versions, hash)) = found.chunks.get_mut(&chunk.first.0).zip(chunk.hash) {
            versions.push(format!("{hash:032x}"));
            versions.dedup();
        }
    }
    serde_json::to_vec(&found).expect("rewrites are plain values")
}

/// Returns a part of a chunk: with its bytes, or with the result of verifying the chunk.
async fn read_chunk(
    engine: &Engine,
    chunk: Option<LogIndex>,
    offset: u64,
    last: LogIndex,
    verify: bool,
) -> Result<Option<(ChunkPart, Option<VerifiedChunk>)>, ApiError> {
    let (cluster, refused) = (engine.cluster(), |error| engine.api_error(error));
    if verify {
        let found = cluster.verify_chunk_queued(chunk, offset, last).await.map_err(refused)?.map_err(unreadable)?;
        return Ok(
            found.map(|(part, hash, damage)| (part, Some(VerifiedChunk { hash: format!("{hash:032x}"), damage })))
        );
    }
    let read = cluster.read_chunk_queued(chunk, offset, last, PART_BYTES_MAX).await.map_err(refused)?;
    Ok(read.map_err(unreadable)?.map(|part| (part, None)))
}

async fn verify_other_files(engine: &Engine, offset: u64) -> Result<VerifiedFiles, ApiError> {
    let verified = engine.cluster().verify_other_files_queued(offset).await.map_err(|error| engine.api_error(error))?;
    let (repaired, next) =
        verified.map_err(|error| ApiError::new(&codes::UNREADABLE, format!("failed to verify a file: {error}")))?;
    Ok(VerifiedFiles { repaired, next })
}

fn unreadable(error: io::Error) -> ApiError {
    let message = format!("failed to read the log: {error}");
    ApiError::new(if Unavailable::of(&error).is_some() { &codes::BUCKET } else { &codes::UNREADABLE }, message)
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use tokio::task::unconstrained;

    use super::*;
    use crate::engine::tests::alone;

    #[tokio::test]
    async fn p10_surplus_requests_are_refused_with_their_limit_and_a_retry_hint() {
        let engine = alone().await;
        let last = part(&engine, BackupRequest::default()).await.unwrap().cut.map(|cut| cut.entry);
        let copy = BackupRequest { last, ..BackupRequest::default() };
        for (request, limit) in [
            (copy, "backup_reads_waiting_max = 64"),
            (BackupRequest { verify: true, ..copy }, "verifications_waiting_max = 32"),
            (BackupRequest { others: Some(0), ..copy }, "verifications_waiting_max = 32"),
        ] {
            // On one thread, all of them arrive before the first one runs.
            let answers = unconstrained(join_all((0..100).map(|_| part(&engine, request)))).await;
            assert!(answers[..33].iter().all(Result::is_ok), "{request:?}");
            let refused = answers[99].as_ref().expect_err(limit);
            assert!(refused.is(&codes::OVERLOADED) && refused.message.contains(limit), "{refused}");
            assert!(refused.may_repeat() && refused.retry_after_ms.is_some(), "{refused}");
            part(&engine, request).await.expect("a retry succeeds");
        }
    }
}
