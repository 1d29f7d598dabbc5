//! P1: no way in which a node recovers loses an acknowledged event.

use std::{
    fs,
    path::PathBuf,
    sync::{Arc, mpsc::channel},
};

use evener_core::{
    command::{Change, Command, Entry, Operate},
    common::{ContextId, LogIndex},
};
use evener_store::{
    FileDisk, Frame, FrameKind, Journal, JournalSettings, encoding::payload::encode_entry, format::chunk::chunk_first,
};
use evener_tests::test_cluster::{TestCluster, copy_folder, pause};
use serde_json::Value;

use super::EVENER;

const CHUNK_BYTES: usize = 64 << 10;
const SMALL_CHUNKS: [&str; 2] = ["--chunk-bytes", "64KiB"];

/// Starts three voters, of which `n1` leads.
async fn three_voters() -> TestCluster {
    let cluster = TestCluster::three_nodes(EVENER, &SMALL_CHUNKS).await;
    cluster.run_ok(&["wait", "voters", "3"]).await;
    cluster
}

/// Appends events of this size one by one.
async fn append(cluster: &TestCluster, count: usize, bytes: usize) {
    let file = cluster.folder().join("data.json");
    fs::write(&file, format!("\"{}\"", "x".repeat(bytes))).unwrap();
    for _ in 0..count {
        cluster.run_ok(&["append", "s", "--type", "t.v1", "--data-file", file.to_str().unwrap()]).await;
    }
}

async fn status(cluster: &TestCluster, name: &str) -> Value {
    serde_json::from_str(&cluster.get(name, "/status").await).unwrap()
}

/// Waits until all running nodes are ready and have applied the same entries, with the same result.
async fn settle(cluster: &TestCluster) {
    cluster.run_ok(&["wait", "ready", "--server", &cluster.urls()]).await;
    loop {
        let mut hashes = Vec::new();
        for name in cluster.running() {
            hashes.push(status(cluster, &name).await["state_hash"].clone());
        }
        if hashes.iter().all(|hash| hash["index"] == hashes[0]["index"]) {
            return assert!(hashes.iter().all(|hash| hash["hash"].is_string() && *hash == hashes[0]), "{hashes:?}");
        }
        pause().await;
    }
}

/// Copies the directory of a node, as a snapshot of its disk would.
async fn snapshot(cluster: &mut TestCluster, name: &str) {
    cluster.freeze(name).await;
    copy_folder(&cluster.folder().join(name), &cluster.folder().join(format!("{name}.snapshot")));
    cluster.thaw(name).await;
}

fn roll_back(cluster: &TestCluster, name: &str) {
    fs::remove_dir_all(cluster.folder().join(name)).unwrap();
    fs::rename(cluster.folder().join(format!("{name}.snapshot")), cluster.folder().join(name)).unwrap();
}

fn chunks(cluster: &TestCluster, name: &str) -> Vec<(LogIndex, PathBuf)> {
    let files = fs::read_dir(cluster.folder().join(name).join("chunks")).unwrap().map(|entry| entry.unwrap());
    let mut chunks: Vec<_> = files.filter_map(|it| Some((chunk_first(it.file_name().to_str()?)?, it.path()))).collect();
    chunks.sort();
    chunks
}

/// Writes what a leader would have written just before it died, and had sent to nobody: entries that pause a processor,
/// and end its chunk before `next`, and one more.
fn write_stale_tail(cluster: &TestCluster, name: &str, next: LogIndex) {
    let disk = Arc::new(FileDisk::open(cluster.folder().join(name)).unwrap());
    let settings = JournalSettings { chunk_bytes: CHUNK_BYTES as u64, ..JournalSettings::default() };
    let (journal, _) = Journal::open(disk, settings).unwrap();
    let ((last, term), context) = (journal.last().unwrap(), ContextId::DEFAULT);
    let frames = (last.next().0..=next.0).map(|index| {
        let reason = Some("x".repeat(if index + 1 == next.0 { CHUNK_BYTES } else { 1 }));
        let (operation, change) = (uuid::Uuid::new_v4(), Change::Pause("p".into(), true));
        let commands = vec![Command::Operate(Operate { operation, principal: None, reason, change })];
        let entry: Entry = Entry { proposed: Default::default(), context, commands };
        Frame {
            index: LogIndex(index),
            term,
            kind: FrameKind::Commands,
            context,
            count: 0,
            payload: encode_entry(&entry),
        }
    });
    let (done, synced) = channel();
    journal.append(frames.collect(), Box::new(move |result| done.send(result).unwrap())).unwrap();
    synced.recv().unwrap().unwrap();
    assert_eq!(journal.chunks().last().unwrap().first, next);
}

#[tokio::test(flavor = "multi_thread")]
async fn p2_a_former_leader_that_catches_up_by_files_drops_what_it_never_replicated() {
    let mut cluster = three_voters().await;
    // A stop leaves a checkpoint, from which older versions knew the members.
    assert_eq!(cluster.stop("n1").await, Some(0));
    cluster.start("n1").await;
    let former = cluster.leader().await;
    settle(&cluster).await;
    cluster.kill(&former).await;
    append(&cluster, 5, CHUNK_BYTES).await;
    let other = cluster.running().remove(0);
    write_stale_tail(&cluster, &former, chunks(&cluster, &other)[1].0);
    cluster.start(&former).await;
    cluster.wait_logged(&former, "has missed a large part of the log").await;
    settle(&cluster).await;
    let [own, theirs] = [&former, &other].map(|name| fs::read(&chunks(&cluster, name)[0].1).unwrap());
    assert!(own == theirs, "the first chunks differ");
}

#[tokio::test(flavor = "multi_thread")]
async fn p1_the_last_node_with_events_that_a_majority_has_lost_keeps_them() {
    let mut cluster = three_voters().await;
    for name in ["n1", "n2"] {
        snapshot(&mut cluster, name).await;
    }
    append(&cluster, 10, 10).await;
    settle(&cluster).await;
    assert_eq!(cluster.stop("n3").await, Some(0));
    for name in ["n1", "n2"] {
        cluster.kill(name).await;
        roll_back(&cluster, name);
    }
    ["n1", "n2"].into_iter().for_each(|name| cluster.launch(name));
    settle(&cluster).await;
    append(&cluster, 4, CHUNK_BYTES).await;
    let (status, _, stderr) = cluster.run_to_exit("n3").await;
    assert!(status != 0 && stderr.contains("diverged"), "{stderr}");
    let report = cluster.run_ok(&["verify", cluster.folder().join("n3").to_str().unwrap(), "-o", "json"]).await;
    assert_eq!(serde_json::from_str::<Value>(&report).unwrap()["events"], 10);
}

#[tokio::test(flavor = "multi_thread")]
async fn p1_an_older_snapshot_of_a_young_founder_is_refused() {
    let mut cluster = three_voters().await;
    snapshot(&mut cluster, "n1").await;
    cluster.kill("n3").await;
    append(&cluster, 10, 10).await;
    // For the next heartbeats.
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    cluster.kill("n1").await;
    roll_back(&cluster, "n1");
    let (status, stdout, stderr) = cluster.run_to_exit("n1").await;
    assert!(status != 0 && stdout.is_empty() && stderr.contains("older copy"), "{stdout}{stderr}");
    cluster.start("n3").await;
    settle(&cluster).await;
    assert_eq!(cluster.status().await.head, 10);
}

/// Returns a cluster after a power cut: `n3` lacks five acknowledged events, and a sector with the last of them is
/// garbled on `n2`. Both run, and `n1`, which has all events, does not.
async fn after_power_cut() -> TestCluster {
    let mut cluster = three_voters().await;
    cluster.kill("n3").await;
    let watermark = cluster.folder().join("n2/watermark");
    let synced = fs::read(&watermark).unwrap();
    append(&cluster, 5, 200).await;
    for name in ["n2", "n1"] {
        cluster.kill(name).await;
    }
    let (_, file) = chunks(&cluster, "n2").pop().unwrap();
    let mut bytes = fs::read(&file).unwrap();
    let sector = bytes.iter().rposition(|byte| *byte == b'x').unwrap() / 512 * 512;
    bytes[sector..sector + 512].fill(0xa5);
    fs::write(file, bytes).unwrap();
    fs::write(watermark, synced).unwrap();
    ["n2", "n3"].into_iter().for_each(|name| cluster.launch(name));
    cluster.wait_logged("n2", "until it has heard from n1").await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn p1_a_garbled_sector_loses_nothing_although_the_intact_node_returns_last() {
    let mut cluster = after_power_cut().await;
    assert!(cluster.get("n2", "/readyz").await.contains("evener accept-loss"));
    cluster.start("n1").await;
    settle(&cluster).await;
    assert_eq!(cluster.status().await.head, 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn p1_an_operator_accepts_the_loss_if_the_intact_node_is_gone() {
    let mut cluster = after_power_cut().await;
    let [n2, n3] = ["n2", "n3"].map(|name| cluster.folder().join(name).display().to_string());
    let (_, in_use) = cluster.run_err(&["accept-loss", &n2, "--yes"]).await;
    assert!(in_use.contains("stop the node first"), "{in_use}");
    for name in ["n2", "n3"] {
        cluster.kill(name).await;
    }
    assert!(cluster.run_err(&["accept-loss", &n2]).await.1.contains("EV0610"));
    assert!(cluster.run_ok(&["accept-loss", &n2, "--dry-run"]).await.contains("up to entry"));
    let found = cluster.run_ok(&["accept-loss", &n2, "--dry-run", "-o", "json"]).await;
    let lost_from = serde_json::from_str::<serde_json::Value>(&found).unwrap()["lost_from"]["default"].as_u64();
    assert!(lost_from.is_some_and(|from| (1..5).contains(&from)), "{found}");
    assert!(cluster.run_ok(&["accept-loss", &n2, "--yes"]).await.contains("n2 votes with its log"));
    assert!(cluster.run_ok(&["accept-loss", &n3]).await.contains("no change"));
    ["n2", "n3"].into_iter().for_each(|name| cluster.launch(name));
    settle(&cluster).await;
    assert!((1..5).contains(&cluster.status().await.head), "the intact events are kept");
}

/// The voter with the lowest number has the shorter log.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(all(target_os = "linux", target_env = "gnu")), ignore = "needs Linux with glibc, for LD_PRELOAD")]
async fn p7_with_slow_syncs_a_killed_leader_costs_one_election_and_no_session() {
    let mut cluster = TestCluster::new(EVENER);
    let library = cluster.preload("slow_sync");
    // Raft's own timeouts would take longer than a session lasts.
    let args = ["--election", "10s", "--lease", "20s"];
    for name in ["n1", "n2", "n3"] {
        cluster.add_node_with(name, EVENER.as_ref(), &args, &[("LD_PRELOAD", &library)]).await;
    }
    cluster.run_ok(&["wait", "voters", "3"]).await;
    let term = status(&cluster, "n3").await["term"].as_u64().unwrap();
    cluster.freeze("n2").await;
    // More than its sockets hold.
    append(&cluster, 12, 900_000).await;
    cluster.kill("n1").await;
    cluster.thaw("n2").await;
    append(&cluster, 1, 10).await;
    assert_eq!(status(&cluster, "n3").await["term"], term + 1);
    let log = fs::read_to_string(cluster.log("n3")).unwrap();
    assert!(!log.contains("session lost"), "{log}");
}
