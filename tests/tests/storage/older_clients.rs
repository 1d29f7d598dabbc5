//! The requests of older command lines that take backups. `tests/compat` runs the programs themselves.

use evener::{
    Node, codes,
    engine::{BackupPart, BackupRequest, ask},
    error::ApiError,
};
use evener_core::id::FeatureLevel;
use evener_tests::test_cluster::TestCluster;

use crate::storage::{EVENER, events::*};

async fn send(cluster: &TestCluster, node: &str, request: BackupRequest) -> Result<BackupPart, ApiError> {
    Node::connect(&cluster.url(node)).unwrap().get(ask::Backup(request)).await
}

/// Erases an event of the first chunk, and returns whether that was filled up.
async fn erasure_pads(cluster: &TestCluster) -> bool {
    append(cluster, 0..5).await;
    cluster.run_ok(&[&ERASE[..], &["--wait"]].concat()).await;
    let part = send(cluster, "n1", BackupRequest::default()).await.unwrap();
    assert!(part.sealed);
    part.end >= part.chunk_bytes
}

#[tokio::test]
async fn erasures_keep_chunks_full_while_an_older_release_backs_up_any_member() {
    let mut cluster = TestCluster::new(EVENER);
    for name in ["n1", "n2"] {
        cluster.add_node(name, &SHORT_CHUNKS).await;
    }
    send(&cluster, "n2", BackupRequest { offset: BackupRequest::COMPLETED, ..Default::default() }).await.unwrap();
    cluster.kill("n2").await;
    cluster.start("n2").await;
    cluster.run_ok(&["backup", &path(&cluster, "by-hand")]).await;
    assert!(erasure_pads(&cluster).await);
}

#[tokio::test]
async fn a_client_that_keeps_rejecting_an_intact_chunk_is_told_to_upgrade() {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &SHORT_CHUNKS).await;
    let backup = ["backup", &path(&cluster, "backup")];
    for _ in 0..5 {
        cluster.run_ok(&backup).await;
        cluster.run_ok(&["cluster", "verify"]).await;
    }
    assert!(!erasure_pads(&cluster).await);
    let has_finding = async || cluster.get("n1", "/overview").await.contains("backup-refused");

    let last = send(&cluster, "n1", BackupRequest::default()).await.unwrap().cut.map(|cut| cut.entry);
    let copy = BackupRequest { last, chunk: Some(0), ..BackupRequest::default() };
    // A current client may reject it any number of times.
    for _ in 0..5 {
        send(&cluster, "n1", copy).await.unwrap();
        let url = format!("{}/backup?level={}", cluster.url("n1"), FeatureLevel::CURRENT.0);
        let verify =
            evener_tests::http::builder().build().unwrap().post(url).json(&BackupRequest { verify: true, ..copy });
        verify.send().await.unwrap().error_for_status().unwrap();
    }
    for request in [copy, BackupRequest { verify: true, ..copy }].repeat(4) {
        send(&cluster, "n1", request).await.unwrap();
    }
    assert!(!has_finding().await);
    let first_release = BackupRequest { offset: u64::MAX, ..BackupRequest::default() };
    for request in [copy, first_release] {
        let refusal = send(&cluster, "n1", request).await.err();
        assert!(refusal.is_some_and(|error| error.is(&codes::OLD_CLIENT)) && has_finding().await);
        cluster.run_ok(&backup).await;
        assert!(!has_finding().await);
    }
}
