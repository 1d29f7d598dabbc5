//! Where dropped stubs meet deleted contexts, repeated erasures, disk snapshots and restores into an archive.

use evener_core::{common::ClusterId, events::context};
use evener_store::{disk::Space, rebuild::heads::Search};

use super::*;
use crate::offline::restore::{Plan, add_baseline};

async fn erase(node: &Cluster, name: &str, selector: Selector) -> Erase {
    let id = Uuid::from_u64_pair(9, node.status().applied.0);
    let request = Erase { id, ..node.prepare_erasure(name, selector).await.unwrap() };
    node.change_storage(StorageChange::Erase(request.clone())).await.unwrap();
    pass(Duration::from_secs(45)).await;
    request
}

fn at_rest(image: DiskImage) -> Arc<dyn Disk> {
    let archive = Archive::new(Some(BUCKET.with(Arc::clone) as _), 0);
    Arc::new(ChunkDisk::new(Arc::new(MemoryDisk::with(image, Arc::new(|_| {}))), archive))
}

/// Restores a directory into the archive, and starts it.
async fn restored(source: Arc<dyn Disk>) -> TestCluster {
    let mut plan = Plan::new(source, CHUNK_BYTES, RestorePoint::End).unwrap();
    plan.archive_to(BUCKET.with(Arc::clone), 0, Space { free: u64::MAX, total: u64::MAX });
    let (files, id) = (MemoryDisk::new(), Uuid::from_u128(77));
    let target: Arc<dyn Disk> = Arc::new(ChunkDisk::new(Arc::new(files.clone()), Archive::default()));
    plan.run(&target, NewCluster { cluster: ClusterId(id), incarnation: Incarnation(id), paused: true }).unwrap();
    let mut cluster = TestCluster { configure: archiving, ..TestCluster::new(77) };
    cluster.disks.insert(1, disk_of(files.image()));
    cluster.revive(1).await;
    cluster.settle().await;
    cluster
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn the_next_tenant_inherits_no_dropped_events_and_keeps_its_revisions() {
    let (cluster, tenant) = (TestCluster::configured(1, 1, local).await, context::of("tenant"));
    let node = &cluster.nodes[&1];
    let create = async |nth| {
        let (operation, change) = (Uuid::from_u128(nth), Change::CreateContext("tenant".into()));
        node.propose(Command::Operate(Operate { operation, principal: None, reason: None, change })).await.unwrap();
        node.append(&Request { context: tenant, ..in_stream(nth, "s") }).await.unwrap();
        let found = read(node, tenant, None, false).into_iter().map(|it| (it.event.id.as_u128(), it.revision));
        assert_eq!(Vec::from_iter(found), [(nth, Some(Revision(0)))]);
        node.change_storage(StorageChange::Compaction(CompactionChange::DropStubs(tenant, true))).await
    };
    let all = || Selector::Before(node.log_time().after(Duration::from_secs(1)));
    create(1).await.unwrap();
    erase(node, "tenant", all()).await;
    erase(node, "tenant", Selector::Context).await;
    create(2).await.unwrap();
    erase(node, "tenant", all()).await;
    assert_eq!(node.events().first(tenant), Position(2));
    let conditions = vec![Condition { criteria: Criteria::tags(["t=3"]), marker: Position(0) }];
    node.append(&Request { context: tenant, conditions, ..in_stream(3, "s") }).await.unwrap();
    erase(node, "tenant", Selector::Context).await;
    create(4).await.expect_err("its revisions depend on the stub of the deleted context");
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p11_a_repetition_takes_its_events_from_a_backup_that_has_more_stubs() {
    let cluster = TestCluster::dropping(2, 1, archiving).await;
    cluster.cycles(3).await;
    let node = &cluster.nodes[&1];
    let (time, first) = (node.log_time(), node.events().head(CLICKS));
    pass(Duration::from_secs(1)).await;
    node.append(&in_stream(9_000, "s0")).await.unwrap();
    pass(Duration::from_secs(1)).await;
    let copy = restored(at_rest(cluster.disks[&1].image())).await;
    assert_eq!(contents(&copy.nodes[&1]), contents(node));

    cluster.compact_before(time, first).await;
    let stream = || Selector::Stream("s0".into());
    let mark = erase(node, "default", stream()).await.target.plan().unwrap().mark;
    let repeated = copy.nodes[&1].prepare_erasure_as_of("default", stream(), Some(mark)).await.unwrap();
    assert!(repeated.target.plan().unwrap().range.contains(&first));
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_disk_snapshot_finds_the_later_versions_of_objects_with_compacted_entries() {
    let cluster = TestCluster::dropping(3, 1, archiving).await;
    cluster.cycles(3).await;
    pass(Duration::from_secs(45)).await;
    let (node, snapshot) = (&cluster.nodes[&1], at_rest(cluster.disks[&1].image()));
    let entry = node.applied_state.index.location(PERMANENT, Position(2)).unwrap().unwrap().index;
    erase(node, "system", Selector::Position(Position(2))).await;
    let later = BUCKET.with(|bucket| Search::of_unreadable(&**bucket).run(&*snapshot)).unwrap();
    let chunk = node.chunks().into_iter().rfind(|chunk| chunk.first <= entry).unwrap().first;
    assert!(later.iter().any(|head| head.chunk == chunk), "{later:?}");
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p1_a_disk_snapshot_is_restored_although_its_objects_were_compacted_since() {
    let cluster = TestCluster::dropping(4, 1, archiving).await;
    cluster.cycles(3).await;
    pass(Duration::from_secs(45)).await;
    let node = &cluster.nodes[&1];
    let (time, first) = (node.log_time(), node.events().head(CLICKS));
    pass(Duration::from_secs(1)).await;
    node.append(&in_stream(9_000, "s0")).await.unwrap();
    pass(Duration::from_secs(1)).await;
    let image = cluster.disks[&1].image();
    cluster.compact_before(time, first).await;
    pass(Duration::from_secs(45)).await;

    let files = MemoryDisk::with(image.clone(), Arc::new(|_| {}));
    for head in BUCKET.with(|bucket| Search::of_unreadable(&**bucket).run(&*at_rest(image))).unwrap() {
        let (file, len) = (chunk_file(head.chunk), head.bytes.len() as u64);
        files
            .perform(vec![Op::Write { file: file.clone(), offset: 0, bytes: head.bytes }, Op::Truncate { file, len }])
            .unwrap();
    }
    assert!(verify_directory(&*at_rest(files.image())).unwrap().unwrap().lacks_baseline());
    let archive = Archive::new(Some(BUCKET.with(Arc::clone) as _), 0);
    let with_baseline =
        add_baseline(&(Arc::new(files) as _), &node.identity, &archive, Arc::new(MemoryDisk::new())).unwrap();
    let mut copy = restored(Arc::new(ChunkDisk::new(with_baseline, archive))).await;
    assert_eq!(contents(&copy.nodes[&1]), contents(node));
    copy.join(2).await.unwrap();
    copy.cycles(2).await;
    copy.check_contents().await;
}
