//! What a node downloads unasked: as a leader that looks for the end of a follower's log, and after a single event.

use evener_store::archive::MemoryBucket;

use super::*;

thread_local! {
    static BUCKET: Arc<MemoryBucket> = Arc::default();
}

fn archiving(config: &mut Config) {
    config.journal.recent_bytes_max = 0;
    // The search ends by sending the last few entries, so those stay local.
    (config.storage.bucket, config.storage.local_bytes) = (Some(BUCKET.with(Arc::clone) as _), 2 * CHUNK_BYTES_MIN);
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_leader_downloads_no_chunk_for_a_follower_that_does_not_answer() {
    let mut cluster = TestCluster::configured(1, 3, archiving).await;
    cluster.kill(3).await;
    for id in 0..200 {
        cluster.append(1, id).await.unwrap();
    }
    let most = LogIndex(cluster.nodes[&1].status().applied.0 - 80);
    cluster.until("most is archived", |it| it.nodes.values().all(|node| node.journal.is_archived(most))).await;
    pass(Duration::from_secs(3)).await;
    let downloaded = || BUCKET.with(|bucket| *bucket.bytes_read.lock());
    let (before, leader) = (downloaded(), cluster.leader().unwrap());
    // The next leader knows nothing about the third node.
    cluster.nodes[&leader].transfer(NodeId(3 - leader)).await.unwrap();
    pass(Duration::from_secs(10)).await;
    assert!(downloaded() - before < 1_000, "{} bytes are more than the fences", downloaded() - before);
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_follower_that_was_cut_off_gets_archived_entries() {
    let cluster = TestCluster::configured(2, 3, archiving).await;
    let leader = cluster.leader().unwrap();
    let follower = leader % 3 + 1;
    for other in (1..=3).filter(|other| *other != follower) {
        cluster.net.cut(&format!("n{follower}"), &format!("n{other}"));
    }
    for id in 0..200 {
        cluster.append(leader, id).await.unwrap();
    }
    let most = LogIndex(cluster.nodes[&leader].status().applied.0 - 80);
    cluster.until("most is archived", |it| it.nodes[&leader].journal.is_archived(most)).await;
    cluster.net.heal();
    cluster.until("it has caught up", |it| it.nodes[&follower].status().applied > most).await;
}

/// The retry of a dead letter reads its event like this.
#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_block_of_one_archived_event_downloads_no_later_chunks() {
    let cluster = TestCluster::configured(3, 1, archiving).await;
    for id in 0..400 {
        cluster.append(1, id).await.unwrap();
    }
    let node = &cluster.nodes[&1];
    let most = LogIndex(node.status().applied.0 - 80);
    cluster.until("most is archived", |it| it.nodes[&1].journal.is_archived(most)).await;
    pass(Duration::from_secs(3)).await;
    let downloaded = || BUCKET.with(|bucket| *bucket.bytes_read.lock());
    let before = downloaded();
    assert_eq!(node.events().block(ContextId::DEFAULT, Position(100), 1, 1).unwrap().next(), Position(101));
    assert!((1..=2 * CHUNK_BYTES_MIN).contains(&(downloaded() - before)), "{} bytes", downloaded() - before);
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_new_leader_needs_no_object_to_find_the_ends_of_the_logs() {
    let mut cluster = TestCluster::configured(4, 3, archiving).await;
    for id in 0..200 {
        cluster.append(1, id).await.unwrap();
    }
    let most = LogIndex(cluster.nodes[&1].status().applied.0 - 80);
    cluster.until("most is archived", |it| it.nodes.values().all(|node| node.journal.is_archived(most))).await;
    BUCKET.with(|bucket| bucket.objects.lock().clear());
    for nth in 1..=3 {
        cluster.kill(nth).await;
        cluster.revive(nth).await;
    }
    cluster.settle().await;
    assert_eq!(cluster.append(1, 200).await.unwrap(), Position(200));
}
