//! The archive, also while its bucket fails.

use std::{collections::BTreeSet, fs, path::Path, sync::atomic::Ordering::Relaxed};

use evener::{Node, codes, engine::Processor};
use evener_tests::test_cluster::{TestCluster, copy_folder, handled_events};
use serde_json::{Value, json};

use crate::storage::{
    EVENER, RECORD,
    events::{append, others, path, restored, until, until_archived},
    s3_server::{ARCHIVE, ARCHIVING, Fault, S3Server},
};

/// Waits until `n1` has no full chunk except the first, and returns its storage. Until then, downloads are due: the
/// leader reads each upload back, and every node verifies an object before it drops the chunk.
async fn until_all_dropped(cluster: &TestCluster) -> Value {
    const CHUNK_BYTES: u64 = 64 << 10;
    let first = cluster.folder().join("n1/chunks/00000000000000000000.chunk");
    let is_dropped = |nodes: &Value| {
        nodes[0]["local_bytes"].as_u64().is_some_and(|bytes| bytes < fs::metadata(&first).unwrap().len() + CHUNK_BYTES)
    };
    until(cluster, &["storage"], is_dropped).await[0].clone()
}

#[tokio::test]
#[ignore = "needs minio"]
async fn a_new_node_does_not_download_the_archive_and_reads_all_of_it() {
    let s3 = S3Server::start().await;
    let mut cluster = s3.cluster();
    cluster.add_node("n1", &ARCHIVING).await;
    append(&cluster, 0..500).await;
    let archived = until_all_dropped(&cluster).await["archived_bytes"].as_u64().unwrap();
    assert!(archived > 1_500_000, "{archived}");
    assert!(cluster.run_ok(&["storage"]).await.contains(ARCHIVE));
    assert!(cluster.get("n1", "/metrics").await.contains("evener_archive_bytes 1"));

    s3.downloaded.store(0, Relaxed);
    cluster.add_node("n2", &ARCHIVING).await;
    until_archived(&cluster).await;
    assert!(s3.downloaded.load(Relaxed) < 150_000, "{:?} bytes", s3.downloaded);
    let events = others(&cluster, "n2").await;
    assert!(events.len() == 400 && events == others(&cluster, "n1").await);
    cluster.run_ok(&["cluster", "verify"]).await;

    cluster.stop("n2").await;
    let (data, unused) = (path(&cluster, "n2"), path(&cluster, "unused"));
    for command in [&["verify", &data][..], &["restore", &data, "--data", &unused]] {
        let (_, error) = cluster.run_err(command).await;
        assert!(error.contains("EV0411") && error.contains("--archive") && !error.contains("damage"), "{error}");
    }
    assert!(cluster.run_ok(&["accept-loss", &data]).await.contains("no change"));
    assert!(others(&restored(s3.cluster(), &[&data, "--archive", ARCHIVE]).await, "n1").await == events);
}

/// A node restarts during a fault. One segment of its processor needs the archive, and the other one does not.
async fn check_fault(fault: Fault) {
    let s3 = S3Server::start().await;
    let mut cluster = s3.cluster();
    cluster.add_node("n1", &ARCHIVING).await;
    let records = cluster.new_folder("records");
    let exec = format!("exec {RECORD} {}", records.display());
    let retries = ["--on-error", "stop", "--retry-first", "100ms", "--retry-max", "200ms"];
    cluster.run_ok(&[&["processor", "create", "p", "--segments", "2", "--exec", &exec], &retries[..]].concat()).await;
    append(&cluster, 0..50).await;
    cluster.wait_passed("p").await;
    fs::write(records.join("fail-always"), "secret\n").unwrap();
    let old = json!({"events": [{"id": "old", "source": "/test", "type": "noted", "data": 1}]}).to_string();
    let post = async |url: String| {
        let request = evener_tests::http::client().post(url + "/events").header("content-type", "application/json");
        request.body(old.clone()).send().await.unwrap()
    };
    assert!(post(cluster.url("n1")).await.status().is_success());
    append(&cluster, 51..200).await;
    let is_half_live = |it: &Processor| it.segments.iter().filter(|segment| segment.token == it.head).count() == 1;
    cluster.wait_for("p", "live in one segment", is_half_live).await;
    until_archived(&cluster).await;
    let before = others(&cluster, "n1").await;

    cluster.kill("n1").await;
    s3.fault.send_replace(Some(fault));
    fs::remove_file(records.join("fail-always")).unwrap();
    cluster.start("n1").await;
    // Readers of the same position must not block the node's threads for each other.
    for name in ["a", "b", "c", "d"] {
        let exec = format!("exec {EVENER} bench-handler");
        cluster.run_ok(&["processor", "create", name, "--segments", "1", "--start", "150", "--exec", &exec]).await;
    }
    append(&cluster, 200..250).await;
    cluster.wait_for("p", "live in one segment", is_half_live).await;
    let (read, repeated) = tokio::join!(cluster.get("n1", "/events?from=100&limit=1"), post(cluster.url("n1")));
    assert!(read.contains("EV0411"), "{read}");
    assert_eq!(repeated.status(), 503, "{:?}", repeated.text().await);
    let is_reported = |health: &Value| health.to_string().contains("archive-unavailable");
    let health = until(&cluster, &["doctor"], is_reported).await.to_string();
    assert!(!health.contains("damage"), "{health}");
    assert!(is_half_live(&cluster.processor("p").await));

    s3.fault.send_replace(None);
    cluster.wait_passed("p").await;
    let handled: BTreeSet<_> = handled_events(&records).iter().filter(|it| it.ok).map(|it| it.position).collect();
    assert_eq!(handled, (0..250).collect());
    assert!(others(&cluster, "n1").await.starts_with(&before));
    assert!(post(cluster.url("n1")).await.text().await.unwrap().contains("repeated"));
    until(&cluster, &["doctor"], |health| !is_reported(health)).await;
    until_archived(&cluster).await;
}

#[tokio::test]
#[ignore = "needs minio"]
async fn a_failing_bucket_delays_only_what_needs_it_and_nothing_is_skipped() {
    tokio::join!(check_fault(Fault::Slow), check_fault(Fault::Unreachable), check_fault(Fault::WrongBytes));
}

#[tokio::test]
#[ignore = "needs minio"]
async fn the_data_of_earlier_releases_is_archived() {
    let s3 = S3Server::start().await;
    for (release, second_chunk) in [("version-1", 21), ("c54c571", 64)] {
        let (mut cluster, mut plain) = (s3.cluster(), TestCluster::new(EVENER));
        for (cluster, flags) in [(&mut cluster, &ARCHIVING[..]), (&mut plain, &[])] {
            let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("data").join(release);
            copy_folder(&fixture.join("n1"), &cluster.folder().join("n1"));
            cluster.add_node("n1", flags).await;
        }
        append(&cluster, 0..100).await;
        until_archived(&cluster).await;
        let head = fs::read(cluster.folder().join(format!("n1/chunks/{second_chunk:020}.chunk"))).unwrap();
        assert!(head.len() < 2_000, "{release}");
        cluster.kill("n1").await;
        cluster.start("n1").await;
        assert!(others(&cluster, "n1").await.starts_with(&others(&plain, "n1").await), "{release}");
        cluster.stop("n1").await;
        cluster.run_ok(&["verify", &path(&cluster, "n1"), "--archive", ARCHIVE]).await;
    }
}

#[tokio::test]
async fn an_embedded_node_refuses_settings_that_it_cannot_follow() {
    let error = Node::ephemeral().operating(|it| it.archive = Some(ARCHIVE.into())).start().await.err().unwrap();
    assert!(error.is(&codes::BAD_SETTING) && error.hint.contains("evener_s3::open"), "{error}");
    let error = Node::ephemeral().operating(|it| it.rewrite_bytes_per_second.0 = 64).start().await.err().unwrap();
    assert!(error.message.contains("at least 64KiB"), "{error}");
    let error = Node::ephemeral().operating(|it| it.archive_grace /= 4).start().await.err().unwrap();
    assert!(error.message.contains("at least 5s"), "{error}");
}
