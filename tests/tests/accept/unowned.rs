//! Segments that no node may own are reported in the status, the health report and the metrics.

use evener::engine::Processor;
use evener_tests::test_cluster::TestCluster;

use super::EVENER;

fn unowned(processor: &Processor) -> usize {
    processor.segments.iter().filter(|segment| segment.owner.is_none()).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn p7_segments_beyond_the_limit_of_a_node_are_reported_until_another_node_owns_them() {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &["--segments-max", "1"]).await;
    cluster.run_ok(&["processor", "create", "p", "--exec", "true", "--segments", "4"]).await;
    cluster.wait_for("p", "partly owned", |processor| unowned(processor) == 3).await;
    assert_eq!(cluster.gauge("n1", "evener_segments_unowned", "p").await, 3);
    let health = cluster.get("n1", "/healthz?verbose").await;
    assert!(health.contains("has no owner") && health.contains("`processing.segments_max` allows (n1)"), "{health}");

    cluster.add_node("n2", &[]).await;
    cluster.wait_for("p", "owned", |processor| unowned(processor) == 0).await;
    assert_eq!(cluster.gauge("n1", "evener_segments_unowned", "p").await, 0);
}
