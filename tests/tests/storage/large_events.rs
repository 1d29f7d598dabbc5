//! Events that are longer than a page, a group of writes and a chunk, on every path that moves events.

use std::fs;

use evener::{Node, RawEvent, engine::Read};
use evener_tests::test_cluster::TestCluster;

#[cfg(feature = "s3")]
use crate::storage::s3_server::{ARCHIVING, S3Server};
use crate::storage::{
    EVENER, RECORD,
    events::{CANARY, ERASE, FILLER, SHORT_CHUNKS, append, event, others, path, restored, until_erased, with_canary},
};

const BYTES: usize = 4_180_000;

fn large(nth: u64, is_secret: bool) -> RawEvent {
    let text = if is_secret { CANARY } else { FILLER };
    RawEvent { data: format!("\"{}\"", text.repeat(BYTES / text.len())).into(), ..event(nth, is_secret) }
}

async fn pages_fit_the_default_of_grpc(cluster: &TestCluster) {
    let after_snapshot = Read { stream: Some("late".into()), snapshot: Some("s".into()), ..Read::default() };
    for (read, count) in [(Read::default(), 20), (Read { backwards: true, ..Read::default() }, 20), (after_snapshot, 1)]
    {
        let (mut reading, mut left) = (cluster.client().read(read), count);
        while let Some(page) = reading.page().await.unwrap() {
            left -= page.events.len();
            assert!(page.snapshot.map_or(0, |it| it.data.len()) + page.events.into_bytes().len() < BYTES + 1_000);
        }
        assert_eq!(left, 0);
    }
}

/// `new` returns a cluster without nodes.
async fn large_events_stay_whole(new: impl Fn() -> TestCluster, args: &[&str]) {
    let mut cluster = new();
    for name in ["n1", "n2", "n3"] {
        cluster.add_node(name, args).await;
    }
    cluster.run_ok(&["wait", "voters", "3"]).await;
    let handled = cluster.new_folder("handled");
    cluster.run_ok(&["processor", "create", "p", "--exec", &format!("{RECORD} {}", handled.display())]).await;
    cluster.kill("n3").await;
    for (nth, node) in (1_000..).zip(["n1", "n2", "n2"]) {
        Node::connect(&cluster.url(node)).unwrap().append_raw([large(nth, nth == 1_001)]).await.unwrap();
        append(&cluster, 5 * nth..5 * nth + 5).await;
    }
    let file = path(&cluster, "large.json");
    fs::write(&file, large(0, false).data).unwrap();
    // An unoptimized node on a busy machine may need longer than the default for so much data.
    let data = ["--data-file", &file, "--timeout", "60s"];
    cluster
        .run_ok(&[&["timer", "set", "t", "--in", "1ms", "--stream", "late", "--type", "t"][..], &data].concat())
        .await;
    cluster.wait_for("p", "fired", |processor| processor.head == 19).await;
    cluster.run_ok(&[&["append", "late", "--type", "t"][..], &data].concat()).await;
    cluster.run_ok(&[&["snapshot", "late", "--name", "s", "--position", "18"][..], &data].concat()).await;
    assert!(cluster.run_ok(&["read", "--stream", "late", "--snapshot", "s", "-o", "json"]).await.len() > BYTES - 99);
    assert_eq!(cluster.wait_passed("p").await.set_aside.dead, 0);

    cluster.start("n3").await;
    cluster.add_node("n4", args).await;
    let all = others(&cluster, "n1").await;
    assert_eq!(all.iter().filter(|line| line.len() > BYTES - 99).count(), 4);
    assert!(cluster.get("n4", "/events?backwards=true").await.len() > 4 * BYTES);
    pages_fit_the_default_of_grpc(&cluster).await;
    cluster.run_ok(&ERASE).await;
    until_erased(&cluster).await;
    cluster.kill("n1").await;
    cluster.start("n1").await;
    cluster.run_ok(&["cluster", "verify"]).await;
    for name in ["n1", "n3", "n4"] {
        assert!(others(&cluster, name).await == all, "{name} has other events");
        assert_eq!(with_canary(path(&cluster, name)), Vec::<std::path::PathBuf>::new());
    }
    let backup = path(&cluster, "backup");
    for _ in 0..2 {
        cluster.run_ok(&["backup", &backup]).await;
    }
    assert!(others(&restored(new(), &[&backup]).await, "n1").await == all);
}

#[tokio::test]
async fn p1_large_events_are_replicated_handled_erased_and_restored() {
    large_events_stay_whole(|| TestCluster::new(EVENER), &SHORT_CHUNKS).await;
}

#[cfg(feature = "s3")]
#[tokio::test]
#[ignore = "needs minio"]
async fn p1_large_events_are_archived() {
    let s3 = S3Server::start().await;
    large_events_stay_whole(|| s3.cluster(), &ARCHIVING).await;
}
