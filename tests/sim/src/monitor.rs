//! Checks the logs and states of the nodes during a run. The first violation ends the run, so that the trace ends near
//! its cause.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use evener_cluster::Cluster;
use evener_core::{
    common::{Epoch, LogIndex, NodeId},
    state::State,
};
use evener_store::{
    ChunkDisk, Disk,
    archive::{Archive, MemoryBucket},
    disk::FaultyDisk,
    encoding::codec,
};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use xxhash_rust::xxh3::xxh3_64;

use super::{log_cursor::LogCursor, trace::Trace};
use crate::oracle::{Violation, committed::CommittedLog, log_matching::LogMatching, owner, states::StateHashes};

/// A running node is checked at the applied indexes that are multiples of this, so that states can be compared.
const CHECK_INTERVAL_ENTRIES: u64 = 64;

/// The oracles that are checked during a run. Clones share them.
#[derive(Clone)]
pub struct Monitor {
    inner: Arc<Mutex<Inner>>,
    /// The archive of the run.
    pub bucket: Arc<MemoryBucket>,
    trace: Trace,
    broken: CancellationToken,
}

#[derive(Default)]
struct Inner {
    matching: LogMatching,
    committed: CommittedLog,
    states: StateHashes,
    /// The end of the committed entries that were checked, by node.
    cursors: BTreeMap<String, LogCursor>,
    violations: Vec<Violation>,
    loans: BTreeSet<(Epoch, NodeId)>,
    disabled: bool,
}

impl Monitor {
    /// Creates the monitor of a run.
    #[must_use]
    pub fn new(trace: &Trace) -> Self {
        Self { inner: Arc::default(), bucket: Arc::default(), trace: trace.clone(), broken: CancellationToken::new() }
    }

    /// Checks a node that has just started: first its whole log, then regularly what is new.
    pub async fn watch(self, node: Cluster, disk: FaultyDisk) {
        self.check_all(&node, &disk);
        let mut applied = node.applied();
        while applied.changed().await.is_ok() {
            self.inner.lock().loans.extend(loans(&node.state()));
            if applied.borrow().index.0.is_multiple_of(CHECK_INTERVAL_ENTRIES) {
                self.check_new(&node, &disk);
            }
        }
    }

    /// Checks the state and the whole log of a node.
    pub fn check_all(&self, node: &Cluster, disk: &FaultyDisk) {
        self.inner.lock().cursors.remove(node.name());
        self.check_new(node, disk);
    }

    /// Checks the state of a node, and the entries that were not committed at its last check.
    pub fn check_new(&self, node: &Cluster, disk: &FaultyDisk) {
        let mut inner = self.inner.lock();
        if inner.disabled {
            return;
        }
        let found =
            [inner.check_log(node, &self.chunks(disk)), inner.check_state(node), owner::check_epochs(&node.state())];
        drop(inner);
        self.report(found.into_iter().flatten());
    }

    /// Returns a disk on which all chunks look plain, whatever fault the bucket has.
    #[must_use]
    pub fn chunks(&self, disk: &FaultyDisk) -> ChunkDisk {
        let bucket = MemoryBucket { objects: self.bucket.objects.lock().clone().into(), ..MemoryBucket::default() };
        ChunkDisk::new(Arc::new(disk.clone()), Archive::new(Some(Arc::new(bucket)), 0))
    }

    /// Stops checking logs and states, before a fault that is beyond the promises.
    pub fn disable(&self) {
        self.inner.lock().disabled = true;
    }

    /// Records violations, which end the run.
    pub fn report(&self, violations: impl IntoIterator<Item = Violation>) {
        for violation in violations {
            self.trace.record(&violation);
            self.inner.lock().violations.push(violation);
            self.broken.cancel();
        }
    }

    /// Returns the epochs of the claims that were seen to lend a sequence, each with its borrower.
    #[must_use]
    pub fn loans(&self) -> Vec<(Epoch, NodeId)> {
        self.inner.lock().loans.iter().copied().collect()
    }

    /// Waits for the first violation.
    pub async fn broken(&self) {
        self.broken.cancelled().await;
    }

    /// Returns the violations in the order in which they were found.
    #[must_use]
    pub fn violations(&self) -> Vec<Violation> {
        self.inner.lock().violations.clone()
    }
}

impl Inner {
    fn check_log(&mut self, node: &Cluster, disk: &dyn Disk) -> Option<Violation> {
        let (name, committed) = (node.name(), last_committed_on_disk(node));
        let checked = self.cursors.entry(name.into()).or_insert_with(|| LogCursor::new(node.chunk_bytes()));
        let mut cursor = *checked;
        loop {
            let previous = cursor.previous;
            let entry = cursor.read(disk)?;
            let mut found = None;
            if Some(entry.index) <= committed {
                *checked = cursor;
                found = self.committed.check(name, &entry);
            }
            if let Some(violation) = found.or_else(|| self.matching.check(name, previous, &entry)) {
                return Some(violation);
            }
        }
    }

    fn check_state(&mut self, node: &Cluster) -> Option<Violation> {
        let (applied, hash) =
            node.with_state(|state, applied| (applied, xxh3_64(&codec::encode_image(&state.without_erasable()))));
        self.states.check(node.name(), applied, hash)
    }
}

fn loans(state: &State) -> impl Iterator<Item = (Epoch, NodeId)> {
    state.processors.values().flat_map(|processor| {
        let lent = processor.set_aside.iter().filter_map(|(sequence, it)| Some((sequence, it.loan?.node)));
        lent.filter_map(|(sequence, node)| Some((processor.segment_of(sequence.hash())?.1.claim.epoch, node)))
    })
}

/// Returns the last entry that a node has both synced and seen committed. Beyond the synced entries, its files may
/// still have entries of a former leader.
#[must_use]
pub fn last_committed_on_disk(node: &Cluster) -> Option<LogIndex> {
    let status = node.status();
    status.committed.min(status.durable)
}
