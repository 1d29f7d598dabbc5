//! A browser's `EventSource` on a node that starts, restarts and is restored.

use std::{process::Stdio, sync::Arc};

use axum::{
    Router,
    body::Body,
    http::HeaderMap,
    response::{Html, IntoResponse, Response},
    routing::{get, post},
};
use evener_cli::ReservedPort;
use evener_tests::test_cluster::{TIMEOUT, pause};
use futures::stream;
use parking_lot::Mutex;
use tokio::{net::TcpListener, sync::mpsc, time::timeout};

use super::{ahead_of_backup, append, path, restore, spawn};
use crate::page::browser;

/// Reports, in order, each position, each new error code, and the end of the source.
const PAGE: &str = "<script>
let last, sent = Promise.resolve();
const report = (body) => { sent = sent.then(() => fetch('/report', { method: 'POST', body })); };
const source = new EventSource('/tail');
source.onmessage = ({ data }) => report(last = JSON.parse(data).position);
source.onerror = ({ data }) => {
  if (source.readyState === EventSource.CLOSED) report('closed');
  if (data && JSON.parse(data).code !== last) report(last = JSON.parse(data).code);
};
</script>";

/// Passes a tail on from the current node, once there is one. Nodes refuse pages of another origin.
async fn proxy(node: &Mutex<Option<String>>, mut headers: HeaderMap) -> Response {
    headers.remove("host");
    loop {
        let url = node.lock().as_ref().map(|node| format!("{node}/events/tail?from=7"));
        if let Some(url) = url
            && let Ok(answer) = evener_tests::http::client().get(url).headers(headers.clone()).send().await
        {
            let (status, kind) = (answer.status(), answer.headers()["content-type"].clone());
            let body = stream::unfold(answer, async |mut answer| Some((answer.chunk().await.transpose()?, answer)));
            return (status, [("content-type", kind)], Body::from_stream(body)).into_response();
        }
        pause().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn an_event_source_outlasts_a_starting_node_and_ends_with_its_history() {
    let mut cluster = ahead_of_backup().await;
    let ports = [(); 3].map(|()| ReservedPort::new().unwrap());
    let [http, peer, absent] = ports.each_ref().map(ReservedPort::address);
    let data = path(&cluster, "starting");
    let _starting =
        spawn(&["serve", "--name", "s", "--data", &data, "--listen", &http, "--peer-listen", &peer, "--join", &absent]);
    let node = Arc::new(Mutex::new(Some(format!("http://{http}"))));
    let ((reports, mut reported), target) = (mpsc::unbounded_channel(), node.clone());
    let site = Router::new()
        .route("/", get(Html(PAGE)))
        .route("/report", post(move |text: String| async move { drop(reports.send(text)) }))
        .route("/tail", get(move |headers: HeaderMap| async move { proxy(&target, headers).await }));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, site).into_future());
    let _browser = browser(&cluster).arg(url).stderr(Stdio::null()).spawn().expect("Chromium is installed");
    let mut expect = async |text: &str| assert_eq!(timeout(TIMEOUT, reported.recv()).await.unwrap().unwrap(), text);

    expect("EV0405").await;
    *node.lock() = Some(cluster.urls());
    expect("7").await;
    // The source meets a starting node again, and must keep its id.
    *node.lock() = Some(format!("http://{http}"));
    cluster.kill("n1").await;
    expect("EV0405").await;
    cluster.start("n1").await;
    *node.lock() = Some(cluster.urls());
    append(&cluster, 8..9).await;
    expect("8").await;
    *node.lock() = None;
    restore(&mut cluster).await;
    append(&cluster, 10..15).await;
    *node.lock() = Some(cluster.urls());
    expect("EV0110").await;
    expect("closed").await;
}
