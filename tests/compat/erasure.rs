//! Erasures while a member or a client is of the previous release.

use std::{fs, process::Command};

use evener_tests::test_cluster::TestCluster;

use super::{EVENER, previous, rolling_upgrade::install};

#[tokio::test(flavor = "multi_thread")]
async fn erasures_wait_for_the_upgrade_and_the_previous_cli_sees_no_stub() {
    let mut cluster = TestCluster::new(EVENER);
    for (name, binary) in [("n1", previous()), ("n2", EVENER.into())] {
        let script = install(&cluster, name, &binary);
        cluster.add_node_with(name, &script, &["--chunk-bytes", "64KiB"], &[]).await;
    }
    for stream in ["gone", "kept"] {
        cluster.run_ok(&["append", stream, "--type", "t", "--data", "1"]).await;
    }
    let stub = cluster.folder().join("stub.json");
    fs::write(&stub, r#"{"id":"1","source":"/s","type":"t","erased":true,"data_erased":true}"#).unwrap();
    let erase = ["erase", "--stream", "gone", "--reason", "r", "--yes", "--wait"];
    for (node, args) in [
        ("n1", &erase[..]),
        ("n2", &erase),
        ("n2", &["context", "retain", "default", "1d", "--yes"]),
        ("n2", &["processor", "create", "p", "--remote", "--stubs"]),
        ("n2", &["import", stub.to_str().unwrap()]),
    ] {
        let (_, refusal) = cluster.run_err(&[args, &["--server", &cluster.url(node)]].concat()).await;
        assert!(refusal.contains("upgrade all members first"), "{refusal}");
    }
    cluster.run_err(&["import", stub.to_str().unwrap(), "--server", &cluster.url("n1")]).await;

    cluster.stop("n1").await;
    install(&cluster, "n1", EVENER);
    cluster.start("n1").await;
    cluster.run_ok(&erase).await;
    let old = |args: &[&str]| Command::new(previous()).args(args).args(["--server", &cluster.urls()]).output().unwrap();
    for read in [old(&["read"]), old(&["export"])] {
        assert!(read.stdout.is_empty() && String::from_utf8_lossy(&read.stderr).contains("EV0111"), "{read:?}");
    }
    let tail = String::from_utf8(old(&["tail", "--from", "0", "--limit", "1"]).stdout).unwrap();
    assert!(tail.contains("kept") && !tail.contains("gone"), "{tail}");
}
