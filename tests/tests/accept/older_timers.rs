//! The timers, emitted events and baselines that releases stored open whole, and work continues on them.
//!
//! `tests/compat/write-timer-fixtures` wrote the fixtures. Their timers are paused.

use std::{
    fs,
    path::{Path, PathBuf},
};

use evener_tests::test_cluster::{TestCluster, copy_folder};
use serde_json::Value;

use super::{
    EVENER,
    older_data::{check_contains, lines},
    timers::{events, run, until_pending},
};

const RELEASES: [&str; 3] = ["d405399", "0.4.0", "0.5.0"];

fn fixture(release: &str, name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("data").join(release).join(name)
}

fn with_directory(release: &str) -> TestCluster {
    let cluster = TestCluster::new(EVENER);
    copy_folder(&fixture(release, "n1"), &cluster.folder().join("n1"));
    cluster
}

async fn undrain_and_resume(cluster: &TestCluster, is_restored: bool) {
    let timeline = run(cluster, "timeline").await;
    assert!(timeline.contains("operation drain, node n1"), "{timeline}");
    // A restored node is a new member, which is not drained.
    let undrained = lines(&run(cluster, "cluster undrain n1 -o ndjson").await);
    assert_eq!(undrained[0]["changed"], u64::from(!is_restored));
    for processor in ["bills", "publish"] {
        run(cluster, &format!("processor resume {processor}")).await;
    }
}

async fn open_and_continue(mut cluster: TestCluster, release: &str, is_restored: bool) {
    cluster.add_node("n1", &["--chunk-bytes", "64KiB"]).await;
    for mut answer in lines(&fs::read_to_string(fixture(release, "answers.ndjson")).unwrap()) {
        // This depends on how long ago the fixture was written.
        if let Some(Value::Object(page)) = answer["lines"].get_mut(0) {
            page.remove("held");
        }
        let command = answer["command"].as_str().unwrap();
        let now = lines(&run(&cluster, &format!("{command} -o ndjson")).await);
        check_contains(&format!("{command} of {release}"), &now.into(), &answer["lines"]);
    }

    if release == "0.5.0" {
        undrain_and_resume(&cluster, is_restored).await;
    }
    let has_level_21 = release != "d405399";
    run(&cluster, "append order-2 --type placed").await;
    run(&cluster, "timer resume").await;
    until_pending(&cluster, 1 + u64::from(has_level_21)).await;
    assert_eq!(cluster.stop("n1").await, Some(0));
    cluster.start("n1").await;
    run(&cluster, "cluster verify").await;

    let mut expected = vec!["fired", "before-base", "after-base"];
    if has_level_21 {
        expected.insert(2, "recurring");
        cluster.wait_passed("publish").await;
        assert_eq!(events(&cluster, "--context public").await.len(), 2, "{release}");
    }
    let fired = events(&cluster, "--type rang").await;
    assert_eq!(Vec::from_iter(fired.iter().map(|event| event["data"].clone())), expected, "{release}");
    cluster.wait_passed("bills").await;
    assert_eq!(events(&cluster, "--type billed").await.len(), 2, "{release}");
}

#[tokio::test(flavor = "multi_thread")]
async fn p1_a_data_directory_opens_and_each_due_timer_fires_once() {
    for release in RELEASES {
        open_and_continue(with_directory(release), release, false).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn p1_a_data_directory_opens_from_its_baseline_alone() {
    for release in RELEASES {
        let cluster = with_directory(release);
        for file in ["checkpoint", "checkpoint.previous"] {
            fs::remove_file(cluster.folder().join("n1").join(file)).unwrap();
        }
        fs::remove_dir_all(cluster.folder().join("n1/index")).unwrap();
        open_and_continue(cluster, release, false).await;
    }
}

/// The index files of this release list no causes, and its state records no skips.
#[tokio::test(flavor = "multi_thread")]
async fn a_tree_has_the_effects_from_before_and_after_the_upgrade() {
    let mut cluster = with_directory("d405399");
    cluster.add_node("n1", &["--chunk-bytes", "64KiB"]).await;
    run(&cluster, "append order-2 --type placed --id after").await;
    run(&cluster, "wait caught-up bills").await;
    for (start, outcome) in [("0", "passed"), ("1", "passed"), ("--id after", "handled")] {
        let tree = run(&cluster, &format!("tree {start} -o table")).await;
        let lines = ["placed in order-", &format!("bills: {outcome}"), "billed in bills, from bills"];
        assert!(lines.iter().all(|line| tree.matches(line).count() == 1), "{tree}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn p1_a_backup_with_a_baseline_is_restored() {
    for release in RELEASES {
        let cluster = TestCluster::new(EVENER);
        let (backup, data) = (fixture(release, "backup.tar"), cluster.folder().join("n1"));
        cluster.run_ok(&["verify", backup.to_str().unwrap()]).await;
        cluster
            .run_ok(&["restore", backup.to_str().unwrap(), "--data", data.to_str().unwrap(), "--paused=false"])
            .await;
        open_and_continue(cluster, release, true).await;
    }
}
