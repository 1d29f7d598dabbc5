//! A generated log with the shape of real input, imported and handled over three nodes.

use std::path::Path;

use evener_tests::{
    receipt,
    test_cluster::{TestCluster, balanced_over, handled_events},
};

use super::{EVENER, LONG_LEASE, RECORD, RECORDER};

/// Handles the log by a handler program on three nodes.
async fn by_a_program(args: &[&str]) {
    let cluster = TestCluster::three_nodes(EVENER, &[args, &LONG_LEASE].concat()).await;
    let folder = cluster.new_folder("seen");
    let exec = format!("exec {RECORD} {}", folder.display());
    cluster.run_ok(&["processor", "create", "receipts", "--exec", &exec]).await;
    run(&cluster, &folder).await;
}

/// Handles the log by a Rust processor in a program with an embedded node, on three nodes.
async fn in_rust(args: &[&str]) {
    let mut cluster = TestCluster::new(EVENER);
    let folder = cluster.new_folder("seen");
    let env = [("RECORDER_FOLDER", folder.to_str().unwrap())];
    for name in ["n1", "n2", "n3"] {
        cluster.add_node_with(name, Path::new(RECORDER), &[args, &LONG_LEASE].concat(), &env).await;
    }
    run(&cluster, &folder).await;
}

async fn run(cluster: &TestCluster, folder: &Path) {
    let path = receipt::write(cluster.folder());
    let output = cluster.run_ok(&["import", &path.display().to_string()]).await;
    // A batch that the import sends again, because its answer was late, does not count as new.
    assert!(output.contains("8,577 events are stored"), "{output}");
    assert_eq!(cluster.status().await.head, receipt::EVENTS as u64, "nothing is stored twice");
    cluster.wait_passed("receipts").await;
    cluster.wait_for("receipts", "shared", |processor| balanced_over(processor, &cluster.running())).await;
    let all = handled_events(folder);
    let handled: Vec<_> = all.iter().map(|seen| (seen.position, seen.stream.clone(), seen.kind.clone())).collect();
    receipt::check(&handled, &receipt::lines(&path));
    assert_eq!(handled.len(), receipt::EVENTS, "nothing failed, so nothing is redelivered");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_imported_log_is_handled_by_a_program_completely_and_in_order() {
    by_a_program(&[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_imported_log_in_small_chunks_is_handled_by_a_program_completely_and_in_order() {
    by_a_program(&["--chunk-bytes", "64KiB"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_imported_log_is_handled_in_rust_completely_and_in_order() {
    in_rust(&[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_imported_log_in_small_chunks_is_handled_in_rust_completely_and_in_order() {
    in_rust(&["--chunk-bytes", "64KiB"]).await;
}
