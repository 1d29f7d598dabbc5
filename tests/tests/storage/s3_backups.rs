//! Backups in a bucket, and wrong URLs and variables.

use std::{collections::BTreeSet, sync::Arc};

use evener::{
    codes,
    internal::backup::in_bucket::{backup, verify},
};
use evener_store::archive::MemoryBucket;
use evener_tests::test_cluster::{TIMEOUT, TestCluster, pause};
use serde_json::Value;
use tokio::{net::TcpListener, time::timeout};

use crate::storage::{
    EVENER,
    events::*,
    s3_server::{Fault, S3Server, SECRET_KEY, request, variables},
};

const KEPT: &str = "s3://events/kept backups/ü";

#[tokio::test]
#[ignore = "needs minio"]
async fn kept_backups_share_their_objects_and_leave_no_others() {
    let s3 = S3Server::start().await;
    let mut cluster = s3.cluster();
    cluster.add_node("n1", &SHORT_CHUNKS).await;
    let mut urls = Vec::new();
    for (events, deleted) in [(0..50, 0), (50..55, 0), (55..90, 1)] {
        append(&cluster, events.clone()).await;
        let done = json(&cluster, &["backup", KEPT, "--keep", "2"]).await;
        assert!(done["deleted"] == deleted && done["copied"].as_u64() < Some(5_000 * events.count() as u64), "{done}");
        urls.push(done["directory"].as_str().unwrap().to_owned());
    }
    let again = json(&cluster, &["backup", KEPT, "--keep", "2"]).await;
    assert!(again["deleted"] == 0 && again["directory"] == urls[2], "the log has not changed: {again}");
    let objects = s3.objects(KEPT).await;
    let manifests = objects.iter().filter(|(name, _)| name.ends_with("backup.json"));
    let manifests: Vec<Value> = manifests.map(|(_, bytes)| serde_json::from_slice(bytes).unwrap()).collect();
    let files = manifests.iter().flat_map(|manifest| manifest["files"].as_array().unwrap());
    let named: BTreeSet<_> = files.map(|entry| entry["file"].as_str().unwrap()).collect();
    assert_eq!(named, objects.keys().map(String::as_str).filter(|name| name.starts_with("chunks/")).collect());
    assert_eq!(json(&cluster, &["verify", &urls[1]]).await["events"], 55);
    assert!(others(&restored(s3.cluster(), &[&urls[2]]).await, "n1").await == others(&cluster, "n1").await);

    let (bucket, shared) = (s3.bucket(KEPT), *named.first().unwrap());
    request(|reply| bucket.put(shared, vec![7; objects[shared].len()].into(), reply)).await.unwrap();
    for (args, expected) in [
        (["verify", &urls[1]], "is damaged"),
        (["verify", &urls[0]], urls[2].as_str()),
        (["backup", KEPT], "add --keep"),
        (["backup", "s3://events"], "and no backup"),
        (["backup", "s3://missing/backup"], "NoSuchBucket"),
        (["backup", "s3:/events"], "s3://BUCKET/PREFIX"),
    ] {
        let (_, error) = cluster.run_err(&args).await;
        assert!(error.contains(expected), "{args:?}: {error}");
    }
    assert!(cluster.run_err(&["backup", "s3://missing", "--schedule", "1s"]).await.1.contains("NoSuchBucket"));
    let (data, now) = (path(&cluster, "late"), jiff::Timestamp::now().to_string());
    let repaired_and_repeated = async {
        until(&cluster, &["verify", &urls[1]], |report| report["ok"] == true).await;
        append(&cluster, 90..95).await;
        while cluster.run(&["verify", &urls[1]]).await.status.success() {
            pause().await;
        }
    };
    tokio::select! {
        ended = cluster.run(&["backup", KEPT, "--keep", "2", "--schedule", "1s"]) => panic!("{ended:?}"),
        seen = timeout(TIMEOUT, repaired_and_repeated) => seen.unwrap(),
    }

    let (_, error) = cluster.run_err(&["restore", &urls[2], "--data", &data, "--to-time", &now]).await;
    assert!(error.contains("ends at position 90"), "{error}");

    for fault in [Fault::WrongBytes, Fault::Unreachable] {
        s3.fault.send_replace(Some(fault));
        let (_, error) = cluster.run_err(&["backup", KEPT, "--keep", "1"]).await;
        assert!(error.contains("EV0411"), "{fault:?}: {error}");
    }
    s3.fault.send_replace(None);
    cluster.env.push(("AWS_SECRET_ACCESS_KEY".into(), format!("\u{feff}{SECRET_KEY} \r\n")));
    cluster.run_ok(&["verify", &urls[2]]).await;
    cluster.env.push(("AWS_SECRET_ACCESS_KEY".into(), "hunter2".into()));
    let (_, error) = cluster.run_err(&["verify", &urls[2]]).await;
    assert!(error.contains("SignatureDoesNotMatch") && !error.contains("hunter2"), "{error}");
}

#[tokio::test]
async fn of_two_overlapping_backups_the_earlier_one_fails() {
    let (mut cluster, bucket) = (TestCluster::new(EVENER), Arc::new(MemoryBucket::default()));
    cluster.add_node("n1", &SHORT_CHUNKS).await;
    append(&cluster, 0..30).await;
    let client = cluster.client();
    let mut earlier = Box::pin(backup(&client, bucket.clone(), 0, None));
    while bucket.objects.lock().is_empty() {
        assert!(futures::poll!(&mut earlier).is_pending());
        pause().await;
    }
    append(&cluster, 30..35).await;
    backup(&client, bucket.clone(), 0, None).await.unwrap();
    assert!(earlier.await.unwrap_err().message.contains("another backup has begun"));
    assert_eq!(verify(bucket, None).unwrap().events, Some(35));
}

#[tokio::test]
async fn wrong_urls_and_variables_are_named_without_their_secrets() {
    let mock = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = mock.local_addr().unwrap().to_string();
    tokio::spawn(axum::serve(mock, axum::Router::new()).into_future());
    for (url, name, value, expected) in [
        ("s3://key:hunter2@events", "", "", "needs a name"),
        ("s3://", "", "", "needs a name"),
        ("s3://events/a/../b", "", "", "has a prefix"),
        ("gs://events", "", "", "s3://"),
        ("s3://events", "AWS_ENDPOINT", address.as_str(), "AWS_ENDPOINT must be"),
        ("s3://events", "AWS_ENDPOINT", &format!("http://key:hunter2@{address}"), "AWS_ENDPOINT must be"),
        ("s3://events", "AWS_SESSION_TOKEN", "hunter2\nx", "AWS_SESSION_TOKEN must be"),
    ] {
        let error = evener_s3::open_with(url, [variables(&address), vec![(name.into(), value.into())]].concat());
        let error = error.unwrap_err();
        assert!(error.is(&codes::BAD_SETTING) && error.message.contains(expected), "{error}");
        assert!(!format!("{error:?}").contains("hunter2"), "{error}");
    }
    // The mock is the metadata service too.
    let without_keys = variables(&address).into_iter().filter(|(name, _)| name.contains("ENDPOINT"));
    let bucket = evener_s3::open_with("s3://events", without_keys).unwrap();
    let error = request(|reply| bucket.list("", reply)).await.unwrap_err();
    assert!(error.to_string().contains("AWS_ACCESS_KEY_ID"), "{error}");
}
