//! The command line and the clients of the previous release after each kind of change to stored data.
//!
//! Each test begins with a node and scheduled backups of that release, and upgrades only the node.

use std::{fs, path::Path, process::Output};

use evener::{Node, RawEvent};
use evener_tests::test_cluster::{TIMEOUT, TestCluster};
use tokio::{process::Command, time::timeout};

use super::{
    EVENER,
    clients::{node, source},
    previous,
    storage::{
        events::{
            ERASE, SHORT_CHUNKS, append, event, json, others, path, restored, until, until_archived, until_erased,
        },
        s3_server::{ARCHIVE, ARCHIVING, S3Server, request},
    },
};

/// The releases that know no rewritten chunks, and those that know only the first format of a chunk.
const BEFORE_ERASURE: &[&str] = &["c54c571"];
const FIRST_FORMAT: &[&str] = &["c54c571", "5052b04"];

const SCHEDULED: [&str; 2] = ["backup single -o json", "backup kept --keep 2 -o json"];

/// Programs that append an event, read it back, and read the whole log with the options in `READ`.
const PYTHON: &str = r#"
import json, os
from evener import Client, Event

client = Client(os.environ["EVENER_SERVER"])
client.append([Event("noted", 7, subject="python")])
assert [event.data for event in client.read(stream="python")] == [7]
assert list(client.read(**json.loads(os.environ["READ"])))[-1].subject == "python"
"#;
const TYPESCRIPT: &str = r#"
import assert from "node:assert/strict";
import { Client } from "evener";

const client = new Client(process.env.EVENER_SERVER);
await client.append({ type: "noted", subject: "typescript", data: 7 });
assert.deepEqual((await client.read({ stream: "typescript" }).all()).map((event) => event.data), [7]);
assert.equal((await client.read(JSON.parse(process.env.READ)).all()).at(-1).subject, "typescript");
client.close();
"#;

pub(super) fn is_one_of(releases: &[&str]) -> bool {
    releases.iter().any(|release| source("").ends_with(release))
}

async fn output(cluster: &TestCluster, command: &mut Command) -> Output {
    timeout(TIMEOUT, command.env("EVENER_SERVER", cluster.urls()).kill_on_drop(true).output()).await.unwrap().unwrap()
}

async fn old(cluster: &TestCluster, command: &str) -> Output {
    output(cluster, Command::new(previous()).args(command.split(' ')).current_dir(cluster.folder())).await
}

async fn new(cluster: &TestCluster, command: &str) {
    cluster.run_ok(&Vec::from_iter(command.split(' '))).await;
}

async fn restart(cluster: &mut TestCluster, preload: &str) {
    cluster.stop("n1").await;
    let env = cluster.env.clone();
    let env = env.iter().map(|(name, value)| (name.as_str(), value.as_str())).chain([("LD_PRELOAD", preload)]);
    cluster.set_program("n1", Path::new(EVENER), &Vec::from_iter(env));
    cluster.start("n1").await;
}

async fn upgraded_with(mut cluster: TestCluster, flags: &[&str]) -> TestCluster {
    cluster.define_node("n1", &SHORT_CHUNKS);
    cluster.set_program("n1", Path::new(&previous()), &[]);
    cluster.start("n1").await;
    append(&cluster, 0..25).await;
    for command in SCHEDULED {
        assert!(old(&cluster, command).await.status.success(), "{command}");
    }
    cluster.args("n1").extend(flags.iter().map(|flag| (*flag).to_owned()));
    restart(&mut cluster, "").await;
    cluster
}

async fn upgraded() -> TestCluster {
    upgraded_with(TestCluster::new(EVENER), &[]).await
}

/// Checks that everything works, except that the backups of the releases that are `too_old` say so.
async fn check(cluster: &TestCluster, too_old: &[&str]) {
    check_clients(cluster).await;
    let mut backup = String::new();
    for command in SCHEDULED {
        let mut done = old(cluster, command).await;
        let has_finding = async || cluster.get("n1", "/overview").await.contains("backup-refused");
        if is_one_of(too_old) {
            let error = String::from_utf8_lossy(&done.stderr);
            assert!(
                error.contains("EV0412") && error.contains("upgrade") && has_finding().await,
                "{command}: {done:?}"
            );
            done = output(cluster, Command::new(EVENER).args(command.split(' ')).current_dir(cluster.folder())).await;
        }
        assert!(done.status.success() && !has_finding().await, "{command}: {done:?}");
        let done: serde_json::Value = serde_json::from_slice(&done.stdout).unwrap();
        backup = path(cluster, done["directory"].as_str().unwrap());
        cluster.run_ok(&["verify", &backup]).await;
    }
    assert!(others(&restored(TestCluster::new(EVENER), &[&backup]).await, "n1").await == others(cluster, "n1").await);
}

async fn check_clients(cluster: &TestCluster) {
    let has_stubs = !cluster.run(&["read", "--erased", "fail"]).await.status.success();
    let commands = ["status", "cluster status", "cluster verify", "context list", "operations", "append cli --type t"];
    for command in commands.into_iter().chain(["read --stream cli", "tail --from 0 --limit 1"]) {
        let done = old(cluster, command).await;
        assert!(done.status.success(), "{command}: {done:?}");
    }
    let options = if is_one_of(BEFORE_ERASURE) { "{}" } else { r#"{"erased": "stubs"}"# };
    for read in [
        old(cluster, "export").await,
        output(cluster, Command::new(source("venv/bin/python")).args(["-c", PYTHON]).env("READ", options)).await,
        output(cluster, node().arg(TYPESCRIPT).env("READ", options)).await,
    ] {
        let error = String::from_utf8_lossy(&read.stderr);
        let is_refused = has_stubs && is_one_of(BEFORE_ERASURE);
        assert!(if is_refused { error.contains("EV0111") } else { read.status.success() }, "{error}");
    }
}

#[tokio::test]
async fn a_new_command_line_backs_up_the_previous_node() {
    let mut cluster = TestCluster::new(&previous());
    cluster.add_node("n1", &SHORT_CHUNKS).await;
    append(&cluster, 0..25).await;
    for command in SCHEDULED {
        let done = output(&cluster, Command::new(EVENER).args(command.split(' ')).current_dir(cluster.folder())).await;
        assert!(done.status.success(), "{done:?}");
        // Release 0.1.0 has no verdict.
        assert!(is_one_of(BEFORE_ERASURE) || cluster.folder().join("n1/last-backup").exists());
        assert!(old(&cluster, command).await.status.success(), "{command}");
    }
}

#[tokio::test]
async fn with_d405399_a_tree_has_the_effects_from_before_and_after_the_upgrade() {
    let mut cluster = TestCluster::new(&previous());
    cluster.add_node("n1", &SHORT_CHUNKS).await;
    let bill = r#"sed -uE 's/.*"delivery":([0-9]+).*/{"delivery":\1,"ok":true,"emit":[{"type":"billed"}]}/'"#;
    cluster.run_ok(&["processor", "create", "billing", "--type", "placed", "--exec", bill]).await;
    for id in ["before", "after"] {
        cluster.run_ok(&["append", "s", "--id", id, "--type", "placed"]).await;
        cluster.run_ok(&["wait", "caught-up", "billing"]).await;
        append(&cluster, if id == "before" { 0..25 } else { 25..50 }).await;
        restart(&mut cluster, "").await;
    }
    for (start, outcome) in [(&["--id", "before"][..], "passed"), (&["1"], "passed"), (&["--id", "after"], "handled")] {
        let tree = output(&cluster, Command::new(EVENER).args(["tree", "-o", "table"]).args(start)).await;
        let text = String::from_utf8_lossy(&tree.stdout);
        let lines = ["placed in s", &format!("billing: {outcome}"), "billed, from billing"];
        assert!(lines.iter().all(|line| text.matches(line).count() == 1), "{tree:?}");
    }
}

#[tokio::test]
async fn after_timers_snapshots_and_contexts() {
    let cluster = upgraded().await;
    new(&cluster, "timer set later --in 1h --stream due --type due").await;
    new(&cluster, "timer set soon --in 1s --stream due --type due").await;
    new(&cluster, "tail --stream due --from 0 --limit 1").await;
    new(&cluster, "snapshot s-0 --name sum --position 0 --data 1").await;
    new(&cluster, "context create other").await;
    append(&cluster, 25..50).await;
    check(&cluster, &[]).await;
}

#[tokio::test]
async fn after_an_erasure() {
    let cluster = upgraded().await;
    cluster.run_ok(&[&ERASE[..], &["--wait"]].concat()).await;
    check(&cluster, BEFORE_ERASURE).await;
}

#[tokio::test]
async fn after_an_erasure_that_expected_no_older_backup() {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &SHORT_CHUNKS).await;
    append(&cluster, 0..5).await;
    cluster.run_ok(&[&ERASE[..], &["--wait"]].concat()).await;
    check(&cluster, FIRST_FORMAT).await;
    let tar = old(&cluster, "backup all.tar").await;
    let is_refused = String::from_utf8_lossy(&tar.stderr).contains("EV0412");
    assert!(if is_one_of(FIRST_FORMAT) { is_refused } else { tar.status.success() }, "{tar:?}");
}

#[tokio::test]
async fn after_a_context_is_deleted_with_its_events() {
    let cluster = upgraded().await;
    new(&cluster, "context create other").await;
    new(&cluster, "append s --type t --data 4711 --context other").await;
    new(&cluster, "context delete other --erase-events --reason test --yes").await;
    until_erased(&cluster).await;
    check(&cluster, BEFORE_ERASURE).await;
}

#[tokio::test]
async fn after_events_have_expired() {
    let cluster = upgraded().await;
    new(&cluster, "context retain default 1s --yes").await;
    until(&cluster, &["read", "--erased", "skip"], |page| !page.to_string().contains("noted")).await;
    new(&cluster, "context retain default forever").await;
    until_erased(&cluster).await;
    check(&cluster, BEFORE_ERASURE).await;
}

#[tokio::test]
async fn after_stubs_were_dropped() {
    let cluster = upgraded().await;
    new(&cluster, "context retain default 1s --drop-stubs --yes").await;
    until(&cluster, &["erasures"], |all| all["retention"][0]["first"] == 25).await;
    new(&cluster, "context retain default forever").await;
    check(&cluster, FIRST_FORMAT).await;
}

#[tokio::test]
async fn after_a_large_event() {
    let cluster = upgraded().await;
    new(&cluster, "cluster set-limit append_bytes_max 5000000").await;
    new(&cluster, "cluster set-limit event_bytes_max 4190000").await;
    let large = RawEvent { data: format!("{:?}", "x".repeat(2 << 20)).into(), ..event(25, false) };
    Node::connect(&cluster.urls()).unwrap().append_raw([large]).await.unwrap();
    check(&cluster, FIRST_FORMAT).await;
}

#[tokio::test]
async fn after_the_time_of_the_log_was_set_back() {
    let mut cluster = upgraded().await;
    for preload in [&cluster.preload("early_clock"), ""] {
        restart(&mut cluster, preload).await;
        new(&cluster, "append s --type t").await;
    }
    new(&cluster, "cluster reset-time --reason test --yes").await;
    append(&cluster, 25..50).await;
    check(&cluster, FIRST_FORMAT).await;
}

#[tokio::test]
async fn after_a_restore() {
    let original = upgraded().await;
    let cluster = restored(TestCluster::new(EVENER), &[&path(&original, "single")]).await;
    fs::rename(original.folder().join("kept"), cluster.folder().join("kept")).unwrap();
    check(&cluster, &[]).await;
}

#[tokio::test]
async fn after_chunks_were_archived() {
    let s3 = S3Server::start().await;
    let cluster = upgraded_with(s3.cluster(), &ARCHIVING[2..]).await;
    append(&cluster, 25..150).await;
    until_archived(&cluster).await;
    check(&cluster, &[]).await;
}

#[tokio::test]
async fn after_a_lost_object_was_abandoned() {
    let s3 = S3Server::start().await;
    let mut cluster = upgraded_with(s3.cluster(), &ARCHIVING[2..]).await;
    append(&cluster, 25..150).await;
    until_archived(&cluster).await;
    let name = s3.objects(ARCHIVE).await.into_keys().filter(|name| name.ends_with(".chunk")).nth(3).unwrap();
    let bucket = s3.bucket(ARCHIVE);
    request(|reply| bucket.delete(&name, reply)).await.unwrap();
    restart(&mut cluster, "").await;
    until(&cluster, &["storage"], |nodes| nodes[0]["damaged_objects"] == 1).await;
    let chunk = json(&cluster, &["storage", "abandon", "--dry-run"]).await[0]["chunk"].take();
    new(&cluster, &format!("storage abandon {chunk} --reason test --yes")).await;
    until(&cluster, &["storage"], |nodes| nodes[0]["damaged_objects"] == 0).await;
    check(&cluster, &["c54c571", "5052b04", "d405399"]).await;
}
