//! Erasures and uploads keep moving, and share their work.

use super::*;

impl TestCluster {
    async fn erase_event(&self, position: u64) {
        let request = self.nodes[&1].prepare_erasure("default", Selector::Position(Position(position))).await.unwrap();
        let erase = StorageChange::Erase(Erase { id: Uuid::from_u64_pair(1, position), ..request });
        self.nodes[&1].change_storage(erase).await.unwrap();
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn erasures_and_uploads_progress_although_rounds_come_faster_than_chunks_are_examined() {
    let cluster = TestCluster::configured(1, 1, |config| {
        archiving(config);
        config.storage.bytes_per_second = 2 << 10;
    })
    .await;
    cluster.append_all(1..141).await;
    let last = cluster.nodes[&1].status().applied;
    for nth in 0..100 {
        cluster.erase_event(nth * 37 % 140).await;
        pass(Duration::from_secs(1)).await;
    }
    let storage = cluster.nodes[&1].state().storage.clone();
    assert!(matches!(storage.erasures[5].stage, Stage::Complete(_)), "{:?}", storage.erasures[5]);
    assert!(storage.objects().any(|(id, _)| id.chunk > last));
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn erasures_that_follow_each_other_seal_one_chunk_early_and_rewrite_it_once() {
    let cluster = TestCluster::configured(2, 3, |config| config.journal.chunk_bytes = 1 << 20).await;
    cluster.append_all(1..11).await;
    cluster.disks[&2].record();
    for position in 0..8 {
        cluster.erase_event(position).await;
        pass(Duration::from_millis(700)).await;
    }
    cluster.until("all are complete", TestCluster::are_erasures_complete).await;
    let is_rewrite = |op: &&_| matches!(op, evener_store::disk::Op::Rename { to, .. } if to.ends_with(".chunk"));
    assert_eq!(cluster.disks[&2].recorded().iter().filter(is_rewrite).count(), 1);
    assert!(cluster.nodes[&2].storage_status().log_bytes < 32 << 10);
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_follower_with_a_full_disk_loses_its_session_and_stops_no_erasure() {
    let cluster = TestCluster::configured(3, 3, small_chunks).await;
    cluster.disks[&3].set_capacity(Some(0));
    cluster.append_all(1..101).await;
    cluster.erase_stream(0).await;
    cluster.until("the majority has swept", |it| it.nodes[&1].is_swept() && it.nodes[&2].is_swept()).await;
    pass(Duration::from_secs(15)).await;
    assert_eq!(cluster.nodes[&1].state().sessions.len(), 2);
    cluster.disks[&3].set_capacity(None);
    cluster.until("all have swept", TestCluster::are_erasures_complete).await;
}
