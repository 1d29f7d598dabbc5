//! The leader examines the chunks that rounds wait for, uploads new chunks to the archive, and completes erasures.
//!
//! Local chunks, archived chunks and new uploads have a loop each, so that none waits for the backlog of another.

use std::{collections::BTreeMap, io, time::Duration};

use evener_core::{
    common::LogIndex,
    erasure::{Stage, StorageChange},
};
use tokio::time::{Instant, sleep};

use crate::cluster::{Cluster, storage::Duty};

/// A pass begins once no erasure has come for this long, so that erasures share their rewrites.
const QUIET_TIME: Duration = Duration::from_secs(1);

/// For the same reason, the pause after a pass is this many times as long as the pass.
const PAUSE_FACTOR: u32 = 10;

/// The longest time for which either delays a pass.
const SHARING_WAIT_MAX: Duration = Duration::from_secs(10);

/// The failures after which a pass ends: each may have waited for the bucket.
const UPLOAD_FAILURES_MAX: u32 = 2;

/// How often each chunk that is due has failed.
type Failures = BTreeMap<LogIndex, u64>;

/// Runs until the node stops.
pub(crate) async fn run(node: Cluster) {
    let uploading = async {
        let mut failed = Failures::new();
        loop {
            node.rest(Duty::Upload, pass(&node, Duty::Upload, &mut failed).await).await;
        }
    };
    let completing = async {
        loop {
            note_backlog(&node);
            complete(&node).await;
            node.rest(Duty::Complete, Ok(())).await;
        }
    };
    tokio::join!(erase(&node, Duty::Examine), erase(&node, Duty::Replace), uploading, completing);
}

/// Makes passes over the chunks that rounds wait for.
async fn erase(node: &Cluster, duty: Duty) {
    let (mut not_before, mut failed) = (Instant::now(), Failures::new());
    loop {
        if !may_work(node, duty) || due(node, duty).is_empty() {
            node.rest(duty, Ok(())).await;
            continue;
        }
        let latest = || node.state().storage.erasures.last().map(|erasure| erasure.index);
        let deadline = Instant::now() + SHARING_WAIT_MAX;
        while Instant::now() < deadline {
            let before = latest();
            sleep(QUIET_TIME).await;
            if latest() == before && Instant::now() >= not_before {
                break;
            }
        }
        let begun = Instant::now();
        let result = pass(node, duty, &mut failed).await;
        not_before = Instant::now() + SHARING_WAIT_MAX.min(begun.elapsed() * PAUSE_FACTOR);
        node.rest(duty, result).await;
    }
}

fn may_work(node: &Cluster, duty: Duty) -> bool {
    let writes_in = *node.storage.writes_in.lock();
    node.leads_storage() && (duty == Duty::Examine || writes_in.is_some_and(|term| node.leads_in(term)))
}

fn is_due(node: &Cluster, duty: Duty, chunk: LogIndex) -> bool {
    let is_awaited = node.state().storage.unexamined.contains_key(&chunk);
    match node.object(chunk) {
        // Its repair examines a chunk whose object is damaged.
        Some(_) => duty == Duty::Replace && is_awaited && !node.has_damaged_object(chunk),
        None => duty == Duty::Upload || (duty == Duty::Examine && is_awaited),
    }
}

/// Returns the chunks of a duty, beginning with those that have waited longest.
fn due(node: &Cluster, duty: Duty) -> Vec<LogIndex> {
    let mut chunks: Vec<_> = if duty == Duty::Upload {
        // Every start reads the first entry, so its chunk stays on the nodes.
        let sealed = node.journal.chunks().into_iter().skip(1).filter(|chunk| chunk.hash.is_some());
        sealed.map(|chunk| (chunk.first, chunk.first)).collect()
    } else {
        node.state().storage.unexamined.iter().map(|(chunk, round)| (*round, *chunk)).collect()
    };
    chunks.sort_unstable();
    chunks.into_iter().map(|(_, chunk)| chunk).filter(|chunk| is_due(node, duty, *chunk)).collect()
}

/// Examines the chunks of a duty. A failure of one does not hold up the others.
async fn pass(node: &Cluster, duty: Duty, failed: &mut Failures) -> io::Result<()> {
    let (uploads, mut failures, mut result) = (duty != Duty::Examine, 0, Ok(()));
    let mut chunks = if may_work(node, duty) { due(node, duty) } else { Vec::new() };
    // Some chunks fail until an operator acts, and would otherwise end every pass.
    failed.retain(|chunk, _| is_due(node, duty, *chunk));
    chunks.sort_by_key(|chunk| failed.get(chunk));
    for chunk in chunks {
        // Examining a chunk is slow, so stop if the result could not be uploaded or recorded.
        if !may_work(node, duty) || (uploads && (failures >= UPLOAD_FAILURES_MAX || node.reach_bucket().await.is_err()))
        {
            break;
        }
        if is_due(node, duty, chunk)
            && let Err(error) = node.examine(chunk, uploads).await
        {
            (failures, result) = (failures + 1, Err(error));
            *failed.entry(chunk).or_default() += 1;
        }
    }
    result
}

fn note_backlog(node: &Cluster) {
    let archives = node.leads_storage() && node.config.storage.bucket.is_some();
    let waiting = if archives { due(node, Duty::Upload) } else { Vec::new() };
    let (now, mut backlog) = (Instant::now(), node.storage.backlog.lock());
    *backlog = waiting.into_iter().map(|chunk| (chunk, backlog.get(&chunk).copied().unwrap_or(now))).collect();
}

/// Completes the erasures that all members have swept, and whose replaced objects are deleted.
async fn complete(node: &Cluster) {
    if !node.leads_storage() {
        return;
    }
    let done = node.with_state(|state, _| {
        let was_tried = state.storage.archive.is_some() && node.config.storage.bucket.is_some();
        let undeleted = match was_tried || state.storage.has_objects() {
            // Before the first fence, the log does not know what the bucket has.
            true if state.safeguards.ownership.fences.is_empty() => Some(LogIndex(0)),
            true => state.obsolete_objects().map(|(_, since)| since).min(),
            false => None,
        };
        let swept = state.swept_by_all();
        let done = state.storage.erasures.iter().filter_map(|erasure| match erasure.stage {
            Stage::Rewriting(due) if due <= swept && undeleted.is_none_or(|since| due < since) => Some(due),
            _ => None,
        });
        done.max()
    });
    if let Some(done) = done {
        node.report(StorageChange::Complete(done)).await;
    }
}
