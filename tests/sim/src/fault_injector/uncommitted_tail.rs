//! A leader dies with uncommitted entries across the end of a chunk. The others commit different entries and seal
//! several chunks, so that it catches up by files. Both sides fill chunks with their first entries: if the chunks end
//! at the same index, the files fit together although the logs differ.

use super::{FaultInjector, voters::Voters};

impl FaultInjector {
    pub(super) async fn uncommitted_tail(&mut self, voters: &Voters) -> Option<()> {
        let Voters { leader, followers } = voters;
        let (alone, node) = ([leader.clone()], leader.process()?.cluster);
        let others = self.cluster.except(&alone);
        self.cluster.partition(&alone, &others);
        for _ in 0..self.rng.between(2, 3) {
            self.fill_chunk(leader);
            self.pause(1, 3).await;
        }
        for follower in followers {
            self.fill_chunk(follower);
        }
        self.pause(20, 60).await;
        let status = node.status();
        self.cluster.disconnect(leader);
        leader.kill();
        self.cluster.heal(&alone, &others);
        let chunks = self.rng.between(3, 4);
        self.fill_chunks(followers, chunks).await;
        self.pause(50, 500).await;
        self.cluster.start(leader);
        if self.rng.once_in(3) {
            // The copy is interrupted.
            self.pause(5, 80).await;
            leader.cut_power();
            self.pause(10, 500).await;
            self.cluster.start(leader);
        }
        (status.durable > status.committed).then_some(())
    }
}
