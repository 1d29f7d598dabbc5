//! Directories and prefixes that overlapping backups or a clone write to, and the deletion of kept backups.

use std::{fs, num::NonZeroUsize, path::Path, sync::Arc};

use evener::{
    codes,
    internal::backup::{BackupOptions, backup_with_options, in_bucket, verify},
};
use evener_store::{
    FileDisk,
    archive::{BucketFault, LateBucket, MemoryBucket},
};
use evener_tests::test_cluster::{TestCluster, copy_folder, pause};

#[cfg(feature = "s3")]
use crate::storage::s3_server::S3Server;
use crate::storage::{EVENER, events::*};

async fn filled(mut cluster: TestCluster) -> TestCluster {
    cluster.add_node("n1", &SHORT_CHUNKS).await;
    append(&cluster, 0..20).await;
    cluster
}

async fn clone_of(cluster: &mut TestCluster) -> TestCluster {
    let mut clone = TestCluster::new(EVENER);
    clone.env.clone_from(&cluster.env);
    cluster.stop("n1").await;
    copy_folder(&cluster.folder().join("n1"), &clone.folder().join("n1"));
    tokio::join!(cluster.start("n1"), clone.add_node("n1", &[]));
    clone
}

async fn back_up(cluster: &TestCluster, target: &str, keep: &str) -> String {
    json(cluster, &["backup", target, "--keep", keep]).await["directory"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn p1_no_late_request_of_an_earlier_backup_damages_a_later_one() {
    let (cluster, mut events) = (filled(TestCluster::new(EVENER)).await, 20);
    let client = cluster.client();
    for keep in [None, NonZeroUsize::new(1)] {
        for late in 0.. {
            let (bucket, mut done) = (Arc::new(LateBucket::default()), None);
            for holds_after in [None, Some(late), None] {
                append(&cluster, events..events + 1).await;
                (*bucket.holds_after.lock(), events) = (holds_after, events + 1);
                done = in_bucket::backup(&client, bucket.clone(), 0, keep).await.ok();
            }
            if !bucket.deliver() {
                break;
            }
            let report = in_bucket::verify(bucket, in_bucket::split_url(&done.unwrap().directory).1).unwrap();
            assert_eq!(report.events, Some(events), "request {late} with {keep:?}: {report:?}");
        }
    }
}

#[tokio::test]
async fn p1_no_damaged_upload_of_a_repeated_backup_damages_the_complete_one() {
    let cluster = filled(TestCluster::new(EVENER)).await;
    let client = cluster.client();
    for keep in [None, NonZeroUsize::new(1)] {
        for damaged in 0.. {
            let bucket = Arc::new(LateBucket::default());
            let first = in_bucket::backup(&client, bucket.clone(), 0, keep).await.unwrap();
            *bucket.holds_after.lock() = Some(damaged);
            if in_bucket::backup(&client, bucket.clone(), 0, keep).await.is_ok() {
                break;
            }
            *bucket.inner.fault.lock() = Some(BucketFault::WrongWrites);
            assert!(bucket.deliver());
            *bucket.inner.fault.lock() = None;
            let has = |name: &str| bucket.inner.objects.lock().contains_key(&format!("{name}/backup.json"));
            // If the log has grown, a complete second backup may have replaced the first.
            let name = in_bucket::split_url(&first.directory).1;
            if name.is_none_or(has) {
                let events = in_bucket::verify(bucket, name).map(|report| report.events);
                assert!(matches!(events, Ok(Some(20))), "request {damaged} with {keep:?}: {events:?}");
            }
        }
    }
}

#[tokio::test]
async fn p1_a_backup_uses_no_object_whose_deletion_was_announced() {
    let (cluster, bucket) = (filled(TestCluster::new(EVENER)).await, Arc::new(MemoryBucket::default()));
    in_bucket::backup(&cluster.client(), bucket.clone(), 0, None).await.unwrap();
    let chunks: Vec<_> = bucket.objects.lock().keys().filter(|name| name.starts_with("chunks/")).cloned().collect();
    bucket.objects.lock().insert(format!("runs/{:020}.stalled.deletes", 2), chunks.join("\n").into());
    in_bucket::backup(&cluster.client(), bucket.clone(), 0, None).await.unwrap();
    bucket.objects.lock().retain(|name, _| !chunks.contains(name));
    assert_eq!(in_bucket::verify(bucket, None).unwrap().events, Some(20));
}

#[cfg(feature = "s3")]
#[tokio::test]
#[ignore = "needs minio"]
async fn p1_a_clone_is_refused_although_it_continues_the_backups() {
    let s3 = S3Server::start().await;
    let mut cluster = filled(s3.cluster()).await;
    let [single, kept] = ["single", "kept"].map(|name| path(&cluster, name));
    let commands: [&[&str]; 4] = [
        &["backup", &single],
        &["backup", &kept, "--keep", "1"],
        &["backup", "s3://events/single"],
        &["backup", "s3://events/kept", "--keep", "1"],
    ];
    for command in commands {
        cluster.run_ok(command).await;
    }
    let (clone, objects) = (clone_of(&mut cluster).await, s3.objects("s3://events").await);
    clone.run_ok(&ERASE).await;
    for command in commands {
        assert!(clone.run_err(command).await.1.contains("--moved"));
        let preview = json(&clone, &[command, &["--moved", "--dry-run"]].concat()).await;
        assert!(preview["replaced_files"][0].is_string(), "{preview}");
        assert_eq!(preview["deleted_backups"][0].is_string(), command.contains(&"--keep"), "{preview}");
    }
    assert!(s3.objects("s3://events").await == objects && !with_canary(&single).is_empty());
    for command in commands {
        cluster.run_ok(command).await;
    }
}

#[tokio::test]
async fn p1_backups_of_another_history_stay_even_if_they_are_damaged() {
    let mut cluster = filled(TestCluster::new(EVENER)).await;
    let (clone, kept) = (clone_of(&mut cluster).await, path(&cluster, "kept"));
    append(&cluster, 20..25).await;
    append(&clone, 100..150).await;
    let original = back_up(&cluster, &kept, "1").await;
    let last = fs::read_dir(Path::new(&original).join("chunks")).unwrap().map(|it| it.unwrap().path()).max().unwrap();
    let mut bytes = fs::read(&last).unwrap();
    bytes[0] ^= 1;
    fs::write(last, bytes).unwrap();
    let command = ["backup", &kept, "--keep", "1", "--moved"];
    assert!(clone.run_err(&command).await.1.contains("other entries"));

    // The clone gets in while the backup is out of sight.
    let aside = path(&cluster, "aside");
    fs::rename(&original, &aside).and_then(|()| fs::remove_dir_all(&kept)).unwrap();
    clone.run_ok(&command).await;
    fs::rename(&aside, &original).unwrap();
    let done = json(&clone, &command).await;
    assert!(Path::new(&original).exists() && done["spared"][0].is_string(), "{done}");
}

#[tokio::test]
async fn p9_kept_backups_go_in_the_order_of_the_log_unless_they_lack_files_or_are_being_read() {
    let (cluster, mut numbers) = (filled(TestCluster::new(EVENER)).await, 20..);
    let kept = path(&cluster, "kept");
    let mut next = async |keep| {
        append(&cluster, numbers.next().map(|nth| nth..nth + 1).unwrap()).await;
        Path::new(&back_up(&cluster, &kept, keep).await).to_owned()
    };
    let (oldest, second) = (next("2").await, next("2").await);
    let ahead = oldest.with_file_name("2999-01-01T000000.000Z");
    fs::rename(oldest, &ahead).unwrap();
    let third = next("2").await;
    assert_eq!([ahead.exists(), second.exists()], [false, true]);

    fs::remove_dir_all(third.join("chunks")).unwrap();
    let fourth = next("2").await;
    assert_eq!([second.exists(), third.exists()], [true, false]);

    let _restoring = FileDisk::open_read_only(&second).unwrap();
    assert!(verify(&next("1").await).unwrap().ok);
    assert_eq!([second.exists(), fourth.exists()], [true, false]);
}

#[tokio::test]
async fn a_directory_of_kept_backups_has_one_writer() {
    let cluster = filled(TestCluster::new(EVENER)).await;
    let (client, kept) = (cluster.client(), cluster.folder().join("kept"));
    let mut options = BackupOptions::default();
    options.keep = Some(NonZeroUsize::MIN);
    let mut first = Box::pin(backup_with_options(&client, &kept, &options));
    while !kept.join("next").exists() {
        assert!(futures::poll!(&mut first).is_pending());
        pause().await;
    }
    // This is how it looks while a backup deletes older ones.
    fs::rename(kept.join("next"), kept.join("named")).unwrap();
    assert!(backup_with_options(&client, &kept, &options).await.unwrap_err().is(&codes::DATA_LOCKED));
}
