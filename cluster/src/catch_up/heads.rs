//! Keeps a node with outdated or copied heads of archived chunks able to start and to read.
//!
//! A directory that was rolled back names objects that erasures have replaced, so it switches to their later versions.
//! A member that has copied heads has applied those chunks from the bucket, so it writes a checkpoint and the index.

use std::{io, sync::Arc, time::Duration};

use evener_core::common::LogIndex;
use evener_store::{
    Disk,
    disk::Form,
    rebuild::heads::{LaterHead, Search, start_needs_archive},
    recovery::repair,
};
use tokio::time::{sleep, sleep_until};

use crate::{blocking, cluster::Cluster, config::Config};

/// How long a start that does not need the archive waits for it.
const START_WAIT: Duration = Duration::from_millis(500);

/// How often a running node looks for work.
const TICK: Duration = Duration::from_secs(1);

/// The pause after a search, which lists the whole archive, and after a failed checkpoint.
const PAUSE: Duration = Duration::from_secs(10);

/// Replaces outdated heads before the log is opened. If that fails, the start continues with the heads that it has.
pub(crate) async fn renew_at_rest(config: &Config, disk: &Arc<dyn Disk>, chunk_bytes: u64) {
    let (Some(bucket), disk) = (config.storage.bucket.clone(), disk.clone()) else { return };
    let renew = move || {
        let wait = if start_needs_archive(&*disk)? { Duration::MAX } else { START_WAIT };
        let heads = Search::of_missing(&*bucket, wait).run(&*disk)?;
        for LaterHead { chunk, bytes, .. } in &heads {
            repair::write_copy(&*disk, *chunk, 0, bytes.clone())?;
            repair::place_copy(&*disk, *chunk, chunk_bytes)?;
        }
        Ok(heads.len())
    };
    log_renewal(blocking::run(renew).await);
}

fn log_renewal(result: io::Result<usize>) {
    match result {
        Ok(0) => {}
        Ok(chunks) => tracing::warn!(
            chunks,
            "this directory names objects that were replaced; using their later versions, which lack what was erased"
        ),
        Err(error) => tracing::debug!(%error, "failed to look for later versions of archived chunks"),
    }
}

/// Replaces outdated heads when a read misses their objects, until the node stops.
pub(crate) async fn run(node: Cluster) {
    while node.storage.archive.bucket().is_some() {
        sleep_until(node.next_tick(TICK)).await;
        if node.storage.archive.take_missed_object() {
            log_renewal(renew(&node).await);
            sleep(PAUSE).await;
        }
    }
}

/// Writes checkpoints and index files until a start does not need the archive; the sweep keeps it so. The node's
/// `session` begins after the first attempt, so that a node that has caught up can be restarted.
pub(crate) async fn cover_before(node: Cluster, session: impl Future<Output = ()>) {
    let Some(archived) = last_uncovered(&node).await else { return session.await };
    let applied = &node.applied_state;
    let attempt = || async {
        let written = applied.renew_checkpoints(true).await;
        let warn =
            |error: &io::Error| tracing::warn!(%error, "failed to write a checkpoint, so a restart needs the archive");
        written.inspect_err(warn).is_ok()
    };
    applied.view.wait_applied(archived).await;
    // An index file ends with an event, so it needs one of the entries that follow.
    drop(node.barrier().await);
    let mut is_written = attempt().await;
    let retrying = async {
        while !is_written || applied.index.written_next() <= archived {
            sleep(PAUSE).await;
            if !is_written || applied.index.recent_names() > 0 {
                is_written = attempt().await;
            }
        }
    };
    tokio::join!(session, retrying);
}

/// Returns the last archived entry, if a start has to read the archive.
async fn last_uncovered(node: &Cluster) -> Option<LogIndex> {
    let disk = node.storage.archive.bucket().map(|_| node.disk.clone())?;
    if !blocking::run(move || start_needs_archive(&*disk)).await.unwrap_or(true) {
        return None;
    }
    node.journal.chunks().into_iter().rfind(|chunk| node.journal.is_archived(chunk.first)).map(|chunk| chunk.last)
}

async fn renew(node: &Cluster) -> io::Result<usize> {
    let (Some(bucket), disk) = (node.config.storage.bucket.clone(), node.disk.clone()) else { return Ok(0) };
    let heads = blocking::run(move || Search::of_missing(&*bucket, Duration::MAX).run(&*disk)).await?;
    for LaterHead { chunk, replaces, bytes, hash, .. } in &heads {
        let _one = node.storage.copying.lock().await;
        // The sweep may have been faster.
        if node.journal.form(*chunk)? == *replaces {
            node.place_chunk(*chunk, bytes.clone(), *hash).await?;
        }
    }
    let is_replaced = |hash| heads.iter().any(|head| matches!(head.replaces, Form::Archived(_, old) if old == hash));
    node.storage.archive.retry(|hash| !is_replaced(hash));
    Ok(heads.len())
}
