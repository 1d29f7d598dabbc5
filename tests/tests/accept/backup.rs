//! Backups of a cluster under load, and new clusters made of them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
    fs,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use evener::{Criteria, Node, RawEvent};
use evener_core::{common::ComponentId, segment::Segment};
use evener_tests::test_cluster::{TestCluster, handled_events, pause};
use futures::{FutureExt, StreamExt, stream};
use serde_json::Value;
use uuid::Uuid;

use super::{EVENER, RECORD};

const EVENTS: u64 = 2_000;
const PROCESSORS: [&str; 2] = ["counts", "totals"];

async fn import(cluster: &TestCluster, from: u64, count: u64) {
    let mut text = String::new();
    for nth in from..from + count {
        let data = "x".repeat(100);
        writeln!(text, r#"{{"id":"e{nth}","source":"/t","type":"t","subject":"s{}","data":"{data}"}}"#, nth % 9)
            .unwrap();
    }
    let path = cluster.folder().join(format!("{from}.ndjson"));
    fs::write(&path, text).unwrap();
    cluster.run_ok(&["import", &path.display().to_string()]).await;
}

async fn json(cluster: &TestCluster, args: &[&str]) -> Value {
    serde_json::from_str(&cluster.run_ok(&[args, &["-o", "json"]].concat()).await).unwrap()
}

/// Returns three nodes with two processors, for which the events of one stream fail, and the folder of their records.
async fn busy_cluster() -> (TestCluster, PathBuf) {
    let cluster = TestCluster::three_nodes(EVENER, &["--chunk-bytes", "64KiB"]).await;
    let seen = cluster.new_folder("seen");
    for processor in PROCESSORS {
        let records = cluster.new_folder(&format!("seen/{processor}"));
        fs::write(records.join("fail-always"), "s3\n").unwrap();
        fs::write(records.join("delay-us"), "300").unwrap();
        let exec = format!("exec {RECORD} {}", records.display());
        cluster.run_ok(&["processor", "create", processor, "--exec", &exec]).await;
    }
    import(&cluster, 0, EVENTS).await;
    (cluster, seen)
}

/// Returns the token of the restored segment that holds a stream. The segment in a handler's record may be a part of
/// that one, because both clusters split the segments of a processor that is behind.
fn restored_token(restored: &Value, stream: &str) -> u64 {
    let mut segments = Segment::of_hash(ComponentId(0).hash(stream)).with_ancestors();
    segments.find_map(|segment| restored["tokens"][segment.id.to_string()].as_u64()).unwrap()
}

/// Checks that the node `new` handled exactly the events before `head` that the restored tokens had not passed, and the
/// event at `head`, with higher epochs than the old nodes.
fn check_continued(records: &Path, new: u32, restored: &Value, head: u64, failing: &[u64]) {
    let all = handled_events(records);
    let streams: BTreeMap<u64, &str> = all.iter().map(|seen| (seen.position, seen.stream.as_str())).collect();
    let handled = all.iter().filter(|seen| seen.node == new && seen.ok);
    let handled: BTreeSet<u64> = handled.map(|seen| seen.position).collect();
    assert!(handled.contains(&head), "the next event is handled");
    for position in (0..head).filter(|position| !failing.contains(position)) {
        let stream = streams.get(&position).unwrap_or_else(|| panic!("no node handled the event at {position}"));
        let token = restored_token(restored, stream);
        assert_eq!(handled.contains(&position), position >= token, "{position} of stream {stream} at {token}");
    }
    let epochs = |is_new: bool| all.iter().filter(move |seen| (seen.node == new) == is_new).map(|seen| seen.epoch);
    assert!(epochs(true).min() > epochs(false).max(), "databases accept the new owners");
}

fn load_event(nth: u64) -> RawEvent {
    RawEvent {
        id: Uuid::from_u128(nth.into()),
        source: "/load".into(),
        kind: "t".into(),
        stream: Some(format!("s{}", nth % 9)),
        ..RawEvent::default()
    }
}

/// Starts an append each millisecond, and runs `work` once 500 of them are acknowledged. Prints the rate that the
/// machine reached.
async fn under_load<T>(node: &Node, work: impl Future<Output = T>) -> T {
    let (start, mut appended) = (Instant::now(), 0_u32);
    let mut due = tokio::time::interval(Duration::from_millis(1));
    let ticks = stream::poll_fn(|cx| due.poll_tick(cx).map(Some));
    let appends = ticks.zip(stream::iter(EVENTS + 1..)).map(|(_, nth)| node.append_raw([load_event(nth)]));
    let mut answers = appends.map(IntoFuture::into_future).buffer_unordered(2_000);
    let is_loaded = tokio::sync::Notify::new();
    let load = async {
        while let Some(answer) = answers.next().await {
            answer.unwrap();
            appended += 1;
            if appended == 500 {
                is_loaded.notify_one();
            }
        }
    };
    let done = tokio::select! {
        done = is_loaded.notified().then(|()| work) => done,
        () = load => unreachable!("it has no end"),
    };
    println!("the load was {:.0} appends/s", f64::from(appended) / start.elapsed().as_secs_f64());
    done
}

/// Backs up a busy cluster to two paths under its folder, the second time under load, and starts a node with what is
/// restored from the second one. Returns both clusters.
async fn restored_elsewhere(first: &str, second: &str) -> (TestCluster, TestCluster) {
    let (cluster, seen) = busy_cluster().await;
    let [first, backup] = [first, second].map(|name| cluster.folder().join(name).display().to_string());
    let verify = async |path: &str, backup: &Value| {
        assert_eq!(json(&cluster, &["verify", path]).await["events"], backup["heads"]["default"]);
    };
    let earlier = json(&cluster, &["backup", &first]).await;
    verify(&first, &earlier).await;
    let writer = Node::connect(&cluster.urls()).unwrap();
    let answer = writer.append_raw([load_event(EVENTS)]).await.unwrap();
    let second = under_load(&writer, json(&cluster, &["backup", &backup])).await;
    let head = second["heads"]["default"].as_u64().unwrap();
    assert!(head > EVENTS, "{second}");
    let only_new = second["copied"].as_u64() < second["bytes"].as_u64();
    assert_eq!(only_new, first == backup, "only what is new is copied into the same directory: {second}");
    verify(&backup, &second).await;

    // The old cluster goes on, also while the new one runs.
    import(&cluster, 9 * EVENTS, 3).await;
    let mut other = TestCluster::new(EVENER);
    let data = other.folder().join("r1").display().to_string();
    let restored = json(&cluster, &["restore", &backup, "--data", &data, "--paused=false"]).await;
    assert_eq!((&restored["backup_of"], &restored["heads"]), (&second["cluster"], &second["heads"]));
    assert!(cluster.run_err(&["restore", &backup, "--data", &data]).await.1.contains("EV0518"));
    other.add_node("r1", &[]).await;
    // P3: appends from before the backup are recognized, and get their first answer.
    let client = Node::connect(&other.urls()).unwrap();
    let again = client.append_raw([load_event(EVENTS)]).await.unwrap();
    assert_eq!((again.first, again.next, again.repeated), (answer.first, answer.next, true));
    import(&other, 0, EVENTS).await;
    let status = other.status().await;
    assert_eq!((status.head, &status.cluster), (head, &restored["cluster"].as_str().unwrap().to_owned()));

    // Everything before the tokens was handled by the old nodes, and everything else is by the new one.
    let events = client.read(Criteria::ANY).await.unwrap().events;
    let failing = events.iter().filter(|stored| stored.event.stream.as_deref() == Some("s3"));
    let failing: Vec<u64> = failing.map(|stored| stored.position.0).collect();
    let start = Instant::now();
    import(&other, 9 * EVENTS, 1).await;
    for processor in PROCESSORS {
        other.wait_passed(processor).await;
    }
    println!("the backlog and the next event were handled within {:?}", start.elapsed());
    for (processor, restored) in PROCESSORS.iter().zip(restored["processors"].as_array().unwrap()) {
        assert_eq!(restored["name"], *processor);
        check_continued(&seen.join(processor), other.process_id("r1"), restored, head, &failing);
        let dead_letters = other.dead_letters(processor).await;
        let positions =
            dead_letters.iter().flat_map(|set_aside| &set_aside.letters).map(|dead_letter| dead_letter.position);
        // A node lists only the first dead letters of a sequence.
        assert_eq!(positions.collect::<Vec<_>>(), failing[..failing.len().min(1_024)]);
    }
    (cluster, other)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_in_one_file_under_load_is_restored_elsewhere() {
    restored_elsewhere("first.tar", "second.tar").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_under_load_is_restored_elsewhere_with_everything_of_one_moment() {
    let (mut cluster, mut other) = restored_elsewhere("backup", "backup").await;

    // A node of the old cluster is refused, with its data and what to do.
    cluster.stop("n3").await;
    let old = cluster.folder().join("n3").display().to_string();
    let free = ["--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0"];
    let join = ["serve", "--data", &old, "--name", "n3", "--join", &other.peer("r1")];
    let (_, error) = cluster.run_err(&[&join[..], &free].concat()).await;
    assert!(error.contains("EV0507") && error.contains("empty directory"), "{error}");

    // Other nodes replay the same log.
    other.add_node("r2", &[]).await;
    other.add_node("r3", &[]).await;
    other.run_ok(&["wait", "voters", "3"]).await;
    let hashes = async |name: &str| {
        let url = format!("{}/status", other.url(name));
        let status: Value = evener_tests::http::get(url).await.unwrap().json().await.unwrap();
        status["state_hash"].clone()
    };
    loop {
        let (one, two, three) = (hashes("r1").await, hashes("r2").await, hashes("r3").await);
        if one["index"] == two["index"] && two["index"] == three["index"] {
            assert!(one == two && two == three, "{one} {two} {three}");
            break;
        }
        pause().await;
    }
}

/// Changes one bit in the middle of a file.
fn flip_bit(file: &Path) {
    let mut bytes = fs::read(file).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(file, bytes).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn p8_a_damaged_linked_or_unfinished_backup_is_refused_and_nothing_is_written() {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &["--chunk-bytes", "64KiB"]).await;
    for stream in ["a", "b", "c"] {
        cluster.run_ok(&["append", stream, "--type", "t"]).await;
    }
    import(&cluster, 0, EVENTS).await;
    let directory = cluster.folder().join("backup");
    let (backup, data) = (directory.display().to_string(), cluster.folder().join("restored"));
    cluster.run_ok(&["backup", &backup]).await;
    let refused = async |code: &str| {
        for args in [vec!["verify", &backup], vec!["restore", &backup, "--data", data.to_str().unwrap()]] {
            let output = cluster.run(&args).await;
            let error = String::from_utf8(output.stderr).unwrap();
            assert!(output.status.code() == Some(4) && error.contains(code), "{args:?} {code}: {error}");
        }
        assert!(!data.exists(), "nothing is written");
    };
    let chunk = directory.join("chunks/00000000000000000000.chunk");
    flip_bit(&chunk);
    refused("is damaged").await;
    flip_bit(&chunk);
    let manifest = directory.join("backup.json");
    flip_bit(&manifest);
    refused("EV0515").await;
    flip_bit(&manifest);
    let elsewhere = cluster.folder().join("elsewhere");
    fs::rename(&chunk, &elsewhere).unwrap();
    std::os::unix::fs::symlink(&elsewhere, &chunk).unwrap();
    refused("symbolic link").await;
    fs::remove_file(&chunk).unwrap();
    refused("is damaged").await;
    // Another backup copies the missing file again.
    cluster.run_ok(&["backup", &backup]).await;
    cluster.run_ok(&["restore", &backup, "--data", data.to_str().unwrap(), "--to-position", "2"]).await;
    assert_eq!(json(&cluster, &["verify", data.to_str().unwrap()]).await["events"], 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_backup_leaves_no_file_under_its_name() {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &["--chunk-bytes", "64KiB"]).await;
    // Several chunks, as each one is written when it is complete.
    import(&cluster, 0, 6 * EVENTS).await;
    let (path, part) = (cluster.folder().join("backup.tar"), cluster.folder().join("backup.tar.part"));
    let backup = path.to_str().unwrap();
    let second = async {
        while fs::metadata(&part).map_or(0, |file| file.len()) == 0 {
            pause().await;
        }
        cluster.run_err(&["backup", backup]).await.1
    };
    let slow = ["backup", backup, "--rate", "64KiB"];
    // The first one is killed when the second one ends.
    let refused = tokio::select! {
        first = cluster.run(&slow) => panic!("it ended too early: {first:?}"),
        refused = second => refused,
    };
    assert!(refused.contains("another backup is writing it"), "{refused}");
    assert!(!path.exists() && part.exists());
    fs::File::open(&part).unwrap().lock().unwrap();
    cluster.run_ok(&["backup", backup]).await;
    assert!(path.exists() && !part.exists());
    cluster.run_ok(&["verify", backup]).await;
    for args in [&["backup", backup][..], &["backup", "-"], &["backup", "new.tar", "--schedule", "1h"]] {
        let (status, error) = cluster.run_err(args).await;
        assert!(status == 2 && error.contains("next: "), "{status} {error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_cluster_handles_nothing_while_its_processors_are_paused() {
    let (mut cluster, mut other) = (TestCluster::new(EVENER), TestCluster::new(EVENER));
    cluster.add_node("n1", &[]).await;
    let (backup, seen) = (cluster.folder().join("backup").display().to_string(), cluster.folder().join("seen"));
    let handler = format!("while read -r line; do echo seen >> {}; done", seen.display());
    cluster.run_ok(&["processor", "create", "p", "--exec", &handler, "--start", "head"]).await;
    cluster.run_ok(&["processor", "pause", "p"]).await;
    cluster.run_ok(&["append", "s", "--type", "t", "--data", "1"]).await;
    cluster.run_ok(&["processor", "create", "q", "--exec", &handler, "--start", "head"]).await;
    cluster.run_ok(&["backup", &backup]).await;
    cluster.run_ok(&["processor", "delete", "p", "--yes"]).await;

    let data = other.folder().join("r1").display().to_string();
    let printed = cluster.run_ok(&["restore", &backup, "--data", &data, "--paused"]).await;
    let advice = "are paused. Import any newer events first, then run\n`evener processor resume PROCESSOR`";
    assert!(printed.contains(advice), "{printed}");
    assert!(printed.contains("--name \"${NAME:?}\" --allow-exec\n"), "{printed}");
    other.add_node("r1", &[]).await;
    other.run_ok(&["append", "s", "--type", "t", "--data", "2"]).await;
    for name in ["p", "q"] {
        assert_eq!(other.processor(name).await.state, "paused");
    }
    assert!(!seen.exists(), "a handler was called");
    other.run_ok(&["processor", "resume", "q"]).await;
    while !seen.exists() {
        pause().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn p1_a_cluster_whose_majority_is_lost_continues_from_the_directory_of_one_node() {
    let (mut cluster, mut other) = (TestCluster::three_nodes(EVENER, &[]).await, TestCluster::new(EVENER));
    let create = ["processor", "create", "counts", "--exec", "exec sleep 60", "--start", "head", "--segments", "2"];
    cluster.run_ok(&create).await;
    import(&cluster, 0, 500).await;
    // The other two are a majority, so only a read makes sure that this node has any event.
    cluster.run_ok(&["read", "--limit", "1", "--server", &cluster.url("n2")]).await;
    for name in ["n1", "n2", "n3"] {
        cluster.kill(name).await;
    }
    let (lost, data) = (cluster.folder().join("n2").display().to_string(), other.folder().join("r1"));
    let known = json(&cluster, &["verify", &lost]).await["events"].as_u64().unwrap();
    assert!(known > 0, "it has events");
    let restored = json(&cluster, &["restore", &lost, "--data", data.to_str().unwrap()]).await;
    assert_eq!(restored["heads"]["default"], known);
    other.add_node("r1", &[]).await;
    other.add_node("r2", &[]).await;
    assert_eq!((other.status().await.head, other.processor("counts").await.segments.len()), (known, 2));
    import(&other, known, 10).await;
    assert_eq!(other.status().await.head, known + 10);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schedule_repeats_the_backup_and_keeps_the_latest_ones() {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &[]).await;
    let folder = cluster.new_folder("backups");
    let mut command = tokio::process::Command::new(EVENER);
    command.arg("backup").arg(&folder).args(["--schedule", "100ms", "--keep", "2", "--server", &cluster.urls()]);
    let mut running = command.stdout(std::process::Stdio::null()).kill_on_drop(true).spawn().unwrap();
    let mut seen = BTreeSet::new();
    for nth in 0.. {
        import(&cluster, nth, 1).await;
        let paths = fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().path());
        let complete: Vec<_> = paths.filter(|path| path.join("backup.json").exists()).collect();
        seen.extend(complete.iter().cloned());
        if seen.len() >= 4 && complete.len() == 2 {
            break;
        }
        assert!(nth < 500 && running.try_wait().unwrap().is_none(), "{seen:?}");
        pause().await;
    }
    running.kill().await.unwrap();
    let (_, error) = cluster.run_err(&["backup", folder.to_str().unwrap()]).await;
    assert!(error.contains("is a directory of backups") && error.contains("add --keep"), "{error}");
}
