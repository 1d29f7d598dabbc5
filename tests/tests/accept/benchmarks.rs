//! The benchmarks of processors run, and print their results. They count the events themselves; no time is asserted.

use evener_tests::test_cluster::TIMEOUT;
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
    let takeover = bench("takeover --rounds 1 --scenario owner-frozen").await;
    assert!(takeover["rows"][0]["claims_changed"].as_u64() >= Some(5), "{takeover}");
}
