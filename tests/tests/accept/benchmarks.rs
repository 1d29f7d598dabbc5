//! The benchmarks run, and print their results. They count the events themselves; no time is asserted.

use evener_tests::{postgres::Postgres, test_cluster::TIMEOUT};
use serde_json::Value;
use tokio::{process::Command, time::timeout};

use super::EVENER;

async fn bench(line: &str) -> Value {
    let mut command = Command::new(EVENER);
    command.arg("bench").args(line.split(' ')).args(["-o", "json"]).kill_on_drop(true);
    let output = timeout(TIMEOUT * 2, command.output()).await.unwrap().unwrap();
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

#[tokio::test]
async fn the_benchmarks_of_processors_report_their_results() {
    let process = bench("process --events 500 --nodes 1").await;
    assert_eq!(process["rows"].as_array().unwrap().len(), 7, "{process}");
    assert_eq!(bench("set-aside --sequences 10 --events 500").await["sequences"], 10);
    let segments = bench("segments --segments 100 --for 100ms").await;
    assert_eq!((&segments["moved"], &segments["moved_min"]), (&25.into(), &25.into()), "{segments}");
    assert_eq!(bench("scale --nodes 2 --for 100ms").await[1]["on"], "workers");
    let scale = bench("scale --situation workers,webhook,exec,slow-key,backlog --for 100ms").await;
    let counts: Vec<_> = scale.as_array().unwrap().iter().map(|row| row["count"].as_u64().unwrap()).collect();
    assert_eq!(counts, [1, 4, 1, 5, 1, 5, 1, 1, 1, 1], "{scale}");
    assert!(bench("steady --nodes 1 --rate 20 --for 2s").await["events"].as_u64() > Some(0));
    let tailed = bench("steady --nodes 1 --rate 20 --for 2s --tail --probe").await;
    assert!(
        tailed["p50_ms"].as_f64() > Some(0.0) && tailed["stalls"]["slowest_sync_ms"].as_f64() > Some(0.0),
        "{tailed}"
    );
    assert_eq!(bench("commands --nodes 1 --streams 10 --clients 2 --for 100ms").await[0]["clients"], 2);
    let takeover = bench("takeover --rounds 1 --scenario owner-frozen").await;
    assert!(takeover["rows"][0]["claims_changed"].as_u64() >= Some(5), "{takeover}");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_benchmark_of_an_exact_projection_leaves_nothing_in_its_database() {
    let server = Postgres::start();
    let rows = bench(&format!("scale --situation exact --for 100ms --postgres {}", server.url())).await;
    assert_eq!((&rows[0]["count"], &rows[1]["count"]), (&1.into(), &2.into()), "{rows}");
    let pool = sqlx::PgPool::connect(&server.url()).await.unwrap();
    let tables = "SELECT count(*) FROM pg_tables WHERE schemaname NOT IN ('pg_catalog', 'information_schema')";
    assert_eq!(sqlx::query_scalar::<_, i64>(tables).fetch_one(&pool).await.unwrap(), 0);

    let missing = format!("--postgres {}&dbname=missing", server.url());
    for (flags, error) in [
        ("--situation exact", "pass --postgres URL"),
        ("--postgres db:5432/app", "needs a URL such as"),
        (&missing, "\"missing\" does not exist"),
    ] {
        let mut command = Command::new(EVENER);
        command.args(["bench", "scale"]).args(flags.split(' ')).kill_on_drop(true);
        let output = timeout(TIMEOUT, command.output()).await.expect("it fails before it measures").unwrap();
        assert!(String::from_utf8_lossy(&output.stderr).contains(error), "{output:?}");
    }
}

#[tokio::test]
async fn the_benchmark_of_shapes_reports_each_line_with_its_control() {
    for (shapes, lines) in [("contexts,loads", 6), ("processors,tails", 3), ("overload", 4), ("tokens", 4)] {
        let rows = bench(&format!("shapes --shape {shapes} --shrink 200 --for 100ms")).await;
        assert_eq!(rows.as_array().unwrap().iter().filter(|row| row["control"].is_f64()).count(), lines, "{rows}");
    }
}

#[tokio::test]
async fn the_benchmarks_of_the_log_report_their_results() {
    for place in ["--embedded", "--nodes 2"] {
        let append = bench(&format!("append {place} --writers 2 --batch 1 --for 100ms")).await;
        assert!(append["rows"][0]["stored"].as_u64() > Some(0), "{append}");
    }
    let small = async |name: &str| bench(&format!("{name} --events 500 --batch 10 --for 100ms")).await;
    assert_eq!(small("read").await.as_array().unwrap().len(), 5);
    assert_eq!(small("condition").await["rows"][4]["conditions"], "worst");
    assert_eq!(small("growth --filter-bytes 1MiB").await["rows"][10]["events"], 500);
    let other = tempfile::tempdir().unwrap();
    assert!(small(&format!("join --new-folder {}", other.path().display())).await["caught_up_s"].as_f64() > Some(0.0));
    assert_eq!(other.path().read_dir().unwrap().count(), 0, "the data of the new node is removed");
}
