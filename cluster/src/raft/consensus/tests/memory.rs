//! The bytes of entries that a node holds while it catches up.

use evener_store::{JournalSettings, format::frame::FRAME_HEADER_BYTES};
use openraft::RaftLogReader;

use super::*;
use crate::raft::{
    log::READ_BYTES_MAX,
    receive_window::RECEIVED_BYTES_MAX,
    types::{Entry, log_id},
};

/// The size of a frame. A read of whole frames that ends exactly at its limit reads none of them twice.
const ENTRY_BYTES: usize = 256 << 10;
/// The number of entries that the node has missed. Their bytes are twice the highest limit.
const MISSED: u64 = (2 * RECEIVED_BYTES_MAX / ENTRY_BYTES) as u64;

/// The storage of a node that keeps no synced entry in memory.
struct Storage {
    disk: FaultyDisk,
    state: AppliedState,
    journal: Journal,
}

impl Storage {
    fn new() -> Self {
        let scheduler = Arc::new(|job: Box<dyn FnOnce() + Send>| drop(tokio::spawn(async move { job() })));
        let disk = FaultyDisk::new(DiskImage::default(), scheduler);
        let settings = JournalSettings { recent_bytes_max: 0, ..JournalSettings::default() };
        let opened =
            AppliedState::open(Arc::new(disk.clone()), settings, Default::default(), ClusterId::default(), |_| Ok(()));
        let (state, journal, _) = opened.unwrap();
        Self { disk, state, journal }
    }

    /// Returns a storage that has the missed entries, as after they were copied as files.
    async fn with_missed() -> Self {
        let storage = Self::new();
        let frames: Vec<_> = (0..MISSED).map(entry).map(crate::raft::log::frame_of).collect();
        let journal = storage.journal.clone();
        crate::blocking::write(move |done| journal.append(frames, done).unwrap()).await.unwrap();
        storage
    }

    async fn start(&self) -> Consensus {
        let (journal, state, peers) = (self.journal.clone(), self.state.clone(), Arc::new(Followers::default()));
        Consensus::start(NodeId(2), &Settings::default(), 1, journal, state, peers, Guard::open()).await.unwrap()
    }

    /// Waits until the missed entries are applied. Returns the most bytes that were read and not applied meanwhile.
    async fn read_ahead_max(&self) -> usize {
        let (before, mut applied, mut most) = (self.disk.bytes_read(), self.state.view.applied(), 0);
        while applied.borrow().index.next() < LogIndex(MISSED) {
            applied.changed().await.unwrap();
            let done = applied.borrow().index.next().0 as usize * ENTRY_BYTES;
            most = most.max((self.disk.bytes_read() - before).saturating_sub(done));
        }
        most
    }
}

fn entry(index: u64) -> Entry {
    let bytes = vec![0xff; ENTRY_BYTES - FRAME_HEADER_BYTES].into();
    let payload = Payload { context: ContextId::DEFAULT, count: 0, bytes };
    Entry::new(log_id(Term(1), LogIndex(index)), openraft::EntryPayload::Normal(payload))
}

/// Returns a leader's request with these entries, which reports all missed entries as committed.
fn request(indexes: std::ops::Range<u64>) -> Bytes {
    let id = |index| log_id(Term(1), LogIndex(index));
    let request = AppendEntriesRequest::<Types> {
        vote: Vote::new_committed(2, 1),
        prev_log_id: indexes.start.checked_sub(1).map(id),
        entries: indexes.map(entry).collect(),
        leader_commit: Some(id(MISSED - 1)),
    };
    request.to_bytes()
}

#[tokio::test(start_paused = true)]
async fn entries_that_are_committed_at_once_are_read_in_parts() {
    let storage = Storage::with_missed().await;
    let node = storage.start().await;
    let (most, answer) = tokio::join!(storage.read_ahead_max(), node.serve(Call::Append, request(MISSED..MISSED)));
    answer.unwrap();
    assert!(most <= 2 * READ_BYTES_MAX, "{most} bytes were read ahead");
}

#[tokio::test(start_paused = true)]
async fn a_start_reads_committed_entries_in_parts() {
    let storage = Storage::with_missed().await;
    storage.journal.save_committed(LogIndex(MISSED - 1));
    let (most, _node) = tokio::join!(storage.read_ahead_max(), storage.start());
    assert!(most <= 2 * READ_BYTES_MAX, "{most} bytes were read ahead");
}

#[tokio::test(start_paused = true)]
async fn the_search_for_memberships_at_a_start_keeps_few_other_entries() {
    let storage = Storage::with_missed().await;
    let mut log = Log::new(NodeId(2), storage.journal.clone(), Arc::default());
    let kept = log.try_get_log_entries(0..MISSED).await.unwrap().len();
    assert!(kept * ENTRY_BYTES <= 2 * READ_BYTES_MAX, "{kept} entries were kept");
}

#[tokio::test(start_paused = true)]
async fn a_follower_receives_no_faster_than_its_disk_writes() {
    let storage = Storage::new();
    let node = storage.start().await;
    storage.disk.set_sync_scheduler(Arc::new(|job| {
        tokio::spawn(sleep(Duration::from_millis(50)).map(|()| job()));
    }));
    let requests = futures::stream::iter((0..MISSED / 4).map(|nth| request(4 * nth..4 * (nth + 1))));
    let unsynced: Vec<_> = node.serve_appends(requests).map(|_| storage.journal.unsynced_bytes()).collect().await;
    assert_eq!(storage.journal.durable(), Some(LogIndex(MISSED - 1)));
    assert!(unsynced.iter().all(|bytes| *bytes <= RECEIVED_BYTES_MAX), "{unsynced:?}");
}

#[tokio::test(start_paused = true)]
async fn each_proposer_is_answered_if_many_entries_are_committed_at_once() {
    let leader = Storage::new().start().await;
    leader.bootstrap(RaftMember::default()).await.unwrap();
    leader.raft.wait(None).applied_index_at_least(Some(1), "it leads").await.unwrap();
    let payload = Payload { context: ContextId::DEFAULT, count: 0, bytes: Bytes::new() };
    let receipts = join_all((0..500).map(|_| leader.submit(payload.clone()))).await;
    let mut indexes = BTreeSet::new();
    for receipt in receipts {
        indexes.insert(receipt.unwrap().applied().await.unwrap().0);
    }
    assert_eq!(indexes.len(), 500);
}
