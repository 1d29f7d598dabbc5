//! Nodes whose heads of archived chunks were copied, or name objects that were replaced.

use std::ops::Range;

use evener_core::erasure::{Erase, Stage, StorageChange};
use evener_store::{
    archive::{BucketFault, MemoryBucket},
    disk::Op,
};

use super::*;

thread_local! {
    static BUCKET: Arc<MemoryBucket> = Arc::default();
}

fn bucket() -> Arc<MemoryBucket> {
    BUCKET.with(Arc::clone)
}

fn archiving(config: &mut Config) {
    (config.journal.recent_bytes_max, config.checkpoint) = (0, crate::config::Checkpoint::default());
    (config.storage.bucket, config.storage.local_bytes) = (Some(bucket() as _), 0);
}

async fn archive(cluster: &TestCluster, ids: Range<u128>) {
    for id in ids {
        cluster.append(1, id).await.unwrap();
    }
    let most = LogIndex(cluster.nodes[&1].status().applied.0 - 40);
    cluster.until("most is archived", |it| it.nodes.values().all(|node| node.journal.is_archived(most))).await;
    pass(Duration::from_secs(3)).await;
}

/// Erases one event in seven, and waits until the replaced objects are deleted.
async fn erase(cluster: &TestCluster) {
    let node = &cluster.nodes[&1];
    let request = node.prepare_erasure("default", Selector::Stream("s0".into())).await.unwrap();
    node.change_storage(StorageChange::Erase(Erase { id: Uuid::from_u128(1), ..request })).await.unwrap();
    cluster.until("it is complete", |_| matches!(node.state().storage.erasures[0].stage, Stage::Complete(_))).await;
}

/// Returns how many of the first events can be read, and checks that only those of the erased stream are stubs.
fn readable(node: &Cluster, events: u64) -> usize {
    let read = (0..events).filter_map(|position| node.events().get(ContextId::DEFAULT, Position(position)).ok()?);
    read.inspect(|it| assert!(it.position.0 % 7 == 0 || it.event == event(it.position.0.into()).events[0])).count()
}

/// Returns a cluster whose third node has caught up by copying heads.
async fn with_copied_heads(seed: u64) -> TestCluster {
    let mut cluster = TestCluster::configured(seed, 3, archiving).await;
    cluster.kill(3).await;
    archive(&cluster, 0..200).await;
    cluster.revive(3).await;
    cluster.settle().await;
    assert!(cluster.nodes[&3].journal.is_archived(LogIndex(100)));
    cluster
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_follower_that_has_copied_heads_restarts_without_the_bucket() {
    let mut cluster = with_copied_heads(1).await;
    *bucket().fault.lock() = Some(BucketFault::Unreachable);
    cluster.kill(3).await;
    cluster.revive(3).await;
    assert_eq!(cluster.append(3, 200).await.unwrap(), Position(200));
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_a_follower_that_is_rolled_back_past_an_erasure_joins_again() {
    let mut cluster = with_copied_heads(2).await;
    // Without its index, it has to read the archive.
    let mut older = cluster.disks[&3].image();
    for name in older.list("index") {
        older.perform(Op::Remove { file: format!("index/{name}") }).unwrap();
    }
    erase(&cluster).await;
    pass(Duration::from_secs(1)).await;
    cluster.kill(3).await;
    cluster.disks.insert(3, disk_of(older));
    let config = cluster.config(3);
    let why = cluster.start(config).await.unwrap_err().to_string();
    assert!(why.contains("older copy"), "{why}");
    cluster.revive(3).await;
    cluster.settle().await;
    assert_eq!(readable(&cluster.nodes[&3], 200), 200);
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p1_a_snapshot_reads_the_later_versions_of_its_chunks_also_if_it_starts_without_the_bucket() {
    let mut cluster = TestCluster::configured(3, 1, archiving).await;
    archive(&cluster, 0..200).await;
    let snapshot = cluster.disks[&1].image();
    erase(&cluster).await;
    for fault in [None, Some(BucketFault::Unreachable)] {
        cluster.kill(1).await;
        cluster.disks.insert(1, disk_of(snapshot.clone()));
        *bucket().fault.lock() = fault;
        cluster.revive(1).await;
        *bucket().fault.lock() = None;
        assert_eq!(readable(&cluster.nodes[&1], 200) == 200, fault.is_none());
        cluster.until("it reads all events", |it| readable(&it.nodes[&1], 200) == 200).await;
        assert_eq!(cluster.nodes[&1].storage.archive.failure(), None);
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p2_the_chunk_of_a_clone_is_no_later_version() {
    let mut cluster = TestCluster::configured(4, 1, archiving).await;
    let (common, objects, mut first) = (cluster.disks[&1].image(), bucket().objects.lock().clone(), None);
    // Both write entries of the same lengths, and the bucket ends up with those of the second.
    for ids in [0..200, 700..900] {
        cluster.kill(1).await;
        cluster.disks.insert(1, disk_of(common.clone()));
        bucket().objects.lock().clone_from(&objects);
        cluster.revive(1).await;
        archive(&cluster, ids).await;
        first.get_or_insert_with(|| cluster.disks[&1].image());
    }
    erase(&cluster).await;
    cluster.kill(1).await;
    cluster.disks.insert(1, disk_of(first.unwrap()));
    cluster.revive(1).await;
    assert!(readable(&cluster.nodes[&1], 200) < 100);
}
