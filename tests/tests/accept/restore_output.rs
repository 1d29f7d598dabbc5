//! What `evener restore` prints: the processors, and a command that an operator pastes into a shell.

use evener_tests::test_cluster::TestCluster;
use tokio::process::Command;

use super::{EVENER, RECORD};

/// Backs up the cluster, restores it into `data`, and returns what the restore has printed.
async fn restore(cluster: &TestCluster, data: &str) -> String {
    let backup = cluster.folder().join("backup").display().to_string();
    cluster.run_ok(&["backup", &backup]).await;
    cluster.run_ok(&["restore", &backup, "--data", data]).await
}

/// Returns the arguments that a shell with these variables passes for the printed `serve` line, unless it refuses.
async fn pasted(printed: &str, variables: &[(&str, &str)]) -> Option<Vec<String>> {
    let line = printed.lines().find(|line| line.trim_start().starts_with("evener serve")).unwrap();
    let script = format!(r#"evener() {{ printf '%s\n' "$@"; }}; {line}"#);
    let mut shell = Command::new("/bin/sh");
    let output = shell.args(["-c", &script]).env_clear().envs(variables.iter().copied()).output().await.unwrap();
    output.status.success().then(|| String::from_utf8(output.stdout).unwrap().lines().map(Into::into).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_serve_line_keeps_the_path_and_needs_a_name() {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &[]).await;
    let data = cluster.folder().join("it's $HOME; 2").display().to_string();
    let printed = restore(&cluster, &data).await;
    assert_eq!(pasted(&printed, &[("NAME", "r1")]).await.unwrap(), ["serve", "--data", &data, "--name", "r1"]);
    assert_eq!(pasted(&printed, &[]).await, None, "the directory would keep a placeholder as its node's name");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_serve_line_allows_the_host_of_each_webhook_and_shows_no_secret() {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &["--webhook-hosts", "127.0.0.1,localhost"]).await;
    let url = cluster.url("n1");
    let other = url.replace("127.0.0.1", "localhost");
    for (name, url) in [("a", &url), ("b", &format!("{url}/hook?token=hidden")), ("c", &other)] {
        cluster.run_ok(&["processor", "create", name, "--webhook", url]).await;
    }
    let printed = restore(&cluster, &cluster.folder().join("r1").display().to_string()).await;
    let hosts = [url, other].join(",").replace("http://", "");
    assert_eq!(pasted(&printed, &[("NAME", "r1")]).await.unwrap()[5..], ["--webhook-hosts", &hosts]);
    assert!(printed.contains("processing.webhook_secrets") && printed.contains("EVENER_SECRET_"), "{printed}");
    assert!(!printed.contains("hidden"), "{printed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn versions_have_the_names_that_commands_take() {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &[]).await;
    let exec = format!("exec {RECORD} {}", cluster.new_folder("seen").display());
    for (version, name) in [("1", "p"), ("2", "p@2")] {
        cluster.run_ok(&["processor", "create", "p", "--exec", &exec, "--version", version]).await;
        cluster.run_ok(&["wait", "caught-up", name]).await;
    }
    cluster.run_ok(&["processor", "promote", "p"]).await;
    let printed = restore(&cluster, &cluster.folder().join("r1").display().to_string()).await;
    let names = printed.lines().filter_map(|line| line.strip_prefix("  processor ")?.split(' ').next());
    assert_eq!(Vec::from_iter(names), ["p@1", "p"], "{printed}");
}
