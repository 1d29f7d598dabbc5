//! What the tasks for erasures and for the archive share, and their status.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use evener_core::{
    common::{ContextId, LogIndex, Position, Term},
    erasure::{
        ChunkRecord, Object, StorageChange,
        ownership::{Dispute, ObjectId, OwnershipChange},
    },
};
use evener_store::{
    archive::{Archive, Bucket, Reply},
    eraser::Eraser,
    recovery::{repair, verify},
};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep, sleep_until, timeout},
};

use super::Cluster;

/// The bytes that are written and synced at a time: a sync of the log may have to wait for them.
pub(crate) const STEP_BYTES: usize = 256 << 10;

/// How often a task looks for work if the state does not change, and how long it waits after a failure.
const TICK: Duration = Duration::from_secs(1);

/// The least time between two looks: the state may change with every entry.
const PAUSE: Duration = Duration::from_millis(50);

/// The time limit for downloading the head of an object.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);

/// A node's own part in erasures and in the archive.
#[derive(Default)]
pub(crate) struct LocalStorage {
    pub archive: Archive,
    /// Held while the copy of a chunk is written and placed.
    pub copying: tokio::sync::Mutex<()>,
    /// The chunks that are being examined or uploaded.
    pub examining: Mutex<BTreeSet<LogIndex>>,
    /// The uploads that have failed, with the hashes of their chunks. A retry needs no new announcement.
    pub failed_uploads: Mutex<BTreeMap<LogIndex, (ObjectId, u128)>>,
    /// The term in which this node has set a fence and may upload.
    pub writes_in: Mutex<Option<Term>>,
    /// Why this leader deletes nothing in the archive.
    pub dispute: Mutex<Option<Dispute>>,
    /// Since when this leader has seen each chunk wait for its first upload.
    pub backlog: Mutex<BTreeMap<LogIndex, Instant>>,
    /// The first bytes of a chunk that an operator sends from a backup.
    pub received: Mutex<(LogIndex, Vec<u8>)>,
    /// Whether this follower's disk has stopped writing the log.
    pub is_stalled: AtomicBool,
    pub other_readers: std::sync::OnceLock<OtherReaders>,
    /// The bytes by which packing and archiving have shortened its files.
    pub saved: AtomicU64,
    /// Why the last step of a duty has failed.
    failures: Mutex<BTreeMap<Duty, String>>,
}

/// Returns the processors whose tokens are not in the log: the name, the context and the lowest token of each.
pub type OtherReaders = Box<dyn Fn() -> BoxFuture<'static, Vec<(String, ContextId, Position)>> + Send + Sync>;

/// A recurring piece of work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Duty {
    Probe,
    Fence,
    Mend,
    Replace,
    Upload,
    Acknowledge,
    Survey,
    Examine,
    Sweep,
    Complete,
    Expire,
    Compact,
    CheckBaseline,
    Trim,
}

impl LocalStorage {
    pub(crate) fn new(archive: Archive) -> Self {
        Self { archive, ..Self::default() }
    }

    pub(crate) fn saved_bytes(&self) -> u64 {
        self.saved.load(Relaxed)
    }
}

/// The storage of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StorageStatus {
    /// The bytes of the whole log, as it was written.
    pub log_bytes: u64,
    /// The bytes of its files on this node.
    pub local_bytes: u64,
    /// The bytes of the objects in the archive.
    pub archived_bytes: u64,
    /// Why this node cannot read or write the archive.
    pub archive_failure: Option<String>,
    /// Why this node cannot do its part of an erasure, or drop archived chunks.
    pub erasure_failure: Option<String>,
    /// Why this leader deletes nothing in the archive.
    pub archive_dispute: Option<String>,
    /// The objects that are missing or have wrong bytes.
    pub damaged_objects: u64,
    /// The longest time for which this leader has seen a chunk wait for its first upload.
    pub archive_backlog: Option<Duration>,
}

/// Sends a request to a bucket, and returns the reply.
pub(crate) async fn request<T: Send + 'static>(send: impl FnOnce(Reply<T>)) -> io::Result<T> {
    let (reply, result) = oneshot::channel();
    send(Box::new(move |result| drop(reply.send(result))));
    result.await.map_err(io::Error::other)?
}

impl Cluster {
    /// Returns the status of this node's storage.
    #[must_use]
    pub fn storage_status(&self) -> StorageStatus {
        let (log_bytes, failures) = (self.journal.log_bytes(), self.storage.failures.lock().clone());
        let of_archive = failures.range(..=Duty::Upload).next().map(|(_, why)| why.clone());
        let archived = |(_, record): &(_, ChunkRecord)| record.object.as_ref().map_or(0, |object| object.bytes);
        let archived_bytes = self.state().storage.chunks.values().map(archived).sum();
        let (damaged_objects, dispute) =
            (self.state().safeguards.ownership.damaged.len() as u64, *self.storage.dispute.lock());
        StorageStatus {
            damaged_objects,
            archive_dispute: dispute.map(|dispute| self.describe_dispute(dispute)),
            archive_backlog: self.storage.backlog.lock().values().min().map(Instant::elapsed),
            log_bytes,
            local_bytes: log_bytes.saturating_sub(self.storage.saved_bytes()),
            archived_bytes,
            archive_failure: of_archive.or_else(|| self.storage.archive.failure()),
            erasure_failure: failures.range(Duty::Acknowledge..).next().map(|(_, why)| why.clone()),
        }
    }

    /// Makes retention periods wait for further processors. The first call sets them.
    pub fn provide_other_readers(&self, readers: OtherReaders) {
        drop(self.storage.other_readers.set(readers));
    }

    /// Returns the bucket of the archive, unless this node must not use it.
    pub(crate) fn bucket(&self) -> io::Result<&Arc<dyn Bucket>> {
        let (state, own) = (self.state(), self.config.storage.bucket.as_ref());
        let is_used = state.storage.has_objects();
        let location = state.storage.archive.as_deref().unwrap_or_default();
        own.filter(|own| !is_used || own.location() == location).ok_or_else(|| {
            io::Error::other(format!("the cluster's archive is {location}; set `archive` to that on this node"))
        })
    }

    /// Downloads and verifies the head of an object.
    pub(crate) async fn fetch_head(&self, chunk: LogIndex, round: LogIndex, object: &Object) -> io::Result<Bytes> {
        let (bucket, name) = (self.bucket()?, self.name_of_object(ObjectId { chunk, round, upload: object.upload }));
        let head = timeout(HEAD_TIMEOUT, request(|reply| bucket.get(&name, 0..object.head_bytes, reply))).await;
        Err(io::Error::other(match head {
            Ok(Ok(head)) if verify::hash(&head) == object.head_hash => return Ok(head),
            Ok(Ok(_)) => format!("the bucket has sent wrong bytes of {name}"),
            Ok(Err(error)) => format!("failed to download {name}: {error}"),
            Err(_) => format!("the bucket has not sent {name} within {HEAD_TIMEOUT:?}"),
        }))
    }

    /// Returns an eraser for the current round, and that round.
    pub(crate) fn eraser(&self) -> (Eraser, LogIndex) {
        let state = self.state();
        (Eraser::of(self.events.clone(), &state), state.storage.round)
    }

    /// Replaces a sealed chunk with a version that has this file and hash. The caller holds `copying`.
    pub(crate) async fn place_chunk(&self, chunk: LogIndex, file: Bytes, hash: u128) -> io::Result<()> {
        let (free, needed) = (self.disk.space()?.free, file.len() as u64);
        if free < needed {
            let why = format!("rewriting chunk {chunk} needs {needed} bytes, and {free} are free");
            return Err(io::Error::new(io::ErrorKind::StorageFull, why));
        }
        let background = &self.applied_state.background;
        for offset in (0..file.len()).step_by(STEP_BYTES) {
            let (disk, part) = (self.disk.clone(), file.slice(offset..file.len().min(offset + STEP_BYTES)));
            self.pace(part.len() as u64).await;
            background.run(move || repair::write_copy(&*disk, chunk, offset as u64, part)).await?;
        }
        let journal = self.journal.clone();
        background.run(move || journal.place_version(chunk, hash)).await
    }

    /// Waits for as long as working on this many bytes may take.
    pub(crate) async fn pace(&self, bytes: u64) {
        if let Some(micros) = (bytes * 1_000_000).checked_div(self.config.storage.bytes_per_second) {
            sleep(Duration::from_micros(micros)).await;
        }
    }

    /// Proposes a step of a duty. If that fails, the duty finds in the state that the step is still due.
    pub(crate) async fn report(&self, change: StorageChange) -> bool {
        let result = self.change_storage(change).await;
        result.inspect_err(|error| tracing::debug!(%error, "failed to record a change of storage")).is_ok()
    }

    /// Calls [`report`](Self::report) for a change of the archive's ownership.
    pub(crate) async fn report_ownership(&self, change: OwnershipChange) -> bool {
        self.report(StorageChange::Ownership(change)).await
    }

    /// Returns whether this node leads, and its state is that of its cluster.
    pub(crate) fn leads_storage(&self) -> bool {
        self.leads() && self.is_current()
    }

    /// Records the result of a step of a duty, and waits until the next one is due.
    pub(crate) async fn rest(&self, duty: Duty, result: io::Result<()>) {
        let mut changes = self.changes();
        if let Err(error) = result {
            let before = self.storage.failures.lock().insert(duty, error.to_string());
            if before.is_none() {
                tracing::warn!(?duty, %error, "erasing or archiving cannot continue; trying again");
            }
            return sleep(TICK).await;
        }
        self.storage.failures.lock().remove(&duty);
        tokio::select! {
            biased;
            Ok(()) = changes.changed() => sleep(PAUSE).await,
            () = sleep_until(self.next_tick(TICK)) => {}
        }
    }

    /// Returns whether this node has applied the log up to its own session, so that the state is that of its cluster,
    /// and whether that state is upgraded.
    pub(crate) fn is_current(&self) -> bool {
        let session = if self.proposer.is_upgraded() { *self.session.borrow() } else { None };
        session.is_some() && self.state().sessions.get(&self.me()).map(|known| known.session) == session
    }
}
