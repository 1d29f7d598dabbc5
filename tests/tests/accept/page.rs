//! The console in a real browser: `chromium`, or the program that `EVENER_CHROMIUM` names. The scripts in `page/` drive
//! it with `playwright-core`, which `.ci/install` installs.

use std::{
    collections::BTreeMap,
    io::{BufRead, BufReader, Write},
    os::unix::fs::MetadataExt,
    process::{Child, Stdio},
    sync::{LazyLock, Mutex},
};

use evener_tests::test_cluster::TestCluster;
use tokio::process::Command;

use super::{EVENER, WORKER, secure_peers::one_node};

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

/// Returns the command that runs a script of `page/`.
fn script(name: &str) -> Command {
    let mut node = Command::new("node");
    node.arg(format!("{}/tests/accept/page/{name}.mjs", env!("CARGO_MANIFEST_DIR")));
    node.stdin(Stdio::null()).kill_on_drop(true);
    node
}

/// Returns whether the console of a node shows a finding; `None` unless `EVENER_TEST_CONSOLE` is set, so that the tests
/// of findings also run without a browser.
pub(super) async fn shows_finding(cluster: &TestCluster, node: &str, code: &str) -> Option<bool> {
    /// One browser for all tests. It exits when this process closes its stdin.
    static BROWSER: LazyLock<Mutex<Child>> = LazyLock::new(|| {
        let child = script("findings").into_std().stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        Mutex::new(child.expect("Node.js is installed"))
    });
    std::env::var_os("EVENER_TEST_CONSOLE")?;
    let url = cluster.url(node);
    let token = url.starts_with("https").then(|| std::fs::read_to_string(cluster.folder().join("n1/admin.token")));
    let token = token.transpose().unwrap().unwrap_or_default();
    let codes = tokio::task::spawn_blocking(move || {
        let (mut browser, mut line) = (BROWSER.lock().unwrap(), String::new());
        writeln!(browser.stdin.as_mut().unwrap(), "{url} {}", token.trim()).unwrap();
        BufReader::new(browser.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        serde_json::from_str::<Vec<String>>(&line).expect("the browser answers; see its output on stderr")
    });
    Some(codes.await.unwrap().iter().any(|shown| shown == code))
}

/// Runs a script against the console of `n1`.
pub(super) async fn check(cluster: &TestCluster, name: &str) {
    let ids: BTreeMap<_, _> = cluster.running().into_iter().map(|it| (it.clone(), cluster.process_id(&it))).collect();
    let mut node = script(name);
    node.env("WORKER", WORKER).env("PROCESS_IDS", serde_json::to_string(&ids).unwrap());
    node.env("EVENER", EVENER).env("EVENER_SERVER", cluster.url("n1")).current_dir(cluster.folder());
    let output = node.output().await.expect("Node.js is installed");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and playwright-core"]
async fn an_operator_changes_processors_in_the_console() {
    check(&TestCluster::three_nodes(EVENER, &[]).await, "processors").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and playwright-core"]
async fn an_operator_finds_failing_keys_limits_and_workers_in_the_console() {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &[]).await;
    check(&cluster, "actors").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and playwright-core"]
async fn the_console_shows_nodes_that_are_ejected_frozen_cut_off_or_killed() {
    let mut cluster = TestCluster::new(EVENER);
    for name in ["n1", "n2", "evener-orders-production-eu-central-7d9f8c6b5d-x2k4q"] {
        cluster.add_node(name, &[]).await;
    }
    check(&cluster, "outages").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and playwright-core"]
async fn an_operator_traces_events_and_resolves_dead_letters_in_the_console() {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &[]).await;
    check(&cluster, "letters").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and playwright-core"]
async fn an_operator_searches_the_history_of_imported_events_in_the_console() {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &[]).await;
    check(&cluster, "events").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and playwright-core"]
async fn an_operator_lists_and_cancels_timers_in_the_console() {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &[]).await;
    check(&cluster, "timers").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and playwright-core"]
async fn an_operator_finds_an_event_and_follows_its_tree_in_the_console() {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &[]).await;
    check(&cluster, "tree").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and playwright-core"]
async fn the_console_offers_what_a_token_allows_until_it_is_revoked() {
    check(&one_node(&[]).await, "roles").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and playwright-core"]
async fn the_console_does_what_it_has_shown_and_keeps_nothing_erased() {
    check(&TestCluster::three_secure_nodes(EVENER, &[]).await, "confirmations").await;
}
