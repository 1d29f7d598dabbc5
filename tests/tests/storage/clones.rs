//! Clones that have the addresses of their original, as in another Kubernetes namespace.

use std::{fs, num::NonZeroUsize, path::Path, sync::Arc};

use evener::{
    codes,
    internal::backup::{BackupOptions, backup_with_options, in_bucket},
};
use evener_store::archive::MemoryBucket;
use evener_tests::test_cluster::{TestCluster, copy_folder};

use crate::storage::{EVENER, events::*};

async fn production() -> TestCluster {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node_with("n1", Path::new(EVENER), &SHORT_CHUNKS, &[("EVENER_SITE", "production")]).await;
    append(&cluster, 0..5).await;
    cluster
}

/// Checks that no kind of backup accepts the cluster after `change`, unless it is said to have moved.
async fn check_refused(change: impl FnOnce(&mut TestCluster), why: &str) {
    let (mut cluster, bucket) = (production().await, Arc::new(MemoryBucket::default()));
    let ([single, kept], one) = (["single", "kept"].map(|name| path(&cluster, name)), NonZeroUsize::MIN);
    let commands: [&[&str]; 2] = [&["backup", &single], &["backup", &kept, "--keep", "1"]];
    cluster.run_ok(commands[0]).await;
    cluster.run_ok(commands[1]).await;
    cluster.kill("n1").await;
    cluster.start("n1").await;
    let latest = json(&cluster, commands[1]).await["directory"].as_str().unwrap().to_owned();
    in_bucket::backup(&cluster.client(), bucket.clone(), 0, Some(one)).await.unwrap();
    let objects = bucket.objects.lock().clone();

    cluster.stop("n1").await;
    change(&mut cluster);
    cluster.start("n1").await;
    cluster.run_ok(&ERASE).await;
    for command in commands {
        let (_, refusal) = cluster.run_err(command).await;
        assert!(refusal.contains(why) && refusal.contains("--moved"), "{refusal}");
    }
    let client = cluster.client();
    let mut options = BackupOptions::default();
    options.keep = Some(one);
    assert!(backup_with_options(&client, Path::new(&kept), &options).await.unwrap_err().is(&codes::OTHER_BACKUP));
    assert!(in_bucket::backup(&client, bucket.clone(), 0, Some(one)).await.unwrap_err().is(&codes::OTHER_BACKUP));
    assert!(*bucket.objects.lock() == objects && !with_canary(&single).is_empty() && !with_canary(latest).is_empty());
    for command in commands {
        cluster.run_ok(&[command, &["--moved"]].concat()).await;
        cluster.run_ok(command).await;
    }
}

#[tokio::test]
async fn p1_a_copy_of_the_files_is_refused_at_the_same_addresses() {
    let copy = |cluster: &mut TestCluster| {
        let [data, original] = ["n1", "original"].map(|name| cluster.folder().join(name));
        fs::rename(&data, &original).unwrap();
        copy_folder(&original, &data);
    };
    check_refused(copy, "were copied").await;
}

#[tokio::test]
async fn p1_a_snapshot_of_the_disk_is_refused_at_another_site() {
    let site = [("EVENER_SITE", "staging")];
    check_refused(|cluster| cluster.set_program("n1", Path::new(EVENER), &site), "this one is in staging").await;
}

#[tokio::test]
async fn p8_a_damaged_record_of_the_origin_is_found_and_admits_no_cluster() {
    let (cluster, bucket) = (production().await, Arc::new(MemoryBucket::default()));
    let name = format!(".origin-{}", cluster.status().await.cluster);
    let flipped = |mut bytes: Vec<u8>| {
        bytes[3] ^= 1;
        bytes
    };
    for (target, flags) in [("single", &[][..]), ("kept", &["--keep", "1"])] {
        let target = path(&cluster, target);
        let (command, file) = ([&["backup", &target], flags].concat(), Path::new(&target).join(&name));
        let back_up = async |command: &[&str]| json(&cluster, command).await["directory"].as_str().unwrap().to_owned();
        let backup = back_up(&command).await;
        // This is the file of release 0.3.0.
        fs::write(&file, format!("[{:?}]", cluster.peer("n1"))).unwrap();
        cluster.run_ok(&["verify", &backup]).await;
        let backup = back_up(&command).await;

        fs::write(&file, flipped(fs::read(&file).unwrap())).unwrap();
        let verified = cluster.run(&["verify", &backup]).await;
        assert!(
            !verified.status.success() && String::from_utf8_lossy(&verified.stdout).contains(&name),
            "{verified:?}"
        );
        assert!(cluster.run_err(&command).await.1.contains("is damaged"));
        cluster.run_ok(&["restore", &backup, "--data", &format!("{target}-restored")]).await;
        cluster.run_ok(&["verify", &back_up(&[&command[..], &["--moved"]].concat()).await]).await;
    }
    in_bucket::backup(&cluster.client(), bucket.clone(), 0, None).await.unwrap();
    bucket.objects.lock().entry(name.clone()).and_modify(|bytes| *bytes = flipped(bytes.to_vec()).into());
    assert_eq!(in_bucket::verify(bucket.clone(), None).unwrap().damage[0].file, name);
    assert!(in_bucket::backup(&cluster.client(), bucket, 0, None).await.unwrap_err().is(&codes::BACKUP_DAMAGED));
}
