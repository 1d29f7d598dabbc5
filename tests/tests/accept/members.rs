//! Leadership transfers and removals of members, requested through any node, and their outcomes.

use std::time::Instant;

use evener::engine::{Operation, OperationState};
use evener_tests::{
    progress::Progress,
    test_cluster::{TIMEOUT, TestCluster, pause, shares},
};

use super::{EVENER, RECORD};

/// Returns the outcome of an operation, once `node` has one.
async fn outcome(cluster: &TestCluster, node: &str, asked: &Operation) -> Operation {
    let url = format!("{}/operations/{}", cluster.url(node), asked.operation);
    let begun = Instant::now();
    loop {
        let known: Operation = evener_tests::http::get(&url).await.unwrap().json().await.unwrap();
        if known.state != OperationState::Waiting || begun.elapsed() >= TIMEOUT {
            return known;
        }
        pause().await;
    }
}

async fn change(cluster: &TestCluster, args: &[&str]) -> Operation {
    let output = cluster.run_ok(&[args, &["--reason", "a test", "-o", "json"]].concat()).await;
    serde_json::from_str(&output).unwrap_or_else(|error| panic!("{error}: {output}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transfer_and_a_leave_complete_and_each_node_knows_their_outcome() {
    let mut cluster = TestCluster::three_nodes(EVENER, &[]).await;
    let folder = cluster.new_folder("seen");
    cluster.run_ok(&["processor", "create", "p", "--exec", &format!("exec {RECORD} {}", folder.display())]).await;
    cluster.wait_for("p", "shared by all three", |p| shares(p).is_some_and(|shares| shares.len() == 3)).await;
    let leader = cluster.leader().await;
    let next = if leader == "n2" { "n3" } else { "n2" };

    let led = change(&cluster, &["cluster", "transfer", next]).await;
    assert_eq!(cluster.leader().await, next);
    for node in ["n1", "n2", "n3"] {
        assert_eq!(outcome(&cluster, node, &led).await.state, OperationState::Done, "as {node} knows it");
    }

    // The leader is removed by a request to another node.
    let left = change(&cluster, &["cluster", "leave", next, "--yes"]).await;
    let output = left.why.clone().unwrap_or_default();
    assert!(
        output.contains("1 of 2 members will vote") && output.contains("start another node to have 3 voters again"),
        "{output}"
    );
    assert_eq!(cluster.wait_exit(next).await, Some(0), "it hands over, leaves and ends by itself");
    let stays = if next == "n2" { ["n1", "n3"] } else { ["n1", "n2"] };
    let p = cluster.wait_for("p", "shared by the two that stay", |p| {
        shares(p).is_some_and(|shares| shares.len() == 2 && shares.values().all(|count| *count == 8))
    });
    assert!(p.await.set_aside.sequences == 0);
    for node in stays {
        assert_eq!(outcome(&cluster, node, &left).await.state, OperationState::Done, "as {node} knows it");
    }
    let members: Vec<String> = cluster.status().await.members.into_iter().map(|member| member.name).collect();
    assert_eq!(members, stays);
    let shown = cluster.run_ok(&["cluster", "status"]).await;
    assert!(shown.contains("1 of 2 members votes; the cluster stops if it fails"), "{shown}");
    assert!(
        shown.contains("does not vote: it waits for a second learner, because the number of voters stays odd"),
        "{shown}"
    );
    cluster.run_ok(&["append", "a", "--type", "t.v1"]).await;

    let (status, stdout, output) = cluster.run_to_exit(next).await;
    assert!(status != 0 && stdout.is_empty(), "it is never ready: {stdout}");
    for word in [&format!("node {next} was removed from cluster"), "an empty directory", "--join", "EV0514"] {
        assert!(output.contains(word), "the error should contain {word}: {output}");
    }
}

/// Returns the sets of voters that the leaders have logged.
fn votes(cluster: &TestCluster, nodes: &[&str]) -> Vec<String> {
    let log = |node: &&str| std::fs::read_to_string(cluster.log(node)).unwrap();
    let logs: String = nodes.iter().map(log).collect();
    logs.lines()
        .filter_map(|line| line.split_once("setting the voters to "))
        .map(|(_, nodes)| nodes.to_owned())
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_member_is_removed_after_its_replacement_joined_and_three_members_always_vote() {
    let mut cluster = TestCluster::three_nodes(EVENER, &[]).await;
    cluster.kill("n3").await;
    cluster.add_node("n4", &[]).await;
    let mut progress = Progress::begin();
    // As an operator would check before removing the lost one.
    while !cluster.status().await.members.iter().any(|member| member.name == "n4" && member.alive) {
        assert!(progress.continues("joining"), "n4 does not become active");
        pause().await;
    }
    let left = change(&cluster, &["cluster", "leave", "n3", "--yes"]).await;
    assert_eq!(left.state, OperationState::Done);
    while !votes(&cluster, &["n1", "n2"]).iter().any(|nodes| nodes == "n1, n2, n4") {
        assert!(progress.continues("leaving"), "{:?}", votes(&cluster, &["n1", "n2"]));
        pause().await;
    }
    cluster.run_ok(&["wait", "voters", "3"]).await;
    let votes = votes(&cluster, &["n1", "n2"]);
    assert!(votes.iter().all(|nodes| nodes.split(", ").count() == 3), "{votes:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_stops_waits_for_its_handler_programs_to_end() {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &[]).await;
    let file = cluster.new_folder("programs").join("last-words");
    let answer = r#"n=$((n+1)); echo "{\"delivery\":$n,\"ok\":true}""#;
    let exec = format!("n=0; while read -r line; do {answer}; done; sleep 0.5; echo flushed > '{}'", file.display());
    cluster.run_ok(&["processor", "create", "totals", "--segments", "1", "--exec", &exec]).await;
    cluster.run_ok(&["append", "s", "--type", "t.v1", "--data", "1"]).await;
    cluster.wait_passed("totals").await;
    assert_eq!(cluster.stop("n1").await, Some(0));
    assert_eq!(std::fs::read_to_string(&file).unwrap(), "flushed\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_leader_can_be_switched_off_as_soon_as_its_leave_has_succeeded() {
    let mut cluster = TestCluster::three_nodes(EVENER, &[]).await;
    for _ in 0..2 {
        let leader = cluster.leader().await;
        let left = change(&cluster, &["cluster", "leave", &leader, "--yes", "--server", &cluster.url(&leader)]).await;
        cluster.kill(&leader).await;
        assert_eq!(left.state, OperationState::Done);
        cluster.run_ok(&["append", "a", "--type", "t.v1"]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_voter_cannot_leave_while_the_other_member_is_down() {
    let mut cluster = TestCluster::new(EVENER);
    for name in ["n1", "n2"] {
        cluster.add_node(name, &[]).await;
    }
    assert_eq!(cluster.stop("n2").await, Some(0));
    let (_, said) = cluster.run_err(&["cluster", "leave", "n1", "--yes"]).await;
    assert!(said.contains("n1 is the only voter") && said.contains("start n2 first"), "{said}");
    cluster.run_ok(&["append", "a", "--type", "t.v1"]).await;
}
