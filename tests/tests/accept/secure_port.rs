//! The client port of a secure node: its limits, tokens that end, and what an observer sees.

use evener_tests::test_cluster::{TIMEOUT, TestCluster};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    process::Command,
    time::timeout,
};

use super::{
    EVENER,
    secure_peers::{one_node, until},
};

async fn token(cluster: &TestCluster, line: &str) -> String {
    cluster.run_ok(&Vec::from_iter(["token", "create"].into_iter().chain(line.split(' ')))).await.trim().into()
}

/// Returns the answer of `n1`, followed by its status.
async fn curl(cluster: &TestCluster, token: &str, path: &str) -> String {
    let mut curl = Command::new("curl");
    curl.args(["-s", "--noproxy", "*", "--max-time", "60", "-w", " %{http_code}", "--oauth2-bearer", token]);
    curl.arg("--cacert").arg(cluster.folder().join("n1/tls/ca.pem")).arg(cluster.url("n1") + path);
    String::from_utf8(curl.output().await.expect("curl is installed").stdout).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs curl"]
async fn p10_connections_are_limited_before_authentication() {
    let cluster = one_node(&["--connections-per-address", "2", "--handshake-wait", "5s"]).await;
    let address = cluster.url("n1").replace("https://", "");
    let mut silent = [TcpStream::connect(&address).await.unwrap(), TcpStream::connect(&address).await.unwrap()];
    silent[1].write_all(&[22, 3, 1]).await.unwrap();
    assert!(curl(&cluster, "x", "/status").await.contains("connections_per_address"));
    assert_eq!(curl(&cluster, "x", "/livez").await, "alive\n 200");
    for stream in &mut silent {
        assert_eq!(timeout(TIMEOUT, stream.read(&mut [0])).await.unwrap().unwrap(), 0);
    }
    until("connections are served again", async || curl(&cluster, "x", "/status").await.ends_with("401")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs curl"]
async fn a_tail_ends_when_its_token_expires() {
    let cluster = one_node(&[]).await;
    let token = token(&cluster, "t --role read --expires 5s").await;
    let tail = curl(&cluster, &token, "/events/tail").await;
    assert!(tail.contains("EV0700") && tail.ends_with("200"), "{tail}");
    assert!(curl(&cluster, &token, "/events").await.ends_with("401"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs curl"]
async fn a_node_that_is_cut_off_shows_its_status_and_no_events() {
    let mut cluster = TestCluster::three_secure_nodes(EVENER, &["--token-stale-max", "2s"]).await;
    let (token, read) = (token(&cluster, "t --role read --role observe").await, "/events?consistency=local");
    assert!(curl(&cluster, &token, read).await.ends_with("200"));
    cluster.freeze("n2").await;
    cluster.freeze("n3").await;
    until("reads are refused", async || curl(&cluster, &token, read).await.contains("cannot check")).await;
    assert!(curl(&cluster, &token, "/status").await.ends_with("200"));
    cluster.thaw("n2").await;
    cluster.thaw("n3").await;
    until("reads are served", async || curl(&cluster, &token, read).await.ends_with("200")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs curl"]
async fn an_observer_sees_nothing_that_quotes_an_event() {
    let cluster = one_node(&[]).await;
    let exec = r#"while read -r line; do echo '{"delivery":1,"error":"can''ary"}'; done"#;
    cluster.run_ok(&["processor", "create", "a", "--exec", exec, "--retry-attempts", "1"]).await;
    cluster.run_ok(&["processor", "create", "b", "--exec", exec, "--on-error", "stop"]).await;
    cluster.run_ok(&["append", "canary", "--type", "t", "--data", "\"canary\""]).await;
    cluster.wait_for("a", "set aside", |processor| processor.set_aside.dead == 1).await;
    cluster.wait_for("b", "stalled", |processor| processor.state == "stalled").await;
    cluster.run_ok(&["dead-letter", "retry", "a", "--sequence", "canary"]).await;
    let observer = token(&cluster, "o --role observe").await;
    for path in ["/", "/processors", "/processors/a", "/status", "/operations", "/metrics", "/healthz?verbose"] {
        let shown = curl(&cluster, &observer, path).await;
        assert!(shown.ends_with("200") && !shown.contains("canary"), "{path}: {shown}");
    }
    assert!(curl(&cluster, &token(&cluster, "r --role read").await, "/processors/a").await.contains("canary"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_access_is_never_authorized_by_an_unconfirmed_state() {
    let mut cluster = TestCluster::three_secure_nodes(EVENER, &["--token-stale-max", "1h"]).await;
    cluster.kill("n2").await;
    cluster.kill("n3").await;
    cluster.run_ok(&["read", "--local"]).await;
    let refused = cluster.run(&["token", "create", "t", "--role", "admin", "--dry-run", "--timeout", "3s"]).await;
    assert!(!refused.status.success(), "{refused:?}");
}
