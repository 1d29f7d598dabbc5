//! Erasures while a member or a client is of the previous release.

use std::{fs, process::Command};

use evener_tests::test_cluster::TestCluster;

use super::{EVENER, previous, rolling_upgrade::install};

#[tokio::test(flavor = "multi_thread")]
async fn with_c54c571_erasures_wait_for_the_upgrade_and_the_previous_cli_sees_no_stub() {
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

#[tokio::test(flavor = "multi_thread")]
async fn with_5052b04_a_mixed_cluster_erases_but_newer_options_wait_for_the_upgrade() {
    let mut cluster = TestCluster::new(EVENER);
    for (name, binary) in [("n1", previous()), ("n2", EVENER.into())] {
        let script = install(&cluster, name, &binary);
        cluster.add_node_with(name, &script, &["--chunk-bytes", "64KiB"], &[]).await;
    }
    let urls = [cluster.url("n1"), cluster.url("n2")];
    let old = |args: &[&str]| Command::new(previous()).args(args).args(["--server", &urls[1]]).output().unwrap();
    for stream in ["gone-0", "gone-1", "gone-2", "kept"] {
        cluster.run_ok(&["append", stream, "--type", "t", "--data", &format!(r#""data of {stream}""#)]).await;
    }
    let export = cluster.folder().join("export.ndjson");
    fs::write(&export, old(&["export"]).stdout).unwrap();

    let erase = |stream| ["erase", "--stream", stream, "--reason", "r", "--yes", "--wait", "--timeout", "60s"];
    for (stream, url) in ["gone-0", "gone-1"].into_iter().zip(&urls) {
        cluster.run_ok(&[&erase(stream)[..], &["--server", url]].concat()).await;
    }
    let erased = old(&erase("gone-2"));
    assert!(erased.status.success(), "{erased:?}");
    for url in &urls {
        let events = cluster.run_ok(&["export", "--server", url]).await;
        assert!(events.contains("data of kept") && !events.contains("data of gone"), "{events}");
    }

    let erasures = cluster.folder().join("erasures.json");
    fs::write(&erasures, cluster.run_ok(&["erasures", "-o", "json", "--server", &urls[1]]).await).unwrap();
    let newer = [
        &["erase", "--superseded-snapshots", "--reason", "r", "--yes"][..],
        &["context", "retain", "default", "1d", "--drop-stubs", "--yes"],
    ];
    // The old node erases superseded snapshots by its own rules.
    for (args, url) in [(newer[0], &urls[1]), (newer[1], &urls[1])] {
        let (_, refusal) = cluster.run_err(&[args, &["--server", url]].concat()).await;
        assert!(refusal.contains("upgrade all members first"), "{args:?} at {url}: {refusal}");
    }

    cluster.run_err(&[newer[1], &["--server", &urls[0]]].concat()).await;

    cluster.stop("n1").await;
    install(&cluster, "n1", EVENER);
    cluster.start("n1").await;
    for args in newer {
        cluster.run_ok(args).await;
    }
    cluster.run_ok(&["erase", "--repeat", erasures.to_str().unwrap(), "--yes"]).await;
    let imported = old(&["import", export.to_str().unwrap()]);
    assert!(String::from_utf8_lossy(&imported.stderr).contains("EV0112"), "{imported:?}");
    cluster.run_ok(&["cluster", "verify"]).await;
}
