//! What reads download from the archive.

use std::sync::atomic::Ordering::Relaxed;

use evener::{Node, RawEvent};
use evener_tests::test_cluster::{TIMEOUT, pause};
use serde_json::Value;
use tokio::time::timeout;

use crate::storage::{
    events::{event, until},
    s3_server::{ARCHIVE, Fault, S3Server},
};

#[tokio::test]
#[ignore = "needs minio"]
async fn a_stream_downloads_only_its_blocks_and_many_at_a_time() {
    const EVENTS: usize = 40;
    let s3 = S3Server::start().await;
    let mut cluster = s3.cluster();
    cluster.add_node("n1", &["--chunk-bytes", "2MiB", "--archive", ARCHIVE, "--archive-local-bytes", "0"]).await;
    let (node, mut numbers) = (Node::connect(&cluster.urls()).unwrap(), 0..);
    let small = |nth, stream: &str| RawEvent { stream: Some(stream.into()), data: "1".into(), ..event(nth, false) };
    for nth in 0..EVENTS as u64 {
        let mut long: Vec<_> = numbers.by_ref().take(120).map(|nth| event(nth, false)).collect();
        long.insert(60, small(100_000 + nth, "batched"));
        node.append_raw(long).await.unwrap();
        node.append_raw([small(200_000 + nth, "alone")]).await.unwrap();
    }
    let is_small = |nodes: &Value| nodes[0]["local_bytes"].as_u64().is_some_and(|bytes| bytes < 4_700_000);
    until(&cluster, &["storage"], is_small).await;
    for (stream, blocks) in [("alone", 1), ("batched", 2)] {
        cluster.kill("n1").await;
        cluster.start("n1").await;
        let (bytes, connections) = (s3.downloaded.load(Relaxed), s3.connections.load(Relaxed));
        s3.fault.send_replace(Some(Fault::Slow));
        let concurrent = async {
            while s3.connections.load(Relaxed) < connections + EVENTS / 2 {
                pause().await;
            }
            s3.fault.send_replace(None);
        };
        let read = ["read", "--stream", stream, "-o", "ndjson"];
        let (events, concurrent) = tokio::join!(cluster.run_ok(&read), timeout(TIMEOUT, concurrent));
        assert_eq!((events.lines().count(), concurrent), (EVENTS, Ok(())));
        let bytes = s3.downloaded.load(Relaxed) - bytes;
        assert!(bytes < EVENTS * blocks * 70_000, "{stream}: {bytes} bytes");
    }
}
