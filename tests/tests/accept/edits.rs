//! Operators edit processors, and events that are set aside.

use std::{collections::BTreeMap, fmt::Write};

use evener_tests::test_cluster::{TestCluster, handled_events};

use super::{EVENER, RECORD};

/// Returns a handler program that sets orders with negative amounts aside, and records the others.
fn books(done: &std::path::Path) -> String {
    format!(
        r#"n=0; while read -r line; do n=$((n+1)); case "$line" in
            *'"cents": -'*) echo "{{\"delivery\":$n,\"error\":\"a negative amount\",\"verdict\":\"set-aside\"}}";;
            *) echo "$line" >> {}; echo "{{\"delivery\":$n,\"ok\":true}}";;
        esac; done"#,
        done.display()
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handler_program_receives_the_edited_payload() {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &[]).await;
    let done = cluster.new_folder("seen").join("done");
    cluster.run_ok(&["processor", "create", "books", "--exec", &books(&done)]).await;
    cluster.run_ok(&["append", "order-1", "--type", "paid.v1", "--data", r#"{"cents": -5}"#]).await;
    cluster.wait_for("books", "one is dead", |processor| processor.set_aside.dead == 1).await;

    cluster.run_ok(&["processor", "pause", "books"]).await;
    let edit = ["dead-letter", "edit", "books", "--sequence", "order-1", "--data", r#"{"cents": 5.10}"#];
    let trial = cluster.run_ok(&[&edit[..], &["--dry-run"]].concat()).await;
    assert!(trial.contains("it would change 1 event; nothing was changed"), "{trial}");
    let edited = cluster.run_ok(&[&edit[..], &["--reason", "a typing error"]].concat()).await;
    assert!(edited.contains("handlers receive the new payload"), "{edited}");
    let shown = cluster.run_ok(&["dead-letter", "show", "books", "--sequence", "order-1"]).await;
    assert!(shown.contains("data: {\"cents\": -5}\nedited: {\"cents\": 5.10}\n"), "{shown}");
    let operations = cluster.run_ok(&["operations", "--kind", "edit"]).await;
    assert!(operations.contains("a typing error") && operations.contains("order-1"), "{operations}");

    cluster.run_ok(&["processor", "resume", "books"]).await;
    cluster.wait_for("books", "repaired", |processor| processor.set_aside.sequences == 0).await;
    let received = std::fs::read_to_string(&done).unwrap();
    assert!(received.lines().count() == 1 && received.contains(r#""data":{"cents": 5.10}"#), "{received}");
    let stored = cluster.run_ok(&["read", "-o", "ndjson"]).await;
    assert!(stored.contains(r#""data":{"cents": -5}"#), "the log keeps the event: {stored}");
}

#[tokio::test(flavor = "multi_thread")]
async fn json_output_keeps_the_numbers_of_payloads() {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &[]).await;
    let done = cluster.new_folder("seen").join("done");
    cluster.run_ok(&["processor", "create", "books", "--exec", &books(&done)]).await;
    let long = "123456789012345678901234567890e999";
    cluster.run_ok(&["append", "o", "--type", "paid.v1", "--data", &format!(r#"{{"cents": -{long}}}"#)]).await;
    cluster.wait_for("books", "one is dead", |processor| processor.set_aside.dead == 1).await;
    cluster.run_ok(&["processor", "pause", "books"]).await;

    for (number, depth) in [("0.12345678901234567890123", 1), ("7.250", 100)] {
        let data = format!("{}{number}{}", "[\n".repeat(depth), "]".repeat(depth));
        cluster.run_ok(&["dead-letter", "edit", "books", "--sequence", "o", "--data", &data]).await;
        for format in ["json", "ndjson"] {
            let listed = cluster.run_ok(&["dead-letter", "list", "books", "-o", format]).await;
            assert!(listed.contains(number) && (format == "json" || listed.lines().count() == 1), "{listed}");
            let shown = cluster.run_ok(&["dead-letter", "show", "books", "--sequence", "o", "-o", format]).await;
            assert!(shown.contains(number) && shown.contains(long), "{shown}");
        }
    }
    cluster.run_ok(&["dead-letter", "list", "books", "-o", "yaml"]).await;
    let (_, stderr) = cluster.run_err(&["dead-letter", "show", "books", "--sequence", "o", "-o", "yaml"]).await;
    assert!(stderr.contains("out of range") && stderr.contains("-o json"), "{stderr}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edited_program_continues_where_the_previous_one_ended() {
    const EVENTS: u64 = 2_000;
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &[]).await;
    let (before, after) = (cluster.new_folder("before"), cluster.new_folder("after"));
    // The first program would need about ten seconds, so the edit finds it at work.
    std::fs::write(before.join("delay-us"), "20000").unwrap();
    let mut lines = String::new();
    for number in 0..EVENTS {
        let stream = number % 25;
        writeln!(lines, r#"{{"id":"e{number}","source":"/t","type":"t","subject":"s{stream}"}}"#).unwrap();
    }
    std::fs::write(before.join("events"), lines).unwrap();
    cluster.run_ok(&["import", &before.join("events").display().to_string()]).await;
    let exec = format!("exec {RECORD} {}", before.display());
    cluster.run_ok(&["processor", "create", "totals", "--exec", &exec, "--segments", "4"]).await;
    let passed = |processor: &evener::engine::Processor| processor.segments.iter().all(|segment| segment.token > 0);
    cluster.wait_for("totals", "handling", passed).await;

    let exec = format!("exec {RECORD} {}", after.display());
    let edit = ["processor", "edit", "totals", "--exec", &exec, "--on-error", "stop"];
    let trial = cluster.run_ok(&[&edit[..], &["--dry-run"]].concat()).await;
    assert!(trial.contains("- on_error changes from \"set-aside\" to \"stop\"\n  - nothing was changed"), "{trial}");
    cluster.run_ok(&edit).await;
    cluster.wait_passed("totals").await;

    let (first, second) = (handled_events(&before), handled_events(&after));
    assert!(!first.is_empty() && !second.is_empty(), "{} and {}", first.len(), second.len());
    let mut positions: Vec<u64> = first.iter().chain(&second).map(|seen| seen.position).collect();
    positions.sort_unstable();
    assert!(positions.into_iter().eq(0..EVENTS), "each event is handled once");
    let last: BTreeMap<&String, u64> = first.iter().map(|seen| (&seen.stream, seen.position)).collect();
    assert!(second.iter().all(|seen| last.get(&seen.stream).is_none_or(|last| *last < seen.position)), "in order");

    let (code, stderr) = cluster.run_err(&["processor", "edit", "totals", "--segments", "8"]).await;
    assert!(code == 2 && stderr.contains("evener processor split"), "{code}: {stderr}");
}
