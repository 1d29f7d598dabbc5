//! A new node archives nothing while its cluster has a node of the previous release.

use std::{io::ErrorKind, net::TcpListener, path::Path};

use axum::{Router, http::StatusCode, routing::get};
use evener_tests::test_cluster::{TIMEOUT, TestCluster, pause};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use super::{EVENER, previous};

#[tokio::test]
async fn with_c54c571_a_mixed_cluster_says_why_it_does_not_archive() {
    let (mut cluster, bucket) = (TestCluster::new(&previous()), TcpListener::bind("127.0.0.1:0").unwrap());
    let url = format!("http://{}", bucket.local_addr().unwrap());
    cluster.add_node("old", &[]).await;
    cluster.define_node("new", &["--archive", "s3://events"]);
    cluster.set_program("new", Path::new(EVENER), &bucket_env(&url));
    cluster.start("new").await;
    let begun = Instant::now();
    while !cluster.get("new", "/overview").await.contains("upgrade all members first") {
        assert!(begun.elapsed() < TIMEOUT, "{}", cluster.get("new", "/overview").await);
        pause().await;
    }
    cluster.run_ok(&["append", "--type", "noted", "--data", "1"]).await;
    bucket.set_nonblocking(true).unwrap();
    assert_eq!(bucket.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
}

#[tokio::test(flavor = "multi_thread")]
async fn with_5052b04_a_new_leader_writes_to_the_archive_only_after_the_upgrade() {
    let (mut cluster, (url, mut was_written)) = (TestCluster::new(&previous()), empty_bucket().await);
    let upgrade = async |cluster: &mut TestCluster, name: &str| {
        cluster.stop(name).await;
        cluster.set_program(name, Path::new(EVENER), &bucket_env(&url));
        cluster.args(name).extend(["--archive".into(), "s3://events".into()]);
        cluster.start(name).await;
    };
    // Of two nodes, only the first one votes, so it always leads.
    for name in ["n1", "n2"] {
        cluster.add_node(name, &["--chunk-bytes", "64KiB"]).await;
    }
    upgrade(&mut cluster, "n1").await;
    for _ in 0..8 {
        cluster.run_ok(&["append", "--type", "noted", "--data", &format!("{:?}", "x".repeat(40_000))]).await;
    }
    let begun = Instant::now();
    while backlog_seconds(&cluster.get("n1", "/overview").await) < 5 {
        assert!(begun.elapsed() < TIMEOUT, "no chunk waits for its upload");
        pause().await;
    }
    assert!(!*was_written.borrow());

    upgrade(&mut cluster, "n2").await;
    timeout(TIMEOUT, was_written.changed()).await.unwrap().unwrap();
}

/// Serves a bucket that refuses writes; returns its URL, and whether a write was tried.
async fn empty_bucket() -> (String, watch::Receiver<bool>) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (url, (written, was_written)) = (format!("http://{}", listener.local_addr().unwrap()), watch::channel(false));
    let methods = get(async || StatusCode::NOT_FOUND).fallback(async move || {
        written.send_replace(true);
        StatusCode::FORBIDDEN
    });
    let routes = Router::new().route("/events", get(async || "<ListBucketResult/>")).fallback_service(methods);
    tokio::spawn(axum::serve(listener, routes).into_future());
    (url, was_written)
}

fn bucket_env(url: &str) -> Vec<(&str, &str)> {
    let endpoints = ["AWS_ENDPOINT", "AWS_ENDPOINT_URL_S3", "AWS_METADATA_ENDPOINT"].map(|name| (name, url));
    let keys = [("AWS_ACCESS_KEY_ID", "tester"), ("AWS_SECRET_ACCESS_KEY", "unused"), ("AWS_SESSION_TOKEN", "")];
    [&endpoints[..], &keys, &[("NO_PROXY", "127.0.0.1")]].concat()
}

fn backlog_seconds(overview: &str) -> u64 {
    let overview: serde_json::Value = serde_json::from_str(overview).unwrap();
    overview["nodes"][0]["vitals"]["storage"]["archive_backlog_seconds"].as_u64().unwrap_or(0)
}
