//! The page in a real browser: `chromium`, or the program that `EVENER_CHROMIUM` names.

use std::{os::unix::fs::MetadataExt, time::Duration};

use evener_tests::test_cluster::TestCluster;
use tokio::process::Command;

use super::EVENER;

/// Returns the command that starts a browser without a window.
pub(super) fn browser(cluster: &TestCluster) -> Command {
    let profile = cluster.new_folder("browser");
    let browser = std::env::var("EVENER_CHROMIUM").unwrap_or_else(|_| "chromium".to_owned());
    let mut command = Command::new(browser);
    command.args(["--headless", "--disable-gpu", "--no-first-run", "--disable-background-networking"]);
    command.args(["--disable-component-update", "--disable-sync"]);
    command.arg(format!("--user-data-dir={}", profile.display()));
    if profile.metadata().unwrap().uid() == 0 {
        // Chromium does not start as root otherwise.
        command.arg("--no-sandbox");
    }
    command.kill_on_drop(true);
    command
}

/// Returns the content of a page after its scripts have shown the first data.
async fn content(cluster: &TestCluster, url: &str) -> String {
    let output = browser(cluster).args(["--dump-dom", "--timeout=3000", url]).output();
    let output = tokio::time::timeout(Duration::from_secs(60), output).await.expect("the browser ends");
    let hint = "run `apt install chromium`, or set EVENER_CHROMIUM to the path of Chromium or Chrome";
    let output = output.unwrap_or_else(|error| panic!("failed to run the browser: {error}; {hint}"));
    assert!(output.status.success(), "the browser failed:\n{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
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
    let page = content(&cluster, &cluster.url("n1")).await;
    let aside = ["n1", "n2", "n3", "mails", "case-7", "the service is closed", "open the sequence case-7"];
    for part in aside.into_iter().chain(["replayed 0 of 1", ">totals@2<", ">busiest sequences<"]) {
        assert!(page.contains(part), "{part} is missing in:\n{page}");
    }
}
