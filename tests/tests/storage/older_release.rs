//! What 5052b04 stored opens whole, and can be erased from and archived further.
//!
//! `tests/compat/write-storage-fixtures` wrote `tests/data/5052b04`. Its keys and tokens protect nothing else.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use evener_core::events::conceal::concealed;
use evener_tests::test_cluster::{TestCluster, copy_folder};
use serde_json::Value;

use crate::storage::{
    events::{ERASE, FILLER, has_canary, json, others, path, until, until_archived, until_erased, with_canary},
    s3_server::{ARCHIVE, ARCHIVING, Fault, S3Server, request},
};

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("data/5052b04").join(name)
}

/// Starts a server with the fixture's objects below a prefix.
async fn server_with(prefix: &str) -> S3Server {
    let (s3, root) = (S3Server::start().await, fixture("bucket"));
    let (bucket, mut pending) = (s3.bucket("s3://events"), vec![root.join(prefix)]);
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            pending.extend(fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
        } else {
            let (name, bytes) = (path.strip_prefix(&root).unwrap().to_str().unwrap(), fs::read(&path).unwrap());
            request(|reply| bucket.put(name, bytes.into(), reply)).await.unwrap();
        }
    }
    s3
}

/// Returns whether an answer has all that an earlier one had, except for what depends on the time or the node.
fn includes(now: &Value, before: &Value) -> bool {
    match (now, before) {
        (_, Value::Object(fields)) => {
            fields.iter().all(|(name, it)| ["expired", "node"].contains(&name.as_str()) || includes(&now[name], it))
        }
        (Value::Array(now), Value::Array(before)) => {
            now.len() == before.len() && now.iter().zip(before).all(|(now, before)| includes(now, before))
        }
        _ => now == before,
    }
}

/// Replaces the tags of erased events in an earlier answer with their hashes.
fn conceal(answer: &mut Value) {
    let field = if answer["target"] == "tag" { "value" } else { "tags" };
    if let Some(tag) = answer[field].as_str().filter(|tag| tag.starts_with("of="))
        && (field == "value" || answer["erased"] == true)
    {
        answer[field] = concealed(tag).into_owned().into();
    }
    match answer {
        Value::Array(items) => items.iter_mut().for_each(conceal),
        Value::Object(fields) => fields.values_mut().for_each(conceal),
        _ => {}
    }
}

async fn check_and_continue(s3: &S3Server, cluster: &mut TestCluster, hold: &str) {
    let lines = |text: String| Vec::from_iter(text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()));
    // The tags are hidden once the feature level has risen.
    until(cluster, &["read", "--tag", "of=tagged"], |stubs| !stubs.to_string().contains("of=tagged")).await;
    for mut answer in lines(fs::read_to_string(fixture("answers.ndjson")).unwrap()) {
        conceal(&mut answer);
        let args = Vec::from_iter(answer["command"].as_str().unwrap().split(' ').chain(["-o", "ndjson"]));
        let now = lines(cluster.run_ok(&args).await).into();
        assert!(includes(&now, &answer["lines"]), "{now} lacks some of {answer}");
    }
    assert_eq!(json(cluster, &["erasures"]).await["retention"][0]["hold"], hold);
    // It is refused until the feature level has risen.
    until(cluster, &["context", "confirm-expiry", "--yes"], |reply| reply["time"].is_string()).await;
    until(cluster, &["erasures"], |all| all["retention"][0]["erased_before"] == 2).await;
    cluster.run_ok(&["context", "create", "tenant"]).await;

    let (before, data) = (others(cluster, "n1").await, format!("\"{}\"", FILLER.repeat(5_000)));
    for _ in 0..5 {
        cluster.run_ok(&["append", "later", "--type", "noted", "--data", &data]).await;
    }
    cluster.run_ok(&ERASE).await;
    until_erased(cluster).await;
    until_archived(cluster).await;
    assert!(!s3.objects(ARCHIVE).await.values().any(|bytes| has_canary(bytes)));
    cluster.kill("n1").await;
    assert_eq!(with_canary(path(cluster, "n1")), Vec::<PathBuf>::new());
    cluster.start("n1").await;
    let after = others(cluster, "n1").await;
    assert!(after.starts_with(&before) && after.len() == before.len() + 5);
    cluster.run_ok(&["cluster", "verify"]).await;
}

async fn check_directory(has_checkpoint: bool) {
    let s3 = server_with("archive").await;
    assert!(s3.objects(ARCHIVE).await.values().any(|bytes| has_canary(bytes)));
    let mut cluster = s3.cluster();
    let data = cluster.folder().join("n1");
    copy_folder(&fixture("n1"), &data);
    // Git does not keep these permissions.
    for secret in ["tls/ca.key", "tls/node.key", "admin.token"] {
        fs::set_permissions(data.join(secret), fs::Permissions::from_mode(0o600)).unwrap();
    }
    cluster.run_ok(&["verify", &path(&cluster, "n1"), "--archive", ARCHIVE]).await;
    if has_checkpoint {
        s3.fault.send_replace(Some(Fault::Unreachable));
    } else {
        ["checkpoint", "checkpoint.previous"].iter().for_each(|file| fs::remove_file(data.join(file)).unwrap());
    }
    cluster.add_node("n1", &[&ARCHIVING[..], &["--secure"]].concat()).await;
    assert_eq!(fs::read_to_string(cluster.log("n1")).unwrap().contains(" checkpoint="), has_checkpoint);
    s3.fault.send_replace(None);
    for (token, is_valid) in [("reader.token", true), ("revoked.token", false), ("n1/admin.token", true)] {
        cluster.log_in(&fixture("n1/tls/ca.pem"), &fixture(token));
        assert_eq!(cluster.run(&["read", "--context", "clicks"]).await.status.success(), is_valid, "{token}");
    }
    // This is a copy, and the original could not object to a deletion.
    until(&cluster, &["doctor"], |verdict| verdict.to_string().contains("may be a copy")).await;
    cluster.run_ok(&["storage", "adopt", "--reason", "the original is gone", "--yes"]).await;
    check_and_continue(&s3, &mut cluster, "unconfirmed").await;
}

async fn check_backup(backup: &str, flags: &[&str], hold: &str) {
    let s3 = server_with("backup").await;
    let mut cluster = s3.cluster();
    cluster.run_ok(&["verify", backup]).await;
    cluster.run_ok(&[&["restore", backup, "--data", &path(&cluster, "n1")], flags].concat()).await;
    cluster.add_node("n1", &[&ARCHIVING[..], &["--secure"]].concat()).await;
    cluster.log_in_at("n1");
    check_and_continue(&s3, &mut cluster, hold).await;
}

#[tokio::test]
#[ignore = "needs minio"]
async fn p1_a_directory_starts_from_its_checkpoint_without_the_bucket_or_from_the_archive_without_a_checkpoint() {
    tokio::join!(check_directory(true), check_directory(false));
}

#[tokio::test]
#[ignore = "needs minio"]
async fn p1_backups_are_restored_and_nothing_expires_unasked() {
    let tar = fixture("backup.tar").display().to_string();
    tokio::join!(
        check_backup(&tar, &["--paused"], "restored"),
        check_backup("s3://events/backup", &["--paused=false"], "unconfirmed")
    );
}
