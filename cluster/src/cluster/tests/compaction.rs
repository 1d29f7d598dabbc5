//! Logs in which a context drops its stubs.

mod lost_objects;
mod pace;
mod restored_timers;
mod with_erasures;
mod with_timers;

use evener_core::{
    command::{Change, Operate, Outcome},
    common::{Incarnation, Revision},
    erasure::{
        Erase, Stage, StorageChange,
        compaction::{CompactionChange, DROPPED_TYPE, Floor, SEALING, Step},
    },
    events::{
        Criteria,
        append::{Condition, Expect, Expected},
    },
};
use evener_store::{
    ChunkDisk, Stored,
    archive::{Archive, MemoryBucket},
    disk::{MemoryDisk, Op},
    events::Query,
    format::chunk::chunk_file,
};

use super::*;
use crate::offline::{
    restore::{NewCluster, RestoreError, RestorePoint, restore},
    verify::verify_directory,
};

const CLICKS: ContextId = ContextId::DEFAULT;
const PERMANENT: ContextId = ContextId::SYSTEM;
const CHUNK_BYTES: u64 = 64 << 10;

thread_local! {
    static BUCKET: Arc<MemoryBucket> = Arc::default();
}

fn local(config: &mut Config) {
    (config.journal.chunk_bytes, config.journal.recent_bytes_max) = (CHUNK_BYTES, 0);
    (config.storage.compaction_wait, config.checkpoint.entries) = (Duration::from_secs(2), 50);
}

fn archiving(config: &mut Config) {
    local(config);
    config.storage.bucket = Some(BUCKET.with(Arc::clone));
    config.storage.local_bytes = 0;
}

fn in_stream(id: u128, stream: &str) -> Request {
    let mut request = event(id);
    (request.events[0].stream, request.events[0].tags) = (Some(stream.into()), vec![format!("t={id}")]);
    request
}

fn read(node: &Cluster, context: ContextId, stream: Option<&str>, backwards: bool) -> Vec<Stored> {
    let criteria = &Criteria::ANY;
    let mut query = Query { context, from: Position(0), to: None, limit: 30, criteria, stream, backwards };
    let mut events = Vec::new();
    loop {
        let page = node.events().read_or_dropped(&query, usize::MAX).unwrap();
        events.extend(page.events.unpack().unwrap());
        match (page.more, backwards) {
            (false, _) => return events,
            (true, false) => query.from = page.next,
            (true, true) => query.to = Some(page.next),
        }
    }
}

fn contents(node: &Cluster) -> [Vec<Stored>; 2] {
    [CLICKS, PERMANENT].map(|context| read(node, context, None, false))
}

impl TestCluster {
    async fn dropping(seed: u64, count: u64, configure: fn(&mut Config)) -> Self {
        let cluster = Self::configured(seed, count, configure).await;
        let change = StorageChange::Compaction(CompactionChange::DropStubs(CLICKS, true));
        cluster.nodes[&1].change_storage(change).await.unwrap();
        cluster
    }

    /// Appends events of long-lived and of unique streams, and a few permanent ones; then compacts all earlier clicks.
    async fn cycle(&self, batch: u128) {
        let (node, first) = (&self.nodes[&1], self.nodes[&1].events().head(CLICKS));
        pass(Duration::from_millis(10)).await;
        let (time, id) = (node.log_time(), u128::from(first.0));
        pass(Duration::from_millis(10)).await;
        for id in id..id + 40 {
            node.append(&event(id)).await.unwrap();
        }
        node.append(&Request { context: PERMANENT, ..event(id) }).await.unwrap();
        let events = (id + 40..id + 40 + batch).flat_map(|id| in_stream(id, &format!("u{id}")).events).collect();
        node.append(&Request { events, ..Request::default() }).await.unwrap();
        self.compact_before(time, first).await;
    }

    async fn compact_before(&self, time: Timestamp, first: Position) {
        let node = &self.nodes[&1];
        let request = node.prepare_erasure("default", Selector::Before(time)).await.unwrap();
        node.change_storage(StorageChange::Erase(Erase { id: Uuid::from_u128(time.0.into()), ..request }))
            .await
            .unwrap();
        self.until("the log is compacted", |_| {
            let state = node.state();
            node.events().first(CLICKS) == first
                && state.safeguards.compaction.step == Step::Idle
                && state.storage.unexamined.is_empty()
                && state.storage.erasures.iter().all(|erasure| erasure.stage != Stage::Hiding)
                && state.sessions.keys().all(|it| state.storage.swept.get(it) >= Some(&state.storage.sweep_due))
        })
        .await;
        self.until("the index is trimmed", |_| !node.applied_state.index.needs_trim()).await;
    }

    async fn cycles(&self, count: u32) {
        for _ in 0..count {
            self.cycle(10).await;
        }
    }

    async fn check_contents(&self) {
        self.settle().await;
        self.nodes.values().for_each(|node| assert_eq!(contents(node), contents(&self.nodes[&1]), "{}", node.name()));
    }

    fn remove_files(&self, nth: u64, prefix: &str) {
        let files = self.disks[&nth].image().files().into_iter().filter(|(file, _)| file.starts_with(prefix));
        self.disks[&nth].perform(files.map(|(file, _)| Op::Remove { file }).collect()).unwrap();
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn the_disk_levels_off() {
    let (cluster, mut sizes) = (TestCluster::dropping(1, 1, local).await, Vec::new());
    for _ in 0..12 {
        cluster.cycle(960).await;
        let node = &cluster.nodes[&1];
        sizes.push((node.storage_status().local_bytes, node.index_bytes()));
    }
    let (early, late) = (sizes[3], sizes[11]);
    assert!(late.0 < early.0 + 8_000 * 5 && late.1 < early.1 * 3 / 2, "{sizes:?}");
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn ids_and_streams_are_forgotten_with_their_last_event_and_readers_are_told() {
    let cluster = TestCluster::dropping(2, 1, local).await;
    cluster.cycles(3).await;
    let node = &cluster.nodes[&1];
    let mut all = read(node, CLICKS, None, false);
    assert_eq!((all.len(), all[0].position, &*all[0].event.kind), (51, Position(99), DROPPED_TYPE));
    all.reverse();
    assert_eq!(read(node, CLICKS, None, true), all);
    let revisions = |stream| Vec::from_iter(read(node, CLICKS, Some(stream), false).iter().map(|it| it.revision));
    assert_eq!(revisions("s0")[..2], [None, Some(Revision(11))]);
    assert_eq!((revisions("u45"), revisions("u145")), (vec![], vec![Some(Revision(0))]));
    assert_eq!(node.events().block(CLICKS, Position(0), 9, 9).unwrap().next(), Position(100));

    assert!(node.append(&event(100)).await.unwrap().repeated);
    let expect = vec![Expect { stream: "u95".into(), at: Expected::NoStream }];
    let again = |marker| {
        let conditions = vec![Condition { criteria: Criteria::tags(["t=95"]), marker: Position(marker) }];
        Request { conditions, expect: expect.clone(), ..in_stream(95, "u95") }
    };
    assert_eq!(node.append(&again(90)).await.unwrap_err().class, Class::Conflict);
    assert_eq!(node.append(&again(0)).await.unwrap().first, Position(150));
    assert_eq!(revisions("u95"), [Some(Revision(0))]);
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p1_only_erased_events_of_contexts_that_need_no_stubs_are_dropped() {
    let cluster = TestCluster::dropping(3, 1, local).await;
    cluster.cycles(1).await;
    let node = &cluster.nodes[&1];
    let last_entry = node.applied_state.index.location(CLICKS, Position(0)).unwrap().unwrap().index;
    let floors = [(CLICKS, Floor { position: Position(1), last_entry, ..Floor::default() })].into();
    for change in [
        CompactionChange::Drop(floors),
        CompactionChange::Compact(last_entry, vec![]),
        CompactionChange::DropStubs(ContextId::SYSTEM, true),
    ] {
        node.propose_in(SEALING, change).await.unwrap_err();
    }
    let change = Change::MergeContexts("all".into(), vec!["default".into()]);
    let merge = Command::Operate(Operate { operation: Uuid::max(), principal: None, reason: None, change });
    assert!(matches!(node.propose(merge).await.unwrap(), Outcome::Refused(_)));
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_checkpoints_and_index_are_derived_from_a_compacted_log() {
    for configure in [local, archiving] {
        let mut cluster = TestCluster::dropping(4, 1, configure).await;
        cluster.cycles(1).await;
        for lost in [&["index"][..], &["checkpoint"], &["index", "checkpoint"], &[]] {
            cluster.cycles(1).await;
            let before = contents(&cluster.nodes[&1]);
            cluster.kill(1).await;
            lost.iter().for_each(|prefix| cluster.remove_files(1, prefix));
            cluster.revive(1).await;
            cluster.settle().await;
            assert_eq!(contents(&cluster.nodes[&1]), before, "without {lost:?}");
        }
        pass(Duration::from_secs(1)).await;
        cluster.compact_before(cluster.nodes[&1].log_time(), Position(250)).await;
        cluster.kill(1).await;
        cluster.remove_files(1, "index");
        cluster.revive(1).await;
        assert_eq!(cluster.append(1, 0).await.unwrap(), Position(250));
        cluster.kill(1).await;
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_nodes_join_catch_up_and_repair_a_compacted_log() {
    let mut cluster = TestCluster::dropping(5, 3, local).await;
    cluster.cycles(1).await;
    cluster.kill(3).await;
    cluster.cycles(3).await;
    cluster.revive(3).await;
    cluster.join(4).await.unwrap();
    cluster.check_contents().await;
    let (node, disk) = (&cluster.nodes[&2], &cluster.disks[&2]);
    let damage = |file| disk.perform(vec![Op::Write { file, offset: 70, bytes: vec![0xAA; 4].into() }]).unwrap();
    damage(chunk_file(LogIndex(0)));
    node.journal.verify_chunk(LogIndex(0)).unwrap_err();
    cluster.until("it is repaired", |_| node.journal.damaged_chunks().is_empty()).await;
    evener_store::rebuild::derived::index_files(disk).unwrap().into_iter().for_each(damage);
    cluster.check_contents().await;
    cluster.cycles(1).await;
    cluster.check_contents().await;
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_revisions_survive_the_repair_of_an_index_that_lags_behind_a_compaction() {
    let cluster = TestCluster::dropping(8, 1, local).await;
    let (node, disk) = (&cluster.nodes[&1], MemoryDisk::new());
    let append = async |ids: std::ops::Range<u128>| {
        for id in ids {
            node.append(&in_stream(id, "long")).await.unwrap();
        }
        pass(Duration::from_secs(1)).await;
    };
    append(0..5).await;
    // A second index of the same log, whose file has five events, and whose next five stay in memory.
    let index = evener_store::index::Index::open(Arc::new(disk.clone()), node.identity.cluster, &node.journal).unwrap();
    let written = node.journal.applied_next().unwrap();
    index.end_part(written);
    index.write_files().unwrap();
    append(5..7).await;
    let time = node.log_time();
    pass(Duration::from_secs(1)).await;
    append(7..10).await;
    let applied = node.journal.applied_next().unwrap();
    for (frame, it) in node.journal.read_applied(written, applied, usize::MAX).unwrap() {
        if it.events > 0 {
            index.apply_accepted(frame.index, it.recorded, it.first, &it.accepted, &frame.payload).unwrap();
        }
    }
    cluster.compact_before(time, Position(7)).await;
    index.set_compaction(node.state().safeguards.compaction.clone());

    let file = evener_store::rebuild::derived::index_files(&disk).unwrap().remove(0);
    disk.perform(vec![Op::Write { file, offset: 70, bytes: vec![0xAA; 4].into() }]).unwrap();
    assert!(index.scrub(0).unwrap().1.is_some());
    let revision = || index.revisions(CLICKS, [Some(("long", Position(9)))].into_iter()).unwrap();
    assert_eq!(revision(), [Some(Revision(9))]);
    index.write_files().unwrap();
    assert_eq!(revision(), [Some(Revision(9))]);
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_follower_that_missed_a_compaction_stops_and_copies_it_without_a_quorum() {
    let mut cluster = TestCluster::dropping(6, 3, local).await;
    cluster.net.partition(&["n3"], &["n1", "n2"]);
    cluster.cycles(3).await;
    cluster.net.cut("n1", "n3");
    cluster.net.heal();
    let is_behind = |why: &String| why.contains(evener_store::state::baseline::BEHIND);
    cluster.until("it stops", |it| it.nodes[&3].stopped().borrow().as_ref().is_some_and(is_behind)).await;
    cluster.kill(3).await;
    cluster.kill(2).await;
    pass(Duration::from_secs(20)).await;
    cluster.revive(3).await;
    cluster.append(3, 999).await.unwrap();
    cluster.revive(2).await;
    cluster.check_contents().await;
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p1_a_compacted_log_is_verified_and_restored_from_its_baseline_on() {
    let mut cluster = TestCluster::dropping(7, 1, local).await;
    cluster.cycles(1).await;
    let cut = cluster.nodes[&1].cut_log().await.unwrap().last;
    cluster.cycles(2).await;
    let overtaken = cluster.nodes[&1].read_chunk_queued(None, 0, cut, 100).await.unwrap_err();
    assert!(overtaken.message.contains("compacted during the backup"));
    let before = contents(&cluster.nodes[&1]);
    cluster.append(1, 999).await.unwrap();
    cluster.kill(1).await;
    let source = ChunkDisk::new(Arc::new(cluster.disks[&1].clone()), Archive::default());
    let report = verify_directory(&source).unwrap().unwrap();
    assert_eq!((report.log.damage, report.events, report.checkpoints.len()), (vec![], Some(151), 2));

    let new = NewCluster { cluster: ClusterId(Uuid::max()), incarnation: Incarnation(Uuid::max()), paused: false };
    let restored = MemoryDisk::new();
    let target: Arc<dyn Disk> = Arc::new(ChunkDisk::new(Arc::new(restored.clone()), Archive::default()));
    let up_to = |at| restore(&source, CHUNK_BYTES, RestorePoint::Position(CLICKS, Position(at)), &target, new);
    assert!([20, 70, 120].into_iter().all(|at| matches!(up_to(at), Err(RestoreError::Compacted))));
    up_to(150).unwrap();
    cluster.disks.insert(1, disk_of(restored.image()));
    cluster.revive(1).await;
    assert_eq!(contents(&cluster.nodes[&1]), before);
    cluster.cycles(1).await;
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn no_baseline_is_written_while_an_older_member_could_not_read_it() {
    let mixed = |config: &mut Config| {
        local(config);
        if config.name == "n1" {
            config.level = evener_core::common::FeatureLevel::PREVIOUS;
        }
    };
    let mut cluster = TestCluster::dropping(61, 3, mixed).await;
    cluster.kill(1).await;
    cluster.until("a newer member leads", |it| it.leader().is_some()).await;
    cluster.revive(1).await;
    cluster.settle().await;
    let node = cluster.nodes[&2].clone();
    node.change_storage(StorageChange::Retain(CLICKS, Some(2_000))).await.unwrap();
    node.append(&event(1)).await.unwrap();
    cluster.until("it has expired", |_| node.state().storage.rules.all_before(CLICKS) > LogIndex(0)).await;
    pass(Duration::from_secs(30)).await;
    assert_eq!(node.state().safeguards.compaction.baseline(), None);

    cluster.configure = local;
    cluster.kill(1).await;
    cluster.revive(1).await;
    cluster.until("it is dropped", |_| node.events().first(CLICKS) == Position(1)).await;
}
