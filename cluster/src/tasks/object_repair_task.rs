//! Every node checks that it can read the archive, and uploads the chunks again whose objects are damaged (P8).

use std::{collections::BTreeMap, io, time::Duration};

use evener_core::{
    backoff::doubled,
    common::LogIndex,
    erasure::{
        StorageChange,
        loss::LossChange,
        ownership::{ObjectId, OwnershipChange},
    },
};
use evener_store::{archive::Unavailable, disk::Form, format::chunk::chunk_file_bytes_max, recovery::verify};
use tokio::time::Instant;

use crate::cluster::{
    Cluster,
    storage::{Duty, request},
};

/// How often each node checks that it can read the archive.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);

/// The delay after a repair that has failed. It doubles up to the maximum, since each attempt downloads the object.
const RETRY_FIRST: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(300);

/// How long a leader without a chunk leaves its repair to the members that have it.
const MEMBERS_WAIT: Duration = Duration::from_secs(8);

/// The time and the delay of the next attempt, for each chunk and whether this node has its frames.
type Retries = BTreeMap<(LogIndex, bool), (Instant, Duration)>;

/// Runs until the node stops.
pub(crate) async fn run(node: Cluster) {
    let probing = async {
        let mut probed = None;
        loop {
            node.rest(Duty::Probe, probe(&node, &mut probed).await).await;
        }
    };
    let mending = async {
        let (mut retries, mut overruled) = (Retries::new(), 0);
        loop {
            // An operator has ended the dispute that may have kept this node from uploading.
            if std::mem::replace(&mut overruled, node.state().safeguards.ownership.overruled) != overruled {
                retries.clear();
            }
            node.rest(Duty::Mend, mend_all(&node, &mut retries).await).await;
        }
    };
    tokio::join!(probing, mending);
}

async fn probe(node: &Cluster, probed: &mut Option<Instant>) -> io::Result<()> {
    let is_used = node.config.storage.bucket.is_some() || node.state().storage.has_objects();
    if !is_used || !node.is_current() || probed.is_some_and(|at| at.elapsed() < PROBE_INTERVAL) {
        return Ok(());
    }
    node.reach_bucket().await?;
    *probed = Some(Instant::now());
    let mut unreadable = None;
    node.storage.archive.retry(|hash| {
        unreadable = node.state().storage.objects().find(|(_, it)| it.head_hash == hash).map(|(id, _)| id.chunk);
        unreadable.is_some()
    });
    match unreadable.filter(|chunk| !node.has_damaged_object(*chunk)) {
        Some(chunk) => node.verify_object(chunk).await.map(drop),
        None => Ok(()),
    }
}

async fn mend_all(node: &Cluster, retries: &mut Retries) -> io::Result<()> {
    let damaged = node.state().safeguards.ownership.damaged.clone();
    retries.retain(|(chunk, _), _| damaged.contains(chunk));
    if damaged.is_empty() {
        *node.storage.received.lock() = Default::default();
    }
    for chunk in damaged {
        let has_frames = !node.journal.is_archived(chunk);
        node.withdraw_lack(chunk).await;
        // The leader goes first, so that members rarely upload the same chunk at once.
        let first = Instant::now() + if node.leads() { Duration::ZERO } else { RETRY_FIRST };
        let (due, delay) = retries.entry((chunk, has_frames)).or_insert((first, RETRY_FIRST));
        let repairs = has_frames || node.leads();
        if Instant::now() < *due || !node.is_current() || !(repairs || owes_report(node, chunk)) {
            continue;
        }
        // A copy of the cluster must not bring back what the original has erased.
        let may_upload = node.dispute(&node.markers().await?, None).is_none_or(|it| it.allows_uploads(false));
        // Without the frames, reads may find them in the cache, or in another version of the object.
        let result = mend(node, chunk, may_upload && repairs && (has_frames || *delay >= MEMBERS_WAIT)).await;
        (*due, *delay) = (Instant::now() + *delay, doubled(*delay, 1, RETRY_MAX));
        unless_unavailable(result)?;
    }
    Ok(())
}

fn unless_unavailable(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if Unavailable::of(&error).is_some() { Ok(()) } else { Err(error) })
}

/// Returns whether the log has yet to learn that this node has only the head of a chunk.
fn owes_report(node: &Cluster, chunk: LogIndex) -> bool {
    node.journal.is_archived(chunk) && !node.state().losses.lacking.contains(&(chunk, node.me()))
}

/// Replaces the objects that are given up, after a last attempt to repair each.
pub(super) async fn replace_lost(node: &Cluster) -> io::Result<()> {
    let (given_up, writes_in) = (node.state().losses.given_up.clone(), *node.storage.writes_in.lock());
    for chunk in given_up.into_iter().filter(|_| writes_in.is_some_and(|term| node.leads_in(term))) {
        unless_unavailable(mend(node, chunk, true).await)?;
        let lost = node.object(chunk).filter(|(id, _)| node.state().may_stand_in(*id));
        if let Some((id, object)) = lost.filter(|_| node.journal.is_archived(chunk)) {
            node.replace_object(id, &object).await?;
        }
    }
    Ok(())
}

async fn mend(node: &Cluster, chunk: LogIndex, uploads: bool) -> io::Result<()> {
    let Some((id, object)) = node.object(chunk).filter(|_| node.has_damaged_object(chunk)) else { return Ok(()) };
    let is_intact = node.download_head(id, &object).await?.is_some();
    if !is_intact && owes_report(node, chunk) {
        node.report(StorageChange::Loss(LossChange::Lacks(node.me(), id))).await;
    }
    if !is_intact && uploads {
        take_earlier_version(node, chunk).await?;
    }
    // A read that misses the object may have switched to a stand-in that is not recorded yet. That is no repair.
    let has_other_head = matches!(node.journal.form(chunk)?, Form::Archived(_, hash) if hash != object.head_hash);
    let uploads = uploads && !(has_other_head && node.state().losses.given_up.contains(&chunk));
    if is_intact || (uploads && put_again(node, id, object.head_hash).await?) {
        node.report_ownership(OwnershipChange::Intact(id)).await;
    } else if uploads {
        node.examine(chunk, true).await?;
    }
    Ok(())
}

/// Gives a node with only the head of a chunk its frames, if the bucket still has an object that was replaced.
async fn take_earlier_version(node: &Cluster, chunk: LogIndex) -> io::Result<()> {
    let earlier: Vec<_> = node.state().obsolete_objects().map(|(id, _)| id).filter(|id| id.chunk == chunk).collect();
    for id in earlier.into_iter().rev() {
        if node.journal.is_archived(chunk)
            && let Some(&bytes) = node.inventory().await?.listed.get(&id)
            && (1..=chunk_file_bytes_max(node.chunk_bytes())).contains(&bytes)
        {
            let (bucket, name) = (node.bucket()?, node.name_of_object(id));
            let file = request(|reply| bucket.get(&name, 0..bytes, reply)).await?;
            if let Err(error) = node.receive_chunk(chunk, 0, &file, true).await {
                tracing::warn!(object = name, %error, "failed to use an earlier version of a damaged object");
            }
        }
    }
    Ok(())
}

/// Uploads an object under its old name, which all heads have. Returns `false` if an erasure has changed its bytes.
async fn put_again(node: &Cluster, id: ObjectId, head_hash: u128) -> io::Result<bool> {
    let (mut eraser, name) = (node.eraser().0, node.name_of_object(id));
    let packed = node.applied_state.background.run(move || eraser.rewrite(id.chunk, &name)).await?.packed;
    if verify::hash(&packed.bytes[..packed.head_bytes]) != head_hash {
        return Ok(false);
    }
    node.pace(node.put_object(id, packed).await?.bytes).await;
    tracing::warn!(object = node.name_of_object(id), "uploaded a damaged object of the archive again");
    Ok(true)
}
