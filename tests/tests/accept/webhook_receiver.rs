//! A web service that records its requests and answers as a test tells it to, with a node that may post to it.

use std::{path::Path, sync::Arc};

use axum::{
    Router,
    http::{HeaderMap, StatusCode},
};
use evener_tests::test_cluster::TestCluster;
use parking_lot::Mutex;

use super::EVENER;

/// The node's secret `CRM`.
pub(crate) const SECRET: &str = "s3cr3t-of-the-node";

pub(crate) struct Receiver {
    pub url: String,
    pub requests: Arc<Mutex<Vec<(HeaderMap, String)>>>,
}

impl Receiver {
    /// Starts a receiver. `answer` makes the status and the body of a response from the body of its request.
    pub(crate) async fn start(answer: impl Fn(&str) -> (u16, String) + Clone + Send + Sync + 'static) -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let receiver =
            Self { url: format!("http://{}/hook", listener.local_addr().unwrap()), requests: Arc::default() };
        let requests = receiver.requests.clone();
        let router = Router::new().fallback(move |headers: HeaderMap, body: String| async move {
            let (status, text) = answer(&body);
            requests.lock().push((headers, body));
            (StatusCode::from_u16(status).unwrap(), text)
        });
        tokio::spawn(async move { axum::serve(listener, router).await });
        receiver
    }

    /// Creates a processor with one segment and short waits that posts to this receiver.
    pub(crate) async fn subscribe(&self, cluster: &TestCluster, name: &str, more: &[&str]) {
        let create = ["processor", "create", name, "--webhook", &self.url, "--segments", "1"];
        cluster.run_ok(&[&create[..], &["--retry-first", "200ms", "--retry-max", "200ms"], more].concat()).await;
    }
}

/// Starts a node that has these events.
pub(crate) async fn node_with(lines: &str) -> TestCluster {
    let mut cluster = TestCluster::new(EVENER);
    let (args, variables) = (["--webhook-hosts", "127.0.0.1"], [("EVENER_SECRET_CRM", SECRET)]);
    cluster.add_node_with("n1", Path::new(EVENER), &args, &variables).await;
    let file = cluster.folder().join("events.ndjson");
    std::fs::write(&file, lines).unwrap();
    // Some tests give their events extreme positions, as if they were exported.
    cluster.run_ok(&["import", file.to_str().unwrap(), "--allow-reorder"]).await;
    cluster
}

/// Returns events of the streams `s0`, `s1` and so on.
pub(crate) fn events(count: usize) -> String {
    (0..count).map(|n| format!(r#"{{"id":"{n}","source":"/s","type":"t","subject":"s{n}","data":0}}"#) + "\n").collect()
}
