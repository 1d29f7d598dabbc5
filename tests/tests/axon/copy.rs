//! `evener copy axon://…`. The source is Evener's own endpoint, not Axon Server.

use std::process::Stdio;

use evener_axon::proto::event::{Event, GetAggregateEventsRequest};
use evener_tests::test_cluster::TIMEOUT;
use tokio::{process::Command, time::timeout};

use crate::axon::{
    EVENER,
    bus::clients::assert_has,
    store::{Nodes, event, payload, samples, tagged},
};

fn urls(from: &Nodes, to: &Nodes) -> [String; 2] {
    [format!("axon://{}", from.address("n1")), to.cluster.url("n1")]
}

async fn assert_fails(nodes: &Nodes, args: &[&str], why: &str) {
    let (_, stderr) = nodes.cluster.run_err(&[&["copy"], args].concat()).await;
    assert!(stderr.contains(why) && !stderr.contains("canary"), "{stderr}");
}

#[tokio::test]
async fn a_copy_keeps_positions_and_resumes_after_a_refused_event() {
    let ((old, source), (new, destination)) = tokio::join!(Nodes::one(), Nodes::one());
    let [from, to] = urls(&old, &new);
    new.cluster.run_ok(&["copy", &from, &to]).await;
    source.append(samples()).await.unwrap();
    let repeated = Event { payload: payload(vec![1; 600_000]), ..event("", 0) };
    for _ in 0..3 {
        source.append([repeated.clone()]).await.unwrap();
    }
    for start in 0..50 {
        source.append((0..50).map(|n| event(&format!("{}-{n}", start % 5), start / 5))).await.unwrap();
    }
    new.cluster.run_ok(&["cluster", "set-limit", "event_bytes_max", "100000"]).await;
    assert_fails(&new, &[&from, &to], "the event with token 6").await;
    new.cluster.run_ok(&["cluster", "set-limit", "event_bytes_max", "1000000"]).await;
    for _ in 0..2 {
        new.cluster.run_ok(&["copy", &from, &to]).await;
    }
    assert!(destination.all().await == source.all().await);

    destination.append([event("0-0", 10)]).await.unwrap();
    assert_fails(&new, &[&from, &to], "the source has only 2509").await;
    source.append([event("0-0", 10)]).await.unwrap();
    assert_fails(&new, &[&from, &to], "different events at position 2509").await;
}

#[tokio::test]
async fn a_copy_follows_through_restarts_until_another_writer_appends() {
    let ((mut old, source), (mut new, destination)) = tokio::join!(Nodes::one(), Nodes::one());
    let mut command = Command::new(EVENER);
    command.arg("copy").args(urls(&old, &new)).args(["--follow", "axon"]).stderr(Stdio::piped());
    let copy = command.kill_on_drop(true).spawn().unwrap();
    for (token, restarted) in (0..).zip([None, Some(&mut old), Some(&mut new)]) {
        if let Some(Nodes { cluster, .. }) = restarted {
            cluster.kill("n1").await;
            cluster.start("n1").await;
        }
        let sent = event("a", token);
        source.append([sent.clone()]).await.unwrap();
        let copied = timeout(TIMEOUT, destination.follow(token).await.message()).await.unwrap();
        assert_eq!(copied.unwrap().unwrap().event, Some(sent));
    }
    assert!(new.cluster.run_ok(&["tracking", "axon"]).await.contains('3'));
    destination.append([event("b", 0)]).await.unwrap();
    source.append([event("a", 3)]).await.unwrap();
    let output = timeout(TIMEOUT, copy.wait_with_output()).await.unwrap().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("another writer"), "{output:?}");
    assert_eq!(destination.last_token().await.unwrap(), 3);
}

#[tokio::test]
async fn a_dcb_copy_keeps_tags() {
    let (nodes, source) = Nodes::one().await;
    for n in 100..200 {
        source.append_tagged(tagged(&n.to_string(), &[("course", &[n])]), None).await.unwrap();
    }
    let [from, to] = urls(&nodes, &nodes);
    let args = ["copy", &from, &to, "--dcb", "--into", "new"];
    assert_fails(&nodes, &args[1..], "evener context create").await;
    nodes.cluster.run_ok(&["context", "create", "new"]).await;
    nodes.cluster.run_ok(&args).await;
    let destination = nodes.client("n1", "new");
    assert_eq!(destination.source(0, Vec::new()).await, source.source(0, Vec::new()).await);
    assert_eq!(destination.tags(99).await.unwrap(), source.tags(99).await.unwrap());

    assert_fails(&nodes, &[&from, &to, "--type", "t"], "whole").await;
    assert_fails(&nodes, &[&to, &from], "only be the first source").await;
    assert_fails(&nodes, &[&to, &to, "--dcb"], "--dcb needs").await;
    assert_fails(&nodes, &[&from.replace("//", "//user:canary@"), &to], "must be axon://HOST:PORT").await;
    assert_fails(&nodes, &[&format!("{from}/missing"), &to], "the context in its URL").await;
}

#[tokio::test]
async fn the_source_gets_only_the_token_that_is_given_for_it() {
    let mut nodes = Nodes::start(1, &["--secure"]).await;
    nodes.cluster.log_in_at("n1");
    let [ca, token] =
        ["tls/ca.pem", "admin.token"].map(|file| format!("{}/n1/{file}", nodes.cluster.folder().display()));
    let [from, to] = urls(&nodes, &nodes).map(|url| url.replace("axon:", "axons:"));
    assert_fails(&nodes, &[&from, &to, "--source-ca", &ca], "no access token").await;
    nodes.cluster.run_ok(&["copy", &from, &to, "--source-ca", &ca, "--source-token-file", &token]).await;
}

#[tokio::test]
async fn the_latest_snapshots_are_copied_once() {
    let ((old, source), (new, destination)) = tokio::join!(Nodes::one(), Nodes::one());
    source.append((0..1_500).map(|n| event(&format!("a\n{}", n % 2), n / 2))).await.unwrap();
    source.append([event("large", 0), event("none", 0)]).await.unwrap();
    let latest = [event("a\n0", 749), event("a\n1", 20)];
    let large = Event { payload: payload(vec![1; 1_500_000]), ..event("large", 0) };
    for snapshot in [event("a\n1", 10), large.clone()].into_iter().chain(latest.clone()) {
        source.store().append_snapshot(snapshot).await.unwrap();
    }
    let [from, to] = urls(&old, &new);
    let copy = async |flags: &[&str]| {
        let output = new.cluster.run(&[&["copy", &from, &to], flags].concat()).await;
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    };
    assert!(!copy(&["--no-snapshots"]).await.contains("snapshot"));
    new.cluster.run_ok(&["cluster", "set-limit", "event_bytes_max", "100000"]).await;
    assert_has(&copy(&[]).await, &["2 snapshots copied", "the snapshot of \"large\" is left out"]);
    new.cluster.run_ok(&["cluster", "set-limit", "event_bytes_max", "4190000"]).await;
    assert_has(&copy(&[]).await, &["1 snapshot copied"]);
    for sent in latest.into_iter().chain([large]) {
        let aggregate_id = sent.aggregate_identifier.clone();
        let request = GetAggregateEventsRequest { aggregate_id, allow_snapshots: true, ..Default::default() };
        let first = destination.store().list_aggregate_events(request).await.unwrap().into_inner().message().await;
        assert!(first.unwrap() == Some(Event { snapshot: true, ..sent }));
    }
}
