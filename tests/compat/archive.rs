//! A cluster archives nothing while it has a node of the previous release.

use std::{io::ErrorKind, net::TcpListener, path::Path};

use evener_tests::test_cluster::{TIMEOUT, TestCluster, pause};
use tokio::time::Instant;

use super::{EVENER, previous};

#[tokio::test]
async fn a_mixed_cluster_says_why_it_does_not_archive() {
    let (mut cluster, bucket) = (TestCluster::new(&previous()), TcpListener::bind("127.0.0.1:0").unwrap());
    let url = format!("http://{}", bucket.local_addr().unwrap());
    let endpoints = ["AWS_ENDPOINT", "AWS_ENDPOINT_URL_S3"].map(|name| (name, url.as_str()));
    let env = [endpoints, [("AWS_ACCESS_KEY_ID", "tester"), ("AWS_SECRET_ACCESS_KEY", "unused")]].concat();
    cluster.add_node("old", &[]).await;
    cluster.define_node("new", &["--archive", "s3://events"]);
    cluster.set_program("new", Path::new(EVENER), &env);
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
