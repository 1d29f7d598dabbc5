//! An erasure under load, while nodes are killed, one is down and one joins.

use std::path::PathBuf;

use evener::Node;
use evener_tests::test_cluster::pause;
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use crate::storage::{
    events::*,
    s3_server::{ARCHIVE, ARCHIVING, S3Server},
};

const BACKUP: &str = "s3://events/backup";
const FIRST_OF_LOAD: u64 = 300;

/// Appends until it is stopped, and returns the number of its next event.
async fn load(node: Node, stop: CancellationToken) -> u64 {
    let mut nth = FIRST_OF_LOAD;
    loop {
        match node.append_raw([event(nth, false)]).await {
            Ok(_) if stop.is_cancelled() => return nth + 1,
            Ok(_) => nth += 1,
            Err(_) => {}
        }
        pause().await;
    }
}

#[tokio::test]
#[ignore = "needs minio"]
async fn an_erased_payload_leaves_all_nodes_the_bucket_and_the_next_backups() {
    let s3 = S3Server::start().await;
    let mut cluster = s3.cluster();
    // One keeps a part of the log, and the one that will be down keeps all of it. The rate makes the erasure last.
    let flags = |local| [&ARCHIVING[..5], &[local, "--rewrite-bytes-per-second", "1MiB"]].concat();
    for (name, local) in [("n1", "0"), ("n2", "512KiB"), ("n3", "1GiB")] {
        cluster.add_node(name, &flags(local)).await;
    }
    append(&cluster, 0..FIRST_OF_LOAD).await;
    until(&cluster, &["storage"], |nodes| nodes[0]["local_bytes"].as_u64().is_some_and(|bytes| bytes < 200_000)).await;
    let (directory, before) = (path(&cluster, "backup"), others(&cluster, "n3").await);
    for target in [&directory, BACKUP] {
        cluster.run_ok(&["backup", target]).await;
    }
    assert!(["n1", "n2", "n3", "backup"].iter().all(|name| !with_canary(path(&cluster, name)).is_empty()));
    for url in [ARCHIVE, BACKUP] {
        assert!(s3.objects(url).await.values().any(|bytes| has_canary(bytes)), "{url}");
    }

    let stop = CancellationToken::new();
    let load = tokio::spawn(load(Node::connect(&cluster.all_urls()).unwrap(), stop.clone()));
    cluster.kill("n3").await;
    cluster.run_ok(&ERASE).await;
    for name in ["n1", "n2"] {
        assert!(!cluster.get(name, "/events?erased=stubs").await.contains(CANARY));
        cluster.kill(name).await;
        cluster.launch(name);
        cluster.run_ok(&["wait", "ready", "--server", &cluster.urls()]).await;
    }
    cluster.add_node("n4", &flags("256KiB")).await;
    until(&cluster, &["erasures"], |all| all["erasures"][0]["waits_for"] == serde_json::json!(["n3"])).await;
    cluster.start("n3").await;
    let compared = until(&cluster, &["cluster", "verify"], |_| true).await;
    assert_eq!(compared["damage"], serde_json::json!([]));
    until_erased(&cluster).await;
    stop.cancel();
    let end = load.await.unwrap();

    for target in [&directory, BACKUP] {
        assert_eq!(json(&cluster, &["backup", target]).await["has_erased_bytes"], false);
    }
    assert_eq!(with_canary(cluster.folder()), [] as [PathBuf; 0]);
    s3.objects("s3://events").await.iter().for_each(|(name, bytes)| assert!(!has_canary(bytes), "{name}"));
    cluster.run_ok(&["cluster", "verify"]).await;
    let after = others(&cluster, "n1").await;
    let data = |line: &String| serde_json::from_str::<Value>(line).unwrap()["data"].to_string().into_bytes();
    let of_load = after.strip_prefix(&before[..]).expect("the earlier events are unchanged");
    assert!(of_load.iter().map(data).eq((FIRST_OF_LOAD..end).map(|nth| event(nth, false).data)));
    for name in ["n2", "n3", "n4"] {
        assert!(others(&cluster, name).await == after, "{name}");
    }
    for backup in [&directory, BACKUP] {
        assert!(others(&restored(s3.cluster(), &[backup]).await, "n1").await == after, "{backup}");
    }
}
