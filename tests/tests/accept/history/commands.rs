//! What `restore`, `export` and `copy` accept and report.

use std::{fs, time::Duration};

use evener_tests::test_cluster::{TestCluster, handled_events, pause};
use serde_json::Value;

use super::{ahead_of_backup, one_node, path, restore};
use crate::RECORD;

/// Returns a node with one event in `default`, between the two of `orders`.
async fn with_contexts() -> TestCluster {
    let cluster = one_node().await;
    for name in ["orders", "unused"] {
        cluster.run_ok(&["context", "create", name]).await;
    }
    for context in ["orders", "default", "orders"] {
        cluster.run_ok(&["append", "s", "--type", "t", "--data", "1", "--context", context]).await;
    }
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn epochs_rise_if_the_same_backup_is_restored_twice() {
    let (mut cluster, mut highest) = (ahead_of_backup().await, None);
    for name in ["first", "second"] {
        restore(&mut cluster).await;
        let records = cluster.new_folder(name);
        let exec = format!("exec {RECORD} {}", records.display());
        cluster.run_ok(&["processor", "create", "p", "--exec", &exec]).await;
        cluster.wait_passed("p").await;
        let epochs = || handled_events(&records).into_iter().map(|handled| handled.epoch);
        assert!(epochs().min() > highest, "{:?} after {highest:?}", epochs().min());
        highest = epochs().max();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unused_volume_counts_as_empty() {
    let cluster = one_node().await;
    let [saved, data] = ["saved", "data"].map(|name| path(&cluster, name));
    for volume in [&saved, &data] {
        fs::create_dir_all(format!("{volume}/lost+found")).unwrap();
    }
    cluster.run_ok(&["backup", &saved]).await;
    cluster.run_ok(&["verify", &saved]).await;
    cluster.run_ok(&["restore", &saved, "--data", &data]).await;
    assert!(cluster.run_err(&["restore", &saved, "--data", &data]).await.1.contains("EV0518"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_point_can_be_in_any_context() {
    let cluster = with_contexts().await;
    let [saved, data] = ["saved", "data"].map(|name| path(&cluster, name));
    cluster.run_ok(&["backup", &saved]).await;
    let args = |context, at| ["restore", &saved, "--data", &data, "--context", context, "--to-position", at, "-ojson"];
    assert!(cluster.run_err(&args("order", "0")).await.1.contains("orders"));
    assert!(cluster.run_err(&args("orders", "3")).await.1.contains("ends at position 2"));
    for (position, heads) in [("0", [0, 0]), ("1", [1, 1]), ("2", [2, 1])] {
        let done: Value = serde_json::from_str(&cluster.run_ok(&args("orders", position)).await).unwrap();
        assert_eq!(["orders", "default"].map(|name| done["heads"][name].as_u64().unwrap()), heads);
        fs::remove_dir_all(&data).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_restores_any_time_until_it_was_taken() {
    let cluster = ahead_of_backup().await;
    for name in ["saved", "saved.tar"] {
        let [saved, data] = [name, "data"].map(|name| path(&cluster, name));
        let idle = jiff::Timestamp::now() + Duration::from_millis(2);
        // The clock of files is coarse.
        while jiff::Timestamp::now() < idle + Duration::from_millis(50) {
            pause().await;
        }
        cluster.run_ok(&["backup", &saved]).await;
        let [idle, later] = [idle, jiff::Timestamp::now() + Duration::from_millis(2)].map(|time| time.to_string());
        let args = |time| ["restore", &saved, "--data", &data, "--to-time", time];
        assert!(cluster.run_err(&args(&later)).await.1.contains("ends at position 8"));
        assert!(cluster.run_ok(&args(&idle)).await.contains("8 events"));
        fs::remove_dir_all(&data).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_name_the_contexts_that_they_leave_out() {
    let cluster = with_contexts().await;
    let url = cluster.urls();
    let stderr = async |args: &[&str]| String::from_utf8(cluster.run(args).await.stderr).unwrap();
    for command in [&["export"][..], &["read"], &["tail", "--from", "0", "--limit", "1"], &["copy", &url, &url]] {
        let note = stderr(command).await;
        assert!(note.contains("left out: 'orders' (2 events);"), "{command:?}: {note}");
        assert!(!stderr(&[command, &["--context", "default"]].concat()).await.contains("left out"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_shows_no_password() {
    let mut cluster = one_node().await;
    let plain = cluster.urls();
    let url = plain.replace("//", "//me:hunter2@");
    let (database, misspelt) = (url.replace("http", "postgres"), url.replace("http", "postgre"));
    let check = async |cluster: &TestCluster, args: &[&str]| {
        let (_, stderr) = cluster.run_err(&[&["copy"], args].concat()).await;
        assert!(!stderr.contains("hunter2"), "{args:?}: {stderr}");
    };
    check(&cluster, &[&url, &url, "--follow", "name", "--context", "missing"]).await;
    check(&cluster, &[&plain, &plain, "--follow", &url]).await;
    check(&cluster, &[&plain, &plain, "--follow", "name", "--and", &database]).await;
    check(&cluster, &[&plain, &plain, &database]).await;
    cluster.kill("n1").await;
    for source in [&url, &database, &misspelt, "host=db password=hunter2"] {
        check(&cluster, &[source, &plain]).await;
    }
}
