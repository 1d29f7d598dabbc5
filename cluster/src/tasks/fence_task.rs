//! The leader watches the archive for another copy of the cluster, sets fences, and deletes obsolete objects. The rules
//! are in [`ownership`](evener_core::erasure::ownership).

use std::{collections::BTreeMap, io, time::Duration};

use evener_core::{
    common::{LogIndex, Term},
    erasure::{
        StorageChange,
        ownership::{Dispute, Markers, ObjectId, OwnershipChange},
    },
};
use tokio::time::Instant;

use crate::cluster::{Cluster, objects::Inventory, storage::Duty};

/// The least time between two looks at the markers. The next look follows within a second of it.
const WATCH_INTERVAL: Duration = Duration::from_millis(2_500);

/// How often the leader compares all objects with the log.
const INVENTORY_INTERVAL: Duration = Duration::from_secs(3_600);

/// How often the leader renews its fence while the log grows, so that a snapshot of its disk finds a later one.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(60);

/// The least that is left of a grace period after the bucket has failed.
const GRACE_AFTER_FAILURE: Duration = Duration::from_secs(15);

/// Runs until the node stops.
pub(crate) async fn run(node: Cluster) {
    let mut writer = Writer::default();
    loop {
        let is_used = node.config.storage.bucket.is_some();
        let term = node.leadership.borrow().term;
        let overruled = node.state().safeguards.ownership.overruled;
        if !node.leads_in(term) || (writer.term, writer.overruled) != (term, overruled) {
            writer = Writer { term, overruled, ..Writer::default() };
            (*node.storage.writes_in.lock(), *node.storage.dispute.lock()) = (None, None);
        }
        let result = if is_used && node.leads_storage() { writer.step(&node).await } else { Ok(()) };
        if result.is_err() {
            // Another copy may not have reached the bucket either, so it gets time to object afterwards.
            let earliest = Instant::now() + node.config.storage.grace.min(GRACE_AFTER_FAILURE);
            writer.waiting.values_mut().for_each(|end| *end = earliest.max(*end));
        }
        if is_used && node.is_current() {
            report_directory(&node).await;
        }
        node.rest(Duty::Fence, result).await;
    }
}

/// Records this node's site, once the present leader has shown by its fence that the cluster is no copy.
/// So a single member can move to another disk.
async fn report_directory(node: &Cluster) {
    let Some(own) = node.site().map(|site| site.id(node.state().level)) else { return };
    let is_due = || {
        let term = node.leadership.borrow().term;
        let ownership = &node.state().safeguards.ownership;
        ownership.term == term && ownership.directories.get(&node.me()) != Some(&own)
    };
    if is_due() && node.barrier().await.is_ok() && is_due() {
        node.report_ownership(OwnershipChange::Directory(node.me(), own)).await;
    }
}

/// What a leader knows during one term, until an operator overrules it.
#[derive(Default)]
struct Writer {
    term: Term,
    overruled: u64,
    /// When it has last read the markers, listed all objects, and set a fence.
    watched: Option<Instant>,
    listed: Option<Instant>,
    fenced: Option<Instant>,
    /// The last entry of the log when it set that fence.
    fenced_entry: LogIndex,
    unannounced: Option<ObjectId>,
    /// Objects that may be deleted and were in the last listing, which includes those that have arrived late.
    strays: Vec<ObjectId>,
    /// The objects to delete, each with the end of its grace period.
    waiting: BTreeMap<ObjectId, Instant>,
}

fn is_over(since: Option<Instant>, time: Duration) -> bool {
    since.is_none_or(|since| since.elapsed() >= time)
}

impl Writer {
    async fn step(&mut self, node: &Cluster) -> io::Result<()> {
        let grace = node.config.storage.grace;
        let ripe: Vec<_> = self.waiting.iter().filter(|(_, end)| **end <= Instant::now()).map(|(id, _)| *id).collect();
        let is_disputed = node.storage.dispute.lock().is_some();
        let is_urgent =
            !is_disputed && (self.fenced.is_none() || !ripe.is_empty() || !self.next_batch(node).is_empty());
        if !is_urgent && !is_over(self.watched, WATCH_INTERVAL) {
            return Ok(());
        }
        let location = node.bucket()?.location();
        if node.state().storage.archive.as_ref() != Some(&location) {
            node.reach_bucket().await?;
            node.change_storage(StorageChange::Archive(location)).await.map_err(io::Error::other)?;
        }
        if !ripe.is_empty() || is_over(self.listed, INVENTORY_INTERVAL) {
            self.take_inventory(node).await?;
        }
        let markers = node.markers().await?;
        if !node.leads_in(self.term) {
            return Ok(());
        }
        let dispute = self.judge(node, &markers).await?;
        if dispute.is_none() {
            self.delete(node, ripe).await?;
        }
        let batch = if dispute.is_none() { self.next_batch(node) } else { Vec::new() };
        let begins = self.fenced.is_none() && dispute.is_none_or(|dispute| dispute.allows_uploads(false));
        let last = || node.with_state(|_, last| last);
        let renews = dispute.is_none() && is_over(self.fenced, RENEWAL_INTERVAL) && last() > self.fenced_entry;
        if (begins || renews || !batch.is_empty()) && node.set_fence(&markers, self.term).await?.is_some() {
            self.fenced_entry = last();
            (self.fenced, *node.storage.writes_in.lock()) = (Some(Instant::now()), Some(self.term));
            self.waiting.extend(batch.into_iter().map(|id| (id, Instant::now() + grace)));
            self.strays.clear();
        }
        self.watched = Some(Instant::now());
        Ok(())
    }

    /// Returns the objects whose grace period should begin. While more are being replaced, they share a fence.
    fn next_batch(&self, node: &Cluster) -> Vec<ObjectId> {
        let state = node.state();
        if !state.storage.unexamined.is_empty() && !is_over(self.fenced, node.config.storage.grace) {
            return Vec::new();
        }
        let all = state.obsolete_objects().map(|(id, _)| id).chain(self.strays.iter().copied());
        all.filter(|id| !self.waiting.contains_key(id) && state.may_delete(*id)).collect()
    }

    async fn take_inventory(&mut self, node: &Cluster) -> io::Result<()> {
        let Inventory { listed, mut unannounced, missing } = node.inventory().await?;
        let (is_first, round) = node.with_state(|it, _| (it.safeguards.ownership.fences.is_empty(), it.storage.round));
        // Earlier releases announce nothing. What they have left is of chunks and rounds that this log has.
        if is_first && missing.is_empty() {
            let sealed: Vec<_> = node.journal.chunks().iter().filter_map(|it| it.hash.and(Some(it.first))).collect();
            if unannounced.iter().all(|id| id.round <= round && sealed.binary_search(&id.chunk).is_ok()) {
                node.report_objects(OwnershipChange::Inherit, &std::mem::take(&mut unannounced)).await?;
            }
        }
        node.report_damaged(missing).await?;
        self.strays = node.with_state(|state, _| listed.into_keys().filter(|id| state.may_delete(*id)).collect());
        (self.unannounced, self.listed) = (unannounced.first().copied(), Some(Instant::now()));
        Ok(())
    }

    /// Returns the dispute, after stopping what it forbids and objecting to another log's fence.
    async fn judge(&mut self, node: &Cluster, markers: &Markers) -> io::Result<Option<Dispute>> {
        let (dispute, was_writing) = (node.dispute(markers, self.unannounced), self.fenced.is_some());
        let before = std::mem::replace(&mut *node.storage.dispute.lock(), dispute);
        let Some(dispute) = dispute else { return Ok(None) };
        if before.is_none() {
            let why = node.describe_dispute(dispute);
            tracing::error!(why, "nothing is deleted in the archive until an operator decides; see `evener doctor`");
        }
        self.waiting.clear();
        if !dispute.allows_uploads(was_writing) {
            (self.fenced, *node.storage.writes_in.lock()) = (None, None);
        }
        if let Dispute::Superseded(number) = dispute
            && !markers.objections.contains(&(number, was_writing))
        {
            node.object_to(number, was_writing).await?;
        }
        Ok(Some(dispute))
    }

    async fn delete(&mut self, node: &Cluster, ripe: Vec<ObjectId>) -> io::Result<()> {
        let (mut deleted, mut result) = (Vec::new(), Ok(()));
        // A long list must not keep this leader from seeing, or objecting to, another one.
        let deadline = Instant::now() + WATCH_INTERVAL;
        for id in ripe {
            assert!(self.waiting[&id] <= Instant::now(), "another copy has had time to object");
            // This records any damage that its successor has got since the upload, which forbids the deletion.
            let deletion = async {
                node.verify_object(id.chunk).await?;
                node.delete_object(id).await
            };
            result = deletion.await.map(|is_deleted| deleted.extend(is_deleted.then_some(id)));
            if result.is_ok() {
                self.waiting.remove(&id);
                self.strays.retain(|stray| *stray != id);
            }
            if result.is_err() || Instant::now() >= deadline {
                break;
            }
        }
        node.report_objects(OwnershipChange::Deleted, &deleted).await.and(result)
    }
}
