//! The live views end with a key, and with their terminal.

use evener_tests::test_cluster::TestCluster;
use tokio::process::Command;

use super::EVENER;

async fn check_endings(args: &[&str]) {
    for ending in ["quit", "hangup", "close"] {
        let folder = tempfile::tempdir().unwrap();
        let mut command = Command::new("python3");
        command.args([concat!(env!("CARGO_MANIFEST_DIR"), "/data/terminal.py"), ending, EVENER]).args(args);
        let output = command.env("TMPDIR", folder.path()).output().await.unwrap();
        assert_eq!(output.stdout, b"0\n", "{ending}: {output:?}");
        assert_eq!(folder.path().read_dir().unwrap().count(), 0, "{ending}: files are left");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Python"]
async fn top_ends_with_its_terminal() {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &[]).await;
    check_endings(&["top", "--interval", "200ms", "--server", &cluster.urls()]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Python"]
async fn the_demo_ends_with_its_terminal() {
    check_endings(&["demo", "--for", "10m"]).await;
}
