//! An object of the archive that no member and no backup has.

use super::{
    restored_timers::{save_snapshot, set},
    *,
};

const YEAR: Duration = Duration::from_secs(365 * 86_400);

impl TestCluster {
    /// Appends events of these streams to a chunk of their own, and returns that chunk.
    async fn fill_chunk(&self, first: u128, streams: &[&str]) -> LogIndex {
        for (id, stream) in (first..).zip(streams) {
            self.nodes[&1].append(&in_stream(id, stream)).await.unwrap();
        }
        let leader = &self.nodes[&self.leader().unwrap()];
        let chunk = leader.journal.chunks().last().unwrap().first;
        leader.seal_chunk().await.unwrap();
        chunk
    }

    /// Loses a chunk with the positions 1 to 4, a timer and a snapshot. Position 2 has more tags than a stub can keep.
    async fn with_lost_chunk(seed: u64, count: u64) -> (Self, LogIndex) {
        let mut cluster = Self::configured(seed, count, archiving).await;
        cluster.fill_chunk(0, &["ada"]).await;
        let (node, mut batch) = (&cluster.nodes[&1], in_stream(1, "ada"));
        let tags = (0..16).map(|nth| format!("n={nth}")).collect();
        batch.events.push(Event { tags, data: Vec::new(), ..in_stream(2, "bob").events.remove(0) });
        set(node, batch, (99, "timer", b"data"), YEAR).await;
        save_snapshot(node, "ada").await;
        let chunk = cluster.fill_chunk(3, &["ada", "eve"]).await;
        cluster.fill_chunk(5, &["ada", "one", "two"]).await;
        cluster.lose(chunk).await;
        (cluster, chunk)
    }

    async fn lose(&mut self, chunk: LogIndex) {
        self.fill_chunk(1_000 + u128::from(chunk.0), &["last"]).await;
        self.until("it is archived", |it| it.nodes.values().all(|node| node.journal.is_archived(chunk))).await;
        let name = self.nodes[&1].name_of_object(self.nodes[&1].object(chunk).unwrap().0);
        // A restart empties the cache.
        for nth in 1..=self.nodes.len() as u64 {
            self.kill(nth).await;
            self.revive(nth).await;
        }
        self.settle().await;
        pass(Duration::from_secs(3)).await;
        BUCKET.with(|bucket| bucket.objects.lock().remove(&name)).unwrap();
    }

    async fn order(&self, selector: Selector) {
        let node = &self.nodes[&1];
        let request = node.prepare_erasure("default", selector).await.unwrap();
        let id = Uuid::from_u64_pair(9, node.status().applied.0);
        node.change_storage(StorageChange::Erase(Erase { id, ..request })).await.unwrap();
    }

    fn completed(&self) -> Vec<bool> {
        self.nodes[&1].state().storage.erasures.iter().map(|it| matches!(it.stage, Stage::Complete(_))).collect()
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn only_the_erasures_that_need_it_wait() {
    let (cluster, chunk) = TestCluster::with_lost_chunk(51, 1).await;
    let stream = |name: &str| Selector::Stream(name.into());
    // These two are ordered before the loss is known.
    for name in ["bob", "one"] {
        cluster.order(stream(name)).await;
        pass(Duration::from_secs(1)).await;
    }
    cluster.until("the second is complete", |it| it.completed() == [false, true]).await;
    // Finding the snapshots of a tag needs its events.
    for selector in [Selector::Tag("t=3".into()), stream("two"), stream("eve")] {
        cluster.order(selector).await;
    }
    cluster.until("the fourth is complete", |it| it.completed() == [false, true, false, true, false]).await;
    //GIVEUP
}
