//! Evener's main job, on real processes of the binary that the demo runs, with the default settings.
#![allow(clippy::unwrap_used, reason = "a panic in a test is its report")]

// The crate of the harness would need another build of the library, with the database drivers.
#[allow(dead_code, unreachable_pub, reason = "the acceptance tests use the rest")]
#[path = "../../../tests/src"]
mod harness {
    pub mod http;
    pub mod progress;
    pub mod redelivered;
    pub mod test_cluster;
}

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    ops::Range,
    path::Path,
    time::Duration,
};

use evener_core::{backoff::Backoff, common::Limits};
use harness::{http, progress, redelivered, test_cluster};
use progress::Progress;
use serde_json::{Value, json};
use test_cluster::{TestCluster, balanced_over, pause};

const PROCESSOR: &str = "orders";
const STREAMS: u64 = 20;
const OWN_ATTEMPTS: u32 = Limits::DEFAULT.own_attempts;

/// Appends each delivery that succeeds to `handled`. While `broken` exists, the stream `poison` fails, and the file
/// `attempt-N` gets the process id of the node.
const HANDLER: &str = r#"
while read -r line; do
    delivery=${line#*\"delivery\":} attempt=${line#*\"attempt\":}
    delivery=${delivery%%[!0-9]*} attempt=${attempt%%[!0-9]*}
    if [ -e broken ] && [ -z "${line##*poison*}" ]; then
        [ -e "attempt-$attempt" ] || echo "$PPID" >"attempt-$attempt"
        echo "{\"delivery\":$delivery,\"error\":\"out of stock\"}"
    else
        printf '%s\n' "$line" >>handled
        echo "{\"delivery\":$delivery,\"ok\":true}"
    fi
done"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_processor_loses_nothing_through_a_kill_a_failing_event_and_a_new_node() {
    let mut cluster = TestCluster::three_nodes(env!("CARGO_BIN_EXE_evener"), &[]).await;
    cluster.run_ok(&["wait", "voters", "3"]).await;
    let folder = cluster.new_folder("handler");
    fs::write(folder.join("handler.sh"), HANDLER).unwrap();
    let exec = format!("cd '{}' && exec sh handler.sh", folder.display());
    cluster.run_ok(&["processor", "create", PROCESSOR, "--exec", &exec, "--segments", "8"]).await;
    wait_balanced(&cluster).await;

    let leader = cluster.leader().await;
    append(&cluster, 0..100).await;
    cluster.kill(&leader).await;
    append(&cluster, 100..200).await;
    wait_balanced(&cluster).await;
    assert_handled(&cluster, &folder, 0..200).await;
    cluster.start(&leader).await;
    wait_balanced(&cluster).await;

    fs::write(folder.join("broken"), "").unwrap();
    cluster.run_ok(&["append", "poison", "--type", "placed.v1"]).await;
    append(&cluster, 201..300).await;
    assert_handled(&cluster, &folder, (0..200).chain(201..300)).await;
    assert_backs_off_and_moves(&cluster, &folder).await;
    fs::remove_file(folder.join("broken")).unwrap();
    cluster.wait_for(PROCESSOR, "free of dead letters", |it| it.set_aside.letters == 0).await;

    cluster.add_node("n4", &[]).await;
    wait_balanced(&cluster).await;
    append(&cluster, 300..400).await;
    assert_handled(&cluster, &folder, 0..400).await;
    assert_actors(&cluster).await;
}

async fn wait_balanced(cluster: &TestCluster) {
    cluster.wait_for(PROCESSOR, "balanced", |it| balanced_over(it, &cluster.running())).await;
}

async fn append(cluster: &TestCluster, positions: Range<u64>) {
    let line = |position: u64| {
        let (id, subject) = (position.to_string(), format!("order-{}", position % STREAMS));
        json!({"specversion": "1.0", "id": id, "source": "/shop", "type": "placed.v1", "subject": subject}).to_string()
    };
    let file = cluster.folder().join("events.ndjson");
    fs::write(&file, positions.map(line).collect::<Vec<_>>().join("\n")).unwrap();
    cluster.run_ok(&["import", file.to_str().unwrap()]).await;
}

/// Checks that exactly these events were handled, and those of each stream in order. A kill may repeat some.
async fn assert_handled(cluster: &TestCluster, folder: &Path, expected: impl Iterator<Item = u64>) {
    let expected: BTreeSet<u64> = expected.collect();
    let head = expected.last().unwrap() + 1;
    cluster.wait_for(PROCESSOR, "at the head", |it| it.segments.iter().all(|segment| segment.token == head)).await;
    let (mut handled, mut last) = (BTreeSet::new(), BTreeMap::new());
    for line in fs::read_to_string(folder.join("handled")).unwrap().lines() {
        let event = &serde_json::from_str::<Value>(line).unwrap()["event"];
        let position = event["position"].as_u64().unwrap();
        if handled.insert(position) {
            assert!(last.insert(event["subject"].to_string(), position) < Some(position), "out of order: {event}");
        }
    }
    assert_eq!(handled, expected);
}

/// Checks that the waits between attempts grow as scheduled, and that another node takes over from the owner.
async fn assert_backs_off_and_moves(cluster: &TestCluster, folder: &Path) {
    let file = |attempt: u32| folder.join(format!("attempt-{attempt}"));
    let node = |attempt| fs::read_to_string(file(attempt)).ok()?.trim().parse::<u32>().ok();
    let mut progress = Progress::begin();
    while let nodes = Vec::from_iter((1..).map_while(node))
        && !nodes.iter().skip(OWN_ATTEMPTS as usize).any(|node| *node != nodes[0])
    {
        assert!(progress.continues(nodes.len()), "no other node tries the event: {nodes:?}");
        pause().await;
    }
    let nodes: Vec<u32> = cluster.running().iter().map(|name| cluster.process_id(name)).collect();
    let time = |attempt| fs::metadata(file(attempt)).unwrap().modified().unwrap();
    for attempt in 1..=OWN_ATTEMPTS {
        assert!(nodes.contains(&node(attempt + 1).unwrap()));
        // The times of files advance with the kernel's tick.
        let waited = time(attempt + 1).duration_since(time(attempt)).unwrap() + Duration::from_millis(20);
        assert!(waited >= Backoff::default().wait(attempt, u16::MAX), "{waited:?} after attempt {attempt}");
    }
    let dead_letters = cluster.dead_letters(PROCESSOR).await;
    assert!(
        matches!(&dead_letters[..], [it] if it.sequence == "poison" && it.cause.contains("out of stock")),
        "{dead_letters:?}"
    );
}

/// Checks that the status of each node shows the processor's coordinator, and a worker for each of its segments.
async fn assert_actors(cluster: &TestCluster) {
    for name in cluster.running() {
        let mut progress = Progress::begin();
        loop {
            let status: Value = serde_json::from_str(&cluster.get(&name, "/status").await).unwrap();
            let actors = status["actors"].as_array().unwrap();
            assert!(actors.iter().all(|actor| actor["restarts"] == 0), "{status:#}");
            let count = |kind: &str| actors.iter().filter(|actor| actor["kind"] == kind).count();
            if (count("coordinator"), count("worker")) == (1, 2) {
                break;
            }
            assert!(progress.continues(()), "{status:#}");
            pause().await;
        }
    }
}
