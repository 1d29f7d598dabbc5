//! Restores of disk snapshots, and of logs that are larger than the disk.

use std::{fs, path::Path, sync::Arc};

use evener::{
    codes,
    internal::backup::{RestoreOptions, in_bucket, on_disks::restore_from_bucket_with},
};
use evener_cluster::restore::NewCluster;
use evener_core::common::{ClusterId, Incarnation};
use evener_store::{
    archive::{BucketFault, MemoryBucket},
    disk::MemoryDisk,
};
use evener_tests::test_cluster::{TestCluster, copy_folder};
use serde_json::json;
use uuid::Uuid;

#[cfg(feature = "s3")]
use crate::storage::s3_server::{ARCHIVE, ARCHIVING, Fault, S3Server};
use crate::storage::{EVENER, events::*};

#[cfg(feature = "s3")]
#[tokio::test]
#[ignore = "needs minio"]
async fn p1_a_disk_snapshot_outlives_an_erasure() {
    let s3 = S3Server::start().await;
    let (mut cluster, mut copy) = (s3.cluster(), s3.cluster());
    cluster.add_node("n1", &ARCHIVING).await;
    append(&cluster, 0..100).await;
    until_archived(&cluster).await;
    let (events, snapshot) = (others(&cluster, "n1").await, path(&copy, "n1"));
    cluster.kill("n1").await;
    copy_folder(&cluster.folder().join("n1"), Path::new(&snapshot));
    cluster.start("n1").await;
    cluster.run_ok(&ERASE).await;
    until_erased(&cluster).await;

    let source = [snapshot.as_str(), "--archive", ARCHIVE];
    assert!(copy.run_ok(&[&["verify"], &source[..]].concat()).await.contains("later versions"));
    let preview = json(&copy, &[&["restore", "--dry-run", "--data", &path(&copy, "new")], &source[..]].concat()).await;
    assert!(preview["missing"]["erased_events"]["default"].as_u64() > Some(10), "{preview}");
    assert!(others(&restored(s3.cluster(), &source).await, "n1").await == events);
    copy.add_node("n1", &ARCHIVING).await;
    assert!(others(&copy, "n1").await == events);
}

#[cfg(feature = "s3")]
#[tokio::test]
#[ignore = "needs minio"]
async fn every_kind_of_backup_is_restored_into_an_archive() {
    let s3 = S3Server::start().await;
    let mut cluster = s3.cluster();
    // The backup in the bucket shares its prefix with all archives.
    cluster.add_node("n1", &SHORT_CHUNKS).await;
    cluster.run_ok(&["backup", ARCHIVE]).await;
    cluster.stop("n1").await;
    cluster.args("n1").extend(ARCHIVING[2..].iter().map(|flag| (*flag).to_owned()));
    cluster.start("n1").await;
    append(&cluster, 0..150).await;
    until_archived(&cluster).await;
    let [directory, tar, node] = ["backup", "backup.tar", "n1"].map(|name| path(&cluster, name));
    for target in [&directory, &tar, ARCHIVE] {
        cluster.run_ok(&["backup", target]).await;
    }
    let events = others(&cluster, "n1").await;
    cluster.stop("n1").await;
    for source in [&directory, &tar, ARCHIVE, &node] {
        let mut new = s3.cluster();
        let data = path(&new, "n1");
        let done =
            json(&new, &[&["restore", source, "--data", &data, "--to-archive", ARCHIVE], &ARCHIVING[2..]].concat())
                .await;
        let files = fs::read_dir(Path::new(&data).join("chunks")).unwrap();
        assert!(files.map(|file| file.unwrap().metadata().unwrap().len()).sum::<u64>() < 250_000, "{done}");
        new.run_ok(&["verify", &data, "--archive", ARCHIVE]).await;
        s3.fault.send_replace(Some(Fault::Unreachable));
        new.add_node("n1", &ARCHIVING).await;
        s3.fault.send_replace(None);
        assert!(others(&new, "n1").await == events, "{source}");
        if source == tar {
            new.add_node("n2", &ARCHIVING).await;
            new.run_ok(&ERASE).await;
            until_erased(&new).await;
            let objects = s3.objects(&format!("{ARCHIVE}/{}", done["cluster"].as_str().unwrap())).await;
            assert!(!objects.values().any(|bytes| has_canary(bytes)) && others(&new, "n2").await == events);
        }
    }
}

#[tokio::test]
async fn p10_a_restore_that_does_not_fit_writes_nothing_and_a_failed_one_leaves_no_object() {
    let (mut cluster, [vault, archive]) = (TestCluster::new(EVENER), <[Arc<MemoryBucket>; 2]>::default());
    cluster.add_node("n1", &SHORT_CHUNKS).await;
    append(&cluster, 0..200).await;
    in_bucket::backup(&cluster.client(), vault.clone(), 0, None).await.unwrap();
    let restore = |options: &RestoreOptions| {
        let (disk, id) = (MemoryDisk::new(), Uuid::from_u128(7));
        disk.set_capacity(Some(400_000));
        let new = NewCluster { cluster: ClusterId(id), incarnation: Incarnation(id), paused: false };
        (restore_from_bucket_with(vault.clone(), None, &(Arc::new(disk.clone()) as _), new, options), disk.image())
    };
    let mut options = RestoreOptions::default();
    let (refused, disk) = restore(&options);
    assert!(refused.unwrap_err().is(&codes::RESTORE_TOO_LARGE) && disk.files().is_empty());
    options.to_archive = Some(archive.clone());
    *archive.fault.lock() = Some(BucketFault::WrongWrites);
    let (failed, disk) = restore(&options);
    assert!(failed.is_err() && disk.len("identity").is_none() && archive.objects.lock().is_empty());
    *archive.fault.lock() = None;
    assert_eq!(restore(&options).0.unwrap().cut.heads["default"], 200);
}

#[tokio::test]
async fn a_dry_run_names_what_a_restore_leaves_out() {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &SHORT_CHUNKS).await;
    append(&cluster, 0..30).await;
    cluster.run_ok(&["context", "create", "later"]).await;
    cluster.run_ok(&["processor", "create", "p", "--exec", &format!("exec {EVENER} bench-handler")]).await;
    cluster.run_ok(&ERASE).await;
    until_erased(&cluster).await;
    cluster.stop("n1").await;
    let [node, data] = ["n1", "new"].map(|name| path(&cluster, name));
    let found = json(&cluster, &["restore", &node, "--data", &data, "--to-position", "20", "--dry-run"]).await;
    let missing = &found["missing"];
    assert_eq!((&found["left_out"], &missing["erased_events"]), (&json!({"default": 10}), &json!({"default": 4})));
    assert_eq!((&missing["later_contexts"], &missing["later_processors"]), (&json!(["later"]), &json!(["p"])));
    assert!(missing["later_erasures"][0].is_string() && !Path::new(&data).exists(), "{found}");
}
