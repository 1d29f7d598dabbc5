//! The Spring Boot application in `integrations/axon/sample`, on three nodes. It is slow to start, so each test runs
//! several scenarios.

mod bank;
mod rig;

mod features;
mod load;
mod streams;

use evener::engine::Processor;
use evener_tests::test_cluster::balanced_over;
use serde_json::json;

use crate::process::{self, until};
use load::Load;
use rig::Rig;

const BALANCES: &str = "axon:balances";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Java, PostgreSQL and the sample's jar"]
async fn the_sample_works_with_tls_and_an_access_token() {
    let rig = Rig::secure().await;
    let bank = rig.bank("a").await;
    features::commands_and_snapshots(&bank).await;
    features::a_saga_and_queries(&bank, &bank).await;
    features::a_replay(&bank).await;
    features::many_calls_on_one_connection(&bank).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Java, PostgreSQL and the sample's jar"]
async fn two_instances_stay_exact_through_operations_and_kills() {
    let mut rig = Rig::plain().await;
    let (a, b) = (rig.bank("a").await, rig.bank("b").await);
    let cluster = &mut rig.cluster;
    let is_balanced = |processor: &Processor| balanced_over(processor, &["a".into(), "b".into()]);
    until("a report", async || cluster.run_ok(&["processor", "list"]).await.contains(BALANCES)).await;
    cluster.wait_for(BALANCES, "balanced", is_balanced).await;
    features::a_saga_and_queries(&a, &b).await;

    let load = Load::start([&a, &b]).await;
    streams::a_rolling_restart(cluster, &load, [&a, &b]).await;
    let mut reminders = streams::Reminders::default();
    cluster.wait_for(BALANCES, "balanced", is_balanced).await;
    cluster.run_ok(&["processor", "split", BALANCES]).await;
    assert_eq!(rig.database.owners().await.len(), 17);
    let split = cluster.wait_for(BALANCES, "split", |now| now.segments.len() == 17 && is_balanced(now)).await;

    let host = split.definition["host"].as_str().unwrap().to_owned();
    until("a leader other than the host", async || cluster.leader().await != host).await;
    let leader = cluster.leader().await;
    reminders.schedule(&a).await;
    cluster.kill(&leader).await;
    load.advances(&[&a, &b]).await;
    assert_eq!(load.errors(), [""; 0], "the loss of the leader fails no command");
    cluster.start(&leader).await;
    cluster.run_ok(&["wait", "voters", "3"]).await;

    reminders.schedule(&b).await;
    cluster.kill(&host).await;
    load.advances(&[&a, &b]).await;
    cluster.start(&host).await;

    reminders.schedule(&b).await;
    drop(b);
    load.advances(&[&a]).await;
    load.stop_and_check(&a).await;
    reminders.check(&a).await;

    // This follows the check, because the framework repeats the events of the half that was ahead.
    cluster.wait_for(BALANCES, "taken over", |now| balanced_over(now, &["a".into()])).await;
    cluster.run_ok(&["processor", "merge", BALANCES]).await;
    assert_eq!(rig.database.owners().await.len(), 16);
    cluster.wait_for(BALANCES, "merged", |now| now.segments.len() == 16 && balanced_over(now, &["a".into()])).await;

    cluster.run_ok(&["processor", "pause", BALANCES]).await;
    until("no claims", async || rig.database.owners().await.iter().all(Option::is_none)).await;
    a.post("accounts/late").await.unwrap();
    cluster.wait_for(BALANCES, "paused", |processor| processor.state == "paused").await;
    assert_eq!(a.get("accounts?prefix=late").await, Ok(json!([])));
    cluster.run_ok(&["processor", "resume", BALANCES]).await;
    a.shows("accounts/late", &bank::row("late", 0)).await;
}
