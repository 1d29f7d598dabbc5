//! The parts of a backup: a cut of the log, and the bytes of its files up to there. A client asks for one after the
//! other, and any node can answer each: the files are the same on all of them.

use evener_core::id::LogIndex;
use futures::future::OptionFuture;

use super::{BackupPart, BackupRequest, Cut, VerifiedChunk, VerifiedFiles, local::Engine};
use crate::{codes, describe::time_text, error::ApiError};

/// Bytes of one part: `backup_part_bytes_max`. Enough that requests cost little, and little enough that a read delays
/// no append.
const PART_BYTES_MAX: usize = 1 << 20;

/// Returns the next part of a backup.
pub(super) async fn part(engine: &Engine, request: BackupRequest) -> Result<BackupPart, ApiError> {
    let cluster = engine.cluster().clone();
    let (last, cut) = match request.last {
        Some(last) => (LogIndex(last), None),
        None => {
            let cut = cluster.cut_log().await.map_err(|error| engine.api_error(error))?;
            let heads = cut.heads.into_iter().map(|(context, head)| (context, head.0));
            let (entry, recorded) = (cut.last.0, time_text(cut.recorded));
            (cut.last, Some(Cut { entry, recorded, heads: heads.collect(), level: cut.level.0 }))
        }
    };
    cluster.wait_on_disk(last).await.map_err(|error| engine.api_error(error))?;
    let (id, chunk_bytes) = (cluster.id().0, cluster.chunk_bytes());
    let BackupRequest { chunk, offset, verify, others, .. } = request;
    let others = OptionFuture::from(others.map(|offset| cluster.verify_other_files(offset))).await.transpose();
    let others =
        others.map_err(|error| ApiError::new(&codes::UNREADABLE, format!("failed to verify a file: {error}")))?;
    let read = move || {
        let part = cluster.read_chunk(chunk.map(LogIndex), offset, last, PART_BYTES_MAX)?;
        let verified = part.as_ref().filter(|_| verify).map(|part| cluster.verify_chunk(part)).transpose()?;
        Ok::<_, std::io::Error>(part.zip(Some(verified)))
    };
    let read = tokio::task::spawn_blocking(read).await.map_err(std::io::Error::other).flatten();
    let part = read.map_err(|error| ApiError::new(&codes::UNREADABLE, format!("failed to read the log: {error}")))?;
    let Some((part, verified)) = part else {
        let message = format!("no chunk of the log begins with entry {}", chunk.unwrap_or_default());
        return Err(
            ApiError::new(&codes::BAD_BODY, message).hint("ask for the chunk that `next` of the last part names")
        );
    };
    Ok(BackupPart {
        cluster: id,
        chunk_bytes,
        cut,
        chunk: part.chunk.0,
        offset: part.offset,
        end: part.end,
        sealed: part.sealed,
        next: part.next.map(|next| next.0),
        others: others.map(|(repaired, next)| VerifiedFiles { repaired, next }),
        bytes: if verify { Default::default() } else { part.bytes.into() },
        verified: verified.map(|(hash, damage)| VerifiedChunk { hash: format!("{hash:032x}"), damage }),
    })
}
