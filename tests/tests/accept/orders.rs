//! The order service of `examples` in each language, while a node and a worker are killed.

use std::{
    collections::BTreeMap,
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};

use evener_tests::progress::Progress;
use evener_tests::{
    manual::{blocks, read, root},
    test_cluster::{TIMEOUT, TestCluster, pause},
};
use serde_json::Value;
use sqlx::{SqlitePool, sqlite::SqliteConnectOptions};
use tokio::{process::Command, time::sleep};

use super::{
    EVENER,
    client_packages::{build_npm_example, python, python_with_drivers},
};

/// The orders of each round.
const ORDERS: usize = 20;

/// Runs a command of the service, and repeats it if the cluster has not answered.
async fn run(command: impl Fn() -> Command, arguments: &[&str], orders: &[String]) -> String {
    let (begun, mut printed) = (Instant::now(), String::new());
    loop {
        let output = command().args(arguments).args(orders).output().await.unwrap();
        printed += &String::from_utf8_lossy(&output.stdout);
        if output.status.success() {
            return printed;
        }
        assert!(begun.elapsed() < TIMEOUT, "{}", String::from_utf8_lossy(&output.stderr));
    }
}

/// Returns the types of the events in each stream, with their items.
async fn streams(cluster: &TestCluster) -> BTreeMap<String, Vec<(String, Value)>> {
    let mut streams = BTreeMap::<_, Vec<_>>::new();
    for line in cluster.run_ok(&["read"]).await.lines() {
        let event: Value = serde_json::from_str(line).unwrap();
        let [stream, kind] = ["subject", "type"].map(|name| event[name].as_str().unwrap().to_owned());
        streams.entry(stream).or_default().push((kind, event["data"]["item"].clone()));
    }
    streams
}

async fn every_order_ends_once(program: &Path, arguments: &[&str]) {
    let mut cluster = TestCluster::three_nodes(EVENER, &[]).await;
    let (urls, database) = (cluster.all_urls(), cluster.folder().join("orders.db"));
    let command = || {
        let mut command = Command::new(program);
        command.args(arguments).env("EVENER_SERVER", &urls).stdin(Stdio::null()).kill_on_drop(true);
        command
    };
    let work = || command().arg("work").arg(&database).spawn().unwrap();
    let (mut workers, mut payments) = ([work(), work()], String::new());
    let rounds = [0, 1, 2, 3].map(|round| Vec::from_iter((0..ORDERS).map(|nth| format!("{round}.{nth}"))));

    // The first are paid in time, the last never, and the payments of the others race against their deadlines.
    run(&command, &["place", "3600", "lamp"], &rounds[0]).await;
    run(&command, &["place", "2", "lamp"], &rounds[3]).await;
    for (nth, orders) in rounds[1..3].iter().enumerate() {
        run(&command, &["place", ["1", "3"][nth], "lamp"], orders).await;
        let (leader, paid) = (cluster.leader().await, run(&command, &["pay"], orders));
        let faults = async {
            sleep(Duration::from_millis(100)).await;
            workers[nth].kill().await.unwrap();
            cluster.kill(&leader).await;
        };
        payments += &tokio::join!(paid, faults).0;
        workers[nth] = work();
        cluster.start(&leader).await;
    }
    payments += &run(&command, &["pay"], &rounds[0]).await;

    let mut progress = Progress::begin();
    while let ended = streams(&cluster).await.values().filter(|events| events.len() >= 2).count()
        && ended < 2 * 4 * ORDERS
    {
        assert!(progress.continues(ended), "{:?}", streams(&cluster).await);
        pause().await;
    }
    for processor in ["fulfilment", "order-table"] {
        cluster.wait_passed(processor).await;
        // The events that a killed worker has left unanswered are set aside until their next attempt.
        cluster.wait_for(processor, "free of dead letters", |it| it.set_aside.letters == 0).await;
    }
    assert!(run(&command, &["pay"], &rounds[3][..1]).await.contains("3.0: refused, because it has expired"));
    let (streams, pool) = (streams(&cluster).await, SqliteConnectOptions::new().filename(&database));
    let pool = SqlitePool::connect_with(pool).await.unwrap();
    for order in rounds.iter().flatten() {
        let events = &streams[&format!("order-{order}")];
        let (status, stock) =
            if events[1].0 == "order.paid.v1" { ("paid", "shipped") } else { ("expired", "released") };
        let expected = [("order.placed.v1".into(), "lamp".into()), (format!("order.{status}.v1"), Value::Null)];
        assert_eq!(*events, expected, "{order}");
        let [first, last] = ["reserved", stock].map(|step| (format!("stock.{step}.v1"), Value::from("lamp")));
        let expected = [first, last, ("evener.process-ended.v1".to_owned(), Value::Null)];
        assert_eq!(streams[&format!("fulfilment/order-{order}")], expected, "{order}");
        let row = sqlx::query_as("SELECT item, status, events FROM orders WHERE id = $1").bind(order).fetch_one(&pool);
        let row: (String, String, i64) = row.await.unwrap();
        assert_eq!(row, ("lamp".into(), status.into(), 2), "{order}");
        let is_paid = order.starts_with("0.") || payments.contains(&format!("{order}: paid"));
        assert!(!is_paid || status == "paid", "{order} was paid, and has expired");
    }
}

#[tokio::test]
async fn p5_every_order_in_rust_is_either_paid_or_expired() {
    every_order_ends_once(Path::new(env!("CARGO_BIN_EXE_orders-under-test")), &[]).await;
}

#[tokio::test]
#[ignore = "needs Python"]
async fn p5_every_order_in_python_is_either_paid_or_expired() {
    every_order_ends_once(&python(), &["-B", root().join("examples/python/orders.py").to_str().unwrap()]).await;
}

#[tokio::test]
#[ignore = "needs Python"]
async fn the_http_front_passes_its_tests() {
    let mut pytest = Command::new(python_with_drivers());
    pytest.args(["-B", "-m", "pytest", "-q", "-p", "no:cacheprovider", "examples/python"]).current_dir(root());
    let output = pytest.env("EVENER_BINARY", EVENER).output().await.unwrap();
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    assert!(output.status.success(), "{stdout}{stderr}");
}

#[test]
fn the_code_in_the_guide_to_web_applications_is_that_of_the_http_front() {
    let unindented = |text: &str| text.lines().map(str::trim_start).collect::<Vec<_>>().join("\n");
    let programs = unindented(&[read("examples/python/web.py"), read("examples/python/test_web.py")].concat());
    let mut excerpts = blocks("docs/build/web-applications.md");
    excerpts.retain(|block| block.language == "python");
    assert!(!excerpts.is_empty());
    for block in excerpts {
        assert!(programs.contains(&unindented(&block.text)), "{}: no example has\n{}", block.heading, block.text);
    }
}

#[tokio::test]
#[ignore = "needs Node.js"]
async fn p5_every_order_in_typescript_is_either_paid_or_expired() {
    let folder = tempfile::tempdir().unwrap();
    build_npm_example(&root().join("examples/typescript"), folder.path());
    every_order_ends_once(Path::new("node"), &[folder.path().join("dist/orders.js").to_str().unwrap()]).await;
}
