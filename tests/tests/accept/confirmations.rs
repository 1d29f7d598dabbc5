//! A change that is confirmed at a terminal does what its question said, and the answer to a repeated one says what
//! happened.

use std::process::Stdio;

use evener_tests::test_cluster::TestCluster;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    process::{Child, Command},
};

use super::EVENER;

const IN_TERMINAL: &str = "import os, pty, sys; sys.exit(os.waitstatus_to_exitcode(pty.spawn(sys.argv[1:])))";
const FAILS: &str = r#"n=0; while read -r line; do n=$((n+1));
    echo "{\"delivery\":$n,\"error\":\"bounced\",\"verdict\":\"set-aside\"}"; done"#;

/// A command that waits for its confirmation.
struct Question(Child);

impl Question {
    async fn ask(cluster: &TestCluster, command: &str, expected: &str) -> Self {
        let mut terminal = Command::new("python3");
        terminal.args(["-c", IN_TERMINAL, EVENER]).args(command.split(' ')).env("EVENER_SERVER", cluster.urls());
        let mut child = terminal.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        let mut shown = String::new();
        while !shown.ends_with("[y/N] ") {
            let byte = child.stdout.as_mut().unwrap().read_u8().await.expect(&shown);
            shown.push(byte.into());
        }
        assert!(shown.contains(expected), "{shown}");
        Self(child)
    }

    async fn confirm(mut self, is_made: bool, expected: &str) {
        let mut keys = self.0.stdin.take().unwrap();
        keys.write_all(b"y\n").await.unwrap();
        let output = self.0.wait_with_output().await.unwrap();
        let shown = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() == is_made && shown.contains(expected), "{shown}");
    }
}

async fn run(cluster: &TestCluster, command: &str) -> String {
    cluster.run_ok(&Vec::from_iter(command.split(' '))).await
}

async fn append(cluster: &TestCluster, stream: &str, count: usize) {
    for _ in 0..count {
        run(cluster, &format!("append {stream} --type t")).await;
    }
}

async fn wait_for_dead_letters(cluster: &TestCluster, count: u64) {
    cluster.wait_for("p", "failing", |processor| processor.set_aside.letters == count).await;
}

/// Returns a node whose processor `p` has set this many events of the stream `a` aside.
async fn node_with_dead_letters(count: usize) -> TestCluster {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &[]).await;
    cluster.run_ok(&["processor", "create", "p", "--segments", "1", "--exec", FAILS]).await;
    append(&cluster, "a", count).await;
    wait_for_dead_letters(&cluster, count as u64).await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Python"]
async fn a_reset_skips_only_the_events_that_it_has_shown() {
    let cluster = node_with_dead_letters(0).await;
    run(&cluster, "processor pause p").await;
    append(&cluster, "a", 3).await;
    let question = Question::ask(&cluster, "processor reset p --to head", "it would skip 3 events").await;
    append(&cluster, "a", 4).await;
    question.confirm(true, "it skips 3 events").await;
    let processor = cluster.wait_for("p", "reset", |processor| processor.segments[0].token > 0).await;
    assert_eq!((processor.segments[0].token, processor.skipped), (3, 3));

    let question = Question::ask(&cluster, "processor reset p --to 5", "it would skip 2 events").await;
    run(&cluster, "processor resume p").await;
    wait_for_dead_letters(&cluster, 4).await;
    question.confirm(false, "EV0306").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Python"]
async fn only_the_dead_letters_that_were_shown_are_given_up() {
    let cluster = node_with_dead_letters(5).await;
    let question = Question::ask(&cluster, "dead-letter skip p --all", "discards 1 event").await;
    append(&cluster, "b", 1).await;
    wait_for_dead_letters(&cluster, 6).await;
    question.confirm(true, "1 sequence of p skipped").await;

    let question = Question::ask(&cluster, "dead-letter drop p --sequence a", "discards 4 events").await;
    append(&cluster, "a", 3).await;
    wait_for_dead_letters(&cluster, 8).await;
    question.confirm(true, "4 events of 1 sequence of p are dropped").await;

    let question = Question::ask(&cluster, "processor delete p", "4 events set aside").await;
    append(&cluster, "a", 1).await;
    wait_for_dead_letters(&cluster, 5).await;
    question.confirm(false, "EV0306").await;

    let question = Question::ask(&cluster, "dead-letter drop p --all", "discards 5 events").await;
    run(&cluster, "dead-letter edit p --sequence b --data 1").await;
    question.confirm(false, "EV0306").await;
    assert_eq!(cluster.processor("p").await.set_aside.letters, 5);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Python"]
async fn a_member_does_not_leave_if_another_has_stopped_since_the_question() {
    let mut cluster = TestCluster::three_nodes(EVENER, &[]).await;
    let question = Question::ask(&cluster, "cluster leave n2", "is permanent").await;
    cluster.stop("n3").await;
    question.confirm(false, "EV0306").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_answer_to_a_repeated_change_describes_the_first() {
    let cluster = node_with_dead_letters(3).await;
    let twice = async |nth: u8, command: &str| {
        let command = format!("{command} --operation 00000000-0000-0000-0000-00000000000{nth}");
        run(&cluster, &command).await;
        run(&cluster, &command).await
    };
    let dropped = twice(1, "dead-letter drop p --all --yes").await;
    assert!(dropped.starts_with("the events of 1 sequence of p"), "{dropped}");
    cluster.run_ok(&["processor", "create", "p@2", "--start", "head", "--exec", FAILS]).await;
    let promoted = twice(2, "processor promote p --force").await;
    assert!(!promoted.contains("cancelled"), "{promoted}");
}
