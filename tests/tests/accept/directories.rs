//! Directories as administrators set them up: with few permissions, or missing for a while.

use std::{
    fs::{self, Permissions},
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::Path,
    process::Stdio,
    time::Duration,
};

use evener_tests::test_cluster::{TestCluster, pause};
use tokio::{
    io::{AsyncBufReadExt, AsyncRead, BufReader},
    process::Command,
    time::timeout,
};

use super::EVENER;

/// Returns a command to which permissions apply. The folder was created by this test.
fn unprivileged(folder: &Path) -> Command {
    let is_root = fs::metadata(folder).unwrap().uid() == 0;
    let mut command = Command::new(if is_root { "setpriv" } else { EVENER });
    if is_root {
        command.args(["--bounding-set=-all", "--inh-caps=-all", EVENER]);
    }
    command.kill_on_drop(true);
    command
}

async fn until_line(output: impl AsyncRead + Unpin, word: &str) {
    let (mut lines, mut seen) = (BufReader::new(output).lines(), Vec::new());
    while let Some(line) = timeout(Duration::from_secs(60), lines.next_line()).await.unwrap().unwrap() {
        if line.contains(word) {
            return;
        }
        seen.push(line);
    }
    panic!("the output ends without {word:?}: {seen:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_parent_that_cannot_be_listed_holds_nodes_and_backups() {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &[]).await;
    let parent = cluster.new_folder("parent");
    fs::set_permissions(&parent, Permissions::from_mode(0o311)).unwrap();
    for target in ["backup", "backup.tar"] {
        let mut backup = unprivileged(&parent);
        let output = backup.arg("backup").arg(parent.join(target)).args(["--server", &cluster.urls()]).output();
        let output = output.await.unwrap();
        assert!(output.status.success(), "{output:?}");
    }
    let mut serve = unprivileged(&parent);
    serve
        .args([
            "serve",
            "--bootstrap",
            "--name",
            "p",
            "--listen",
            "127.0.0.1:0",
            "--peer-listen",
            "127.0.0.1:0",
            "--data",
        ])
        .arg(parent.join("data"));
    let mut node = serve.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    until_line(node.stderr.as_mut().unwrap(), "this node is the leader").await;
    node.kill().await.unwrap();
    fs::set_permissions(&parent, Permissions::from_mode(0o700)).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schedule_continues_after_a_failed_backup() {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &[]).await;
    let volume = cluster.new_folder("volume");
    fs::set_permissions(&volume, Permissions::from_mode(0o500)).unwrap();
    let mut command = unprivileged(&volume);
    command.arg("backup").arg(volume.join("backup")).args(["--schedule", "200ms", "--server", &cluster.urls()]);
    let mut running = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    until_line(running.stderr.as_mut().unwrap(), "the next backup starts in").await;
    fs::set_permissions(&volume, Permissions::from_mode(0o700)).unwrap();
    let written = async {
        while !volume.join("backup/backup.json").exists() {
            pause().await;
        }
    };
    timeout(Duration::from_secs(60), written).await.expect("a later run succeeds");

    let foreign = cluster.new_folder("foreign");
    fs::write(foreign.join("notes.txt"), "").unwrap();
    let (_, error) = cluster.run_err(&["backup", foreign.to_str().unwrap(), "--schedule", "1h"]).await;
    assert!(error.contains("use a new directory"), "a wrong directory ends the first run: {error}");
}
