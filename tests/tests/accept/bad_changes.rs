//! Changes that cannot be made: each has one code on the command line, over HTTP and in Rust, and changes nothing.

mod case;

use std::path::PathBuf;

use evener::engine::OperationState;
use evener_core::common::hash;
use evener_tests::test_cluster::{TIMEOUT, TestCluster, pause};
use futures::future::join_all;
use serde_json::{Value, json};
use tokio::time::Instant;
use uuid::Uuid;

use self::case::{Case, merge, reset, split};
use super::EVENER;

/// Returns changes with the code and a part of the message of their refusal. Segment 0 of `p` has a single hash, and a
/// segment of `busy` is being split.
fn refused() -> Vec<(Vec<Case>, &'static str, &'static str)> {
    vec![
        (case::of_processor("nothing"), "EV0300", "nothing"),
        (vec![case::promote("p", 3), split("p@3", 0), reset("p@3", "head", "")], "EV0300", "3"),
        (case::of_segment("p", 9), "EV0302", "9"),
        (case::of_sequence("p"), "EV0304", "sequence"),
        (vec![case::move_to("p", 0, "x")], "EV0403", "no member x"),
        (vec![case::delete_context("nothing")], "EV0107", "context"),
        (vec![merge("p", 2)], "EV0303", "has no sibling"),
        (vec![split("p", 0), split("p", 1 << 31)], "EV0303", "covers a single hash"),
        (vec![merge("busy", 0), merge("busy", 1)], "EV0303", "is being split or merged"),
        (vec![reset("p", "7", "")], "EV0303", "beyond the head"),
        (vec![reset("p", "2999-01-01T00:00:00Z", "")], "EV0303", "in the future"),
        (vec![reset("p", "replay-end", "")], "EV0303", "replay"),
        (vec![reset("p", "beginning", &"x".repeat(4_096))], "EV0303", "reset_context_bytes_max"),
        (vec![case::skip_event("p", 0)], "EV0303", "blocked by no event"),
        (vec![case::scale("p", 9, 2)], "EV0303", "9 and 2"),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn p10_a_change_that_cannot_be_made_has_one_code_everywhere_and_changes_nothing() {
    let cluster = start().await;
    for segments in 5..=34 {
        split("p", 0).by_rust(&cluster, Uuid::new_v4()).await.unwrap();
        cluster.wait_for("p", "split", |processor| processor.segments.len() == segments).await;
    }
    let (segment, lock) = block_a_segment(&cluster).await;
    split("busy", segment).by_rust(&cluster, Uuid::new_v4()).await.unwrap();
    let before = shown(&cluster).await;
    for (cases, code, why) in refused() {
        join_all(cases.iter().map(|case| case.assert_refused(&cluster, code, why))).await;
    }
    assert_eq!(shown(&cluster).await, before);
    std::fs::remove_file(lock).unwrap();
    cluster.wait_for("busy", "split", |processor| processor.segments.len() == 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_is_requested_everywhere_at_once_is_made_once() {
    let cluster = start().await;
    // Requests with the same operation id are one change.
    for (case, segments) in [(split("p", 0), 5), (merge("p", 0), 4)] {
        case.make_at_once(&cluster, [Uuid::new_v4(); 3]).await;
        cluster.wait_for("p", "changed once", |processor| processor.segments.len() == segments).await;
    }
    let others = [vec![case::move_to("p", 0, "n2")], case::of_whole("p")];
    for case in others.iter().flatten().filter(|case| !case.deletes()) {
        let (id, before) = (Uuid::new_v4(), operations(&cluster).await);
        let answers = case.make_at_once(&cluster, [id; 3]).await;
        assert!(answers.iter().all(|answer| answer.changed == answers[0].changed), "{answers:?}");
        assert_eq!(operations(&cluster).await, before + 1, "{answers:?}");
    }
    // Requests with different ids wait for the change that is pending.
    let (segment, lock) = block_a_segment(&cluster).await;
    let answers = merge("busy", segment).make_at_once(&cluster, [(); 3].map(|()| Uuid::new_v4())).await;
    assert_eq!(answers.map(|answer| answer.state), [OperationState::Waiting; 3]);
    split("busy", segment).assert_refused(&cluster, "EV0303", "is being split or merged").await;
    // Changes of the whole processor do not wait for it, and do not end it.
    for case in case::of_whole("busy").iter().filter(|case| !case.deletes()) {
        case.make_at_once(&cluster, [(); 3].map(|()| Uuid::new_v4())).await;
    }
    std::fs::remove_file(lock).unwrap();
    cluster.wait_for("busy", "merged", |processor| processor.segments.len() == 1).await;
}

/// Returns the number of changes that the cluster has made.
async fn operations(cluster: &TestCluster) -> usize {
    let server = cluster.url(&cluster.leader().await);
    let listed = cluster.run_ok(&["operations", "--limit", "100", "-o", "json", "--server", &server]).await;
    serde_json::from_str::<Vec<Value>>(&listed).unwrap().len()
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_leader_every_change_is_refused_everywhere_and_none_is_made_later() {
    let mut cluster = start().await;
    let (before, leader) = (shown(&cluster).await, cluster.leader().await);
    let others: Vec<String> = cluster.running().into_iter().filter(|name| *name != leader).collect();
    for name in &others {
        cluster.kill(name).await;
    }
    // Until the last node knows, the outcome of a change would be unknown.
    while cluster.status().await.trouble.is_none() {
        pause().await;
    }
    let cases = [case::of_processor("p"), case::of_context()];
    join_all(cases.iter().flatten().map(|case| case.assert_refused(&cluster, "EV0400", ""))).await;
    for name in &others {
        cluster.start(name).await;
    }
    assert_eq!(shown(&cluster).await, before);
}

/// Starts a cluster with one event, and a processor `p` with four segments that does not handle it.
async fn start() -> TestCluster {
    let cluster = TestCluster::three_nodes(EVENER, &["--hand-over-wait", "60s"]).await;
    cluster.run_ok(&["append", "s", "--type", "t", "--data", "1"]).await;
    cluster.run_ok(&["processor", "create", "p", "--exec", "true", "--type", "other", "--segments", "4"]).await;
    cluster
}

/// Creates a processor `busy` with two segments. Returns the one whose handler runs until the returned file is removed.
async fn block_a_segment(cluster: &TestCluster) -> (u32, PathBuf) {
    let lock = cluster.folder().join("lock");
    let wait = format!("touch {0}; while [ -e {0} ]; do sleep 0.1; done", lock.display());
    let exec = format!(r#"while read -r line; do {wait}; echo '{{"delivery":1,"ok":true}}'; done"#);
    cluster.run_ok(&["processor", "create", "busy", "--exec", &exec, "--segments", "2"]).await;
    let begun = Instant::now();
    while !lock.exists() {
        assert!(begun.elapsed() < TIMEOUT, "the handler did not start");
        pause().await;
    }
    (hash::sequence(b"s") as u32 & 1, lock)
}

/// Returns the parts of the status of `p` that only changes alter.
async fn shown(cluster: &TestCluster) -> Value {
    let processor = cluster.wait_passed("p").await;
    let segments: Vec<_> = processor.segments.iter().map(|it| (it.id, it.mask, it.token, &it.pinned)).collect();
    json!([segments, processor.definition, processor.version, processor.replay, processor.state == "paused"])
}
