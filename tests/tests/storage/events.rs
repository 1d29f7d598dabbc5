//! The events of these tests, and the search for their bytes.

use std::{
    fs,
    ops::Range,
    path::{Path, PathBuf},
};

use evener::{Node, RawEvent};
use evener_core::events::DataKind;
use evener_tests::{
    progress::Progress,
    test_cluster::{TestCluster, pause},
};
use serde_json::Value;
use uuid::Uuid;

/// The texts in the payloads of the stream `secret`, and in those of all others.
pub(crate) const CANARY: &str = "canary-5e1f07";
pub(crate) const FILLER: &str = "filler-0a93c4";

pub(crate) const SHORT_CHUNKS: [&str; 2] = ["--chunk-bytes", "64KiB"];
pub(crate) const ERASE: [&str; 6] = ["erase", "--stream", "secret", "--reason", "test", "--yes"];

/// Returns an event of about 4 kB.
pub(crate) fn event(nth: u64, is_secret: bool) -> RawEvent {
    let (stream, text) = if is_secret { ("secret".into(), CANARY) } else { (format!("s-{}", nth % 16), FILLER) };
    RawEvent {
        id: Uuid::from_u64_pair(1, nth),
        source: "/test".into(),
        kind: "noted".into(),
        stream: Some(stream),
        data: format!("\"{nth} {}\"", text.repeat(300)).into(),
        data_kind: DataKind::Json,
        ..RawEvent::default()
    }
}

/// Appends events, of which every fifth is secret.
pub(crate) async fn append(cluster: &TestCluster, numbers: Range<u64>) {
    let node = Node::connect(&cluster.urls()).unwrap();
    for batch in numbers.collect::<Vec<_>>().chunks(5) {
        node.append_raw(batch.iter().map(|nth| event(*nth, nth % 5 == 4))).await.unwrap();
    }
}

/// Returns the lines of all events on a node, except for those of the stream `secret`.
pub(crate) async fn others(cluster: &TestCluster, node: &str) -> Vec<String> {
    let all = cluster.run_ok(&["read", "--server", &cluster.url(node), "-o", "ndjson"]).await;
    all.lines().filter(|line| !line.contains("\"secret\"")).map(String::from).collect()
}

pub(crate) async fn json(cluster: &TestCluster, args: &[&str]) -> Value {
    serde_json::from_str(&cluster.run_ok(&[args, &["-o", "json"]].concat()).await).unwrap()
}

/// Repeats a command until its output meets a condition.
pub(crate) async fn until(cluster: &TestCluster, args: &[&str], is: impl Fn(&Value) -> bool) -> Value {
    let mut progress = Progress::begin();
    loop {
        let output = cluster.run(&[args, &["-o", "json"]].concat()).await;
        match serde_json::from_slice(&output.stdout) {
            Ok(found) if is(&found) => return found,
            _ => assert!(progress.continues(output.stdout.clone()), "{args:?} still gives {output:?}"),
        }
        pause().await;
    }
}

pub(crate) async fn until_erased(cluster: &TestCluster) {
    let is_complete = |erasure: &Value| erasure["stage"] == "complete";
    until(cluster, &["erasures"], |all| all["erasures"].as_array().unwrap().iter().all(is_complete)).await;
}

/// Waits until every node has dropped most of the log. One chunk may still wait for its upload, or to be dropped.
pub(crate) async fn until_archived(cluster: &TestCluster) -> Value {
    let is_small = |node: &Value| node["local_bytes"].as_u64().is_some_and(|bytes| bytes < 200_000);
    until(cluster, &["storage"], |nodes| nodes.as_array().unwrap().iter().all(is_small)).await
}

pub(crate) fn path(cluster: &TestCluster, name: &str) -> String {
    cluster.folder().join(name).display().to_string()
}

/// Returns the files at or below a path that have the canary.
pub(crate) fn with_canary(path: impl AsRef<Path>) -> Vec<PathBuf> {
    match fs::read_dir(&path) {
        Ok(entries) => entries.flat_map(|entry| with_canary(entry.unwrap().path())).collect(),
        Err(_) if has_canary(&fs::read(&path).unwrap_or_default()) => vec![path.as_ref().into()],
        Err(_) => Vec::new(),
    }
}

pub(crate) fn has_canary(bytes: &[u8]) -> bool {
    String::from_utf8_lossy(bytes).contains(CANARY)
}

/// Restores a backup as `n1` of an empty cluster, and starts it.
pub(crate) async fn restored(mut cluster: TestCluster, backup: &[&str]) -> TestCluster {
    cluster.run_ok(&[&["verify"], backup].concat()).await;
    cluster.run_ok(&[&["restore", "--paused", "--data", &path(&cluster, "n1")], backup].concat()).await;
    cluster.run_ok(&["verify", &path(&cluster, "n1")]).await;
    cluster.add_node("n1", &[]).await;
    cluster
}
