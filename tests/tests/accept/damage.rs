//! Corrupt bytes on disk: the node that reads them reports them, and repairs them from the others.

use std::{
    fmt::Write,
    fs,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use evener_store::state::checkpoint::with_image;
use evener_tests::test_cluster::{TestCluster, pause};

use super::EVENER;

/// Enough events for several sealed chunks of 64 KiB.
const EVENTS: usize = 2_000;

pub(super) fn file_of_events(cluster: &TestCluster) -> String {
    let mut text = String::new();
    for nth in 0..EVENTS {
        let data = format!(r#"{{"n":{nth},"more":"{}"}}"#, "x".repeat(100));
        let attributes = r#""specversion":"1.0","source":"t","type":"t.v1""#;
        writeln!(text, r#"{{{attributes},"id":"{nth}","subject":"s{}","data":{data}}}"#, nth % 7).unwrap();
    }
    let path = cluster.folder().join("events.ndjson");
    fs::write(&path, text).unwrap();
    path.display().to_string()
}

/// Runs `cluster verify`, which must find damage, and returns all that it prints, on one line.
async fn damage_report(cluster: &TestCluster) -> String {
    let output = cluster.run(&["cluster", "verify"]).await;
    let report = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(4), "{report}");
    report.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Changes one bit in the middle of a file.
pub(super) fn flip_bit(file: &Path) {
    let mut bytes = fs::read(file).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(file, bytes).unwrap();
}

pub(super) fn chunks(data: &Path) -> Vec<PathBuf> {
    let mut files: Vec<_> = fs::read_dir(data.join("chunks")).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}

#[tokio::test(flavor = "multi_thread")]
async fn p8_a_corrupt_byte_is_reported_and_repaired_from_the_others() {
    let args = ["--chunk-bytes", "64KiB", "--scrub-rate", "1GiB"];
    let mut cluster = TestCluster::three_nodes(EVENER, &args).await;
    cluster.run_ok(&["import", &file_of_events(&cluster)]).await;
    assert_eq!(cluster.stop("n3").await, Some(0));
    let files = chunks(&cluster.folder().join("n3"));
    assert!(files.len() > 3, "some are sealed: {files:?}");

    let before: Vec<_> = files.iter().map(|file| fs::read(file).unwrap()).collect();
    files.iter().for_each(|file| flip_bit(file));
    cluster.run_ok(&["append", "s1", "--type", "t.v1"]).await;
    assert_eq!(cluster.status().await.head, EVENTS as u64 + 1, "the others continue");

    cluster.start("n3").await;
    let local = format!("{}/events?consistency=local&stream=s1", cluster.url("n3"));
    let read = evener_tests::http::get(local).await.unwrap().text().await.unwrap();
    assert!(read.lines().count() > EVENTS / 7, "the node serves");
    for word in ["checksum", "repaired"] {
        cluster.wait_logged("n3", word).await;
    }
    // What the start did not read is found by the regular check.
    let sealed = files.len() - 1;
    while (0..sealed).any(|nth| fs::read(&files[nth]).unwrap() != before[nth]) {
        pause().await;
    }
    assert_eq!(cluster.stop("n3").await, Some(0));
    cluster.run_ok(&["verify", &cluster.folder().join("n3").display().to_string()]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn p8_the_logs_of_running_nodes_are_verified_and_compared() {
    // Without the regular check, which would repair the damage.
    let args = ["--chunk-bytes", "64KiB", "--scrub-rate", "0"];
    let mut cluster = TestCluster::three_nodes(EVENER, &args).await;
    cluster.run_ok(&["import", &file_of_events(&cluster)]).await;
    let verified = cluster.run_ok(&["cluster", "verify"]).await;
    assert!(verified.contains("nothing is damaged") && verified.contains("n1, n2, n3"), "{verified}");
    flip_bit(&chunks(&cluster.folder().join("n2"))[1]);
    let report = damage_report(&cluster).await;
    assert!(
        report.contains("the data is damaged in 1 place") && report.contains("the node is repairing it"),
        "{report}"
    );
    let repaired = async {
        while !cluster.run(&["cluster", "verify"]).await.status.success() {
            pause().await;
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(60), repaired)
        .await
        .expect("the node repairs what it has found");
    // It has a checkpoint after a stop.
    assert_eq!(cluster.stop("n2").await, Some(0));
    cluster.start("n2").await;
    let data = cluster.folder().join("n2");
    for file in ["identity", "vote", "checkpoint"].map(|name| data.join(name)) {
        flip_bit(&file);
        let output = cluster.run(&["cluster", "verify", "-o", "json"]).await;
        let found: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!((found["ok"].as_bool(), found["damage"][0]["node"].as_str()), (Some(false), Some("n2")), "{file:?}");
        assert!(found["damage"][0]["found"].as_str().unwrap().contains(file.file_name().unwrap().to_str().unwrap()));
        cluster.run_ok(&["cluster", "verify"]).await;
    }
    cluster.kill("n3").await;
    let output = cluster.run(&["cluster", "verify", "-o", "json"]).await;
    let found: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert!(found["unanswered"]["n3"].is_string(), "{found}");
}

#[tokio::test(flavor = "multi_thread")]
async fn p8_a_backup_makes_its_server_repair_a_damaged_chunk() {
    let cluster = TestCluster::three_nodes(EVENER, &["--chunk-bytes", "64KiB", "--scrub-rate", "0"]).await;
    cluster.run_ok(&["import", &file_of_events(&cluster)]).await;
    cluster.run_ok(&["cluster", "verify"]).await;
    flip_bit(&chunks(&cluster.folder().join("n2"))[1]);
    let backup = cluster.new_folder("backup").display().to_string();
    cluster.run_ok(&["backup", &backup, "--server", &cluster.url("n2")]).await;
    cluster.run_ok(&["verify", &backup]).await;
    cluster.run_ok(&["cluster", "verify"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn p8_damage_in_the_last_chunk_of_a_single_running_node_is_found() {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &["--scrub-rate", "0"]).await;
    cluster.run_ok(&["import", &file_of_events(&cluster)]).await;
    cluster.run_ok(&["cluster", "verify"]).await;
    let mut bytes = fs::read(&chunks(&cluster.folder().join("n1"))[0]).unwrap();
    bytes[5_000] ^= 1;
    fs::write(&chunks(&cluster.folder().join("n1"))[0], bytes).unwrap();
    let report = damage_report(&cluster).await;
    assert!(report.contains("the data is damaged in 1 place"), "{report}");
    assert!(report.contains("no other member has a copy") && !report.contains("repair"), "{report}");
}

#[tokio::test(flavor = "multi_thread")]
async fn p8_damage_that_no_other_node_can_repair_stops_the_node() {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &["--chunk-bytes", "64KiB"]).await;
    cluster.run_ok(&["import", &file_of_events(&cluster)]).await;
    assert_eq!(cluster.stop("n1").await, Some(0));
    let files = chunks(&cluster.folder().join("n1"));
    let corrupt = files.last().unwrap();
    let mut bytes = fs::read(corrupt).unwrap();
    bytes[100] ^= 1;
    fs::write(corrupt, bytes).unwrap();
    let (status, ready, output) = cluster.run_to_exit("n1").await;
    assert!(status != 0 && ready.is_empty(), "the node never serves: {ready}");
    for word in [&*corrupt.file_name().unwrap().to_string_lossy(), "checksum", "next:"] {
        assert!(output.contains(word), "the error should contain {word}: {output}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_checkpoint_in_another_format_is_skipped_with_one_log_line() {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &["--chunk-bytes", "64KiB"]).await;
    cluster.run_ok(&["import", &file_of_events(&cluster)]).await;
    cluster.run_ok(&["processor", "create", "p", "--exec", "true", "--start", "head"]).await;
    cluster.run_ok(&["processor", "pause", "p"]).await;
    let tokens = async |cluster: &TestCluster| {
        let processor = cluster.processor("p").await;
        assert_eq!(processor.state, "paused");
        processor.segments.iter().map(|segment| (segment.id, segment.token)).collect::<Vec<_>>()
    };
    let before = tokens(&cluster).await;
    assert_eq!(cluster.stop("n1").await, Some(0));
    let file = cluster.folder().join("n1/checkpoint");
    let whole = fs::read(&file).expect("a node that stops writes a checkpoint");
    let output = |log: &Path| fs::read_to_string(log).unwrap().matches("a checkpoint cannot be read").count();
    for (nth, image) in [&b"the state in another form"[..], b""].into_iter().enumerate() {
        fs::write(&file, with_image(&whole, |_| Bytes::copy_from_slice(image))).unwrap();
        // An older checkpoint would be used instead.
        let _ = fs::remove_file(file.with_extension("previous"));
        cluster.start("n1").await;
        assert_eq!(cluster.status().await.head, (EVENTS + nth) as u64);
        assert_eq!(tokens(&cluster).await, before);
        cluster.run_ok(&["append", "s1", "--type", "t.v1"]).await;
        assert_eq!(cluster.stop("n1").await, Some(0));
        assert_eq!(output(&cluster.log("n1")), nth + 1);
    }
    cluster.start("n1").await;
    assert_eq!(output(&cluster.log("n1")), 2, "the checkpoint that was written since is used");
}

#[tokio::test(flavor = "multi_thread")]
async fn p8_verify_reads_everything_of_a_stopped_node_and_names_the_events_that_damage_affects() {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &["--chunk-bytes", "64KiB"]).await;
    cluster.run_ok(&["import", &file_of_events(&cluster)]).await;
    let data = cluster.folder().join("n1");
    let directory = data.display().to_string();
    let (status, error) = cluster.run_err(&["verify", &directory]).await;
    assert!(status == 4 && error.contains("EV0506") && error.contains("stop the node"), "it runs: {error}");

    assert_eq!(cluster.stop("n1").await, Some(0));
    let report = async |cluster: &TestCluster| {
        let output = cluster.run(&["verify", &directory, "-o", "json"]).await;
        let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        (output.status.code(), report)
    };
    let before: Vec<_> = chunks(&data).iter().map(|file| fs::read(file).unwrap()).collect();
    let (status, whole) = report(&cluster).await;
    assert_eq!((status, &whole["ok"], &whole["events"]), (Some(0), &true.into(), &EVENTS.into()), "{whole}");
    assert!(whole["notes"][0].as_str().unwrap().contains("has the state of the log"), "{whole}");

    let corrupt = &chunks(&data)[1];
    flip_bit(corrupt);
    let (status, damaged) = report(&cluster).await;
    assert_eq!((status, &damaged["ok"]), (Some(4), &false.into()), "{damaged}");
    let [damage] = &damaged["damage"].as_array().unwrap()[..] else { panic!("{damaged}") };
    assert!(corrupt.ends_with(damage["file"].as_str().unwrap()), "{damage}");
    let position = |end: &str| damage["positions"][end].as_u64().unwrap();
    assert!(position("from") > 0 && position("from") < position("to") && position("to") < EVENTS as u64, "{damage}");
    flip_bit(corrupt);
    let after: Vec<_> = chunks(&data).iter().map(|file| fs::read(file).unwrap()).collect();
    assert!(before == after, "verification changes nothing");
}
