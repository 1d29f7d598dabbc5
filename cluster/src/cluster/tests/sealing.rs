//! Chunks that end before they are full.

use evener_store::{disk::Op, format::chunk::chunk_file};

use super::*;

#[tokio::test(start_paused = true, crate = "seeded")]
async fn chunks_that_ended_early_are_copied_and_repaired() {
    let mut cluster = TestCluster::configured(1, 3, |config| config.journal.chunk_bytes = 1 << 20).await;
    cluster.kill(3).await;
    for id in 0..5 {
        cluster.append(1, id).await.unwrap();
        cluster.nodes[&1].seal_chunk().await.unwrap();
        cluster.nodes[&1].seal_chunk().await.unwrap();
    }
    cluster.revive(3).await;
    cluster.join(4).await.unwrap();
    cluster.settle().await;
    cluster.until("all have sealed", |it| it.nodes.values().all(|node| node.chunks()[4].hash.is_some())).await;
    let chunks = cluster.nodes[&1].chunks();
    assert_eq!(chunks.len(), 6);
    for (chunk, offset) in [(chunks[1], 80), (chunks[2], chunks[2].bytes - 30)] {
        let damage = Op::Write { file: chunk_file(chunk.first), offset, bytes: vec![0xAA; 4].into() };
        cluster.disks[&2].perform(vec![damage]).unwrap();
        cluster.nodes[&2].journal.verify_chunk(chunk.first).unwrap_err();
    }
    cluster.until("they are repaired", |it| it.nodes[&2].journal.damaged_chunks().is_empty()).await;
    for (nth, node) in &cluster.nodes {
        assert_eq!(node.chunks()[..5], chunks[..5]);
        for chunk in &chunks[..5] {
            assert_eq!(cluster.disks[nth].len(&chunk_file(chunk.first)).unwrap(), Some(chunk.bytes));
        }
    }
}
