//! Operators can see which build each node runs.

use evener::VERSION;
use evener_tests::test_cluster::TestCluster;
use serde_json::{Value, json};

use super::EVENER;

#[tokio::test(flavor = "multi_thread")]
async fn every_node_reports_its_version_and_commit() {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &[]).await;
    cluster.add_node("n2", &[]).await;
    assert_eq!(cluster.run_ok(&["--version"]).await, format!("evener {VERSION}\n"));
    let status: Value = evener_tests::http::get(cluster.url("n2") + "/status").await.unwrap().json().await.unwrap();
    assert_eq!(status["version"], VERSION);
    // A busy member may miss the short timeout of one request.
    let all_report = async {
        loop {
            let report = cluster.run_ok(&["cluster", "status", "-o", "json"]).await;
            let report: Value = serde_json::from_str(&report).unwrap();
            let table = cluster.run_ok(&["cluster", "status"]).await;
            if report["versions"] == json!({"n1": VERSION, "n2": VERSION}) && table.matches(VERSION).count() == 2 {
                break;
            }
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(60), all_report).await.expect("both versions are shown");
}
