//! The limits of a cluster, as an operator changes them.

use evener_tests::test_cluster::TestCluster;

use super::EVENER;

#[tokio::test(flavor = "multi_thread")]
async fn p10_a_limit_is_changed_on_any_node_and_a_wrong_change_is_refused() {
    let cluster = TestCluster::three_nodes(EVENER, &[]).await;
    let urls: Vec<_> = cluster.running().iter().map(|node| cluster.url(node)).collect();
    cluster.run_ok(&["cluster", "set-limit", "sequences_max", "100000", "--server", &urls[1]]).await;
    cluster.run_ok(&["cluster", "set-limit", "event_tags_max", "1", "--server", &urls[2]]).await;
    let dry = cluster.run_ok(&["cluster", "set-limit", "sequences_max", "5", "--dry-run"]).await;
    assert!(dry.contains("from 100000 to 5"), "{dry}");
    let wrong = [
        ("name_bytes_max", "64", "only be raised"),
        ("processors_max", "1", "only be raised"),
        ("sequence_max", "5", "did you mean sequences_max"),
        ("sequences_max", "0", "131"),
    ];
    for (limit, value, hint) in wrong {
        let (_, error) = cluster.run_err(&["cluster", "set-limit", limit, value]).await;
        assert!(error.contains(hint), "{error}");
    }
    let listed = cluster.run_ok(&["cluster", "limits"]).await;
    assert!(listed.lines().any(|line| line.split_whitespace().take(2).eq(["sequences_max", "100000"])), "{listed}");
    let (_, error) = cluster.run_err(&["append", "s", "--type", "t.v1", "--tag", "a", "--tag", "b"]).await;
    assert!(error.contains("event_tags_max"), "{error}");
}
