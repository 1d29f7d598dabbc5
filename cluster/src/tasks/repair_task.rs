//! Repairs the chunks in which a running node finds damage, and stops the node if nothing can repair them (P8).

use std::{collections::BTreeSet, io, sync::Arc, time::Duration};

use evener_core::common::LogIndex;
use evener_store::{
    Damage, Frame,
    disk::Form,
    format::chunk::chunk_file,
    recovery::{log_match, repair::copy_file},
};
use tokio::{sync::Notify, time::timeout};

use super::scrub_task;
use crate::{
    blocking,
    catch_up::{
        damage_survey::{Finding, survey},
        log_copy::Source,
    },
    cluster::Cluster,
    propose::refusal::Unrepaired,
};

/// The delay before a repair that has failed is tried again.
const REPAIR_PAUSE: Duration = Duration::from_secs(5);
/// The most chunks that stay unsealed because the first of them is damaged: their apply results are in memory, and in
/// every checkpoint.
const UNSEALED_CHUNKS_MAX: usize = 16;

/// Repairs damaged chunks until the node stops.
pub(crate) async fn run(node: Cluster) {
    let found = Arc::new(Notify::new());
    let notify = found.clone();
    node.journal.set_damage_listener(Box::new(move || notify.notify_one()));
    let mut logged = BTreeSet::new();
    loop {
        let mut unrepaired = BTreeSet::new();
        for chunk in node.journal.damaged_chunks() {
            match repair(&node, chunk).await {
                Ok(()) => {
                    if is_open(&node, chunk) {
                        scrub_task::clear_tail(&node, u64::MAX).await;
                    }
                    tracing::warn!(file = chunk_file(chunk), "repaired a damaged chunk of the log");
                }
                Err(Failure::Retry(left)) if waits_too_long(&node, chunk) => return node.fail(left.why),
                Err(Failure::Retry(left)) => drop(unrepaired.insert(left)),
                Err(Failure::Stop(why)) => return node.fail(why),
            }
        }
        unrepaired.difference(&logged).for_each(|left| tracing::error!("{}", left.why));
        *node.unrepaired.lock() = unrepaired.last().cloned();
        logged = unrepaired;
        if logged.is_empty() {
            found.notified().await;
        } else {
            let _ = timeout(REPAIR_PAUSE, found.notified()).await;
        }
    }
}

/// Returns whether too many chunks wait for the repair of this one. A single node refuses appends instead.
fn waits_too_long(node: &Cluster, chunk: LogIndex) -> bool {
    let chunks = node.journal.chunks();
    let unsealed = chunks.iter().skip_while(|info| info.first < chunk).take_while(|info| info.hash.is_none());
    unsealed.count() > UNSEALED_CHUNKS_MAX && !node.other_peers().is_empty()
}

/// Why a chunk was not repaired.
enum Failure {
    /// A later attempt may succeed.
    Retry(Unrepaired),
    /// A running node cannot repair it.
    Stop(String),
}

/// Repairs a chunk from memory, then from one member after the other: each may have only some of its frames intact.
async fn repair(node: &Cluster, chunk: LogIndex) -> Result<(), Failure> {
    let _one = node.storage.copying.lock().await;
    let Some(mut damage) = patch(node, chunk).await? else { return Ok(()) };
    let (mut others, mut failure) = (node.other_peers(), String::new());
    for at in &others {
        let last = node.chunk(chunk).map(|info| info.last).min(node.journal.last_final());
        let Some(last) = last.filter(|last| *last >= chunk) else { break };
        // Without a limit of the rate: Raft may be waiting for the chunk, and stops the node after a minute.
        match Source::new(&node.links, at, 0).copy_chunk(&node.disk, chunk, Some(last)).await {
            Ok(_) if !is_of_same_log(node, chunk).await => {
                failure = format!(" (the copy from {at} has different entries than this node)");
                continue;
            }
            // If the copy cannot replace the chunk, its frames are used.
            Ok(_) => drop(replace(node, chunk).await),
            Err(why) => failure = format!(" (failed to copy it from {at}: {why})"),
        }
        let Some(left) = patch(node, chunk).await? else { return Ok(()) };
        damage = left;
    }
    if Some(damage.frame.unwrap_or(chunk)) > node.journal.last_final() {
        return Err(needs_start(node, chunk, "the damaged entry is not committed"));
    }
    if others.is_empty() {
        let Damage { file, offset, found, .. } = damage;
        return Err(no_copy(node, chunk, &format!("{file} is damaged at offset {offset}: {found}")));
    }
    Err(match survey(&node.links, &node.identity, &node.peer, &mut others, &damage).await {
        Finding::Waiting(why) => Failure::Retry(Unrepaired { stops_appends: false, why: why + &failure }),
        Finding::Majority(why) => Failure::Retry(Unrepaired { stops_appends: true, why: why + &failure }),
        Finding::Lost(why) => Failure::Stop(why),
    })
}

/// Replaces a sealed chunk with its copy. If an erasure has changed either, the frames of both are combined.
async fn replace(node: &Cluster, chunk: LogIndex) -> io::Result<()> {
    let journal = node.journal.clone();
    let replaced = blocking::run(move || journal.replace_chunk(chunk)).await;
    let has_versions = node.state().storage.round > LogIndex(0) || node.disk.form(&copy_file(chunk))? != Form::Plain;
    if replaced.is_ok() || !has_versions {
        return replaced;
    }
    let eraser = node.eraser().0;
    let mended = blocking::run(move || eraser.mend(chunk)).await?;
    node.place_chunk(chunk, mended.packed.bytes, mended.hash).await
}

/// Returns whether the copy of a chunk agrees with the chunk's intact frames; removes it otherwise.
async fn is_of_same_log(node: &Cluster, chunk: LogIndex) -> bool {
    let (disk, chunk_bytes, journal) = (node.disk.clone(), node.chunk_bytes(), node.journal.clone());
    let is_own = move |frame: &Frame| journal.term_at(frame.index) == Some(frame.term);
    let differs = blocking::run(move || log_match::discard_if_different(&*disk, chunk, chunk_bytes, is_own)).await;
    // A chunk that cannot be read is replaced only by one with its hash.
    !differs.is_ok_and(|difference| difference.is_some())
}

/// Repairs the frames that are in memory or in the copy of a chunk, and returns the first damage that is left.
async fn patch(node: &Cluster, chunk: LogIndex) -> Result<Option<Damage>, Failure> {
    let journal = node.journal.clone();
    let patched = blocking::write(move |done| journal.patch_chunk(chunk, done)).await;
    // A file that is missing or unreadable must be replaced, which is not possible while it is written.
    if let Err(error) = patched
        && is_open(node, chunk)
    {
        return Err(needs_start(
            node,
            chunk,
            &Damage::of(&error).map_or(error.to_string(), |damage| damage.found.clone()),
        ));
    }
    let journal = node.journal.clone();
    let verified = blocking::run(move || journal.verify_chunk(chunk).map(|()| journal.seal_full_chunks())).await;
    // Frames cannot be written into a packed file, and only a sealed chunk is replaced by a copy.
    let is_packed = || node.disk.form(&chunk_file(chunk)).is_ok_and(|form| form != Form::Plain);
    if verified.is_err() && is_open(node, chunk) && is_packed() {
        return Err(needs_start(node, chunk, "a packed chunk has taken its place"));
    }
    let damage = verified.err().map(io::Error::downcast).transpose();
    damage.map_err(|error| {
        let why = format!("failed to check the damaged {}: {error}", chunk_file(chunk));
        Failure::Retry(Unrepaired { stops_appends: node.other_peers().is_empty() && is_open(node, chunk), why })
    })
}

fn is_open(node: &Cluster, chunk: LogIndex) -> bool {
    node.chunk(chunk).is_some_and(|info| info.hash.is_none())
}

/// The failure of the only member. It keeps running: it might not start again, and then its intact events could not be
/// exported.
fn no_copy(node: &Cluster, chunk: LogIndex, damage: &str) -> Failure {
    let why = format!(
        "{damage}; no other member has a copy: export the events that are newer than the latest backup while this node \
         runs, then restore that backup with `evener restore`"
    );
    Failure::Retry(Unrepaired { stops_appends: is_open(node, chunk), why })
}

fn needs_start(node: &Cluster, chunk: LogIndex, why: &str) -> Failure {
    if node.other_peers().is_empty() {
        return no_copy(node, chunk, &format!("{} is damaged: {why}", chunk_file(chunk)));
    }
    Failure::Stop(format!(
        "{} is damaged, and cannot be repaired while the node runs: {why}; start the node again: it first copies the \
         chunk from the other members",
        chunk_file(chunk)
    ))
}
