//! When a baseline replaces the entries before it, after which no restore can go back to them.

use evener_core::erasure::retention::{Confirmation, RetentionChange};

use super::*;

const PERIOD: Duration = Duration::from_secs(100);

impl TestCluster {
    /// Returns a node with a period, whose only event is erased and dropped.
    async fn with_new_baseline() -> Self {
        let cluster = Self::dropping(1, 1, local).await;
        cluster.change(StorageChange::Retain(CLICKS, Some(PERIOD.as_millis() as u64))).await;
        cluster.append_erased(1).await;
        cluster.until("the baseline is written", Self::has_waiting_baseline).await;
        cluster
    }

    async fn change(&self, change: StorageChange) {
        self.nodes[&1].change_storage(change).await.unwrap();
    }

    async fn append_erased(&self, id: u128) {
        self.append(1, id).await.unwrap();
        let all = Selector::Before(self.nodes[&1].log_time().after(PERIOD));
        let request = self.nodes[&1].prepare_erasure("default", all).await.unwrap();
        self.change(StorageChange::Erase(Erase { id: Uuid::from_u128(id), ..request })).await;
    }

    fn has_waiting_baseline(&self) -> bool {
        matches!(self.nodes[&1].state().safeguards.compaction.step, Step::Written(..))
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn the_last_stubs_are_freed_although_the_node_keeps_restarting() {
    let (mut cluster, begun) = (TestCluster::with_new_baseline().await, Instant::now());
    while cluster.has_waiting_baseline() {
        assert!(begun.elapsed() < 2 * PERIOD);
        cluster.kill(1).await;
        cluster.revive(1).await;
        pass(PERIOD / 10).await;
    }
    assert!(begun.elapsed() >= PERIOD / 2);
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p9_a_jump_of_the_monotonic_clock_compacts_nothing() {
    let cluster = TestCluster::with_new_baseline().await;
    pass(PERIOD / 10).await;
    tokio::time::advance(10 * PERIOD).await;
    pass(PERIOD / 5).await;
    assert!(cluster.has_waiting_baseline());
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_baseline_keeps_its_pace_when_the_last_context_opts_out() {
    let cluster = TestCluster::with_new_baseline().await;
    cluster.change(StorageChange::Compaction(CompactionChange::DropStubs(CLICKS, false))).await;
    cluster.change(StorageChange::Retain(CLICKS, None)).await;
    pass(PERIOD * 2 / 5).await;
    assert!(cluster.has_waiting_baseline());
    cluster.until("the log is compacted", |it| !it.has_waiting_baseline()).await;
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_paused_restore_neither_compacts_nor_drops() {
    let cluster = TestCluster::with_new_baseline().await;
    let confirm = RetentionChange::Confirm(vec![CLICKS], Confirmation::default());
    cluster.change(StorageChange::Retention(RetentionChange::Hold)).await;
    pass(PERIOD).await;
    assert!(cluster.has_waiting_baseline());
    cluster.change(StorageChange::Retention(confirm.clone())).await;
    cluster.until("the log is compacted", |it| !it.has_waiting_baseline()).await;

    cluster.change(StorageChange::Retention(RetentionChange::Hold)).await;
    cluster.append_erased(2).await;
    pass(PERIOD / 10).await;
    assert_eq!(cluster.nodes[&1].events().first(CLICKS), Position(1));
    cluster.change(StorageChange::Retention(confirm)).await;
    cluster.until("the stub is dropped", |it| it.nodes[&1].events().first(CLICKS) == Position(2)).await;
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn the_majority_compacts_without_a_follower_whose_disk_is_full() {
    let mut cluster = TestCluster::dropping(1, 3, local).await;
    cluster.disks[&3].set_capacity(Some(0));
    // It stalls once its open chunk is full.
    let mut long = Request { context: PERMANENT, ..event(9_000) };
    long.events[0].data = vec![7; CHUNK_BYTES as usize];
    cluster.nodes[&1].append(&long).await.unwrap();
    cluster.cycles(4).await;
    cluster.disks[&3].set_capacity(None);
    pass(Duration::from_secs(10)).await;
    cluster.kill(3).await;
    cluster.revive(3).await;
    cluster.check_contents().await;
}
