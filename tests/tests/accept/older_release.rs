//! What release c54c571 stored opens whole, and work continues on it.
//!
//! `tests/compat/write-fixtures` wrote `tests/data/c54c571` with that release and the program `tests/compat/shop.rs`.
//! The fixtures have twenty credits, of which three are set aside, and that release's answers about them.

use std::{
    fs,
    path::{Path, PathBuf},
};

use evener::engine::Processor;
use evener_tests::{
    postgres::Postgres,
    test_cluster::{TIMEOUT, TestCluster, copy_folder},
};
use serde_json::Value;
use sqlx::{AssertSqlSafe, PgPool, SqlitePool};
use tokio::{process::Command, time::timeout};

use super::{
    EVENER,
    older_data::{check_contains, lines},
};

const SHOP: &str = env!("CARGO_BIN_EXE_programs");
const ENTRIES: &str = "SELECT cents FROM entries ORDER BY cents";
const SET_VERSION_2: &str = "INSERT INTO evener_checkpoints VALUES ('evener/version', 0, 0, 0, 2, '')";

/// The fields of answers that depend on the running process, the time or the wording, and are not stored.
const TRANSIENT: [&str; 13] = [
    "display_state",
    "epoch",
    "eta_seconds",
    "events_per_second",
    "history",
    "lag_seconds",
    "members",
    "note",
    "owner",
    "segments_wanted",
    "unnamed",
    "unowned",
    "why",
];

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("data/c54c571").join(name)
}

fn text(name: &str) -> String {
    fs::read_to_string(fixture(name)).unwrap()
}

fn remove(value: &mut Value, names: &[&str]) {
    match value {
        Value::Object(fields) => {
            fields.retain(|name, _| !names.contains(&name.as_str()));
            fields.values_mut().for_each(|value| remove(value, names));
        }
        Value::Array(values) => values.iter_mut().for_each(|value| remove(value, names)),
        _ => {}
    }
}

/// Checks that the node gives the answers in a file, except for the `changed` fields.
async fn check_answers(cluster: &TestCluster, file: &str, changed: &[&str]) {
    for mut answer in lines(&text(file)) {
        let (mut before, path) = (answer["lines"].take(), answer["path"].as_str().unwrap());
        let mut now = lines(&cluster.get("n1", path).await);
        if path == "/events?context=system" {
            // A start adds events here, and so changes the trailer.
            let before = before.as_array_mut().unwrap();
            before.pop();
            now.truncate(before.len());
        } else if path == "/contexts" {
            let system = before[0].as_array_mut().unwrap().iter_mut().find(|context| context["name"] == "system");
            remove(system.unwrap(), &["head"]);
        } else if !path.starts_with("/events") {
            remove(&mut before, &[&TRANSIENT, changed].concat());
            // That release did not count the lag of a replaced version.
            if before[0]["state"] == "replaced" {
                remove(&mut before, &["lag_events"]);
            }
            // Unlike "paused", this state depends on the handlers that the node has.
            if before[0]["state"] == "caught-up" {
                remove(&mut before, &["state"]);
            }
            if let Some(segments) = before[0].get_mut("segments") {
                remove(segments, &["state", "reason"]);
            }
        }
        if path.starts_with("/operations") {
            // A start records the definitions of its processors, and the newest operations come first.
            let now = now[0].as_array_mut().unwrap();
            now.drain(..now.len() - before[0].as_array().unwrap().len());
        }
        check_contains(path, &now.into(), &before);
    }
}

fn with_directory() -> TestCluster {
    let cluster = TestCluster::new(EVENER);
    copy_folder(&fixture("n1"), &cluster.folder().join("n1"));
    cluster
}

async fn with_backup() -> TestCluster {
    let cluster = TestCluster::new(EVENER);
    let (backup, data) = (fixture("backup.tar"), cluster.folder().join("n1"));
    cluster.run_ok(&["verify", backup.to_str().unwrap()]).await;
    cluster.run_ok(&["restore", backup.to_str().unwrap(), "--data", data.to_str().unwrap(), "--paused=false"]).await;
    cluster
}

/// Returns a copy of the SQLite database, with its URL.
async fn sqlite(cluster: &TestCluster) -> (SqlitePool, String) {
    let copy = cluster.folder().join("checkpoints.sqlite");
    fs::copy(fixture("checkpoints.sqlite"), &copy).unwrap();
    let url = format!("sqlite:{}", copy.display());
    (SqlitePool::connect(&url).await.unwrap(), url)
}

/// Starts a server with a dump. The URL has a role that may use the rows of the dumped tables, and nothing else.
async fn postgres(dump: &str) -> (Postgres, PgPool, String) {
    let server = Postgres::start();
    let pool = PgPool::connect(&server.url()).await.unwrap();
    let role = "CREATE ROLE shop LOGIN; REVOKE CREATE ON SCHEMA public FROM PUBLIC;
        GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA public TO shop";
    sqlx::raw_sql(AssertSqlSafe(text(dump) + role)).execute(&pool).await.unwrap();
    let url = format!("{}&user=shop", server.url());
    (server, pool, url)
}

/// Starts the program, which repeats the appends of the fixture.
async fn start(cluster: &mut TestCluster, database: (&str, &str)) {
    let env = [database, ("SHOP_CREDITS", "20"), ("SHOP_REPAIRED", "yes")];
    cluster.add_node_with("n1", Path::new(SHOP), &["--chunk-bytes", "64KiB"], &env).await;
}

/// Appends the credits of 20 to 24 cents, one for each account.
async fn append_more(cluster: &TestCluster) {
    for account in 0..5 {
        let (key, data) = (account.to_string(), format!(r#"{{"account":"{account}","cents":{}}}"#, 20 + account));
        cluster
            .run_ok(&["append", &format!("account-{key}"), "--type", "credited", "--key", &key, "--data", &data])
            .await;
    }
}

/// Lets a processor handle its backlog and its dead letters.
async fn finish(cluster: &TestCluster, name: &str) {
    cluster.run_ok(&["processor", "resume", name]).await;
    cluster.run_ok(&["dead-letter", "retry", name, "--all"]).await;
    cluster.wait_passed(name).await;
    cluster.wait_for(name, "free of dead letters", |processor| processor.set_aside.letters == 0).await;
}

#[track_caller]
fn assert_each_once(mut cents: Vec<i64>) {
    cents.sort_unstable();
    assert_eq!(cents, Vec::from_iter(0..25));
}

fn receipts(events: &[Value]) -> Vec<i64> {
    let receipts = events.iter().filter(|event| event["type"] == "receipt");
    receipts.map(|event| event["data"]["cents"].as_i64().unwrap()).collect()
}

async fn open_and_continue(cluster: &mut TestCluster, answers: &str, changed: &[&str]) {
    let (pool, url) = sqlite(cluster).await;
    start(cluster, ("SHOP_SQLITE", &url)).await;
    check_answers(cluster, answers, changed).await;
    append_more(cluster).await;
    for name in ["receipts", "sqlite", "audit", "reshaped", "replaying", "versioned"] {
        finish(cluster, name).await;
    }
    assert_eq!(cluster.stop("n1").await, Some(0));
    cluster.start("n1").await;
    cluster.run_ok(&["cluster", "verify"]).await;
    assert_each_once(receipts(&lines(&cluster.get("n1", "/events").await)));
    assert_each_once(sqlx::query_scalar(ENTRIES).fetch_all(&pool).await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn p1_a_data_directory_replaces_its_checkpoint_at_the_first_start() {
    let mut cluster = with_directory();
    open_and_continue(&mut cluster, "n1.ndjson", &[]).await;
    let log = fs::read_to_string(cluster.log("n1")).unwrap();
    let starts = log.lines().filter(|line| line.contains("recovered the log"));
    assert_eq!(starts.map(|line| line.contains(" checkpoint=")).collect::<Vec<_>>(), [false, true], "{log}");
    assert!(!log.contains("cannot be appended"), "what that release has reported is no fault: {log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn p1_a_data_directory_opens_from_its_log_alone() {
    let mut cluster = with_directory();
    for file in ["checkpoint", "checkpoint.previous"] {
        fs::remove_file(cluster.folder().join("n1").join(file)).unwrap();
    }
    open_and_continue(&mut cluster, "n1.ndjson", &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn p5_a_backup_is_restored_and_sqlite_checkpoints_prevent_repeated_effects() {
    // A restore creates another cluster, with other nodes.
    open_and_continue(&mut with_backup().await, "backup.ndjson", &["cluster", "pinned", "node"]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn p5_postgres_checkpoints_prevent_repeated_effects_and_need_no_new_privilege() {
    let ((_server, pool, url), mut cluster) = (postgres("checkpoints.sql").await, with_backup().await);
    start(&mut cluster, ("SHOP_POSTGRES", &url)).await;
    append_more(&cluster).await;
    finish(&cluster, "postgres").await;
    assert_each_once(sqlx::query_scalar(ENTRIES).fetch_all(&pool).await.unwrap());
}

async fn check_refused(cluster: &TestCluster, name: &str) {
    append_more(cluster).await;
    let says_why = |processor: &Processor| {
        let mut reasons = processor.segments.iter().filter_map(|segment| segment.reason.as_ref());
        reasons.any(|reason| reason.contains("have version 2, but this program supports only version 1"))
    };
    let refused = cluster.wait_for(name, "refused", says_why).await;
    assert_eq!(refused.set_aside.sequences, 1, "the events are not at fault");
}

#[tokio::test(flavor = "multi_thread")]
async fn sqlite_checkpoints_of_a_newer_version_are_refused() {
    let mut cluster = with_directory();
    let (pool, url) = sqlite(&cluster).await;
    sqlx::query(SET_VERSION_2).execute(&pool).await.unwrap();
    start(&mut cluster, ("SHOP_SQLITE", &url)).await;
    check_refused(&cluster, "sqlite").await;
    assert_eq!(sqlx::query(ENTRIES).fetch_all(&pool).await.unwrap().len(), 17);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn postgres_checkpoints_of_a_newer_version_are_refused() {
    let ((_server, pool, url), mut cluster) = (postgres("checkpoints.sql").await, with_directory());
    sqlx::query(SET_VERSION_2).execute(&pool).await.unwrap();
    start(&mut cluster, ("SHOP_POSTGRES", &url)).await;
    check_refused(&cluster, "postgres").await;
    assert_eq!(sqlx::query(ENTRIES).fetch_all(&pool).await.unwrap().len(), 17);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn p1_a_postgres_store_opens_with_its_processors() {
    let (_server, pool, url) = postgres("store.sql").await;
    let run = async |env: &[(&str, &str)]| -> Value {
        let mut shop = Command::new(SHOP);
        shop.env("SHOP_STORE", &url).envs(env.iter().copied()).kill_on_drop(true);
        let output = timeout(TIMEOUT, shop.output()).await.unwrap().unwrap();
        assert!(output.status.success(), "{output:?}");
        serde_json::from_slice(&output.stdout).unwrap()
    };
    check_contains("the store", &run(&[("SHOP_CREDITS", "20")]).await, &lines(&text("store.json"))[0]);
    let continued = run(&[("SHOP_CREDITS", "25"), ("SHOP_REPAIRED", "yes")]).await;
    assert_each_once(receipts(continued["events"].as_array().unwrap()));
    assert_each_once(sqlx::query_scalar(ENTRIES).fetch_all(&pool).await.unwrap());
}
