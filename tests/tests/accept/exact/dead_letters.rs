//! Operations on dead letters disturb no other sequence, and say if nothing is retried.

use evener_tests::test_cluster::{TIMEOUT, TestCluster, pause};
use tokio::time::timeout;

use crate::EVENER;

/// Appends an order to a stream.
pub(super) async fn append(cluster: &TestCluster, stream: &str) {
    cluster.run_ok(&["append", "--type", "order", stream, "--data", "0"]).await;
}

/// Waits until the sequence `poison` has failed so often that it is lent.
pub(super) async fn wait_lent(cluster: &TestCluster, name: &str) {
    let lent = async {
        while !cluster.dead_letters(name).await.iter().any(|it| it.sequence == "poison" && it.lent_to.is_some()) {
            pause().await;
        }
    };
    timeout(TIMEOUT, lent).await.expect("the sequence is lent");
}

/// Creates a processor that fails for `poison`, and records other deliveries before it waits for the file `go`.
async fn create(cluster: &TestCluster, name: &str) {
    let folder = cluster.folder().display();
    let program = format!(
        r#"cd {folder}; n=0; while read -r line; do n=$((n+1)); case "$line" in
            *poison*) answer='"error":"poison"';;
            *) echo . >> seen; until [ -e go ]; do sleep 0.05; done; answer='"ok":true';;
        esac; echo "{{\"delivery\":$n,$answer}}"; done"#
    );
    let retries = ["--retry-first", "20ms", "--retry-max", "100ms", "--retry-attempts", "1000"];
    cluster
        .run_ok(&[&["processor", "create", name, "--segments", "1", "--exec", &program][..], &retries].concat())
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn p6_an_operation_on_a_lent_sequence_does_not_cancel_the_handler_of_another() {
    let cluster = TestCluster::three_nodes(EVENER, &[]).await;
    let seen = || std::fs::read_to_string(cluster.folder().join("seen")).unwrap_or_default().lines().count();
    create(&cluster, "p").await;
    append(&cluster, "poison").await;
    append(&cluster, "poison").await;
    cluster.wait_passed("p").await;
    append(&cluster, "slow").await;
    cluster.wait_for("p", "handling", |_| seen() == 1).await;
    for verb in [&["retry"][..], &["edit", "--data", "1"], &["skip", "--yes"], &["drop", "--yes"]] {
        wait_lent(&cluster, "p").await;
        cluster.run_ok(&[&["dead-letter"], verb, &["p", "--sequence", "poison"]].concat()).await;
    }
    std::fs::write(cluster.folder().join("go"), "").unwrap();
    cluster.wait_passed("p").await;
    assert_eq!(seen(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_says_that_a_paused_or_replaced_version_retries_nothing() {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &[]).await;
    create(&cluster, "p").await;
    append(&cluster, "poison").await;
    cluster.wait_passed("p").await;
    cluster.run_ok(&["processor", "pause", "p"]).await;
    let paused = cluster.run_ok(&["dead-letter", "retry", "p", "--all"]).await;
    create(&cluster, "p@2").await;
    let (_, left) = cluster.run_err(&["processor", "promote", "p", "--force"]).await;
    let kept = cluster.run_ok(&["processor", "promote", "p", "--force", "--leave-letters"]).await;
    assert!([&left, &kept].iter().all(|text| text.contains(" 1 event set aside")), "{left}{kept}");
    let (_, refused) = cluster.run_err(&["dead-letter", "retry", "p@1", "--all"]).await;
    assert!(refused.contains("has replaced p@1") && refused.contains("promote p --version 1"), "{refused}");
    assert!(paused.contains("nothing is retried until `evener processor resume p`"), "{paused}");
    let skipped = cluster.run_ok(&["dead-letter", "skip", "p@1", "--all", "--yes"]).await;
    assert!(skipped.contains("so nothing is retried"), "{skipped}");
}
