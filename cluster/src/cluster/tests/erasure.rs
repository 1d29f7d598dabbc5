//! Erasures and the archive, where they meet elections, catching up and rollbacks.

mod cost;
mod last_copy;
mod requests;

use evener_core::erasure::{Erase, Key, RULES_MAX, Stage, StorageChange};
use evener_store::archive::{BucketFault, MemoryBucket};

use super::*;

thread_local! {
    static BUCKET: Arc<MemoryBucket> = Arc::default();
}

fn small_chunks(config: &mut Config) {
    (config.journal.chunk_bytes, config.journal.recent_bytes_max) = (CHUNK_BYTES_MIN, 0);
}

fn archiving(config: &mut Config) {
    small_chunks(config);
    config.storage.bucket = Some(BUCKET.with(Arc::clone));
    config.storage.local_bytes = 0;
}

impl TestCluster {
    async fn fill_archive(&self) {
        for id in 1..=600 {
            self.append(1, id).await.unwrap();
        }
        self.until("most is archived", |it| it.nodes[&1].journal.is_archived(LogIndex(550))).await;
        pass(Duration::from_secs(3)).await;
    }

    async fn erase_stream(&self, nth: u128) {
        let request = self.nodes[&1].prepare_erasure("default", Selector::Stream(format!("s{nth}"))).await.unwrap();
        let erase = StorageChange::Erase(Erase { id: Uuid::from_u128(nth), ..request });
        self.nodes[&1].change_storage(erase).await.unwrap();
    }

    fn are_erasures_complete(&self) -> bool {
        self.nodes[&1].state().storage.erasures.iter().all(|erasure| matches!(erasure.stage, Stage::Complete(_)))
    }

    fn set_cut_off(&self, node: &str, is_cut_off: bool) {
        for (from, to) in ["n1", "n2"].into_iter().flat_map(|other| [(node, other), (other, node)]) {
            if is_cut_off {
                self.net.block(from, to)
            } else {
                self.net.unblock(from, to)
            }
            self.net.cut(from, to);
        }
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_new_leader_and_a_restarted_node_do_not_need_the_bucket() {
    let mut cluster = TestCluster::configured(1, 3, archiving).await;
    cluster.fill_archive().await;
    BUCKET.with(|bucket| *bucket.fault.lock() = Some(BucketFault::Unreachable));
    cluster.kill(1).await;
    assert_eq!(cluster.append(2, 601).await.unwrap(), Position(600));
    cluster.revive(1).await;
    cluster.settle().await;
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_an_open_chunk_that_an_archived_one_has_overwritten_is_repaired_at_the_next_start() {
    use evener_store::{
        disk::{Form, Op},
        format::chunk::chunk_file,
    };

    let mut cluster = TestCluster::configured(9, 3, archiving).await;
    cluster.fill_archive().await;
    let files = cluster.nodes[&2].journal.chunks().into_iter().map(|chunk| chunk_file(chunk.first));
    let packed = files.rev().find(|file| cluster.nodes[&2].disk.form(file).unwrap() != Form::Plain);
    let (disk, first) = (&cluster.disks[&2], packed.unwrap());
    let open = cluster.nodes[&2].journal.chunks().last().unwrap().first;
    let (file, bytes) = (chunk_file(open), disk.read(&first, 0, disk.len(&first).unwrap().unwrap() as usize).unwrap());
    let len = bytes.len() as u64;
    let overwrite = Op::Write { file: file.clone(), offset: 0, bytes: bytes.into() };
    disk.perform(vec![overwrite, Op::Truncate { file: file.clone(), len }]).unwrap();
    cluster.nodes[&2].disk.forget(&file);
    assert_ne!(cluster.nodes[&2].disk.form(&file).unwrap(), Form::Plain);
    cluster.until("it stops", |it| it.nodes[&2].status().stopped.is_some()).await;
    cluster.kill(2).await;
    cluster.revive(2).await;
    cluster.append(2, 601).await.unwrap();
    cluster.settle().await;
    cluster.nodes[&2].journal.verify_chunk(open).unwrap();
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_follower_that_was_cut_off_catches_up_from_the_archive() {
    let cluster = TestCluster::configured(2, 3, archiving).await;
    cluster.set_cut_off("n3", true);
    cluster.fill_archive().await;
    cluster.set_cut_off("n3", false);
    cluster.settle().await;
    assert_eq!(cluster.nodes[&3].events().head(ContextId::DEFAULT), Position(600));
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p11_blanked_entries_of_a_new_leader_are_no_divergence() {
    let mut cluster = TestCluster::configured(3, 3, small_chunks).await;
    for id in 1..=600 {
        cluster.append(1, 7 * id).await.unwrap();
    }
    cluster.set_cut_off("n3", true);
    cluster.erase_stream(0).await;
    cluster.until("two have swept", |it| it.nodes[&1].is_swept() && it.nodes[&2].is_swept()).await;
    assert!(!cluster.are_erasures_complete());
    cluster.kill(1).await;
    cluster.set_cut_off("n3", false);
    cluster.revive(1).await;
    cluster.until("all have swept", TestCluster::are_erasures_complete).await;
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p1_a_cluster_that_was_rolled_back_deletes_no_object() {
    let mut cluster = TestCluster::configured(4, 1, archiving).await;
    cluster.fill_archive().await;
    let earlier = cluster.disks[&1].image();
    cluster.erase_stream(0).await;
    cluster.until("the objects are replaced", TestCluster::are_erasures_complete).await;
    cluster.kill(1).await;
    let objects = || BUCKET.with(|bucket| bucket.objects.lock().keys().cloned().collect::<BTreeSet<_>>());
    let before = objects();
    cluster.disks.insert(1, disk_of(earlier));
    for _ in 0..2 {
        cluster.revive(1).await;
        cluster.erase_stream(1).await;
        pass(Duration::from_secs(40)).await;
        assert!(objects().is_superset(&before));
        cluster.kill(1).await;
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p10_erasures_are_refused_beyond_the_limit_of_rules() {
    let stream = || Selector::Stream("s".into());
    let node = &TestCluster::bootstrapped(6, 1).await.nodes[&1];
    let keys: Vec<_> = (0..RULES_MAX as u128).map(|id| (ContextId::DEFAULT, Key::event(Uuid::from_u128(id)))).collect();
    for keys in keys.chunks(50_000) {
        node.prepare_erasure("default", stream()).await.unwrap();
        node.change_storage(StorageChange::EraseCopies(keys.to_vec(), LogIndex(1))).await.unwrap();
    }
    assert!(node.prepare_erasure("default", stream()).await.unwrap_err().message.contains("erasure_rules_max"));
}

impl crate::Cluster {
    /// Returns whether the log knows that this node's files have no erased bytes.
    fn is_swept(&self) -> bool {
        let state = self.state();
        state.storage.erasures.last().is_none_or(|erasure| !state.unswept(erasure).contains(&self.me()))
    }
}
