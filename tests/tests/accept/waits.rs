//! The waits of the command line do not succeed for an event that no handler has got.

use std::time::Instant;

use evener_tests::test_cluster::{TIMEOUT, TestCluster, pause};

use super::EVENER;

const ACCEPT: &str = r#"n=0; while read -r line; do n=$((n+1)); echo "{\"delivery\":$n,\"ok\":true}"; done"#;

#[tokio::test(flavor = "multi_thread")]
async fn an_event_from_just_before_its_type_was_added_is_handled_only_if_it_was_delivered() {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &[]).await;
    let seen = cluster.new_folder("seen").join("seen");
    let handler = ACCEPT.replace("do ", &format!("do echo \"$line\" >> {}; ", seen.display()));
    cluster.run_ok(&["processor", "create", "p", "--type", "a", "--exec", &handler]).await;
    cluster.run_ok(&["append", "--type", "a"]).await;
    cluster.run_ok(&["wait", "caught-up", "p"]).await;
    // The log learns only a second later that the processor has passed over this event.
    cluster.run_ok(&["append", "--type", "b", "--id", "early"]).await;
    cluster.run_ok(&["processor", "edit", "p", "--type", "a", "--type", "b"]).await;
    let is_handled = cluster.run(&["wait", "handled", "p", "1"]).await.status.success();
    assert_eq!(is_handled, std::fs::read_to_string(&seen).unwrap().contains("early"));
    assert!(is_handled || !cluster.run_ok(&["tree", "1", "-o", "table"]).await.contains("p: handled"));
    cluster.run_ok(&["append", "--type", "b"]).await;
    cluster.run_ok(&["wait", "handled", "p", "2"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_version_has_caught_up_only_with_the_events_that_it_has_passed() {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &[]).await;
    for version in ["1", "2"] {
        cluster.run_ok(&["processor", "create", "p", "--version", version, "--exec", ACCEPT]).await;
    }
    cluster.run_ok(&["append", "--type", "a"]).await;
    cluster.run_ok(&["wait", "caught-up", "p", "p@2"]).await;
    cluster.run_ok(&["processor", "promote", "p"]).await;
    cluster.wait_for("p@1", "replaced", |it| it.segments.iter().all(|it| it.state == "replaced")).await;
    cluster.run_ok(&["append", "--type", "a"]).await;
    cluster.run_ok(&["wait", "caught-up", "p@1", "--position", "1", "--strict"]).await;
    let (_, why) = cluster.run_err(&["wait", "caught-up", "p@1", "--strict", "--timeout", "0s"]).await;
    assert!(why.contains("processor promote p --version 1"), "{why}");
    assert!(cluster.run_err(&["wait", "handled", "p@1", "1"]).await.1.contains("replaced"));
    cluster.run_ok(&["processor", "promote", "p", "--version", "1"]).await;
    cluster.run_ok(&["wait", "handled", "p@1", "1"]).await;
    cluster.run_ok(&["wait", "caught-up", "p@1", "--strict"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_before_the_start_is_not_handled_even_once_its_stub_is_dropped() {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &[]).await;
    cluster.run_ok(&["append", "--type", "a"]).await;
    cluster.run_ok(&["processor", "create", "p", "--type", "a", "--start", "head", "--exec", ACCEPT]).await;
    cluster.run_ok(&["wait", "caught-up", "p", "--strict"]).await;
    assert!(cluster.run_ok(&["tree", "0", "-o", "table"]).await.contains("p: before-start"));
    cluster.run_ok(&["context", "retain", "default", "1s", "--drop-stubs", "--yes"]).await;
    let begun = Instant::now();
    loop {
        let is_dropped = cluster.run_ok(&["export"]).await.contains("events-dropped");
        assert!(cluster.run_err(&["wait", "handled", "p", "0"]).await.1.contains("precedes the processor's start"));
        if is_dropped {
            break;
        }
        assert!(begun.elapsed() < TIMEOUT);
        pause().await;
    }
}
