//! How soon the leader sends entries to a node that has restarted.

use super::*;

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_restarted_node_gets_entries_as_soon_as_it_has_a_session() {
    let net = SimNet::new(Settings { stalls_per_mille: 0, ..Settings::seeded(90) });
    let mut cluster = TestCluster { net, ..TestCluster::new(90) };
    let config = cluster.config(1);
    cluster.start(Config { bootstrap: true, ..config }).await.unwrap();
    for nth in [2, 3] {
        cluster.join(nth).await.unwrap();
    }
    let mut gaps = Vec::new();
    // The downtimes end at all phases of the pauses between the leader's attempts to connect.
    for downtime in (0..30).map(|nth| Duration::from_millis(20 + 67 * nth)) {
        cluster.settle().await;
        pass(Duration::from_secs(1)).await;
        cluster.nodes[&3].shutdown().await;
        cluster.kill(3).await;
        pass(downtime).await;
        cluster.revive(3).await;
        let node = &cluster.nodes[&3];
        let session = node.session().wait_for(Option::is_some).await.unwrap().unwrap();
        let begun = Instant::now();
        node.until(|| node.state().issued.session >= session).await;
        gaps.push(begun.elapsed().as_millis());
    }
    assert!(gaps.iter().all(|gap| *gap <= 25), "milliseconds without entries: {gaps:?}");
}
