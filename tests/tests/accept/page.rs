//! The page in a real browser: Chromium, if it is installed.

use std::{os::unix::fs::MetadataExt, process::Stdio, time::Duration};

use evener_tests::test_cluster::TestCluster;
use tokio::process::Command;

use super::EVENER;

/// Returns the content of a page after its scripts have shown the first data; `None` without Chromium.
async fn content(cluster: &TestCluster, url: &str) -> Option<String> {
    let profile = cluster.new_folder("browser");
    let mut command = Command::new("chromium");
    command.args(["--headless", "--disable-gpu", "--no-first-run", "--disable-background-networking"]);
    command.args(["--disable-component-update", "--disable-sync", "--dump-dom"]);
    command.arg(format!("--user-data-dir={}", profile.display())).arg("--timeout=3000");
    if std::fs::metadata("/proc/self").unwrap().uid() == 0 {
        // Chromium does not start as root otherwise.
        command.arg("--no-sandbox");
    }
    let output = command.arg(url).stderr(Stdio::null()).kill_on_drop(true).output();
    match tokio::time::timeout(Duration::from_secs(60), output).await.expect("the browser ends") {
        Ok(output) => Some(String::from_utf8(output.stdout).unwrap()),
        Err(error) => {
            eprintln!("skipped: chromium cannot be run: {error}");
            None
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_shows_nodes_processors_and_what_is_set_aside() {
    let cluster = TestCluster::three_nodes(EVENER, &[]).await;
    let exec = r#"while read -r line; do echo '{"delivery":1,"error":"the service is closed"}'; done"#;
    let create = ["processor", "create", "mails", "--exec", exec, "--retry-attempts", "1", "--segments", "4"];
    cluster.run_ok(&create).await;
    cluster.run_ok(&["append", "case-7", "--type", "t", "--data", "1"]).await;
    cluster.wait_for("mails", "set aside", |processor| processor.set_aside.dead == 1).await;
    // A replay that does not advance.
    cluster.run_ok(&["processor", "create", "totals", "--exec", "true", "--type", "other"]).await;
    cluster.wait_passed("totals").await;
    cluster.run_ok(&["processor", "pause", "totals"]).await;
    cluster.run_ok(&["processor", "reset", "totals", "--to", "beginning", "--yes"]).await;
    cluster.run_ok(&["processor", "create", "totals@2", "--exec", "true", "--type", "other"]).await;
    let Some(page) = content(&cluster, &cluster.url("n1")).await else { return };
    let aside = ["n1", "n2", "n3", "mails", "case-7", "the service is closed", "open the sequence case-7"];
    for part in aside.into_iter().chain(["replayed 0 of 1", ">totals@2<", ">busiest sequences<"]) {
        assert!(page.contains(part), "{part} is missing in:\n{page}");
    }
}
